//! Transactions on real brokers. The simulator covers the races, and `tests/clients` the client libraries.

mod coordinators;
mod limits;
pub(crate) mod producer;
mod reused_sequences;

use crate::{disk_full, replication};
use kafka_protocol::messages::*;
use producer::{Brokers, Producer, text};
use ringlog_machine::base::error::ErrorCode;
use ringlog_storage::{PartitionKey, layout};
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::{Ran, run};
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::ports::free_address;
use ringlog_tests::requests::{FETCH, LONG_MS, PREFERRED, fetch, produced, record, topic};
use ringlog_tests::small_disk::{with_small_disk, with_small_disks};
use ringlog_tests::tls::Ca;
use serde_json::json;
use std::path::{Path, PathBuf};

const COMMIT: bool = true;
const ABORT: bool = false;

fn start(data: &Path) -> (Broker, Client) {
    let start = Start::new(data).shards(2).set("transaction.state.log.num.partitions", 2);
    let broker = start.set("offsets.topic.num.partitions", 2).ready();
    let client = broker.client();
    (broker, client)
}

fn connect(cluster: &Cluster) -> Vec<Client> {
    cluster.ids().iter().map(|id| cluster.client(*id)).collect()
}

fn cli(broker: &Broker, line: &str) -> Ran {
    broker.cli(&line.split(' ').collect::<Vec<_>>())
}

fn check(data: &Path, flags: &[&str]) -> Ran {
    run(&[&["check", "--data-dir", data.to_str().unwrap()], flags].concat())
}

/// The sorted values of the topic `t`.
fn consume(broker: &Broker, isolation: &str) -> Vec<String> {
    let out = cli(broker, &format!("consume t --exit-at-end --isolation {isolation}")).done().out;
    let mut values: Vec<String> = out.lines().map(str::to_owned).collect();
    values.sort();
    values
}

/// Waits until `read_committed` sees these values. It must never see another one.
#[track_caller]
fn wait_committed(broker: &Broker, expected: &[&str]) {
    eventually("the committed records are visible", || {
        let values = consume(broker, "read_committed");
        assert!(values.iter().all(|value| expected.contains(&value.as_str())), "{values:?}");
        values == expected
    });
}

fn fetch_committed(client: &mut Client) -> fetch_response::PartitionData {
    let request = fetch(0, 0, &[("t", 0, 0)]).with_isolation_level(1);
    client.call(&request, FETCH).responses.remove(0).partitions.remove(0)
}

#[test]
fn commits_and_aborts_span_shards_and_survive_a_kill() {
    let data = folder();
    let (broker, mut client) = start(data.path());
    client.create_topic("t", 4, &[]);
    let mut producer = Producer::init(&mut client, "x");
    for (value, outcome) in [("aborted", Some(ABORT)), ("a", Some(COMMIT)), ("b", None)] {
        (0..4).for_each(|partition| producer.write(&mut client, partition, value));
        outcome.into_iter().for_each(|outcome| producer.end(&mut client, outcome));
    }
    assert_eq!(consume(&broker, "read_committed"), ["a"; 4]);
    broker.kill();

    let (broker, mut client) = start(data.path());
    assert_eq!(consume(&broker, "read_committed"), ["a"; 4]);
    assert_eq!(consume(&broker, "read_uncommitted").len(), 12);
    let stable = fetch_committed(&mut client).last_stable_offset;
    let mut consumer = broker.client();
    let poll = consumer.send(&fetch(LONG_MS, 1, &[("t", 0, stable)]).with_isolation_level(1), FETCH);
    producer.end(&mut client, COMMIT);
    let polled = consumer.receive::<FetchRequest>(FETCH, poll).responses.remove(0).partitions.remove(0);
    assert!(polled.last_stable_offset > stable && !polled.records.unwrap().is_empty());
    wait_committed(&broker, &[["a"; 4], ["b"; 4]].concat());
    broker.stop();
}

#[test]
fn a_classic_producer_adds_its_partitions_and_commits_offsets() {
    let data = folder();
    let (broker, mut client) = start(data.path());
    client.create_topic("t", 1, &[]);
    let mut producer = Producer::init(&mut client, "x");
    let errors = [10, 11].map(|version| producer.try_write(&mut client, 0, "a", version));
    assert_eq!(errors, [ErrorCode::INVALID_TXN_STATE, ErrorCode::TRANSACTION_ABORTABLE]);
    let added = |it: &AddPartitionsToTxnResponse| {
        it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    };
    let errors = [
        client.retry(&producer.add_partitions(&["t"]), 0, added).0,
        producer.try_write(&mut client, 0, "a", 11),
        client.retry(&producer.add_offsets("g"), 0, |it| it.error_code).0,
        client
            .retry(&producer.offset_commit("g", &["t"], 7), 3, |it| it.topics[0].partitions[0].error_code)
            .0,
    ];
    assert_eq!(errors, [ErrorCode::NONE; 4]);

    let offset = |is_stable| {
        let of = offset_fetch_request::OffsetFetchRequestTopic::default().with_name(topic("t"));
        let request = OffsetFetchRequest::default()
            .with_group_id(text("g").into())
            .with_topics(Some(vec![of.with_partition_indexes(vec![0])]))
            .with_require_stable(is_stable);
        let found =
            broker.client().retry(&request, 7, |it| it.error_code).1.topics.remove(0).partitions.remove(0);
        (ErrorCode(found.error_code), found.committed_offset)
    };
    assert_eq!([false, true].map(offset), [(ErrorCode::NONE, -1), (ErrorCode::UNSTABLE_OFFSET_COMMIT, -1)]);
    assert_eq!(producer.try_end(&mut client, COMMIT, 0), ErrorCode::NONE);
    eventually("the offset takes effect", || offset(true) == (ErrorCode::NONE, 7));
    wait_committed(&broker, &["a"]);
}

#[test]
fn an_idle_broker_aborts_a_transaction_at_its_timeout() {
    let data = folder();
    let (_broker, mut client) = start(data.path());
    client.create_topic("t", 1, &[]);
    let mut producer = Producer::with_timeout(&mut client, "x", 300);
    client.call(&producer.add_partitions(&["t"]), 3);
    eventually("the marker is written", || fetch_committed(&mut client).last_stable_offset > 0);
    let errors = [1, 2].map(|version| producer.try_end(&mut client, COMMIT, version));
    assert_eq!(errors, [ErrorCode::INVALID_PRODUCER_EPOCH, ErrorCode::PRODUCER_FENCED]);
}

#[test]
fn a_transaction_on_three_brokers_outlives_its_coordinator() {
    let mut cluster = Cluster::start_with(3, &["transaction.state.log.num.partitions=1"]);

    let mut clients = connect(&cluster);
    replication::replicated(&mut clients[0], "t", 6);
    let mut producer = Producer::init(&mut clients, "x");
    for (value, outcome) in [("a", Some(COMMIT)), ("aborted", Some(ABORT)), ("b", None)] {
        (0..6).for_each(|partition| producer.write(&mut clients, partition, value));
        outcome.into_iter().for_each(|outcome| producer.end(&mut clients, outcome));
    }
    wait_committed(cluster.broker(1), &["a"; 6]);

    let coordinator = replication::whole(&cluster, "__transaction_state");
    cluster.take(coordinator).kill();
    producer.end(&mut connect(&cluster), COMMIT);
    wait_committed(cluster.broker(cluster.ids()[0]), &[["a"; 6], ["b"; 6]].concat());
}

#[test]
fn a_cluster_that_grows_replicates_the_transaction_log_and_sends_markers_over_tls() {
    let ca = Ca::new();
    (1..=3).for_each(|id| drop(ca.node(id)));
    let tls = ca.peer_settings("require", "{id}");
    let mut settings = vec!["transaction.state.log.num.partitions=1", "ringlog.balance.delay.ms=0"];
    settings.extend(tls.iter().map(String::as_str));
    let mut cluster = Cluster::start_with(1, &settings);
    let mut producer = Producer::init(&mut cluster.client(1), "x");
    (2..=3).for_each(|id| cluster.join(id));
    replication::whole(&cluster, "__transaction_state");

    let mut clients = connect(&cluster);
    replication::replicated(&mut clients[0], "t", 3);
    for (value, outcome) in [("aborted", ABORT), ("a", COMMIT)] {
        (0..3).for_each(|partition| producer.write(&mut clients, partition, value));
        producer.end(&mut clients, outcome);
    }
    wait_committed(cluster.broker(1), &["a"; 3]);
}

/// A new log gets its first file of aborted ranges after a checkpoint. In this WAL, the aborted records cause one.
const SMALL_WAL_BYTES: u32 = 16 << 20;

/// Aborts 2,112 transactions in the topic `t`, commits one, and returns the file that the aborts have filled.
fn fill_aborted_file(broker: &Broker) -> PathBuf {
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    let mut last = Producer::init(&mut client, "last");
    std::thread::scope(|scope| {
        for (number, mut client) in (0..64).map(|number| (number, broker.client())) {
            scope.spawn(move || {
                let mut producer = Producer::init(&mut client, &format!("x{number}"));
                for _ in 0..33 {
                    producer.write(&mut client, 0, &"aborted".repeat(400));
                    producer.end(&mut client, ABORT);
                }
            });
        }
    });
    let directory =
        broker.data.join(layout::partition_dir(&PartitionKey { topic: client.topic_id("t"), partition: 0 }));
    let find = || {
        let mut paths = std::fs::read_dir(&directory).ok()?.map(|entry| entry.unwrap().path());
        paths.find(|path| path.extension().is_some_and(|extension| extension == "aborted"))
    };
    eventually("the ranges are in a file", || {
        last.write(&mut client, 0, "aborted");
        last.end(&mut client, ABORT);
        find().is_some()
    });
    last.write(&mut client, 0, "a");
    last.end(&mut client, COMMIT);
    wait_committed(broker, &["a"]);
    find().unwrap()
}

#[test]
fn aborted_ranges_are_read_from_a_file_whose_loss_is_an_error_until_it_is_repaired() {
    let data = folder();
    let first = Start::new(data.path()).shards(2).set("transaction.state.log.num.partitions", 2);
    let broker = first.set("wal.max.bytes", SMALL_WAL_BYTES).ready();
    let file = fill_aborted_file(&broker);
    broker.stop();
    let report = check(data.path(), &["--json"]).json();
    assert_eq!([&report["findings"], &report["notes"]], [&json!([]); 2]);
    assert_eq!(run(&["dump", "aborted", file.to_str().unwrap(), "--json"]).json_lines().len(), 2_048);

    let (broker, mut client) = start(data.path());
    assert_eq!(consume(&broker, "read_committed"), ["a"]);
    std::fs::remove_file(&file).unwrap();
    assert_eq!(ErrorCode(fetch_committed(&mut client).error_code), ErrorCode::KAFKA_STORAGE_ERROR);
    broker.wait_stderr("cannot read aborted transactions", 1);
    assert_eq!(client.fetch("t", 0, 0).error_code, 0, "read_uncommitted does not need the file");
    broker.stop();

    assert!(check(data.path(), &[]).out.contains(".aborted: the file is missing"));
    assert!(check(data.path(), &["--repair"]).done().out.contains("rebuilt the aborted ranges of t/0"));
    assert_eq!(consume(&start(data.path()).0, "read_committed"), ["a"]);
}

#[test]
fn a_replica_that_has_lost_a_file_of_aborted_ranges_is_copied_again() {
    let wal = format!("wal.max.bytes={SMALL_WAL_BYTES}");
    let mut cluster =
        Cluster::start_with(1, &["transaction.state.log.num.partitions=1", "ringlog.balance.mode=off", &wal]);
    let file = fill_aborted_file(cluster.broker(1));
    (2..=3).for_each(|id| cluster.join(id));
    let _ = cli(cluster.broker(1), "topic alter t --replication-factor 3").done();
    assert_eq!(replication::whole(&cluster, "t"), 1);

    std::fs::remove_file(file).unwrap();
    let mut client = cluster.client(1);
    assert_ne!(fetch_committed(&mut client).error_code, 0);
    eventually("another replica leads", || cluster.leaders(1, "t")[0].0 > 1);
    wait_committed(cluster.broker(1), &["a"]);

    eventually("broker 1 serves the partition again", || {
        client.elect("t", 0..1, PREFERRED);
        fetch_committed(&mut client).error_code == 0
    });
    wait_committed(cluster.broker(1), &["a"]);
}

#[test]
fn a_repair_that_discards_a_marker_leaves_a_hanging_transaction_for_the_operator() {
    let data = folder();
    let (broker, mut client) = start(data.path());
    client.create_topic("t", 1, &[]);
    let mut producer = Producer::init(&mut client, "x");
    producer.write(&mut client, 0, "aborted");
    producer.end(&mut client, ABORT);
    producer.write(&mut client, 0, "hanging");
    ["a", "corrupt"]
        .iter()
        .for_each(|value| assert_eq!(client.produce("t", 0, record(value.as_bytes())).0, 0));
    producer.end(&mut client, COMMIT);
    // This waits until the coordinator is done with the transaction.
    Producer::init(&mut client, "x");
    let segment = layout::segment_file(&PartitionKey { topic: client.topic_id("t"), partition: 0 }, 0);
    broker.stop();
    // A start drains the WAL, from which a repair would restore the records.
    start(data.path()).0.stop();
    let mut bytes = std::fs::read(data.path().join(&segment)).unwrap();
    let at = bytes.windows(7).position(|window| window == b"corrupt").unwrap();
    bytes[at] ^= 1;
    std::fs::write(data.path().join(&segment), bytes).unwrap();
    let _ = check(data.path(), &["--repair", "--accept-loss", "t/0"]).done();

    let (broker, _) = start(data.path());
    assert!(consume(&broker, "read_committed").is_empty());
    assert_eq!(
        cli(&broker, "transaction describe --topic t --json").json()["transactions"][0]["hanging"],
        true
    );
    let abort = format!("transaction abort --topic t --partition 0 --producer-id {}", producer.id.0);
    let _ = cli(&broker, &abort).done();
    assert_eq!(consume(&broker, "read_committed"), ["a"]);
}

#[test]
fn transactions_end_on_a_full_disk() {
    with_small_disk(|disk| {
        let broker = disk_full::start(&disk.data());
        let mut client = broker.client();
        ["t", "filler"].iter().for_each(|name| client.create_topic(name, 1, &[]));
        let [mut aborted, _, mut committed] = ["aborted", "fenced", "a"].map(|name| {
            let producer = Producer::init(&mut client, name);
            producer.write(&mut client, 0, name);
            producer
        });
        disk_full::fill(&mut client, "filler");
        broker.wait_stderr("rejecting produce requests until space is freed", 1);
        aborted.end(&mut client, ABORT);
        let _ = cli(&broker, "transaction abort fenced").done();
        committed.end(&mut client, COMMIT);
        wait_committed(&broker, &["a"]);
    });
}

#[test]
fn transactions_end_with_one_of_three_disks_full_and_outlast_a_second() {
    with_small_disks(3, |disks| {
        let places = disks.iter().map(|disk| {
            let data = tempfile::tempdir_in(disk.mount_point()).unwrap();
            (data, free_address(), Some(free_address()))
        });
        let settings = ["transaction.state.log.num.partitions=1", "wal.max.bytes=16777216"];
        let mut cluster = Cluster::stopped(places, &settings);
        cluster.start_again(&[1, 2, 3]);
        let mut clients = connect(&cluster);
        replication::replicated(&mut clients[0], "t", 1);
        let [mut first, mut a, mut second, mut b] = ["first", "a", "second", "b"].map(|name| {
            let producer = Producer::init(&mut clients, name);
            producer.write(&mut clients, 0, name);
            producer
        });
        replication::whole(&cluster, "t");
        let coordinator = replication::whole(&cluster, "__transaction_state");
        let (other, healthy) = (coordinator % 3 + 1, (coordinator + 1) % 3 + 1);
        let fill = |id: i32| disk_full::fill_to_reserve(&disks[id as usize - 1], cluster.broker(id));

        fill(coordinator);
        first.end(&mut clients, ABORT);
        a.end(&mut clients, COMMIT);
        b.end(&mut clients, COMMIT);
        wait_committed(cluster.broker(healthy), &["a"]);

        let filler = fill(other);
        eventually("the topic is under its min ISR", || {
            replication::state(&cluster, healthy, "t").1 == [healthy]
        });
        std::fs::remove_dir_all(filler).unwrap();
        second.end(&mut clients, ABORT);
        wait_committed(cluster.broker(healthy), &["a", "b"]);
    });
}

#[test]
fn the_command_and_the_metrics_show_an_open_transaction_until_it_is_aborted() {
    let data = folder();
    let (broker, mut client) = start(data.path());
    let run = |line: &str| cli(&broker, &format!("transaction {line}"));
    let shown = |line: &str| run(&format!("{line} --json")).json()["transactions"].take();
    let counts =
        || ["ringlog_transactional_ids", "ringlog_transactions_open"].map(|name| broker.metric(name));
    assert_eq!(shown("list"), json!([]));
    client.create_topic("t", 2, &[]);
    let [mut producer, _] = ["x", "idle"].map(|name| Producer::init(&mut client, name));
    producer.write(&mut client, 1, "aborted");
    assert_eq!(client.produce("t", 1, record(b"a")), (0, 1));

    let listed = json!([{"transactional_id": "x", "state": "Ongoing", "producer_id": producer.id.0}]);
    assert_eq!(shown("list --state Ongoing"), listed);
    assert_eq!(run("list").done().out.lines().count(), 3);
    assert_eq!(shown("describe x")[0]["partitions"], json!([{"topic": "t", "partition": 1}]));
    assert_eq!(shown("describe --topic t")[0]["transactional_id"], "x");
    assert!(run("describe missing").failed().contains("TRANSACTIONAL_ID_NOT_FOUND"));
    assert!(run("abort idle").failed().contains("no ongoing transaction"));
    eventually("the transaction ages", || broker.metric("ringlog_transaction_max_age_seconds") > 0.0);
    eventually("it is counted", || counts() == [2.0, 1.0]);

    assert_eq!(run("abort x --json").json()["producer_id"], producer.id.0);
    assert_eq!(producer.try_end(&mut client, COMMIT, 5), ErrorCode::PRODUCER_FENCED);
    assert_eq!(consume(&broker, "read_committed"), ["a"]);
    eventually("it is no longer counted", || counts() == [2.0, 0.0]);
}

#[test]
fn an_operator_aborts_in_one_partition_only_by_force_while_a_coordinator_has_the_transaction() {
    let data = folder();
    let (broker, mut client) = start(data.path());
    client.create_topic("t", 1, &[]);
    let producer = Producer::init(&mut client, "x");
    producer.write(&mut client, 0, "aborted");
    assert_eq!(client.produce("t", 0, record(b"a")), (0, 1));
    let refused = client.call(&producer.marker("t", COMMIT), 1).markers[0].topics[0].partitions[0].error_code;
    assert_eq!(ErrorCode(refused), ErrorCode::INVALID_REQUEST);

    let abort = format!("transaction abort --topic t --partition 0 --producer-id {}", producer.id.0);
    assert!(cli(&broker, &abort).failed().contains("ringlog transaction abort x"));
    assert!(consume(&broker, "read_committed").is_empty());
    assert_eq!(cli(&broker, &format!("{abort} --force --json")).json()["first_offset"], 0);
    assert_eq!(consume(&broker, "read_committed"), ["a"]);
    assert!(cli(&broker, &abort).failed().contains("no open transaction"));
}

#[test]
fn a_shell_runs_the_suggested_abort_of_any_transactional_id() {
    let data = folder();
    let (broker, mut client) = start(data.path());
    client.create_topic("t", 1, &[]);
    for id in ["x;echo injected", "'$(echo a)' `echo b` \\ \"*\"\n\u{202e}7", "--help"] {
        let mut producer = Producer::init(&mut client, id);
        producer.write(&mut client, 0, "aborted");
        let abort = format!("transaction abort --topic t --partition 0 --producer-id {}", producer.id.0);
        let refused = cli(&broker, &abort);
        let suggested = refused.failed().split('`').nth(1).unwrap();
        // The function reports the arguments that the shell has made of the command.
        let script = format!("ringlog() {{ printf '%s\\0' \"$@\"; }}; {suggested}");
        let printed = std::process::Command::new("bash").args(["-c", &script]).output().unwrap().stdout;
        let printed = String::from_utf8(printed).unwrap();
        let arguments: Vec<_> = printed.split_terminator('\0').collect();
        assert_eq!(arguments.last(), Some(&id), "{suggested}");
        let _ = run(&[&arguments[..2], &["-b", &broker.address], &arguments[2..]].concat()).done();
        assert_eq!(producer.try_end(&mut client, COMMIT, 5), ErrorCode::PRODUCER_FENCED);
    }
}

#[test]
fn a_new_producer_starts_with_sequence_0() {
    let data = folder();
    let (_broker, mut client) = start(data.path());
    client.create_topic("t", 1, &[]);
    let producer = Producer::init(&mut client, "id");
    let errors = [1, 0, 1]
        .map(|sequence| client.retry(&producer.produce_at(0, "v", sequence), 12, |it| produced(it)[0].0).0);
    assert_eq!(errors, [ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode::NONE, ErrorCode::NONE]);
}

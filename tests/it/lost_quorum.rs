//! `ringlog recover-quorum` after a majority of the voters is lost. The simulator covers stale metadata and crashes.

use crate::replication::{commit, committed, replicated, state, whole};
use crate::transactions::producer::{Brokers, Producer};
use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use ringlog_machine::base::error::ErrorCode;
use ringlog_tests::broker::{eventually, folder};
use ringlog_tests::cli::{Ran, run};
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::files::{contents, unchanged};
use ringlog_tests::requests::{PRODUCE, batch, create_topic, produce, produced};
use serde_json::{Value, json};
use std::path::Path;

const ACCEPT: &str = "--accept-data-loss";
/// On a slow machine no replica may leave the ISR by a timeout.
const SETTINGS: [&str; 5] = [
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=2",
    "min.insync.replicas=2",
    "replica.lag.time.max.ms=30000",
    "broker.session.timeout.ms=10000",
];

fn recover(data: &Path, flags: &[&str]) -> Ran {
    run(&[&["recover-quorum", "--data-dir", data.to_str().unwrap()], flags].concat())
}

fn connect(cluster: &Cluster) -> Vec<Client> {
    cluster.ids().iter().map(|id| cluster.client(*id)).collect()
}

/// Creates a topic with one partition.
fn create_on(cluster: &Cluster, name: &str, replicas: &[i32]) {
    let mut request = create_topic(name, -1, &[]);
    let ids = replicas.iter().copied().map(BrokerId).collect();
    request.topics[0].replication_factor = -1;
    request.topics[0].assignments = vec![CreatableReplicaAssignment::default().with_broker_ids(ids)];
    assert_eq!(cluster.client(replicas[0]).call(&request, 6).topics[0].error_code, 0);
}

/// Writes a record with `acks=all`, as a new idempotent producer. Returns its producer id.
fn write(cluster: &Cluster, name: &str, value: &str) -> i64 {
    let mut brokers = connect(cluster);
    let (id, epoch) = brokers[0].producer_id();
    let records = batch(&[value.as_bytes()], ringlog_platform::clock::wall_ms(), Some((id, epoch, 0)));
    let (error, _) = brokers.retry(&produce(-1, &[(name, 0, records)]), PRODUCE, |it| produced(it)[0].0);
    assert_eq!(error, ErrorCode::NONE);
    id
}

/// Waits until a topic's committed values are these, once sorted.
#[track_caller]
fn wait_values(cluster: &Cluster, id: i32, name: &str, expected: &[&str]) {
    eventually("the records are served", || {
        let args = ["consume", name, "--exit-at-end", "--isolation", "read_committed"];
        let out = cluster.broker(id).cli(&args).done().out;
        let mut values: Vec<&str> = out.lines().collect();
        values.sort_unstable();
        assert!(values.iter().all(|value| expected.contains(value)), "{values:?}");
        values == expected
    });
}

fn row<'a>(report: &'a Value, topic: &str) -> &'a Value {
    report["partitions"].as_array().unwrap().iter().find(|row| row["topic"] == topic).unwrap()
}

#[test]
fn one_survivor_serves_records_groups_and_transactions_and_the_cluster_regrows() {
    let mut cluster = Cluster::start_with(3, &SETTINGS);
    cluster.agreed();
    create_on(&cluster, "elsewhere", &[2, 3]);
    replicated(&mut cluster.client(1), "t", 3);
    cluster.client(1).find_coordinator("group");
    eventually("the offset is committed", || commit(&cluster, 1));
    let mut brokers = connect(&cluster);
    let mut producer = Producer::init(&mut brokers, "x");
    for (value, commits) in [("aborted", Some(false)), ("a", Some(true)), ("open", None)] {
        (0..3).for_each(|partition| producer.write(&mut brokers, partition, value));
        commits.into_iter().for_each(|commits| producer.end(&mut brokers, commits));
    }
    let data = cluster.broker(1).data.clone();
    assert!(recover(&data, &[ACCEPT]).failed().contains("in use by another ringlog process"));
    (1..=3).for_each(|id| cluster.take(id).kill());

    let files = contents(&data);
    let shown = recover(&data, &[]);
    assert!(shown.failed().contains(ACCEPT));
    for part in ["lost brokers: 2,3", "elsewhere-0", "in_sync (7 partitions)", "min.insync.replicas"] {
        assert!(shown.out.contains(part), "{}", shown.out);
    }
    assert_eq!(recover(&data, &["--json"]).json()["recovered"], false);
    assert!(recover(&data, &[ACCEPT, "--survivors", "9"]).failed().contains("broker 9"));
    unchanged(&data, &files);

    let report = recover(&data, &[ACCEPT, "--json"]).done().json();
    assert_eq!((&report["recovered"], &row(&report, "elsewhere")["state"]), (&json!(true), &json!("lost")));
    assert_eq!(row(&report, "t")["min_insync_replicas"], 1);
    assert_eq!(row(&report, "t")["local_end_offset"], 5);
    // As if the command had been interrupted before its last write.
    std::fs::write(data.join("VERSION"), &files[&data.join("VERSION")]).unwrap();
    assert!(cluster.refused(1).contains("ringlog recover-quorum"));
    assert_eq!(recover(&data, &[ACCEPT, "--json"]).done().json()["cluster_id"], report["cluster_id"]);
    assert!(recover(&data, &[ACCEPT]).failed().contains("already the only voter"));

    cluster.start_again(&[1]);
    wait_values(&cluster, 1, "t", &["a", "a", "a"]);
    eventually("the group has its offset", || committed(&cluster) == Some((1, 1)));
    eventually("the group commits", || commit(&cluster, 2));
    let mut client = cluster.client(1);
    let mut producer = Producer::init(&mut client, "x");
    producer.write(&mut client, 0, "b");
    producer.end(&mut client, true);
    write(&cluster, "elsewhere", "new");

    for id in [2, 3] {
        cluster.change_folder(id, folder());
        cluster.start_again(&[id]);
        let _ = cluster.broker(1).cli(&["cluster", "add-voter", &id.to_string()]).done();
    }
    eventually("the topics have their replicas again", || {
        cluster.metadata(1, None).topics.iter().all(|topic| {
            let factor = if topic.name.as_ref().unwrap().as_str() == "elsewhere" { 2 } else { 3 };
            topic.partitions.iter().all(|partition| partition.isr_nodes.len() == factor)
        })
    });
    cluster.take(1).stop();
    wait_values(&cluster, 2, "t", &["a", "a", "a", "b"]);
    eventually("the group has its offset", || committed(&cluster).is_some_and(|(_, offset)| offset == 2));
}

#[test]
fn an_old_majority_that_runs_on_does_not_disturb_the_new_quorum() {
    let mut cluster = Cluster::start_with(3, &SETTINGS);
    cluster.agreed();
    create_on(&cluster, "t", &[1, 2, 3]);
    whole(&cluster, "t");
    write(&cluster, "t", "a");
    let data = cluster.broker(1).data.clone();
    cluster.take(1).stop();
    // The survivor knows neither of this record, nor of its producer id and the later leader epochs.
    let old_producer = write(&cluster, "t", "only in the old cluster");
    (2..=3).for_each(|id| cluster.take(id).kill());
    cluster.start_again(&[2, 3]);
    let old_epoch = cluster.leaders(2, "t")[0].1;
    let old_voters = [2, 3].map(|id| cluster.take(id));

    let report = recover(&data, &[ACCEPT, "--json"]).done().json();
    assert_eq!(row(&report, "t")["state"], "out_of_sync");
    // Its --voters still name the old ones.
    cluster.start_again(&[1]);
    old_voters.iter().for_each(|old| old.wait_stderr("wrong cluster id", 1));
    assert!(write(&cluster, "t", "b") > old_producer);
    assert!(cluster.leaders(1, "t")[0].1 > old_epoch);
    cluster.take(1).kill();
    cluster.start_again(&[1]);
    cluster.join(4);
    eventually("the new broker has a replica", || state(&cluster, 1, "t").1 == [1, 4]);
    wait_values(&cluster, 4, "t", &["a", "b"]);
    let quorum = cluster.quorum(1);
    let members = quorum.current_voters.iter().chain(&quorum.observers).map(|it| it.replica_id.0);
    assert_eq!(members.collect::<Vec<_>>(), [1, 4]);
}

#[test]
fn another_survivor_joins_with_its_records() {
    let mut cluster = Cluster::start_with(3, &SETTINGS);
    cluster.join(4);
    cluster.agreed();
    for (name, replicas) in [("only-4", [2, 3, 4]), ("both", [2, 1, 4])] {
        create_on(&cluster, name, &replicas);
        write(&cluster, name, "a");
    }
    let [voter, lost, other] = [1, 2, 4].map(|id| cluster.broker(id).data.clone());
    [1, 4, 2, 3].into_iter().for_each(|id| cluster.take(id).kill());

    let report = recover(&voter, &["--survivors", "4", ACCEPT, "--json"]).done().json();
    assert_eq!(row(&report, "only-4")["state"], "in_sync");
    let import = ["--import", report["import_file"].as_str().unwrap(), ACCEPT];
    let _ = run(&["check", "--data-dir", voter.to_str().unwrap()]).done();
    cluster.start_again(&[1]);
    assert!(recover(&lost, &import).failed().contains("--survivors"));
    assert!(recover(&other, &import[..2]).failed().contains(ACCEPT));
    let _ = recover(&other, &import).done();
    assert!(recover(&other, &import).failed().contains("already belongs"));
    cluster.start_again(&[4]);
    for name in ["only-4", "both"] {
        write(&cluster, name, "b");
        wait_values(&cluster, 1, name, &["a", "b"]);
    }
}

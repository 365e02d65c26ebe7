//! Share groups, search, backup and migration across both tiers.

use super::{LOCAL_START, LOG_START, Remote, append, check, create, offset, wait_local_start};
use crate::groups::members::{REJECT, Worker};
use crate::transactions::producer::Producer;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::Ran;
use ringlog_tests::requests::record;
use std::path::Path;

pub(super) fn cli(broker: &Broker, line: &str) -> Ran {
    broker.cli(&line.split_whitespace().collect::<Vec<_>>())
}

#[track_caller]
pub(super) fn run(broker: &Broker, line: &str) -> String {
    cli(broker, line).done().out
}

pub(super) fn start(remote: &Remote, data: &Path) -> Broker {
    let start = remote.start(data).shards(1).set("offsets.topic.num.partitions", 1);
    start.set("transaction.state.log.num.partitions", 1).ready()
}

/// Archives an aborted and a committed transaction in topic `t`. Offset 4 stays on disk.
pub(super) fn fill(broker: &Broker) {
    let mut client = broker.client();
    create(&mut client, "t", 1, 1, &[("retention.ms", "-1")]);
    let mut producer = Producer::init(&mut client, "p");
    for (value, commits) in [("aborted", false), ("committed", true)] {
        producer.write(&mut client, 0, value);
        producer.end(&mut client, commits);
    }
    wait_local_start(&mut client, "t", 0, 4);
    run(broker, "topic alter t --config local.retention.ms=-2");
    assert_eq!(client.produce("t", 0, record(b"local")), (0, 4));
}

#[test]
fn a_search_reads_the_archive_only_on_request_and_reports_an_outage() {
    let (remote, data) = (Remote::new(), folder());
    let broker = start(&remote, data.path());
    fill(&broker);
    remote.unmount();
    let local = cli(&broker, "search t");
    assert_eq!((local.status, local.out.as_str()), (Some(1), "local\n"));
    assert!(local.err.contains("offsets 0 to 3: only in tiered storage"), "{local:?}");
    eventually("the outage is a gap", || {
        cli(&broker, "search t --remote --timeout 500ms").err.contains("cannot read its tiered storage")
    });
    remote.mount();
    assert_eq!(run(&broker, "search t --remote --newest"), "local\ncommitted\naborted\n");
    assert_eq!(run(&broker, "search t --remote --isolation read_committed"), "committed\nlocal\n");
}

#[test]
fn a_share_group_starts_in_the_archive_and_skips_nothing_in_an_outage() {
    let (remote, data) = (Remote::new(), folder());
    let broker = start(&remote, data.path());
    fill(&broker);
    run(&broker, "group config set q share.isolation.level=read_committed");
    run(&broker, "group reset q --topic t --to earliest --share");
    assert_eq!(cli(&broker, "group describe q --json").done().json()["groups"][0]["partitions"][0]["lag"], 5);
    remote.unmount();
    let consumer = broker.cli_started(&["consume", "t", "--share-group", "q", "--count", "2"]);
    broker.wait_stderr("cannot read archived offset 0", 1);
    remote.mount();
    assert_eq!(consumer.end().done().out, "committed\nlocal\n");
}

#[test]
fn a_dead_letter_has_the_value_of_a_record_that_left_the_disk_while_it_was_locked() {
    let (remote, data) = (Remote::new(), folder());
    let broker = start(&remote, data.path());
    create(&mut broker.client(), "t", 1, 1, &[("local.retention.ms", "-2")]);
    let _ = broker.cli_fed(&["produce", "t"], "poison\n").done();
    run(&broker, "topic create dlq.t --config errors.deadletterqueue.group.enable=true");
    let settings = "errors.deadletterqueue.topic.name=dlq.t errors.deadletterqueue.copy.record.enable=true";
    run(&broker, &format!("group config set q share.auto.offset.reset=earliest {settings}"));
    let mut worker = Worker::join(&broker, "a");
    worker.acquire(0..=0);
    run(&broker, "topic alter t --config local.retention.ms=1");
    wait_local_start(&mut broker.client(), "t", 0, 1);
    worker.acknowledge(0..=0, REJECT);
    assert_eq!(run(&broker, "consume dlq.t --count 1"), "poison\n");
}

#[test]
fn a_backup_reads_both_tiers_and_restores_with_or_without_a_store() {
    let (remote, backup, data) = (Remote::new(), Remote::new(), folder());
    // The second run continues at a change of epoch inside the archive.
    for offsets in [0..3, 3..5] {
        let broker = start(&remote, &data.path().join("tiered"));
        if offsets.start == 0 {
            create(&mut broker.client(), "t", 1, 1, &[("retention.ms", "-1")]);
        }
        append(&mut broker.client(), "t", 0, offsets.clone());
        wait_local_start(&mut broker.client(), "t", 0, offsets.end - 1);
        run(&broker, &format!("backup create {}", backup.url()));
        if offsets.start > 0 {
            run(&broker, &format!("restore {} --topic t --as u", backup.url()));
            wait_local_start(&mut broker.client(), "u", 0, 4);
            check(&broker, "u", 0, 0..5);
        }
        broker.stop();
    }
    let plain = Start::new(&data.path().join("plain")).shards(1).ready();
    assert!(cli(&plain, &format!("restore {}", backup.url())).done().err.contains("no tiered storage"));
    check(&plain, "t", 0, 0..5);
}

#[test]
fn a_mirror_is_tiered_while_it_imports_and_follows_the_log_start() {
    let (remote, data) = (Remote::new(), folder());
    let [source, copy] = ["source", "copy"].map(|name| start(&remote, &data.path().join(name)));
    create(&mut source.client(), "t", 1, 1, &[("retention.ms", "-1")]);
    append(&mut source.client(), "t", 0, 0..5);
    wait_local_start(&mut source.client(), "t", 0, 4);
    run(&source, "topic trim t --before 1");
    let from = source.address.to_string();
    let mirror = copy.cli_started(&["migrate", "--refresh", "100ms", "--from", &from]);
    wait_local_start(&mut copy.client(), "t", 0, 4);
    run(&source, "topic trim t --before 2");
    eventually("the copy is trimmed", || offset(&mut copy.client(), "t", 0, LOG_START) == Some(2));
    run(&copy, &format!("migrate verify --from {from}"));
    run(&copy, &format!("migrate cutover --quiet-period 100ms --from {from}"));
    let _ = mirror.end().done();
    check(&copy, "t", 0, 2..5);
    assert!(offset(&mut copy.client(), "t", 0, LOCAL_START) >= Some(4));
}

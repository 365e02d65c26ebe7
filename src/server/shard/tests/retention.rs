//! Retention over a store that a restart goes through: what is old goes, what has no timestamp is as old as its last
//! append, and what is compacted alone stays. Producers are known as long as they write.

use super::lab::{Lab, wait};
use crate::clock::{monotonic_ms, wall_ms};
use crate::runtime::perturb::Perturbation;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::time::Time;
use ringlog_machine::data_plane::replica::FIRST_RETENTION_MS;
use ringlog_tests::broker::folder;
use ringlog_tests::client::Client;
use ringlog_tests::requests::{Resource, batch};

const DAY_MS: i64 = 24 * 3_600_000;
/// Records without a timestamp.
const NONE: i64 = -1;

fn settings() -> [(&'static str, &'static str); 1] {
    // Only one check comes by itself, half a minute after a start: it does nothing that the tests do not do.
    [("log.retention.check.interval.ms", "9223372036854775807")]
}

/// Log start and log end of the topic's partition.
fn log(lab: &Lab, topic: &'static str) -> (i64, i64) {
    let found = lab.on_all(move |shard| {
        let all = shard.partitions();
        let partition = all.into_iter().find(|partition| &*partition.topic == topic)?;
        let store = shard.store();
        Some((store.start_offset(partition.ix), store.end_offset(partition.ix)))
    });
    found.into_iter().flatten().next().expect("the topic is there")
}

fn retain(lab: &Lab, now: i64) {
    lab.on_all(move |shard| {
        shard.input().replicas.apply_retention(Time { wall_ms: now, ..shard.timing.read_time() });
        shard.pump();
    });
}

fn append(client: &mut Client, topic: &str, timestamp: i64) {
    let keyed = {
        let mut builder =
            ringlog_storage::batch::BatchBuilder::new(ringlog_storage::compression::Codec::None);
        builder.push(timestamp, Some(b"key"), Some(b"value"), &[]);
        bytes::Bytes::from(builder.build(0, -1))
    };
    assert_eq!(client.produce(topic, 0, keyed).0, 0);
}

#[test]
fn what_is_acknowledged_is_kept_for_as_long_as_its_topic_says() {
    let policies = [
        ("no-timestamp", "delete", [NONE, NONE]),
        ("old", "delete", [1, 2]),
        ("compact", "compact", [1, NONE]),
        ("both", "compact,delete", [1, 2]),
    ];
    let folder = folder();
    let lab = Lab::over(folder.path(), 2, &settings(), Perturbation::default());
    let before = wall_ms();
    let mut client = lab.client();
    for (topic, policy, timestamps) in policies {
        client.create_topic(topic, 1, &[("retention.ms", "86400000"), ("cleanup.policy", policy)]);
        timestamps.into_iter().for_each(|timestamp| append(&mut client, topic, timestamp));
    }
    retain(&lab, before + DAY_MS);
    let logs = |lab: &Lab| policies.map(|(topic, ..)| log(lab, topic));
    assert_eq!(logs(&lab), [(0, 2), (2, 2), (0, 2), (2, 2)]);
    drop((client, lab));

    // Known again, and not begun anew.
    let lab = Lab::over(folder.path(), 1, &settings(), Perturbation::default());
    let after = wall_ms();
    retain(&lab, before + DAY_MS);
    assert_eq!(logs(&lab), [(0, 2), (2, 2), (0, 2), (2, 2)]);
    retain(&lab, after + DAY_MS + 1);
    assert_eq!(logs(&lab), [(2, 2), (2, 2), (0, 2), (2, 2)], "a day after the last append it is old");
    let mut client = lab.client();
    assert_eq!(client.read_all("compact", 0, 0).len(), 2);
    wait("the log start is durable", || {
        lab.on_all(|shard| shard.store().wal().is_idle()).iter().all(|idle| *idle)
    });
    drop((client, lab));
    let lab = Lab::over(folder.path(), 2, &settings(), Perturbation::default());
    assert_eq!(logs(&lab), [(2, 2), (2, 2), (0, 2), (2, 2)]);
}

/// The clock of a host that has just booted may say that everything is old.
#[test]
fn a_start_deletes_nothing_before_the_clock_may_be_set() {
    let folder = folder();
    let lab = Lab::over(folder.path(), 1, &[("log.retention.ms", "-1")], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[]);
    append(&mut client, "t", 1);
    drop((client, lab));
    let began_ms = monotonic_ms();
    let lab = Lab::over(folder.path(), 1, &[], Perturbation::default());
    wait("a turn of its upkeep is over", || lab.on(0, |shard| shard.counters().partitions.get()) == 1);
    let is_kept = log(&lab, "t") == (0, 1);
    assert!(is_kept || monotonic_ms() >= began_ms + FIRST_RETENTION_MS, "it was deleted at once");
}

#[test]
fn a_segment_of_which_nothing_can_be_read_goes_at_the_next_check() {
    let lab = Lab::start(1, &settings(), Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[("retention.ms", "-1")]);
    (0..2).for_each(|_| append(&mut client, "t", 1));
    // Cut at its start, a log keeps what lies before that.
    let ix = lab.on(0, |shard| {
        let all = shard.partitions();
        let ix = all.iter().find(|partition| &*partition.topic == "t").expect("the topic is there").ix;
        shard.input().replicas.store_mut().advance_start(ix, 1);
        assert!(shard.input().replicas.store_mut().truncate(ix, 1));
        shard.pump();
        ix
    });
    wait("the log is cut", || lab.on(0, move |shard| !shard.store().is_truncating(ix)));
    let bytes = || lab.on(0, move |shard| shard.store().bytes(ix));
    assert_eq!((log(&lab, "t"), bytes() > 0), ((1, 1), true));
    retain(&lab, 0);
    wait("its room is given back", || bytes() == 0);
}

#[test]
fn a_producer_of_old_records_is_known_when_it_sends_a_batch_again() {
    let folder = folder();
    let sent = batch(&[b"value"], 1, Some((7, 0, 0)));
    for life in 0..2 {
        let lab = Lab::over(folder.path(), 1, &settings(), Perturbation::default());
        let mut client = lab.client();
        if life == 0 {
            client.create_topic("t", 1, &[("retention.ms", "-1")]);
            assert_eq!(client.produce("t", 0, sent.clone()), (0, 0));
        }
        retain(&lab, wall_ms());
        assert_eq!(client.produce("t", 0, sent.clone()), (0, 0), "life {life}");
        assert_eq!(client.read_all("t", 0, 0).len(), 1, "life {life}");
    }
}

#[test]
fn delete_records_follows_a_change_of_the_cleanup_policy() {
    let lab = Lab::start(2, &[], Perturbation::default());
    // One for each shard. Only one of those has the partition.
    let mut clients = [lab.client(), lab.client()];
    clients[0].create_topic("t", 1, &[]);
    for (resource, name, setting, policy, error) in [
        (Resource::Broker, "", "log.cleanup.policy", "compact", ErrorCode::POLICY_VIOLATION),
        (Resource::Topic, "t", "cleanup.policy", "delete", ErrorCode::NONE),
    ] {
        assert_eq!(clients[0].alter(resource, name, &[(setting, Some(policy))]), 0);
        for client in &mut clients {
            assert_eq!(client.delete_records("t", 0, 0).0, error.0, "{setting}={policy}");
        }
    }
}

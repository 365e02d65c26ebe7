//! Replicas and elections of tiered partitions.

use super::{
    LOCAL_START, Remote, append, check, create, leader, offset, value, wait_archived, wait_local_start,
};
use crate::moving::reassign;
use crate::replication::state;
use ringlog_tests::broker::eventually;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::batch;

/// Only a seed or an election moves the local start of such a topic.
const SETTINGS: [(&str, &str); 4] = [
    ("local.retention.ms", "-2"),
    ("retention.ms", "-1"),
    ("min.insync.replicas", "1"),
    ("unclean.leader.election.enable", "true"),
];

/// Waits until a broker serves the partition with this many in-sync replicas.
#[track_caller]
fn wait_leader(cluster: &Cluster, id: i32, isr: usize) {
    eventually("the broker leads", || {
        if offset(&mut cluster.client(id), "t", 0, -1).is_none() {
            return false;
        }
        let found = state(cluster, id, "t");
        (found.0, found.1.len()) == (id, isr)
    });
}

#[test]
fn a_replica_is_seeded_during_an_outage_and_recognizes_a_retry_of_an_archived_batch() {
    let remote = Remote::new();
    let mut cluster = remote.cluster(3, &[]);
    create(&mut cluster.client(1), "t", 1, 1, &SETTINGS);
    let first = leader(&cluster, "t", 0);
    let (second, mut client) = (first % 3 + 1, cluster.client(first));
    let (id, epoch) = client.producer_id();
    let retried = batch(&[&value(0)], 1, Some((id, epoch, 0)));
    assert_eq!(client.produce("t", 0, retried.clone()), (0, 0));
    append(&mut client, "t", 0, 1..3);
    wait_archived(&mut client, "t", 0, 3);

    remote.unmount();
    append(&mut client, "t", 0, 3..4);
    reassign(&mut client, "t", &[second]);
    wait_leader(&cluster, second, 1);
    cluster.take(second).kill();
    cluster.start_again(&[second]);
    wait_leader(&cluster, second, 1);
    let mut client = cluster.client(second);
    assert_eq!(offset(&mut client, "t", 0, LOCAL_START), Some(3));
    assert_eq!(client.produce("t", 0, retried), (0, 0));
    remote.mount();
    check(cluster.broker(second), "t", 0, 0..4);
}

#[test]
fn an_unclean_election_keeps_the_archived_records() {
    let remote = Remote::new();
    let mut cluster = remote.cluster(3, &[]);
    create(&mut cluster.client(1), "t", 1, 2, &SETTINGS);
    let first = leader(&cluster, "t", 0);
    wait_leader(&cluster, first, 2);
    let replicas = cluster.metadata(first, Some("t")).topics.remove(0).partitions.remove(0).replica_nodes;
    let second = replicas.iter().map(|id| id.0).find(|id| *id != first).unwrap();
    append(&mut cluster.client(first), "t", 0, 0..1);
    cluster.take(second).stop();
    wait_leader(&cluster, first, 1);
    append(&mut cluster.client(first), "t", 0, 1..3);
    wait_archived(&mut cluster.client(first), "t", 0, 3);

    cluster.take(first).kill();
    cluster.start_again(&[second]);
    wait_leader(&cluster, second, 1);
    cluster.broker(second).wait_stderr("restarting the log at the archive end", 1);
    append(&mut cluster.client(second), "t", 0, 3..4);
    check(cluster.broker(second), "t", 0, 0..4);

    cluster.start_again(&[first]);
    eventually("the former leader is in sync", || state(&cluster, second, "t").1.len() == 2);
}

#[test]
fn a_broker_with_a_private_store_keeps_its_segments_and_warns_about_a_seed() {
    let (remote, private) = (Remote::new(), Remote::new());
    let mut cluster = remote.cluster(1, &["ringlog.balance.mode=repair"]);
    let mut client = cluster.client(1);
    create(&mut client, "t", 1, 1, &[]);
    append(&mut client, "t", 0, 0..1);
    wait_archived(&mut client, "t", 0, 1);
    cluster.configure(&private.settings().iter().map(String::as_str).collect::<Vec<_>>());
    cluster.join(2);
    reassign(&mut client, "t", &[1, 2]);
    wait_leader(&cluster, 1, 2);
    for end in [2, 3] {
        append(&mut client, "t", 0, end - 1..end);
        wait_local_start(&mut client, "t", 0, end);
    }
    reassign(&mut client, "t", &[2]);
    wait_leader(&cluster, 2, 1);
    // A follower that stalls is seeded again.
    let start = offset(&mut cluster.client(2), "t", 0, LOCAL_START).unwrap();
    cluster.broker(2).wait_stderr(&format!("skips the archived offsets below {start},"), 1);
}

//! Replicas and elections of tiered partitions.

use super::features::run;
use super::{
    LOCAL_START, Remote, append, check, create, leader, offset, value, wait_archived, wait_local_start,
};
use crate::moving::reassign;
use crate::replication::state;
use crate::transactions::producer::{Brokers, Producer};
use ringlog_tests::broker::{Start, eventually, folder};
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
fn a_seeded_replica_recognizes_a_retry_of_an_archived_batch() {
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

    reassign(&mut client, "t", &[second]);
    wait_leader(&cluster, second, 1);
    cluster.take(second).kill();
    cluster.start_again(&[second]);
    wait_leader(&cluster, second, 1);
    let mut client = cluster.client(second);
    assert_eq!(offset(&mut client, "t", 0, LOCAL_START), Some(3));
    assert_eq!(client.produce("t", 0, retried), (0, 0));
    check(cluster.broker(second), "t", 0, 0..3);
}

#[test]
fn a_move_copies_the_records_that_the_store_has_lost() {
    let remote = Remote::new();
    let cluster = remote.cluster(3, &[]);
    create(&mut cluster.client(1), "t", 1, 1, &SETTINGS);
    let first = leader(&cluster, "t", 0);
    let (second, mut client) = (first % 3 + 1, cluster.client(first));
    append(&mut client, "t", 0, 0..3);
    wait_archived(&mut client, "t", 0, 3);
    remote.unmount();
    reassign(&mut client, "t", &[second]);
    wait_leader(&cluster, second, 1);
    assert_eq!(offset(&mut cluster.client(second), "t", 0, LOCAL_START), Some(0));
    check(cluster.broker(second), "t", 0, 0..3);
}

/// Creates the topic with two replicas, and returns its leader and its follower.
fn create_pair(cluster: &Cluster) -> (i32, i32) {
    create(&mut cluster.client(1), "t", 1, 2, &SETTINGS);
    let first = leader(cluster, "t", 0);
    wait_leader(cluster, first, 2);
    let replicas = cluster.metadata(first, Some("t")).topics.remove(0).partitions.remove(0).replica_nodes;
    (first, replicas.iter().map(|id| id.0).find(|id| *id != first).unwrap())
}

#[test]
fn an_unclean_election_keeps_the_archived_records() {
    let remote = Remote::new();
    let mut cluster = remote.cluster(3, &[]);
    let (first, second) = create_pair(&cluster);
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

#[test]
fn an_archived_transaction_keeps_its_outcome_when_an_unclean_election_loses_its_marker() {
    let remote = Remote::new();
    let mut cluster = remote.cluster(3, &["transaction.state.log.num.partitions=1"]);
    let (first, second) = create_pair(&cluster);
    let connect = |cluster: &Cluster| Vec::from_iter(cluster.ids().into_iter().map(|id| cluster.client(id)));
    let [mut idle, mut busy, open] =
        ["idle", "busy", "open"].map(|name| Producer::init(&mut connect(&cluster), name));
    cluster.take(second).stop();
    wait_leader(&cluster, first, 1);
    let mut clients = connect(&cluster);
    // The open transaction keeps both markers out of the archive.
    for (producer, value) in [(&idle, "idle"), (&busy, "busy"), (&open, "open")] {
        producer.write(&mut clients, 0, value);
    }
    for (producer, commits) in [(&mut idle, true), (&mut busy, false)] {
        producer.end(&mut clients, commits);
        eventually("the transaction is complete", || {
            let (_, response) =
                clients.retry(&producer.describe(), 0, |it| it.transaction_states[0].error_code);
            response.transaction_states[0].transaction_state.starts_with("Complete")
        });
    }
    // This commits the coordinator's log, so that no successor repeats the markers.
    Producer::init(&mut clients, "other");
    wait_archived(&mut cluster.client(first), "t", 0, 2);

    cluster.take(first).kill();
    cluster.start_again(&[second]);
    wait_leader(&cluster, second, 1);
    let mut clients = connect(&cluster);
    busy.write(&mut clients, 0, "committed");
    busy.end(&mut clients, true);
    wait_archived(&mut cluster.client(second), "t", 0, 4);
    let consume = "consume t --exit-at-end --isolation read_committed";
    assert_eq!(run(cluster.broker(second), consume), "idle\ncommitted\n");

    let data = folder();
    let copy = Start::new(data.path()).shards(1).ready();
    run(&copy, &format!("restore {} --from-archive", remote.url()));
    // Without its marker, the committed transaction counts as open.
    assert_eq!(run(&copy, consume), "committed\n");

    let backup = folder();
    run(cluster.broker(second), &format!("backup create file://{}", backup.path().display()));
    run(&copy, &format!("restore file://{} --topic t --as u", backup.path().display()));
    assert_eq!(run(&copy, &consume.replace(" t ", " u ")), "idle\ncommitted\n");

    let data = folder();
    let copy = Start::new(data.path()).shards(1).ready();
    let source = cluster.broker(second);
    let migrate =
        |word| copy.cli_started(&["migrate", "--refresh", "100ms", word, "--from", &source.address]);
    for (cause, end) in [("has lost the marker", 1), ("aborted transaction at offset 1", 2)] {
        let _mirror = migrate("--recopy");
        eventually("the lost marker stops the mirror", || {
            assert!(offset(&mut copy.client(), "t", 0, -1) < Some(4), "the wrong marker is copied");
            let status = migrate("status").end();
            status.status == Some(1) && (status.out + &status.err).contains(cause)
        });
        assert_eq!(source.client().delete_records("t", 0, end), (0, end));
    }
    let _mirror = migrate("--recopy");
    eventually("the rest is copied", || offset(&mut copy.client(), "t", 0, -1) >= Some(4));
    assert_eq!(run(&copy, consume), "committed\n");
}

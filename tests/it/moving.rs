//! Partitions that get other replicas, and logs whose start moves.

use crate::replication::{fill, read_all, replicated, state, whole};
use kafka_protocol::messages::AlterPartitionReassignmentsRequest;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::protocol::StrBytes;
use ringlog_tests::broker::eventually;
use ringlog_tests::client::Client;
use ringlog_tests::cluster::{Cluster, rack};
use ringlog_tests::files::{files, partition_folder};
use ringlog_tests::requests::{fetch, fetched, record, topic};
use ringlog_tests::writer::value;
use serde_json::{Value, json};
use std::path::Path;

/// The topic's first partition is to have these replicas.
pub(crate) fn reassign(client: &mut Client, name: &str, replicas: &[i32]) {
    let replicas = replicas.iter().copied().map(Into::into).collect();
    let partition = ReassignablePartition::default().with_partition_index(0).with_replicas(Some(replicas));
    let named = ReassignableTopic::default().with_name(topic(name)).with_partitions(vec![partition]);
    let request =
        AlterPartitionReassignmentsRequest::default().with_topics(vec![named]).with_timeout_ms(30_000);
    let answer = client.call(&request, 0);
    assert_eq!((answer.error_code, answer.responses[0].partitions[0].error_code), (0, 0), "{answer:?}");
}

/// Bytes of segments in a partition's folder.
fn segment_bytes(folder: &Path) -> u64 {
    // One may be removed while it is looked at.
    files(folder, "log").iter().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

#[test]
fn a_topic_gets_more_replicas_and_keeps_its_records() {
    let mut cluster = Cluster::start(3);
    cluster.client(1).create_topic("t", 1, &[]);
    let leader = state(&cluster, 1, "t").0;
    let mut client = cluster.client(leader);
    for number in 0..200_i64 {
        assert_eq!(client.produce("t", 0, record(&value(number as i32))), (0, number));
    }
    reassign(&mut client, "t", &[leader, leader % 3 + 1, (leader + 1) % 3 + 1]);
    whole(&cluster, "t");
    cluster.take(leader).kill();
    let other = cluster.ids()[0];
    eventually("another broker leads", || ![leader, -1].contains(&state(&cluster, other, "t").0));
    let mut client = cluster.client(state(&cluster, other, "t").0);
    assert_eq!(read_all(&mut client, "t", 200), (0..200).map(value).collect::<Vec<_>>());
}

/// Whether it runs when it ceases to be a replica or hears of that after a start: its disk has the room again. It may become
/// a replica once more.
#[test]
fn a_replica_that_moved_away_leaves_nothing_and_may_come_back() {
    const RECORDS: i32 = 100;
    let mut cluster = Cluster::start(3);
    cluster.client(1).create_topic("t", 1, &[]);
    let first = state(&cluster, 1, "t").0;
    let mut client = cluster.client(first);
    fill(&mut client, RECORDS, |number| [&value(number)[..], &[0; 10_000]].concat());
    let topic = client.topic_id("t");
    let folder = |cluster: &Cluster, id: i32| partition_folder(&cluster.broker(id).data, topic, 0);
    let (second, third) = (first % 3 + 1, (first + 1) % 3 + 1);
    let moves = |cluster: &Cluster, from: i32, to: i32| {
        reassign(&mut cluster.client(from), "t", &[to]);
        eventually("another broker has it", || state(cluster, to, "t") == (to, vec![to]));
    };
    moves(&cluster, first, second);
    eventually("the room is free", || segment_bytes(&folder(&cluster, first)) == 0);
    let away = cluster.take(second);
    let left = partition_folder(&away.data, topic, 0);
    away.stop();
    assert!(segment_bytes(&left) > 0, "who stops in order has all in segments");
    cluster.start_again(&[second]);
    eventually("it leads again", || state(&cluster, first, "t").0 == second);
    reassign(&mut cluster.client(second), "t", &[second, third]);
    eventually("both have it", || state(&cluster, first, "t").1.len() == 2);
    cluster.take(second).kill();
    eventually("the other one leads", || state(&cluster, first, "t").0 == third);
    moves(&cluster, third, third);
    cluster.start_again(&[second]);
    eventually("the room of who was away is free", || segment_bytes(&folder(&cluster, second)) == 0);
    moves(&cluster, third, first);
    let found = read_all(&mut cluster.client(first), "t", RECORDS);
    assert!(found.iter().zip(0..).all(|(found, number)| found.starts_with(&value(number))));
}

/// The broker that is to get a replica is away, so that the move waits for it.
#[test]
fn the_status_tells_what_moves_from_what_is_out_of_sync() {
    let mut cluster = Cluster::start(3);
    cluster.client(1).create_topic("t", 1, &[]);
    let leader = state(&cluster, 1, "t").0;
    let away = leader % 3 + 1;
    cluster.take(away).stop();
    eventually("it is out of service", || cluster.metadata(leader, None).brokers.len() == 2);
    reassign(&mut cluster.client(leader), "t", &[leader, away]);
    let is_shown = |cluster: &Cluster, moving: &Value| {
        let status = cluster.broker(leader).cli(&["cluster", "status", "--json"]).done().json();
        status["moving_partitions"] == *moving && status["under_replicated_partitions"] == json!([])
    };
    let waiting = json!([{ "topic": "t", "partition": 0, "adding": [away], "removing": [] }]);
    eventually("it moves, and lacks nothing", || is_shown(&cluster, &waiting));
    cluster.start_again(&[away]);
    eventually("it has moved", || is_shown(&cluster, &json!([])));
    cluster.take(away).stop();
    let under = "1 under-replicated, 0 moving\nunder-replicated:\n  t-0\n";
    eventually("a replica is missing", || {
        cluster.broker(leader).cli(&["cluster", "status"]).done().out.contains(under)
    });
}

/// Nobody writes after the deletion: whoever leads next knows of it all the same.
#[test]
fn deleted_records_stay_deleted_when_others_lead() {
    let selector = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
    const OUT_OF_RANGE: i16 = 1;
    let mut cluster = Cluster::start_with(3, &[selector]);
    replicated(&mut cluster.client(1), "t", 1);
    let leader = whole(&cluster, "t");
    let mut client = cluster.client(leader);
    fill(&mut client, 20, value);
    assert_eq!(client.delete_records("t", 0, 15), (0, 15));
    for id in cluster.ids().into_iter().filter(|id| *id != leader) {
        let mut client = cluster.client(id);
        let request = fetch(0, 1, &[("t", 0, 14)]).with_rack_id(StrBytes::from_string(rack(id)));
        eventually("the follower does not have them any more", || {
            let answer = client.call(&request, 12);
            fetched(&answer).next().unwrap().1.error_code == OUT_OF_RANGE
        });
    }
    cluster.take(leader).kill();
    let other = cluster.ids()[0];
    eventually("another broker leads", || ![leader, -1].contains(&state(&cluster, other, "t").0));
    let mut client = cluster.client(state(&cluster, other, "t").0);
    eventually("it begins where the one before did", || client.list_offset("t", 0, -2) == (0, -1, 15));
}

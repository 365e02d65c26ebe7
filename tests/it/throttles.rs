//! Replication throttles select replicas and apply on both sides.

use crate::moving::reassign;
use crate::replication::{append, read_all, replicated, state, whole};
use ringlog_tests::broker::eventually;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{PREFERRED, Resource};

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// A value of 256 KiB.
fn value(number: i32) -> Vec<u8> {
    vec![number as u8; 256 << 10]
}

/// Writes so many values with `acks=all`.
fn write(cluster: &Cluster, name: &str, records: i32) {
    let mut client = cluster.client(state(cluster, cluster.ids()[0], name).0);
    for number in 0..records {
        assert_eq!(append(&mut client, name, &value(number)), i64::from(number));
    }
}

fn set_rate(cluster: &Cluster, broker: i32, setting: &str, rate: &str) {
    let settings = [(setting, Some(rate))];
    assert_eq!(cluster.client(broker).alter(Resource::Broker, &broker.to_string(), &settings), 0);
}

fn set_list(cluster: &Cluster, name: &str, setting: &str, list: Option<&str>) {
    assert_eq!(cluster.client(1).alter(Resource::Topic, name, &[(setting, list)]), 0);
}

/// Makes a broker the only replica of a topic, and checks that it has the values that `write` wrote.
fn check_copy(cluster: &Cluster, name: &str, broker: i32, records: i32) {
    reassign(&mut cluster.client(broker), name, &[broker]);
    eventually("the move completes", || state(cluster, broker, name) == (broker, vec![broker]));
    let found = read_all(&mut cluster.client(broker), name, records);
    assert!(found == (0..records).map(value).collect::<Vec<_>>(), "the copy of {name} differs");
}

#[test]
fn a_follower_throttles_only_listed_replicas_that_are_out_of_sync() {
    // More than may be in flight on a connection.
    const UNLISTED: i32 = 48;
    const LISTED: i32 = 8;
    let mut cluster = Cluster::start_sharded(&[1, 1, 1]);
    for name in ["listed", "unlisted"] {
        replicated(&mut cluster.client(1), name, 1);
    }
    // One leader for both topics, so that they share a connection.
    for name in ["listed", "unlisted"] {
        reassign(&mut cluster.client(1), name, &[1, 2, 3]);
        whole(&cluster, name);
        if state(&cluster, 1, name).0 != 1 {
            cluster.client(1).elect(name, 0..1, PREFERRED);
        }
    }
    (1..=3).for_each(|broker| set_rate(&cluster, broker, FOLLOWER_RATE, "1"));
    set_list(&cluster, "listed", FOLLOWER_REPLICAS, Some("*"));
    cluster.take(3).stop();
    // These are acknowledged only if broker 2, which is listed and in sync, does not wait.
    write(&cluster, "listed", LISTED);
    write(&cluster, "unlisted", UNLISTED);
    cluster.start_again(&[3]);
    whole(&cluster, "unlisted");
    assert!(!state(&cluster, 1, "listed").1.contains(&3), "the listed replica was not throttled");
    set_list(&cluster, "listed", FOLLOWER_REPLICAS, Some("0:2"));
    whole(&cluster, "listed");
    check_copy(&cluster, "listed", 3, LISTED);
}

#[test]
fn a_rate_on_the_sending_broker_alone_throttles_a_move() {
    const LISTED: i32 = 4;
    const UNLISTED: i32 = 24;
    let cluster = Cluster::start(2);
    for (name, records) in [("listed", LISTED), ("unlisted", UNLISTED)] {
        cluster.client(1).create_topic(name, 1, &[]);
        check_copy(&cluster, name, 1, 0);
        write(&cluster, name, records);
    }
    set_rate(&cluster, 1, LEADER_RATE, "1");
    set_list(&cluster, "listed", LEADER_REPLICAS, Some("0:1"));
    // These name another broker, another partition, and the side that has no rate.
    set_list(&cluster, "unlisted", LEADER_REPLICAS, Some("0:2,1:1"));
    set_list(&cluster, "unlisted", FOLLOWER_REPLICAS, Some("*"));
    reassign(&mut cluster.client(1), "listed", &[2]);
    check_copy(&cluster, "unlisted", 2, UNLISTED);
    assert_eq!(state(&cluster, 1, "listed"), (1, vec![1]), "the listed replica was not throttled");
    // What `kafka-reassign-partitions.sh --throttle` sets.
    set_list(&cluster, "listed", FOLLOWER_REPLICAS, Some("0:2"));
    for (broker, setting) in [(2, FOLLOWER_RATE), (2, LEADER_RATE), (1, FOLLOWER_RATE), (1, LEADER_RATE)] {
        set_rate(&cluster, broker, setting, "1000000");
    }
    check_copy(&cluster, "listed", 2, LISTED);
}

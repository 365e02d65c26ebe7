//! Fetch and ListOffsets across both tiers.

use super::*;
use ringlog_tests::cluster::rack;
use ringlog_tests::requests::{LONG_MS, Resource, batch, fetched};

const NOT_LEADER: i16 = 6;
const TIMED_OUT: i16 = 7;
const MAX_TIMESTAMP: i64 = -3;

#[test]
fn fetches_and_timestamp_searches_cover_both_tiers() {
    let (remote, data) = (Remote::new(), folder());
    let broker = remote.start(data.path()).shards(2).set("remote.fetch.max.wait.ms", LONG_MS).ready();
    let mut client = broker.client();
    // Local retention by size keeps the last two segments.
    let settings =
        [("retention.ms", "-1"), ("local.retention.ms", "-2"), ("local.retention.bytes", "1000000")];
    create(&mut client, "t", 2, 1, &settings);
    for (partition, timestamps) in [(0, [10, 30, 20, 40, 90, 50]), (1, [10, 90, 20, 40, 90, 50])] {
        append(&mut client, "t", partition, 0..0);
        for (at, timestamp) in (0..).zip(timestamps) {
            assert_eq!(client.produce("t", partition, batch(&[&value(at)], timestamp, None)), (0, at));
        }
    }
    for partition in 0..2 {
        wait_local_start(&mut client, "t", partition, 2);
        // These fetches request no wait, and fail on an empty response.
        assert_eq!(client.read_all("t", partition, 0).len(), 6);
        check(&broker, "t", partition, 0..6);
    }
    let found = [0, 11, 31, 91, MAX_TIMESTAMP].map(|timestamp| client.list_offset("t", 0, timestamp));
    assert_eq!(found, [(0, 10, 0), (0, 30, 1), (0, 40, 3), (0, -1, -1), (0, 90, 4)]);
    assert_eq!(client.list_offset("t", 1, MAX_TIMESTAMP), (0, 90, 1), "the earlier record wins a tie");
}

#[test]
fn a_stalled_load_delays_no_other_partition_and_times_a_search_out() {
    let (remote, data) = (Remote::new(), folder());
    let start = remote.start(data.path()).set("remote.log.manager.fetch.max.bytes.per.second", 1);
    let broker = start.set("remote.list.offsets.request.timeout.ms", 50).ready();
    let mut client = broker.client();
    create(&mut client, "t", 1, 1, &[]);
    client.create_topic("local", 1, &[]);
    append(&mut client, "t", 0, 0..3);
    append(&mut client, "local", 0, 0..1);
    wait_local_start(&mut client, "t", 0, 2);

    let response = client.call(&fetch(LONG_MS, 1, &[("t", 0, 0), ("local", 0, 0)]), FETCH);
    let results = fetched(&response)
        .map(|(_, data)| (data.error_code, batches(data.records.clone().unwrap_or_default()).len()));
    assert_eq!(results.collect::<Vec<_>>(), [(0, 0), (0, 1)]);
    assert_eq!(client.list_offset("t", 0, 0).0, TIMED_OUT);
}

#[test]
fn only_the_leader_serves_archived_offsets() {
    let remote = Remote::new();
    let selector = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let cluster = remote.cluster(2, &[selector]);
    create(&mut cluster.client(1), "t", 1, 2, &[("local.retention.ms", "-2")]);
    let leader = leader(&cluster, "t", 0);
    let (mut client, follower) = (cluster.client(leader), 3 - leader);
    append(&mut client, "t", 0, 0..3);
    wait_archived(&mut client, "t", 0, 3);
    let from_rack = |broker: i32| {
        let request = fetch(LONG_MS, 1, &[("t", 0, 0)]).with_rack_id(rack(follower).into());
        let data = cluster.client(broker).call(&request, FETCH).responses.remove(0).partitions.remove(0);
        (data.error_code, data.preferred_read_replica.0)
    };
    assert_eq!(from_rack(leader), (0, -1), "the follower may delete its copy at any time");

    assert_eq!(client.alter(Resource::Topic, "t", &[("local.retention.ms", Some("1"))]), 0);
    eventually("the follower sends the consumer to the leader", || {
        let (error, _) = from_rack(follower);
        assert!([0, NOT_LEADER].contains(&error), "error {error}");
        error == NOT_LEADER
    });
    wait_local_start(&mut client, "t", 0, 2);
    assert_eq!(from_rack(leader), (0, -1));
}

//! Fetch and ListOffsets: waiting, limits, sessions, and reading while the log moves underneath.

use crate::replication::{replicated, whole};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use ringlog_tests::broker::{Start, eventually, folder};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::files::{flip, partition_folder};
use ringlog_tests::requests::{
    FETCH, KEPT_FROM, LONG_MS, PRODUCE, batch, batches, fetch, fetched, produce, produced, record,
};
use ringlog_tests::rng::Rng;

const NOT_FOUND: i16 = 70;
const OUT_OF_RANGE: i16 = 1;
const NOT_LEADER: i16 = 6;

fn bytes_of_partition(data: &PartitionData) -> usize {
    data.records.as_ref().map_or(0, |records| records.len())
}

fn bytes_of(response: &FetchResponse) -> usize {
    fetched(response).map(|(_, data)| bytes_of_partition(data)).sum()
}

#[test]
fn a_long_poll_wakes_on_append_wherever_the_partition_is() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut producer = broker.client();
    producer.create_topic("t", 8, &[]);
    let all: Vec<_> = (0..8).map(|p| ("t", p, 0)).collect();
    // Two connections: one on each shard.
    let mut waiting: Vec<_> = (0..2).map(|_| broker.client()).collect();
    for partition in 0..8 {
        let from: Vec<_> = all.iter().map(|(t, p, _)| (*t, *p, i64::from(*p < partition))).collect();
        let ids: Vec<_> = waiting.iter_mut().map(|c| c.send(&fetch(LONG_MS, 1, &from), FETCH)).collect();
        assert_eq!(producer.produce("t", partition, record(b"wake")), (0, 0));
        for (client, id) in waiting.iter_mut().zip(ids) {
            let response = client.receive::<FetchRequest>(FETCH, id);
            let full =
                fetched(&response).filter(|(_, data)| data.records.as_ref().is_some_and(|r| !r.is_empty()));
            let full: Vec<_> = full.map(|(_, data)| data.partition_index).collect();
            assert_eq!(full, [partition]);
        }
    }
    broker.stop();
}

#[test]
fn min_bytes_waits_for_the_sum_over_shards() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut producer = broker.client();
    producer.create_topic("t", 6, &[]);
    let one = record(&[1; 1000]);
    let all: Vec<_> = (0..6).map(|p| ("t", p, 0)).collect();
    let mut waiting = broker.client();
    let id = waiting.send(&fetch(LONG_MS, 5 * one.len() as i32 + 1, &all), FETCH);
    for partition in 0..6 {
        assert_eq!(producer.produce("t", partition, one.clone()).0, 0);
    }
    let response = waiting.receive::<FetchRequest>(FETCH, id);
    assert_eq!(bytes_of(&response), 6 * one.len());
    // Nothing more comes: the wait ends by itself, and an error ends it at once.
    let from: Vec<_> = (0..6).map(|p| ("t", p, 1)).collect();
    assert_eq!(bytes_of(&waiting.call(&fetch(100, 1, &from), FETCH)), 0);
    let response = waiting.call(&fetch(LONG_MS, 1, &[("t", 0, 1), ("t", 1, 5)]), FETCH);
    let errors: Vec<_> = fetched(&response).map(|(_, data)| data.error_code).collect();
    assert_eq!(errors, [0, OUT_OF_RANGE]);
    broker.stop();
}

#[test]
fn max_bytes_holds_for_the_whole_response_and_the_first_batch_always_comes() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 6, &[]);
    let one = record(&[1; 10_000]);
    for n in 0..36 {
        assert_eq!(client.produce("t", n % 6, one.clone()).0, 0);
    }
    let all: Vec<_> = (0..6).map(|p| ("t", p, 0)).collect();
    for max in [1, 10_000, 25_000, 60_000, 100_000] {
        let response = client.call(&fetch(0, 1, &all).with_max_bytes(max), FETCH);
        let got = bytes_of(&response);
        assert!(got >= one.len(), "the first batch comes whatever the limit: {got}");
        assert!(got <= (max as usize).max(one.len()), "{got} bytes where {max} were allowed");
        if max >= 25_000 {
            assert!(got > max as usize - one.len(), "{got} bytes where {max} were allowed");
        }
    }
    // A partition's own limit: one batch where the response is empty so far, none behind it.
    let mut small = fetch(0, 1, &all);
    small.topics[0].partitions.iter_mut().for_each(|p| p.partition_max_bytes = 1);
    let response = client.call(&small, FETCH);
    let full = fetched(&response).filter(|(_, data)| data.records.as_ref().is_some_and(|r| !r.is_empty()));
    assert_eq!(full.count(), 1);
    broker.stop();
}

#[test]
fn nobody_waits_for_more_than_may_be_sent() {
    let data = folder();
    let broker = Start::new(data.path()).set("fetch.max.bytes", 25_000).ready();
    let mut client = broker.client();
    client.create_topic("t", 2, &[]);
    let one = record(&[1; 10_000]);
    for n in 0..6 {
        assert_eq!(client.produce("t", n % 2, one.clone()).0, 0);
    }
    // More than the broker sends at once, and as much, though only whole batches are sent: of one partition, of two.
    for min in [1_000_000, 25_000] {
        for parts in [&[("t", 0, 0)][..], &[("t", 0, 0), ("t", 1, 0)]] {
            let response = client.call(&fetch(LONG_MS, min, parts), FETCH);
            assert_eq!(bytes_of(&response), 2 * one.len());
        }
    }
    // More than the partition may return that has records; the other one has none.
    for parts in [&[("t", 0, 0)][..], &[("t", 0, 0), ("t", 1, 3)]] {
        let mut small = fetch(LONG_MS, 25_000, parts);
        small.topics[0].partitions.iter_mut().for_each(|p| p.partition_max_bytes = 1);
        assert_eq!(bytes_of(&client.call(&small, FETCH)), one.len());
    }
    broker.stop();
}

/// Of files an answer has one segment of each partition.
#[test]
fn nobody_waits_for_more_than_a_segment_has_where_others_follow() {
    let data = folder();
    let start = || Start::new(data.path()).shards(1).ready();
    let broker = start();
    let mut client = broker.client();
    client.create_topic("t", 1, &[("segment.bytes", "1048576")]);
    let one = record(&[1; 400_000]);
    for offset in 0..4 {
        assert_eq!(client.produce("t", 0, one.clone()), (0, offset));
    }
    broker.stop();
    // What a start finds is in files.
    let broker = start();
    let response = broker.client().call(&fetch(LONG_MS, 10 << 20, &[("t", 0, 0)]), FETCH);
    assert_eq!(bytes_of(&response), 2 * one.len());
    broker.stop();
}

/// Its consumer has read a topic of the same name that was deleted. Not all clients notice that.
#[test]
fn who_has_records_of_an_epoch_that_has_not_been_is_out_of_range() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    for offset in 0..2 {
        assert_eq!(client.produce("t", 0, record(b"new")), (0, offset));
    }
    let mut request = fetch(0, 1, &[("t", 0, 1)]);
    for (last_epoch, error) in [(-1, 0), (0, 0), (5, OUT_OF_RANGE)] {
        request.topics[0].partitions[0].last_fetched_epoch = last_epoch;
        let response = client.call(&request, FETCH);
        let errors: Vec<_> = fetched(&response).map(|(_, data)| data.error_code).collect();
        assert_eq!(errors, [error], "the last record is of epoch {last_epoch}");
    }
    broker.stop();
}

/// Others may lead by now, and have more.
#[test]
fn a_leader_that_hears_no_controller_does_not_say_what_is_beyond_all_logs() {
    let mut cluster = Cluster::start(3);
    replicated(&mut cluster.client(1), "t", 1);
    let leader = whole(&cluster, "t");
    for id in cluster.ids().into_iter().filter(|id| *id != leader) {
        cluster.take(id).kill();
    }
    let mut client = cluster.client(leader);
    assert_eq!(client.fetch("t", 0, 1).error_code, NOT_LEADER);
    assert_eq!(client.fetch("t", 0, -1).error_code, OUT_OF_RANGE, "no log has that");
}

#[test]
fn sessions_are_kept_found_rotated_and_bounded() {
    let data = folder();
    let broker = Start::new(data.path()).set("max.incremental.fetch.session.cache.slots", 2).ready();
    let mut client = broker.client();
    client.create_topic("t", 4, &[]);
    let all: Vec<_> = (0..4).map(|p| ("t", p, 0)).collect();
    let opened = client.call(&fetch(0, 0, &all).with_session_epoch(0), FETCH);
    let id = opened.session_id;
    assert!(id != 0 && fetched(&opened).count() == 4);
    let next = |epoch| fetch(0, 0, &[]).with_session_id(id).with_session_epoch(epoch);
    assert_eq!(fetched(&client.call(&next(1), FETCH)).count(), 0, "nothing changed");
    assert_eq!(client.produce("t", 2, record(b"new")).0, 0);
    // Another connection is on the other shard: the session is found.
    let mut other = broker.client();
    let response = other.call(&next(2), FETCH);
    assert_eq!((response.error_code, response.session_id), (0, id));
    let changed: Vec<_> = fetched(&response).map(|(_, data)| data.partition_index).collect();
    assert_eq!(changed, [2]);
    assert_eq!(client.call(&next(9), FETCH).error_code, 71, "INVALID_FETCH_SESSION_EPOCH");
    assert_eq!(client.call(&next(1).with_session_id(id ^ 0x55), FETCH).error_code, NOT_FOUND);
    // Partitions take turns at the front, so that none starves behind a limit.
    for partition in 0..4 {
        for _ in 0..20 {
            assert_eq!(client.produce("t", partition, record(&[4; 5000])).0, 0);
        }
    }
    let mut seen = [false; 4];
    for epoch in 3..11 {
        let response = client.call(&next(epoch).with_max_bytes(6000), FETCH);
        assert_eq!(response.error_code, 0);
        let full =
            fetched(&response).filter(|(_, data)| data.records.as_ref().is_some_and(|r| !r.is_empty()));
        full.for_each(|(_, data)| seen[data.partition_index as usize] = true);
    }
    assert_eq!(seen, [true; 4], "a partition starved");
    // A session ends when asked to, and is then unknown.
    client.call(&fetch(0, 0, &[]).with_session_id(id).with_session_epoch(-1), FETCH);
    assert_eq!(client.call(&next(11), FETCH).error_code, NOT_FOUND);
    // More sessions than there are slots, one on each shard: those without one get id 0, and all of them are served.
    // Nobody is pushed out for it, for no session is old.
    let mut clients: Vec<_> = (0..20).map(|_| broker.client()).collect();
    let mut ids = Vec::new();
    for client in &mut clients {
        let response = client.call(&fetch(0, 0, &all).with_session_epoch(0), FETCH);
        assert_eq!((response.error_code, fetched(&response).count()), (0, 4));
        ids.push(response.session_id);
    }
    ids.retain(|id| *id != 0);
    assert_eq!(ids.len(), 2, "a session for each slot: {ids:?}");
    for id in ids {
        let next = fetch(0, 0, &[]).with_session_id(id).with_session_epoch(1);
        assert_eq!(client.call(&next, FETCH).error_code, 0, "a session that was given was kept");
    }
    eventually("two sessions are counted", || broker.metric("ringlog_fetch_sessions") == 2.0);
    assert_eq!(broker.metric("ringlog_fetch_sessions_evicted_total"), 0.0);
    broker.stop();
}

#[test]
fn a_partition_that_stays_empty_keeps_no_other_one_from_its_turn() {
    const PARTITIONS: usize = 30;
    const MAX_BYTES: i32 = 6000;
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", PARTITIONS as i32, &[]);
    let all: Vec<_> = (0..PARTITIONS).map(|p| ("t", p as i32, 0)).collect();
    let id = client.call(&fetch(0, 0, &all).with_session_epoch(0), FETCH).session_id;
    // The first one has nothing. Batches of the others fill a response, fit beside such a one, or are larger than any.
    for partition in 1..PARTITIONS {
        let size = [5000, 300, 8000][partition % 3];
        assert_eq!(client.produce("t", partition as i32, record(&vec![4; size])), (0, 0));
    }
    let mut seen = [false; PARTITIONS];
    for epoch in 1..PARTITIONS {
        let next = fetch(0, 0, &[]).with_session_id(id).with_session_epoch(epoch as i32);
        let response = client.call(&next.with_max_bytes(MAX_BYTES), FETCH);
        assert_eq!(response.error_code, 0);
        let full = fetched(&response).filter(|(_, data)| bytes_of_partition(data) > 0);
        full.for_each(|(_, data)| seen[data.partition_index as usize] = true);
    }
    assert!(!seen[0] && seen[1..].iter().all(|seen| *seen), "a partition starved: {seen:?}");
    broker.stop();
}

#[test]
fn offsets_by_time_over_sealed_segments_the_active_one_and_the_tail() {
    let data = folder();
    let mut broker = Start::new(data.path()).shards(1).ready();
    broker.client().create_topic("t", 1, &[("segment.bytes", "1048576"), ("retention.ms", "-1")]);
    let start = 1_700_000_000_000;
    for life in 0..2 {
        let mut client = broker.client();
        for n in 0..50 {
            let n = life * 50 + n;
            // Two records a batch: the answer is a record's offset, not its batch's.
            let records = batch(&[&[1; 30_000], &[2; 30_000]], start + n * 1000, None);
            assert_eq!(client.produce("t", 0, records), (0, 2 * n));
        }
        let end = life * 50 + 50;
        for n in 0..end {
            assert_eq!(client.list_offset("t", 0, start + n * 1000), (0, start + n * 1000, 2 * n));
            let between = if n + 1 < end { (0, start + (n + 1) * 1000, 2 * (n + 1)) } else { (0, -1, -1) };
            assert_eq!(client.list_offset("t", 0, start + n * 1000 + 1), between);
        }
        assert_eq!(client.list_offset("t", 0, -2), (0, -1, 0));
        assert_eq!(client.list_offset("t", 0, -1), (0, -1, 2 * end));
        let (error, timestamp, _) = client.list_offset("t", 0, -3);
        assert_eq!((error, timestamp), (0, start + (end - 1) * 1000));
        assert_eq!(client.delete_records("t", 0, 11), (0, 11));
        assert_eq!(client.list_offset("t", 0, -2), (0, -1, 11));
        assert_eq!(client.fetch("t", 0, 10).error_code, OUT_OF_RANGE);
        assert_eq!(client.fetch("t", 0, 2 * end + 1).error_code, OUT_OF_RANGE);
        broker.kill();
        broker = Start::new(data.path()).shards(2).ready();
        assert_eq!(broker.client().list_offset("t", 0, -2), (0, -1, 11));
        // Reading from the middle of a batch gives the whole batch.
        assert_eq!(batches(broker.client().fetch("t", 0, 11).records.unwrap())[0].base, 10);
        if life == 0 {
            broker.client().delete_topic("t");
            broker.client().create_topic("t", 1, &[("segment.bytes", "1048576"), ("retention.ms", "-1")]);
            let mut client = broker.client();
            for n in 0..50 {
                let records = batch(&[&[1; 30_000], &[2; 30_000]], start + n * 1000, None);
                assert_eq!(client.produce("t", 0, records), (0, 2 * n));
            }
        }
    }
    broker.stop();
}

#[test]
fn everything_is_read_back_from_cold_segments() {
    const BATCHES: usize = 800;
    let data = folder();
    let start = Start::new(data.path()).set("ringlog.memory.bytes", 16 << 20).set("wal.max.bytes", 16 << 20);
    let broker = start.ready();
    let mut client = broker.client();
    client.create_topic("t", 2, &[("segment.bytes", "4194304")]);
    client.create_topic("large", 1, &[]);
    let mut rng = Rng::from_env("cold");
    let places = [("t", 0), ("t", 1), ("large", 0)];
    let sent: Vec<_> = (0..BATCHES)
        .map(|n| {
            let size = [100, 50_000, 200_000][rng.below(3)];
            (places[n % 3], record(&rng.bytes(size)))
        })
        .collect();
    for chunk in sent.chunks(8) {
        let ids: Vec<_> = chunk
            .iter()
            .map(|((topic, p), batch)| client.send(&produce(-1, &[(topic, *p, batch.clone())]), PRODUCE))
            .collect();
        for id in ids {
            let response = client.receive::<kafka_protocol::messages::ProduceRequest>(PRODUCE, id);
            assert_eq!(produced(&response)[0].0, 0);
        }
    }
    for place in places {
        let expected: Vec<_> = sent.iter().filter(|(other, _)| *other == place).collect();
        let stored = client.read_all(place.0, place.1, 0);
        assert_eq!(stored.len(), expected.len());
        for (at, (stored, (_, sent))) in stored.iter().zip(&expected).enumerate() {
            assert_eq!((stored.base, stored.end), (at as i64, at as i64 + 1));
            assert!(stored.bytes[KEPT_FROM..] == sent[KEPT_FROM..], "{place:?} {at} came back changed");
        }
        // And from random places.
        for _ in 0..30 {
            let at = rng.below(expected.len());
            let found = batches(client.fetch(place.0, place.1, at as i64).records.unwrap());
            assert!(found[0].bytes[KEPT_FROM..] == expected[at].1[KEPT_FROM..], "{place:?} {at}");
        }
    }
    broker.stop();
}

#[test]
fn reading_while_segments_roll_and_go() {
    const LAST: i64 = 400;
    // Retention leaves less than one segment more than it must, of records of 40 kB.
    const LEFT_MAX: i64 = (4 << 20) / 40_000;
    let data = folder();
    let broker = Start::new(data.path()).set("log.retention.check.interval.ms", 1000).ready();
    let mut producer = broker.client();
    producer.create_topic("t", 2, &[("segment.bytes", "1048576"), ("retention.bytes", "3145728")]);
    std::thread::scope(|scope| {
        let readers: Vec<_> = (0..2)
            .map(|partition| {
                let mut client = broker.client();
                scope.spawn(move || {
                    let mut next = 0;
                    let mut read = 0;
                    while next < LAST {
                        let response = client.call(&fetch(500, 1, &[("t", partition, next)]), FETCH);
                        let (_, data) = fetched(&response).next().expect("one partition");
                        if data.error_code == OUT_OF_RANGE {
                            let (error, _, start) = client.list_offset("t", partition, -2);
                            assert!(
                                error == 0 && start > next,
                                "out of range at {next}, the log starts at {start}"
                            );
                            next = start;
                            continue;
                        }
                        assert_eq!(data.error_code, 0);
                        for found in batches(data.records.clone().unwrap_or_default()) {
                            assert_eq!(found.base, next, "a hole");
                            let value = next.to_be_bytes().repeat(5000);
                            assert!(
                                found.bytes.windows(200).any(|w| w == &value[..200]),
                                "other bytes at {next}"
                            );
                            next = found.end;
                            read += 1;
                        }
                    }
                    read
                })
            })
            .collect();
        for n in 0..LAST {
            for partition in 0..2 {
                assert_eq!(producer.produce("t", partition, record(&n.to_be_bytes().repeat(5000))), (0, n));
            }
            if n % 50 == 49 {
                let (error, start) = producer.delete_records("t", 0, n - 30);
                assert!(error == 0 && start >= n - 30);
            }
        }
        for reader in readers {
            assert!(reader.join().unwrap() > 50);
        }
    });
    // Nobody asked for a deletion in partition 1: that was retention. What it left is as large as it should be.
    // It goes on until no segment can go any more.
    eventually("retention has deleted all it may", || producer.log_start("t", 1) >= LAST - LEFT_MAX);
    let start = producer.log_start("t", 1);
    let left = producer.read_all("t", 1, start);
    let bytes: usize = left.iter().map(|batch| batch.bytes.len()).sum();
    assert!(bytes >= 3 << 20, "{bytes} bytes are left");
    broker.stop();
}

#[test]
fn a_damaged_segment_takes_only_its_partition_offline() {
    // Of a batch's header the length, and the last offset.
    [8, 23].into_iter().for_each(a_damaged_byte_takes_only_its_partition_offline);
}

fn a_damaged_byte_takes_only_its_partition_offline(byte: u64) {
    const STORAGE_ERROR: i16 = 56;
    const BATCHES: i64 = 8;
    let data = folder();
    let start = || Start::new(data.path()).shards(1).ready();
    let broker = start();
    let mut client = broker.client();
    client.create_topic("t", 2, &[("segment.bytes", "1048576")]);
    let id = client.topic_id("t");
    for offset in 0..BATCHES {
        for partition in 0..2 {
            assert_eq!(client.produce("t", partition, record(&[1; 400_000])), (0, offset));
        }
    }
    broker.stop();
    // The second of two batches of a sealed segment: nothing but the segment itself can tell where it begins.
    let segment = partition_folder(data.path(), id, 0).join("00000000000000000002.log");
    let length: [u8; 4] = std::fs::read(&segment).unwrap()[8..12].try_into().unwrap();
    let second = 12 + u64::from(u32::from_be_bytes(length));
    flip(&segment, second + byte);
    std::fs::remove_file(segment.with_extension("idx")).unwrap();
    let broker = start();
    let mut client = broker.client();
    let response = client.call(&fetch(0, 1, &[("t", 0, 3), ("t", 1, 3)]), FETCH);
    let found: Vec<_> = fetched(&response)
        .map(|(_, data)| (data.partition_index, data.error_code, bytes_of_partition(data) > 0))
        .collect();
    assert_eq!(found, [(0, STORAGE_ERROR, false), (1, 0, true)]);
    let errors = || broker.stderr().lines().filter(|line| line.contains("ERROR")).count();
    broker.wait_stderr("cannot read partition topic=t partition=0", 1);
    assert_eq!(errors(), 1, "{}", broker.stderr());
    // Nor does it keep the other one from its turn where an answer of a session has room for one batch.
    let first = fetch(0, 1, &[("t", 0, 3), ("t", 1, 3)]).with_session_epoch(0).with_max_bytes(1);
    let id = client.call(&first, FETCH).session_id;
    let has_records = [1, 2].map(|epoch| {
        let next = fetch(0, 1, &[]).with_session_id(id).with_session_epoch(epoch).with_max_bytes(1);
        bytes_of(&client.call(&next, FETCH)) > 0
    });
    assert_eq!(has_records, [false, true]);
    // What is behind it can be read, and the partition takes records.
    assert_eq!(batches(client.fetch("t", 0, 4).records.unwrap())[0].base, 4);
    assert_eq!(client.produce("t", 0, record(b"more")), (0, BATCHES));
    assert_eq!(client.read_all("t", 1, 0).len(), BATCHES as usize);
    broker.stop();
}

//! Consumers that are behind: the backlog cache and read-ahead of a running broker.

use super::{CACHE, MIB};
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::requests::{batches, record};
use std::ops::Range;

const BACKLOG_CACHE: &str = "ringlog.cache.backlog.bytes";

/// Appends records of 400 KB, whose bytes are their offsets.
fn produce(broker: &Broker, offsets: Range<u8>) {
    let mut client = broker.client();
    for offset in offsets {
        assert_eq!(client.produce("t", 0, record(&vec![offset; 400_000])), (0, i64::from(offset)));
    }
}

/// Fetches in sequence until these offsets have been read, and checks the records.
fn consume(broker: &Broker, offsets: Range<u8>) {
    let (mut client, mut next) = (broker.client(), offsets.start);
    while next < offsets.end {
        let data = client.fetch("t", 0, i64::from(next));
        assert_eq!(data.error_code, 0);
        for batch in batches(data.records.unwrap()) {
            assert_eq!((batch.base, batch.bytes[200_000]), (i64::from(next), next));
            next += 1;
        }
    }
}

/// Bytes that the broker has read from the drive.
fn bytes_read(broker: &Broker) -> u64 {
    let io = std::fs::read_to_string(format!("/proc/{}/io", broker.pid())).unwrap();
    io.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok()).unwrap()
}

#[test]
fn the_backlog_cache_grows_to_its_limit_and_then_replaces_disk_reads() {
    let data = folder();
    let broker = Start::new(data.path()).shards(1).set(CACHE, 16 * MIB).set(BACKLOG_CACHE, 18 * MIB).ready();
    broker.client().create_topic("t", 1, &[]);
    broker.client().create_topic("filler", 1, &[("retention.bytes", "1"), ("segment.bytes", "20000000")]);
    let cached = || broker.metric("ringlog_backlog_cache_bytes") as u64;
    eventually("the cache grows", || {
        assert_eq!(broker.client().produce("filler", 0, record(&vec![0; 400_000])).0, 0);
        cached() >= 16 * MIB
    });
    produce(&broker, 0..215);
    let before = bytes_read(&broker);
    consume(&broker, 140..215);
    let read = bytes_read(&broker) - before;
    assert!(read < 6 * MIB, "{read} bytes were read from files, of 30 MB");
    eventually("the cache is within its limit", || cached() <= 18 * MIB);
    consume(&broker, 0..215);
    broker.stop();
}

#[test]
fn a_sequential_consumer_has_the_active_segment_read_ahead() {
    let data = folder();
    let broker = Start::new(data.path()).shards(2).set(CACHE, 16 * MIB).ready();
    broker.client().create_topic("t", 1, &[]);
    produce(&broker, 0..100);
    let before = bytes_read(&broker);
    // The last of six reads of 1 MiB begins at 4 MB, and the next one would begin at 4.8 MB.
    consume(&broker, 0..12);
    eventually("the broker reads ahead", || bytes_read(&broker) - before >= 4_800_000 + MIB);
    consume(&broker, 12..100);
    broker.stop();
}

//! Segment files that are truncated or corrupt.

use ringlog_tests::broker::{Broker, Start, folder};
use ringlog_tests::files::flip;
use ringlog_tests::requests::{batch, batches, record};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const STORAGE_ERROR: i16 = 56;

/// The file of a partition's first segment.
fn first_segment(data: &Path, partition: &str) -> PathBuf {
    let topics = std::fs::read_dir(data.join("topics")).unwrap().map(|entry| entry.unwrap().path());
    let mut files = topics.map(|topic| topic.join(partition).join("00000000000000000000.log"));
    files.find(|file| file.is_file()).expect("it was written when the broker stopped")
}

fn only_the_first_partition_suffers(broker: &Broker) {
    let mut client = broker.client();
    for _ in 0..3 {
        assert_eq!(client.produce("t", 0, record(b"lost")).0, STORAGE_ERROR);
        assert_eq!(client.produce("t", 1, record(b"good")).0, 0);
    }
    assert_eq!(client.fetch("t", 0, 0).error_code, STORAGE_ERROR);
    assert!(client.read_all("t", 1, 0).len() > 2);
    broker.wait_stderr("cannot read the active segment's last block", 1);
}

#[test]
fn a_last_block_that_cannot_be_read_takes_its_partition_offline_at_every_start() {
    let folder = folder();
    let broker = Start::new(folder.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 2, &[]);
    for partition in [0, 1] {
        assert_eq!(client.produce("t", partition, record(b"before")), (0, 0));
    }
    broker.stop();
    std::fs::File::options().write(true).open(first_segment(folder.path(), "0")).unwrap().set_len(0).unwrap();
    for _ in 0..2 {
        let broker = Start::new(folder.path()).ready();
        only_the_first_partition_suffers(&broker);
        broker.stop();
    }
    // At last nothing of the damaged segment is left: the partition goes on in another, now and after a start.
    let broker = Start::new(folder.path()).ready();
    only_the_first_partition_suffers(&broker);
    let mut client = broker.client();
    assert_eq!(client.delete_records("t", 0, -1), (0, 1));
    assert_eq!(client.produce("t", 0, record(b"after")), (0, 1));
    broker.stop();
    let broker = Start::new(folder.path()).ready();
    assert_eq!(broker.client().produce("t", 0, record(b"after")), (0, 2));
    assert_eq!(broker.client().read_all("t", 0, 1).len(), 2);
    broker.stop();
}

#[test]
fn a_batch_with_a_flipped_bit_is_not_served() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 2, &[("segment.bytes", "1048576")]);
    // Only the first partition's segment is sealed.
    for (partition, batches) in [(0, 15), (1, 5)] {
        for offset in 0..batches {
            assert_eq!(client.produce("t", partition, record(&[7; 100_000])), (0, offset));
        }
    }
    broker.stop();
    ["0", "1"].iter().for_each(|partition| flip(&first_segment(data.path(), partition), 350_000));
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    for partition in [0, 1] {
        assert_eq!(batches(client.fetch("t", partition, 0).records.unwrap()).len(), 3);
        assert_eq!(client.fetch("t", partition, 3).error_code, STORAGE_ERROR);
        assert_eq!(client.read_all("t", partition, 4)[0].base, 4);
    }
}

/// Writes batches whose timestamps rise by one from the returned time, and then changes a byte of the second one's length.
fn with_wrong_length(data: &Path, sizes: &[usize], (byte, value): (u64, u8)) -> i64 {
    let (broker, first_ms) = (Start::new(data).ready(), ringlog_platform::clock::wall_ms());
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    let batch_at = |offset: i64| batch(&[&vec![7; sizes[offset as usize]]], first_ms + offset, None);
    for offset in 0..sizes.len() as i64 {
        assert_eq!(client.produce("t", 0, batch_at(offset)), (0, offset));
    }
    broker.stop();
    let segment = std::fs::File::options().write(true).open(first_segment(data, "0")).unwrap();
    segment.write_all_at(&[value], batch_at(0).len() as u64 + 8 + byte).unwrap();
    first_ms
}

#[test]
fn a_length_with_a_flipped_bit_is_never_allocated() {
    const ADDED_BYTES: u64 = 64 << 20;
    let data = folder();
    let sizes = [&[100, 100][..], &[1_000_000; 68]].concat();
    let first_ms = with_wrong_length(data.path(), &sizes, (0, (ADDED_BYTES >> 24) as u8));
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    assert_eq!(batches(client.fetch("t", 0, 0).records.unwrap()).len(), 1);
    let before = broker.resident_bytes_max();
    (0..3).for_each(|_| assert_eq!(client.fetch("t", 0, 1).error_code, STORAGE_ERROR));
    assert_eq!(client.list_offset("t", 0, first_ms + 1).0, STORAGE_ERROR);
    assert_eq!(broker.cli(&["disk", "scrub"]).status, Some(1));
    let grown = broker.resident_bytes_max().saturating_sub(before);
    assert!(grown < ADDED_BYTES, "the broker has grown by {grown} bytes");
}

#[test]
fn a_length_beyond_the_segment_hides_no_record_from_a_lookup_by_time() {
    let data = folder();
    let first_ms = with_wrong_length(data.path(), &[100; 4], (1, 1));
    let broker = Start::new(data.path()).ready();
    assert_eq!(broker.client().list_offset("t", 0, first_ms), (0, first_ms, 0));
    assert_eq!(broker.client().list_offset("t", 0, first_ms + 2).0, STORAGE_ERROR);
}

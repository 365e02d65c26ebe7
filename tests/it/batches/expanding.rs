//! Batches that expand far beyond the broker's memory are decompressed as streams.

use super::{MAX_TIMESTAMP, MESSAGE_TOO_LARGE, sealed};
use crate::import::import_batches;
use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;
use ringlog_storage::batch::{BatchBuilder, HEADER_BYTES};
use ringlog_storage::compression::{Codec, compress};
use ringlog_tests::broker::{Start, folder};
use ringlog_tests::cli::run;
use ringlog_tests::files::{files, partition_folder};
use ringlog_tests::requests::{PRODUCE, produce};

const VALUE_BYTES: usize = 1 << 20;
/// The timestamp of the first record. Each later record is 1 ms newer.
const FIRST_MS: i64 = 1_000;
const COMPACTED: (&str, &str) = ("cleanup.policy", "compact");
const KEEP_FOREVER: (&str, &str) = ("retention.ms", "-1");

/// A batch of `count` records that have a key and these bytes as value.
fn filled(codec: Codec, count: i64, value: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(codec).level(*codec.levels().end().min(&1));
    (0..count).for_each(|n| builder.push(FIRST_MS + n, Some(b"k"), Some(value), &[]));
    builder.build(0, -1)
}

fn varint(value: i64) -> Vec<u8> {
    let (mut rest, mut bytes) = (value * 2, Vec::new());
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
    bytes
}

/// The same as `filled` with zstd and 1 MiB values, joined from frames so that the test never holds it decompressed.
fn zstd_frames(first_frame: &[u8], count: i64) -> Vec<u8> {
    // The value, and a header count of zero.
    let rest = compress(Codec::Zstd, 3, &vec![0; VALUE_BYTES + 1]);
    let mut batch = filled(Codec::Zstd, count, b"");
    batch.truncate(HEADER_BYTES);
    batch.extend(first_frame);
    for n in 0..count {
        let fields =
            [&[0][..], &varint(n), &varint(n), &varint(1), b"k", &varint(VALUE_BYTES as i64)].concat();
        let length = varint((fields.len() + VALUE_BYTES + 1) as i64);
        batch.extend(compress(Codec::Zstd, 3, &[length, fields].concat()));
        batch.extend(&rest);
    }
    sealed(batch)
}

#[test]
fn every_codec_is_validated_recompressed_searched_consumed_and_dumped_as_a_stream() {
    const COUNT: i64 = 260;
    let data = folder();
    let broker = Start::new(data.path()).shards(1).ready();
    let (mut client, mut folders) = (broker.client(), Vec::new());
    let (limit, last) = (("max.message.bytes", "16000000"), COUNT - 1);
    let before = broker.resident_bytes_max();
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let name = codec.name();
        let sent = Bytes::from(filled(codec, COUNT, &vec![0; VALUE_BYTES]));
        client.create_topic(name, 1, &[COMPACTED, limit]);
        assert_eq!(client.produce(name, 0, sent.clone()), (0, 0), "{name}");
        folders.push(partition_folder(data.path(), client.topic_id(name), 0));
        assert_eq!(client.list_offset(name, 0, FIRST_MS + last), (0, FIRST_MS + last, last), "{name}");
        let from = last.to_string();
        let consumed = broker.cli(&["consume", name, "--from", &from, "--exit-at-end", "--format", "%o %S"]);
        assert_eq!(consumed.done().out, format!("{last} {VALUE_BYTES}"));

        let other = format!("{name}-recompressed");
        let to = if codec == Codec::Lz4 { "zstd" } else { "lz4" };
        client.create_topic(&other, 1, &[("compression.type", to), limit, KEEP_FOREVER]);
        assert_eq!(client.produce(&other, 0, sent), (0, 0), "{other}");
        assert_eq!(client.list_offset(&other, 0, MAX_TIMESTAMP), (0, FIRST_MS + last, last), "{other}");
    }
    let grown = broker.resident_bytes_max() - before;
    assert!(grown < COUNT as u64 * VALUE_BYTES as u64, "the broker grew by {grown} bytes");
    broker.stop();
    for folder in folders {
        let dumped =
            run(&["dump", "segment", files(&folder, "log")[0].to_str().unwrap(), "--records"]).done();
        assert_eq!(dumped.out.matches(&format!("({VALUE_BYTES} bytes)")).count() as i64, COUNT);
    }
}

#[test]
fn a_zstd_batch_of_two_gigabytes_takes_little_memory() {
    const COUNT: i64 = 2_000;
    let data = folder();
    let broker = Start::new(data.path()).shards(1).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[KEEP_FOREVER]);
    let (before, last) = (broker.resident_bytes_max(), COUNT - 1);
    assert_eq!(client.produce("t", 0, zstd_frames(&[], COUNT).into()), (0, 0));
    assert_eq!(client.list_offset("t", 0, FIRST_MS + last), (0, FIRST_MS + last, last));
    let grown = broker.resident_bytes_max() - before;
    assert!(grown < 64 << 20, "the broker grew by {grown} bytes");
    let consumed = broker.cli(&["consume", "t", "--exit-at-end", "--format", "%S\\n"]).done();
    assert!(consumed.out == format!("{VALUE_BYTES}\n").repeat(COUNT as usize));
}

#[test]
fn the_window_of_the_highest_zstd_level_is_accepted() {
    // An empty frame that declares a window of 128 MiB.
    const LARGE_WINDOW: [u8; 9] = [0x28, 0xb5, 0x2f, 0xfd, 0, 17 << 3, 1, 0, 0];
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[COMPACTED]);
    assert_eq!(client.produce("t", 0, zstd_frames(&LARGE_WINDOW, 40).into()), (0, 0));
    assert_eq!(client.list_offset("t", 0, FIRST_MS + 39), (0, FIRST_MS + 39, 39));
}

#[test]
fn work_stops_at_four_gibibytes() {
    const COUNT: i64 = 4_100;
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    let sent = Bytes::from(zstd_frames(&[], COUNT));
    client.create_topic("produced", 1, &[]);
    let request: ProduceRequest = produce(-1, &[("produced", 0, sent.clone())]);
    let refused = client.call(&request, PRODUCE).responses.remove(0).partition_responses.remove(0);
    assert_eq!(refused.error_code, MESSAGE_TOO_LARGE);
    assert!(refused.error_message.unwrap().contains("decompresses to more than 4294967296 bytes"));

    // An import stores it. The search returns the batch's first offset, so a consumer skips nothing.
    import_batches(&broker, sent.into());
    assert_eq!(client.list_offset("t", 0, FIRST_MS + COUNT - 1), (0, FIRST_MS + COUNT - 1, 0));
}

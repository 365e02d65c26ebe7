//! Large batches, and batches that expand a lot.

mod expanding;
mod invalid;
mod large;

use crate::replication::whole;
use crc_fast::CrcAlgorithm;
use ringlog_platform::clock::wall_ms;
use ringlog_storage::batch::{BatchBuilder, records_of};
use ringlog_storage::compression::Codec;
use ringlog_tests::broker::{Start, eventually, folder};
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{PRODUCE, batch, create_topic, produce, produced};

const MESSAGE_TOO_LARGE: i16 = 10;
/// ListOffsets' special timestamp for the record with the largest timestamp.
const MAX_TIMESTAMP: i64 = -3;

/// Corrects the length and the checksum of a batch that a test has changed.
fn sealed(mut batch: Vec<u8>) -> Vec<u8> {
    let (length, crc) = (batch.len() as u32 - 12, crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &batch[21..]));
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[17..21].copy_from_slice(&(crc as u32).to_be_bytes());
    batch
}

/// Produces one batch with a record for each timestamp.
fn produce_at(client: &mut Client, name: &str, codec: Codec, timestamps: &[i64]) {
    let mut builder = BatchBuilder::new(codec);
    timestamps.iter().for_each(|timestamp| builder.push(*timestamp, None, Some(b"value"), &[]));
    assert_eq!(client.produce(name, 0, builder.build(0, -1).into()).0, 0);
}

#[test]
fn max_timestamp_is_that_of_the_records_that_remain() {
    // The log start offset, and the timestamp and offset of the record that is found.
    const CASES: [(i64, i64, i64); 6] =
        [(0, 900, 1), (2, 800, 2), (3, 700, 5), (6, 700, 7), (8, 300, 8), (9, -1, -1)];
    let data = folder();
    let mut broker = Start::new(data.path()).ready();
    let create = |client: &mut Client, name: &str| {
        client.create_topic(name, 1, &[("retention.ms", "-1")]);
        produce_at(client, name, Codec::Zstd, &[100, 900, 800, 200]);
        produce_at(client, name, Codec::None, &[400, 700]);
        produce_at(client, name, Codec::Lz4, &[500, 700, 300]);
    };
    create(&mut broker.client(), "in-files");
    broker.stop();
    broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    create(&mut client, "in-memory");
    for name in ["in-files", "in-memory"] {
        for (start, timestamp, offset) in CASES {
            assert_eq!(client.delete_records(name, 0, start), (0, start));
            assert_eq!(
                client.list_offset(name, 0, MAX_TIMESTAMP),
                (0, timestamp, offset),
                "{name} from {start}"
            );
        }
    }
}

#[test]
fn max_timestamp_finds_a_record_where_none_has_a_timestamp() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    produce_at(&mut client, "t", Codec::None, &[-1, -1]);
    assert_eq!(client.list_offset("t", 0, MAX_TIMESTAMP), (0, -1, 0));
}

#[test]
fn max_timestamp_ignores_records_above_the_high_watermark() {
    let mut cluster = Cluster::start_with(3, &[]);
    let mut request = create_topic("t", 1, &[("min.insync.replicas", "3"), ("retention.ms", "-1")]);
    request.topics[0].replication_factor = 3;
    assert_eq!(cluster.client(1).call(&request, 6).topics[0].error_code, 0);
    let leader = whole(&cluster, "t");
    let mut client = cluster.client(leader);
    let append = |client: &mut Client, timestamp| {
        let request = produce(1, &[("t", 0, batch(&[b"value"], timestamp, None))]);
        assert_eq!(produced(&client.call(&request, PRODUCE))[0].0, 0);
    };
    append(&mut client, 100);
    eventually("the first record is committed", || client.list_offset("t", 0, -1).2 == 1);
    // Under min ISR the high watermark stands still.
    cluster.take(leader % 3 + 1).stop();
    append(&mut client, 200);
    assert_eq!(client.list_offset("t", 0, MAX_TIMESTAMP), (0, 100, 0));
}

#[test]
fn the_lz4_level_decides_how_well_the_broker_compresses() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    let value: String = (0..30_000u64).map(|n| format!("word{} ", n * n % 1_009 % (n % 97 + 1))).collect();
    let sent = batch(&[value.as_bytes()], wall_ms(), None);
    let [fast, low, high] = ["9", "3", "17"].map(|level| {
        client.create_topic(level, 1, &[("compression.type", "lz4"), ("compression.lz4.level", level)]);
        assert_eq!(client.produce(level, 0, sent.clone()), (0, 0));
        let stored = client.read_all(level, 0, 0).remove(0).bytes;
        let records = records_of(&stored, 1 << 20).unwrap();
        assert_eq!(records.info.compression(), Codec::Lz4);
        assert!(records.bytes() == records_of(&sent, 1 << 20).unwrap().bytes());
        stored.len()
    });
    assert!(fast > low && low > high, "sizes at levels 9, 3 and 17: {fast}, {low}, {high}");
}

//! Compressed batches get every check of plain ones. Those that are already stored are named, and stay.

use super::{MAX_TIMESTAMP, sealed};
use crate::import::import_batches;
use ringlog_platform::clock::wall_ms;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::rng::Rng;

const INVALID_TIMESTAMP: i16 = 32;
const INVALID_RECORD: i16 = 87;
const DAY_MS: i64 = 86_400_000;
const CODECS: [Codec; 4] = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
/// Batches with such values are validated on the shard, and by a worker.
const VALUE_BYTES: [usize; 2] = [10, 200_000];

/// As kafka-go writes it: the max timestamp is that of the last record.
fn batch(codec: Codec, base_offset: i64, timestamps: &[i64], value_bytes: usize) -> Vec<u8> {
    let (mut builder, value) = (BatchBuilder::new(codec), Rng::new(1).bytes(value_bytes));
    timestamps.iter().for_each(|timestamp| builder.push(*timestamp, None, Some(&value), &[]));
    let mut batch = builder.build(base_offset, -1);
    batch[35..43].copy_from_slice(&timestamps[timestamps.len() - 1].to_be_bytes());
    sealed(batch)
}

fn cut_short(mut batch: Vec<u8>) -> Vec<u8> {
    batch.pop();
    sealed(batch)
}

#[test]
fn a_record_in_the_middle_of_a_batch_is_found_by_its_time_and_retained() {
    let data = folder();
    let broker = Start::new(data.path()).set("log.retention.check.interval.ms", 100).ready();
    let mut client = broker.client();
    let (now, old) = (wall_ms(), wall_ms() - 30 * DAY_MS);
    let mut topics = Vec::new();
    for (codec, bytes) in CODECS.into_iter().flat_map(|codec| VALUE_BYTES.map(|bytes| (codec, bytes))) {
        let name = format!("{}-{bytes}", codec.name());
        client.create_topic(&name, 1, &[]);
        let ahead = batch(codec, 0, &[now, now + 365 * DAY_MS, now], bytes);
        assert_eq!(client.produce(&name, 0, ahead.into()).0, INVALID_TIMESTAMP, "{name}");
        assert_eq!(client.produce(&name, 0, batch(codec, 0, &[old, now, old], bytes).into()), (0, 0));
        topics.push(name);
    }
    client.create_topic("expired", 1, &[]);
    // The second deletion is by a later retention check than the first.
    for offset in 0..2 {
        assert_eq!(client.produce("expired", 0, batch(Codec::Gzip, 0, &[old], 1).into()), (0, offset));
        eventually("retention has run", || client.log_start("expired", 0) == offset + 1);
    }
    for name in topics {
        assert_eq!(client.log_start(&name, 0), 0, "{name}");
        for timestamp in [now - DAY_MS, MAX_TIMESTAMP] {
            assert_eq!(client.list_offset(&name, 0, timestamp), (0, now, 1), "{name}");
        }
    }
}

#[test]
fn a_stream_that_is_cut_short_is_refused() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    for (offset, (codec, bytes)) in (0..).zip(CODECS.into_iter().flat_map(|it| VALUE_BYTES.map(|n| (it, n))))
    {
        let whole = batch(codec, 0, &[wall_ms()], bytes);
        assert_eq!(client.produce("t", 0, cut_short(whole.clone()).into()).0, INVALID_RECORD, "{codec:?}");
        assert_eq!(client.produce("t", 0, whole.into()), (0, offset));
    }
}

#[test]
fn stored_invalid_batches_are_copied_and_named_but_not_repaired() {
    const NAMED: &str = "2 batches are invalid, the first at offset 1: it is not a valid gzip stream";
    let [data, restored_data, migrated_data, backup] = [(); 4].map(|()| folder());
    let stored = [
        batch(Codec::Lz4, 0, &[5], 10),
        cut_short(batch(Codec::Gzip, 1, &[5], 10)),
        batch(Codec::Zstd, 2, &[5, 9, 5], 10),
    ];
    let assert_whole = |broker: &Broker| {
        let batches = broker.client().read_all("t", 0, 0);
        assert!(batches.iter().map(|it| &it.bytes[16..]).eq(stored.iter().map(|it| &it[16..])));
    };
    let broker = Start::new(data.path()).ready();
    import_batches(&broker, stored.concat());
    broker.stop();
    let checked = run(&["check", "--data-dir", data.path().to_str().unwrap()]).done();
    assert!(checked.out.contains(NAMED), "{checked:?}");

    let broker = Start::new(data.path()).ready();
    let scrubbed = broker.cli(&["disk", "scrub"]).done();
    assert!(
        scrubbed.out.contains(&format!("t-0: {NAMED}")) && scrubbed.out.contains("0 damaged"),
        "{scrubbed:?}"
    );
    broker.wait_stderr("the scrub found a batch with invalid records", 1);
    eventually("the metric has them", || broker.metric("ringlog_scrub_invalid_batches_total") == 2.0);
    assert_eq!(broker.metric("ringlog_corrupt_replicas"), 0.0);
    assert_whole(&broker);

    let url = format!("file://{}", backup.path().display());
    _ = broker.cli(&["backup", "create", &url]).done();
    let [restored, migrated] = [&restored_data, &migrated_data].map(|data| Start::new(data.path()).ready());
    let migration = migrated.cli_started(&["migrate", "--from", &broker.address]);
    migration.wait_err(&format!("partition t-0: {NAMED}"));
    for ran in [run(&["backup", "verify", &url, "--deep"]).done(), restored.cli(&["restore", &url]).done()] {
        assert!(ran.err.contains(&format!("partition t-0: {NAMED}")), "{ran:?}");
    }
    migration.interrupt();
    _ = migration.wait_end();
    _ = migrated.cli(&["migrate", "cutover", "--from", &broker.address, "--quiet-period", "100ms"]).done();
    assert_whole(&restored);
    assert_whole(&migrated);
}

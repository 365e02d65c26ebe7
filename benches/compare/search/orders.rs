//! Records of 1 KiB with distinct keys and JSON values.

use bytes::Bytes;
use ringlog_platform::clock::wall_ms;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::rng::Rng;

pub const RECORD_BYTES: usize = 1024;
pub const BATCH_RECORDS: usize = 64;
const VALUES: usize = 4099;
const ITEMS: [&str; 6] = ["lamp", "desk", "cable", "monitor", "keyboard", "router"];

pub fn key(record: usize) -> String {
    format!("order-{record:010}")
}

pub fn batches(codec: Codec, records: usize) -> impl Iterator<Item = Bytes> {
    let (mut rng, now_ms) = (Rng::new(1), wall_ms());
    let values: Vec<_> = (0..VALUES).map(|_| value(&mut rng)).collect();
    (0..records).step_by(BATCH_RECORDS).map(move |first| {
        let mut batch = BatchBuilder::new(codec);
        for record in first..first + BATCH_RECORDS {
            batch.push(now_ms, Some(key(record).as_bytes()), Some(values[record % VALUES].as_bytes()), &[]);
        }
        batch.build(0, -1).into()
    })
}

fn value(rng: &mut Rng) -> String {
    let item = |_| {
        let (id, name, cents) = (rng.next_u64(), ITEMS[rng.below(ITEMS.len())], rng.below(100_000));
        format!(r#"{{"id":"{id:016x}","name":"{name}","cents":{cents}}}"#)
    };
    let items: Vec<_> = (0..17).map(item).collect();
    let json = format!(r#"{{"items":[{}]}}"#, items.join(","));
    format!("{json:width$}", width = RECORD_BYTES - key(0).len())
}

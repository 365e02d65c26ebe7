//! A compacted partition that waits for the cleaner. Ringlog and Kafka are driven and observed in the same way.
//!
//! ```text
//! | records ... | probe | probe | <- sealed segments    | a much later record | <- active segment
//! ```
//!
//! Both probes have the same key. A cleaner works from the oldest segment on, so it is done when the first probe is gone.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use ringlog_platform::clock::wall_ms;
use ringlog_storage::batch::{BatchBuilder, HEADER_BYTES};
use ringlog_storage::compression::Codec;
use ringlog_tests::requests::{Resource, batches};
use ringlog_tests::rng::Rng;

use super::set;
use crate::Outcome;
use crate::bare::crc32c;
use crate::generator::Topic;
use crate::moves::connect;
use crate::process::{io_bytes, poll_until};
use crate::server::Server;

pub const SEGMENT_MIB: usize = 64;
pub const BATCH_KIB: usize = 64;
pub const POLL: Duration = Duration::from_millis(10);
const SEGMENT_MS: i64 = 3_600_000;
/// Marks the places of the keys in a template.
const PLACEHOLDER: &[u8; 8] = b"KEY-HERE";
/// A batch's checksum, which covers all that follows it.
const CRC: Range<usize> = 17..21;
/// A broker that has read this much has begun to clean.
const BEGUN_BYTES: u64 = 128 << 10;

/// The records of a log.
#[derive(Clone, Copy)]
pub struct Shape {
    pub keys: usize,
    /// New keys are spread evenly over the log. Every other record repeats a random earlier key.
    pub records: usize,
    pub value_bytes: usize,
}

/// A topic of one partition.
pub struct DirtyLog {
    pub name: String,
    pub bytes: usize,
    probe_offset: i64,
}

impl DirtyLog {
    pub fn write(server: &Server, shape: Shape) -> Outcome<DirtyLog> {
        let topic = Topic::new(server, "dirty");
        let (size, age) = ((SEGMENT_MIB << 20).to_string(), SEGMENT_MS.to_string());
        // No dirty ratio exceeds 1.
        let settings = [
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "1"),
            ("segment.bytes", &size),
            ("segment.ms", &age),
        ];
        topic.create_on_first_broker(1, &settings)?;
        let old_ms = wall_ms() - 2 * SEGMENT_MS;
        let last = [single("probe", old_ms), single("probe", old_ms), single("roll", wall_ms())];
        let bytes = topic.send(1, generate(shape, old_ms).chain(last))?;
        server.await_idle()?;
        Ok(DirtyLog { name: topic.name, bytes, probe_offset: shape.records as i64 })
    }

    /// Makes the log due, and returns when the cleaner has begun. The broker must be idle.
    pub fn release(&self, server: &Server) -> Outcome<()> {
        let before = io_bytes(server.pids[0], "rchar")?;
        set(server, Resource::Topic, &self.name, "min.cleanable.dirty.ratio", "0")?;
        poll_until("the cleaner reads", POLL / 10, || {
            Ok(io_bytes(server.pids[0], "rchar")? > before + BEGUN_BYTES)
        })
    }

    /// Waits until the log is clean, and calls `sample` at each poll.
    pub fn await_clean(&self, server: &Server, mut sample: impl FnMut() -> Outcome<()>) -> Outcome<()> {
        let mut client = connect(server);
        poll_until("the log is clean", POLL, || {
            sample()?;
            let found = batches(client.fetch(&self.name, 0, self.probe_offset).records.unwrap_or_default());
            let first = found.iter().find(|batch| batch.bytes.len() > HEADER_BYTES);
            Ok(first.is_some_and(|batch| batch.base > self.probe_offset))
        })
    }

    pub fn delete(self, server: &Server) -> Outcome<()> {
        Topic::existing(server, &self.name).delete()
    }
}

/// Patches keys into a template, which is fast in an unoptimized build too.
fn generate(shape: Shape, timestamp: i64) -> impl Iterator<Item = Bytes> {
    let (mut rng, mut records, mut keys) = (Rng::new(1), 0, 0);
    let (mut batch, mut places) = template(shape, shape.records, timestamp);
    std::iter::from_fn(move || {
        match shape.records - records {
            0 => return None,
            left if left < places.len() => (batch, places) = template(shape, left, timestamp),
            _ => {}
        }
        for place in &places {
            let is_new = keys * shape.records <= records * shape.keys && keys < shape.keys;
            let key = if is_new { keys } else { rng.below(keys) };
            batch[*place..][..PLACEHOLDER.len()].copy_from_slice(&(key as u64).to_be_bytes());
            (records, keys) = (records + 1, keys + usize::from(is_new));
        }
        let crc = crc32c(&batch[CRC.end..]);
        batch[CRC].copy_from_slice(&crc.to_be_bytes());
        Some(Bytes::copy_from_slice(&batch))
    })
}

/// A batch of at most so many records, and the positions of its keys.
fn template(shape: Shape, records: usize, timestamp: i64) -> (Vec<u8>, Vec<usize>) {
    let (value, mut batch) = (Rng::new(1).bytes(shape.value_bytes), BatchBuilder::new(Codec::None));
    for _ in 0..records {
        batch.push(timestamp, Some(PLACEHOLDER), Some(&value), &[]);
        if batch.uncompressed_bytes() >= BATCH_KIB << 10 {
            break;
        }
    }
    let batch = batch.build(0, -1);
    let places = (0..batch.len()).filter(|at| batch[*at..].starts_with(PLACEHOLDER)).collect();
    (batch, places)
}

fn single(key: &str, timestamp: i64) -> Bytes {
    let mut batch = BatchBuilder::new(Codec::None);
    batch.push(timestamp, Some(key.as_bytes()), Some(b"x"), &[]);
    batch.build(0, -1).into()
}

//! A compacted partition that waits for the cleaner. Ringlog and Kafka are driven and observed in the same way.
//!
//! ```text
//! | records ... | probe | probe | <- sealed segments    | a much later record | <- active segment
//! ```
//!
//! Both probes have the same key. A cleaner works from the oldest segment on, so it is done when the first probe is gone.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;
use ringlog::clock::wall_ms;
use ringlog_storage::batch::{BatchBuilder, HEADER_BYTES};
use ringlog_storage::compression::Codec;
use ringlog_tests::requests::{PRODUCE, Resource, batches, produce, produced};
use ringlog_tests::rng::Rng;

use super::set;
use crate::Outcome;
use crate::generator::Topic;
use crate::moves::connect;
use crate::process::{poll_until, read_bytes, wait_until};
use crate::server::Server;

pub const SEGMENT_MIB: usize = 64;
pub const BATCH_KIB: usize = 64;
pub const POLL: Duration = Duration::from_millis(10);
const SEGMENT_MS: i64 = 3_600_000;
const IN_FLIGHT: usize = 32;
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
    name: String,
    pub bytes: usize,
    probe_offset: i64,
}

impl DirtyLog {
    pub fn write(server: &Server, shape: Shape) -> Outcome<DirtyLog> {
        let topic = Topic::new(server, "dirty");
        let (size, age) =
            (format!("segment.bytes={}", SEGMENT_MIB << 20), format!("segment.ms={SEGMENT_MS}"));
        // No dirty ratio exceeds 1.
        topic.create(1, &["cleanup.policy=compact", "min.cleanable.dirty.ratio=1", &size, &age])?;
        let (mut client, name, old_ms) = (connect(server), topic.name, wall_ms() - 2 * SEGMENT_MS);
        wait_until("the topic has a leader", || Ok(client.list_offset(&name, 0, -1).0 == 0))?;
        let last = [single("probe", old_ms), single("probe", old_ms), single("roll", wall_ms())];
        let (mut unsent, mut in_flight, mut bytes) =
            (generate(shape, old_ms).chain(last), VecDeque::new(), 0);
        loop {
            for batch in unsent.by_ref().take(IN_FLIGHT - in_flight.len()) {
                bytes += batch.len();
                in_flight.push_back(client.send(&produce(-1, &[(&name, 0, batch)]), PRODUCE));
            }
            let Some(id) = in_flight.pop_front() else { break };
            let (code, _) = produced(&client.receive::<ProduceRequest>(PRODUCE, id))[0];
            if code != 0 {
                return Err(format!("produce failed with error {code}").into());
            }
        }
        server.await_idle()?;
        Ok(DirtyLog { name, bytes, probe_offset: shape.records as i64 })
    }

    /// Makes the log due, and returns when the cleaner has begun. The broker must be idle.
    pub fn release(&self, server: &Server) -> Outcome<()> {
        let before = read_bytes(server.pids[0])?;
        set(server, Resource::Topic, &self.name, "min.cleanable.dirty.ratio", "0")?;
        poll_until("the cleaner reads", POLL / 10, || Ok(read_bytes(server.pids[0])? > before + BEGUN_BYTES))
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

fn generate(shape: Shape, timestamp: i64) -> impl Iterator<Item = Bytes> {
    let mut rng = Rng::new(1);
    let (value, mut records, mut keys) = (rng.bytes(shape.value_bytes), 0, 0);
    std::iter::from_fn(move || {
        let mut batch = BatchBuilder::new(Codec::None);
        while records < shape.records && batch.uncompressed_bytes() < BATCH_KIB << 10 {
            let is_new = keys * shape.records <= records * shape.keys && keys < shape.keys;
            let key = if is_new { keys } else { rng.below(keys) };
            batch.push(timestamp, Some(&(key as u64).to_be_bytes()), Some(&value), &[]);
            (records, keys) = (records + 1, keys + usize::from(is_new));
        }
        (!batch.is_empty()).then(|| batch.build(0, -1).into())
    })
}

fn single(key: &str, timestamp: i64) -> Bytes {
    let mut batch = BatchBuilder::new(Codec::None);
    batch.push(timestamp, Some(key.as_bytes()), Some(b"x"), &[]);
    batch.build(0, -1).into()
}

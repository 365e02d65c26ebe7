//! Copies records from the store to the destination, from wherever each log ends.

use super::Limits;
use super::plan::Plan;
use super::reader::Reader;
use crate::contract::kafka::TopicPartition;
use crate::contract::{CallId, CallResult, Calls, Failure, Progress};
use crate::sink::{Event, Writer, failure};
use ringlog_machine::base::time::Time;
use ringlog_machine::data_plane::import::request::{Append, Phase};
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

pub(super) struct Copier {
    reader: Reader,
    writer: Writer,
    memory_bytes: usize,
    /// The names in the backup, by the ids in the destination.
    names: BTreeMap<Uuid, Arc<str>>,
    /// The destination of each partition, and the end of what it was sent.
    positions: BTreeMap<TopicPartition, (PartitionKey, i64)>,
    total_bytes: u64,
    /// An estimate of what earlier runs have copied.
    resumed_bytes: u64,
    pushed_bytes: u64,
}

impl Copier {
    pub fn start(plan: &Plan, limits: Limits, calls: &mut Calls) -> Copier {
        let (mut writer, mut names, mut total_bytes) = (Writer::new(limits.writer), BTreeMap::new(), 0_u64);
        for (name, topic) in &plan.topics {
            if let Some(begun) = topic.begun.filter(|begun| begun.phase == Phase::Copying) {
                writer.add(&topic.new.name, begun.run, 0..topic.new.partitions);
                names.insert(begun.run.topic, Arc::clone(name));
                total_bytes = total_bytes.saturating_add(topic.bytes());
            }
        }
        writer.flush(calls);
        Copier {
            reader: Reader::new(plan, limits.read_bytes),
            writer,
            memory_bytes: limits.memory_bytes,
            names,
            positions: BTreeMap::new(),
            total_bytes,
            resumed_bytes: 0,
            pushed_bytes: 0,
        }
    }

    pub fn reply(
        &mut self,
        now: Time,
        plan: &Plan,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
    ) -> Result<(), Failure> {
        if self.writer.owns(id) {
            self.writer.reply(now, id, result, calls);
        } else {
            self.reader.reply(id, result, calls)?;
        }
        while let Some(event) = self.writer.poll() {
            match event {
                Event::Ready(key, end) => self.resume(plan, key, end),
                Event::Acknowledged(..) => {}
                Event::Failed(key, error) => {
                    let name = &plan.topics[&self.names[&key.topic]].new.name;
                    return Err(failure(&format!("restore partition {name}-{}", key.partition), &error));
                }
            }
        }
        while let Some(chunk) = self.reader.poll() {
            let (key, end) = self.positions.get_mut(&chunk.at).expect("a partition is read once it is ready");
            let stored = plan.partition(&chunk.at);
            let records = stored.outcomes.settle(chunk.records);
            let (log_start, bytes) = (stored.start, records.len() as u64);
            let append = Append { expected_end: *end, log_start, end_offset: 0, records };
            match self.writer.push(*key, append) {
                Some(next) => (*end, self.pushed_bytes) = (next, self.pushed_bytes + bytes),
                // The partition is starting over, and will be ready again.
                None => self.reader.remove(&chunk.at),
            }
        }
        self.writer.flush(calls);
        self.reader.fill(self.memory_bytes.saturating_sub(self.writer.buffered_bytes()), calls);
        Ok(())
    }

    pub fn is_done(&self) -> bool {
        self.reader.is_idle() && self.writer.is_idle()
    }

    pub fn progress(&self) -> Progress {
        let bytes = self.pushed_bytes - self.writer.buffered_bytes() as u64;
        let done = self.resumed_bytes.saturating_add(bytes).min(self.total_bytes);
        Progress { phase: "copying", done, total: self.total_bytes, bytes, ..Progress::default() }
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        self.reader.check();
        self.writer.check();
    }

    fn resume(&mut self, plan: &Plan, key: PartitionKey, end: i64) {
        let at = TopicPartition { topic: Arc::clone(&self.names[&key.topic]), partition: key.partition };
        let stored = plan.partition(&at);
        let from = end.clamp(stored.start, stored.end);
        if self.positions.insert(at.clone(), (key, end)).is_none() && from > stored.start {
            let share = (from - stored.start) as f64 / (stored.end - stored.start) as f64;
            self.resumed_bytes = self.resumed_bytes.saturating_add((stored.bytes as f64 * share) as u64);
        }
        if let Some(walk) = plan.walk(&at, from..stored.end) {
            return self.reader.add(at, walk, from..stored.end);
        }
        self.reader.remove(&at);
        if stored.start > 0 {
            // A partition without records still has its offsets.
            let (log_start, end_offset) = (stored.start, stored.end);
            self.writer.push(key, Append { expected_end: end, log_start, end_offset, ..Append::default() });
        }
    }
}

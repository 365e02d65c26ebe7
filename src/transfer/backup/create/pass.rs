//! Copies every partition up to its target.
//!
//! Memory is divided into *buffers* of one object's size. A buffer reads one large partition or many small ones from one
//! broker, verifies them, and uploads an object for each. Meanwhile the next buffer continues its unfinished partitions,
//! so reads and uploads overlap. A buffer is freed as a whole, because the records of one response share an allocation.

use super::Limits;
use super::copies::Copies;
use crate::contract::{Call, CallId, CallResult, Calls, Failure};
use bytes::Bytes;
use ringlog_machine::data_plane::export::{Action, PARTITIONS_MAX};
use ringlog_machine::tiered::objects::{FormatError, IdSource, ObjectWriter, StoreRequest};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// More concurrent reads would compete with the broker's clients.
const READS_PER_BROKER_MAX: usize = 3;

#[derive(Debug)]
pub(super) struct Pass {
    limits: Limits,
    /// The targets are a cut.
    pub is_cut: bool,
    /// The record bytes that were read.
    pub copied_bytes: u64,
    /// The unfinished copies that no buffer is reading, by leader.
    waiting: BTreeMap<Option<i32>, VecDeque<usize>>,
    reading: BTreeMap<CallId, Buffer>,
    /// In the order of their reads.
    filled: VecDeque<Buffer>,
    /// The size and the puts of each buffer.
    uploading: Vec<(usize, BTreeSet<CallId>)>,
}

#[derive(Debug, Default)]
struct Buffer {
    node: Option<i32>,
    unfinished: Vec<usize>,
    /// By copy and generation.
    objects: BTreeMap<(usize, u64), Vec<ObjectWriter>>,
    bytes: usize,
}

impl Pass {
    pub fn new(copies: &Copies, is_cut: bool, limits: Limits) -> Pass {
        let mut waiting: BTreeMap<_, VecDeque<usize>> = BTreeMap::new();
        for copy in copies.select(|copy| !copy.is_finished()) {
            waiting.entry(copies.list[copy].node).or_default().push_back(copy);
        }
        let (reading, filled, uploading) = Default::default();
        Pass { limits, is_cut, copied_bytes: 0, waiting, reading, filled, uploading }
    }

    /// Whether everything that was read is durable in the store.
    pub fn is_idle(&self) -> bool {
        self.reading.is_empty() && self.filled.is_empty() && self.uploading.is_empty()
    }

    pub fn has_waiting(&self) -> bool {
        self.waiting.values().any(|copies| !copies.is_empty())
    }

    pub fn has_filled(&self) -> bool {
        !self.filled.is_empty()
    }

    /// Starts buffers, each at the broker with the fewest reads.
    pub fn advance(&mut self, copies: &Copies, calls: &mut Calls) {
        while copies.problem.is_none() && self.has_memory() {
            let reads = |node| self.reading.values().filter(|buffer| buffer.node == node).count();
            let candidates = (self.waiting.iter_mut())
                .filter(|(node, queue)| !queue.is_empty() && reads(**node) < READS_PER_BROKER_MAX);
            let Some((&node, queue)) = candidates.min_by_key(|(node, _)| reads(**node)) else { return };
            let (mut buffer, mut expected) = (Buffer { node, ..Buffer::default() }, 0_u64);
            while let Some(&copy) = queue.front() {
                expected = expected.saturating_add(copies.list[copy].target.remaining_bytes);
                let fits =
                    expected <= self.limits.object_bytes as u64 && buffer.unfinished.len() < PARTITIONS_MAX;
                if !fits && !buffer.unfinished.is_empty() {
                    break;
                }
                buffer.unfinished.extend(queue.pop_front());
            }
            self.read(buffer, copies, calls);
        }
    }

    pub fn reply(
        &mut self,
        id: CallId,
        result: CallResult,
        copies: &mut Copies,
        calls: &mut Calls,
    ) -> Result<(), Failure> {
        if let Some(buffer) = self.reading.remove(&id) {
            return self.on_read(buffer, result, copies, calls);
        }
        if self.uploading.iter_mut().any(|(_, puts)| puts.remove(&id)) {
            result.map_err(|error| Failure::of_call("write the backup", &error))?;
            self.uploading.retain(|(_, puts)| !puts.is_empty());
        }
        Ok(())
    }

    /// Uploads the filled buffers for commit `version + 1`, and returns the size of their objects.
    pub fn upload(&mut self, version: u64, copies: &mut Copies, calls: &mut Calls) -> u64 {
        let mut uploaded = 0;
        while let Some(buffer) = self.filled.pop_front() {
            let (mut ids, mut puts) = (IdSource::new(calls.random()), BTreeSet::new());
            for ((copy, generation), writers) in buffer.objects {
                if generation != copies.list[copy].generation {
                    continue;
                }
                let source = copies.source(copy);
                for (entry, payload) in
                    writers.into_iter().filter_map(|it| it.finish(ids.issue(version), &source, &[]))
                {
                    puts.insert(
                        calls
                            .send_retrying(Call::Store(StoreRequest::Put { name: entry.id.name(), payload })),
                    );
                    uploaded += entry.stored_bytes;
                    copies.list[copy].objects.push(entry);
                }
            }
            if !puts.is_empty() {
                self.uploading.push((buffer.bytes, puts));
            }
        }
        uploaded
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        let Limits { object_bytes, memory_bytes, .. } = self.limits;
        let buffers = self.reading.len() + self.filled.len() + self.uploading.len();
        assert!(buffers <= 1 || buffers * object_bytes <= memory_bytes, "the buffers exceed the budget");
        for node in self.waiting.keys() {
            let reads = self.reading.values().filter(|buffer| buffer.node == *node).count();
            assert!(reads <= READS_PER_BROKER_MAX, "a broker has too many reads");
        }
    }

    fn has_memory(&self) -> bool {
        let Limits { object_bytes, memory_bytes, .. } = self.limits;
        let sizes = self.reading.values().chain(&self.filled).map(|buffer| buffer.bytes);
        let sizes = sizes.chain(self.uploading.iter().map(|(bytes, _)| *bytes));
        self.is_idle()
            || sizes.map(|bytes| bytes.max(object_bytes)).sum::<usize>() + object_bytes <= memory_bytes
    }

    fn read(&mut self, buffer: Buffer, copies: &Copies, calls: &mut Calls) {
        let max_bytes = self.limits.request_bytes.min(self.limits.object_bytes - buffer.bytes) as u32;
        let action = Action::Read { max_bytes, partition_max_bytes: max_bytes };
        let (id, _) =
            copies.send(action, &buffer.unfinished, calls).pop_first().expect("a buffer fits one request");
        self.reading.insert(id, buffer);
    }

    fn on_read(
        &mut self,
        mut buffer: Buffer,
        result: CallResult,
        copies: &mut Copies,
        calls: &mut Calls,
    ) -> Result<(), Failure> {
        let mut has_advanced = false;
        for (index, exported) in copies.receive(&buffer.unfinished, result)? {
            let copy = &mut copies.list[index];
            let (start, position) = (copy.stored.end, copy.position().offset);
            buffer.bytes += exported.records.len();
            match copy.extend(&exported, self.is_cut) {
                Ok(records) if records.is_empty() => {}
                Ok(records) => {
                    self.copied_bytes += records.len() as u64;
                    let writers = buffer.objects.entry((index, copy.generation));
                    append(writers.or_insert_with(|| vec![ObjectWriter::new(start)]), records).map_err(
                        |error| {
                            let name = copies.name(&copies.list[index]);
                            let cause = format!("{name} is damaged on its leader: {error}");
                            Failure::new(cause, "stop that broker and run `ringlog check`")
                        },
                    )?;
                }
                Err(reason) => copies.fail(index, reason),
            }
            // An empty read of the archive has waited for a load, which continues.
            let is_archived = (exported.log.log_start..exported.log.local_start).contains(&position);
            has_advanced |= is_archived || copies.list[index].position().offset != position;
        }
        if !has_advanced && !buffer.unfinished.iter().any(|&copy| copies.list[copy].is_finished()) {
            copies.fail(buffer.unfinished[0], "its leader returns no records");
        }
        buffer.unfinished.retain(|&copy| !copies.list[copy].is_finished());
        // The last eighth is not worth a round trip.
        let has_room = buffer.bytes < self.limits.object_bytes / 8 * 7;
        if has_room && !buffer.unfinished.is_empty() && copies.problem.is_none() {
            self.read(buffer, copies, calls);
        } else {
            let queue = self.waiting.entry(buffer.node).or_default();
            buffer.unfinished.drain(..).rev().for_each(|copy| queue.push_front(copy));
            self.filled.push_back(buffer);
        }
        Ok(())
    }
}

/// Checks whole batches, and adds them to the last of a partition's objects.
fn append(writers: &mut Vec<ObjectWriter>, mut records: Bytes) -> Result<(), FormatError> {
    loop {
        let writer = writers.last_mut().expect("a partition starts with one object");
        writer.push(&mut records)?;
        if !writer.is_full() {
            return Ok(());
        }
        let next = ObjectWriter::new(writer.end_offset());
        writers.push(next);
    }
}

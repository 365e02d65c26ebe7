//! Passes records from the reader to the sink, and stores checkpoints of what the destination has acknowledged.

use super::Options;
use super::cursor::Cursor;
use super::reader::{self, Reader};
use super::slot::Origin;
use super::view::{RECOPY, Topic};
use crate::contract::kafka::TopicPartition;
use crate::contract::{CallId, CallResult, Calls, Failure, Progress};
use crate::sink::{self, Alter, Writer, WriterOptions};
use bytes::Bytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::time::Time;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::data_plane::import::request::{
    self, Append, CHECKPOINTS_MAX, Change, Checkpoint, Run, TOPICS_MAX,
};
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

struct Partition {
    saved: Checkpoint,
    /// A checkpoint that waits for its records to be acknowledged. The current one of a busy partition always does.
    staged: Option<Checkpoint>,
    acknowledged: Option<i64>,
    destination_epoch: i32,
}

struct Copied {
    name: Arc<str>,
    run: Run,
    source_id: Uuid,
    tombstone_ms: Option<i64>,
    is_tiered: bool,
    partitions: Vec<Partition>,
}

pub(super) struct Copier {
    refresh_ms: u64,
    fetch_bytes: usize,
    /// By the destination's id.
    topics: BTreeMap<Uuid, Copied>,
    halted: BTreeSet<Uuid>,
    unsaved_halts: Vec<(Run, request::Progress)>,
    reader: Reader,
    writer: Writer,
    saving: Option<Alter>,
    save_due_ms: u64,
}

/// The changes that store these checkpoints. Those of one topic must be adjacent.
pub(super) fn saves(checkpoints: Vec<(Run, i32, Checkpoint)>) -> Vec<Change> {
    let mut changes = Vec::new();
    for chunk in checkpoints.chunks(CHECKPOINTS_MAX) {
        let topics = chunk.chunk_by(|one, other| one.0 == other.0).map(|entries| {
            let checkpoints =
                entries.iter().map(|(_, partition, checkpoint)| (*partition, *checkpoint)).collect();
            (entries[0].0, request::Progress { checkpoints, halted: None })
        });
        changes.extend(
            topics.collect::<Vec<_>>().chunks(TOPICS_MAX).map(|topics| Change::Save(topics.to_vec())),
        );
    }
    changes
}

/// A slice keeps its whole response in memory while its partition is offline, but the budget counts only the slice.
fn detached(records: Bytes, fetch_bytes: usize) -> Bytes {
    if records.len() < fetch_bytes / 4 { Bytes::copy_from_slice(&records) } else { records }
}

impl Copier {
    pub fn new(options: &Options) -> Copier {
        let request_bytes = options.fetch_bytes.min(WriterOptions::default().request_bytes);
        Copier {
            refresh_ms: options.refresh_ms,
            fetch_bytes: options.fetch_bytes,
            topics: BTreeMap::new(),
            halted: BTreeSet::new(),
            unsaved_halts: Vec::new(),
            reader: Reader::new(options, true),
            writer: Writer::new(WriterOptions { request_bytes, ..WriterOptions::default() }),
            saving: None,
            save_due_ms: 0,
        }
    }

    /// The partitions of a topic that are being copied.
    pub fn partitions(&self, id: Uuid) -> i32 {
        self.topics.get(&id).map_or(0, |topic| topic.partitions.len() as i32)
    }

    pub fn is_halted(&self, id: Uuid) -> bool {
        self.halted.contains(&id)
    }

    pub fn acknowledged(&self, id: Uuid, partition: i32) -> Option<i64> {
        self.topics.get(&id)?.partitions.get(usize::try_from(partition).ok()?)?.acknowledged
    }

    pub fn progress(&self) -> Progress {
        self.reader.progress("mirroring")
    }

    /// Adds the next partitions of a topic, with their stored checkpoints, and applies its current settings.
    pub fn follow(&mut self, name: &Arc<str>, run: Run, found: &Topic, added: Vec<Checkpoint>) {
        let Origin { topic_id: source_id, tombstone_ms, is_tiered, .. } = found.origin(name, 0);
        let new =
            || Copied { name: name.clone(), run, source_id, tombstone_ms, is_tiered, partitions: Vec::new() };
        let topic = self.topics.entry(run.topic).or_insert_with(new);
        (topic.tombstone_ms, topic.is_tiered) = (tombstone_ms, is_tiered);
        let known = topic.partitions.len() as i32;
        let partition = |saved| Partition { saved, staged: None, acknowledged: None, destination_epoch: -1 };
        topic.partitions.extend(added.into_iter().map(partition));
        self.writer.add(name, run, known..topic.partitions.len() as i32);
        for (partition, index) in topic.partitions.iter_mut().zip(0..) {
            let key = PartitionKey { topic: run.topic, partition: index };
            self.reader.configure(key, tombstone_ms, is_tiered);
            // An empty append finds out whether an election has truncated an idle partition.
            if let Some(cursor) = self.reader.cursor(key)
                && let Some(current) =
                    found.destination.as_ref().and_then(|it| it.partitions.get(index as usize))
                && std::mem::replace(&mut partition.destination_epoch, current.leader_epoch)
                    != current.leader_epoch
            {
                let (expected_end, log_start) = (cursor.copied_end, cursor.log_start);
                self.writer.push(key, Append { expected_end, log_start, ..Append::default() });
            }
        }
    }

    pub fn retain(&mut self, ids: &BTreeSet<Uuid>) {
        for id in self.topics.keys().copied().filter(|id| !ids.contains(id)).collect::<Vec<_>>() {
            self.remove(id);
        }
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        self.reader.check();
        self.writer.check();
    }

    fn remove(&mut self, id: Uuid) -> Option<Copied> {
        (0..self.partitions(id))
            .for_each(|partition| self.reader.remove(PartitionKey { topic: id, partition }));
        self.writer.remove(id);
        self.topics.remove(&id)
    }

    /// Stops a topic until it is copied again.
    pub fn halt(&mut self, run: Run, reason: String) {
        self.remove(run.topic);
        if self.halted.insert(run.topic) {
            self.unsaved_halts
                .push((run, request::Progress { checkpoints: Vec::new(), halted: Some(reason) }));
        }
    }

    pub fn next_deadline(&self) -> Option<u64> {
        self.saving.is_none().then_some(self.save_due_ms)
    }

    /// Ignores the calls of others. The caller then calls `advance`.
    pub fn reply(
        &mut self,
        now: Time,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
    ) -> Result<(), Failure> {
        if let Some(saving) = self.saving.as_mut().filter(|it| it.owns(id)) {
            saving.reply(result, calls)?;
        } else if self.writer.owns(id) {
            self.writer.reply(now, id, result, calls);
        } else {
            self.reader.reply(now, id, result, calls);
        }
        Ok(())
    }

    pub fn advance(&mut self, now: Time, calls: &mut Calls) -> Result<(), Failure> {
        let mut warnings = BTreeSet::new();
        while let Some((key, event)) = self.reader.poll() {
            let Some(topic) = self.topics.get(&key.topic) else { continue };
            match event {
                reader::Event::Records(append) => {
                    let records = detached(append.records, self.fetch_bytes);
                    self.writer.push(key, Append { records, ..append });
                }
                reader::Event::Halted(reason) => {
                    calls.warn(format!("topic {} is stopped: {reason} ({RECOPY})", topic.name));
                    self.halt(topic.run, reason);
                }
                reader::Event::Failing(message) => warnings.extend([message]),
                reader::Event::Matches(..) => unreachable!("this reader follows"),
            }
        }
        warnings.into_iter().for_each(|message| calls.warn(format!("{message} (retrying)")));
        while let Some(event) = self.writer.poll() {
            self.on_written(event, calls)?;
        }
        self.writer.flush(calls);
        self.reader.send(now, self.writer.buffered_bytes(), calls);
        // The next survey finds the cause if a topic has refused its checkpoints.
        self.saving.take_if(|saving| saving.take().is_some());
        if self.saving.is_none() && (now.ms() >= self.save_due_ms || !self.unsaved_halts.is_empty()) {
            self.save(now, calls);
        }
        Ok(())
    }

    fn on_written(&mut self, event: sink::Event, calls: &mut Calls) -> Result<(), Failure> {
        match event {
            sink::Event::Ready(key, end) | sink::Event::Acknowledged(key, end) => {
                let Some(topic) = self.topics.get_mut(&key.topic) else { return Ok(()) };
                let partition = &mut topic.partitions[key.partition as usize];
                partition.acknowledged = Some(end);
                if matches!(event, sink::Event::Ready(..)) {
                    partition.staged = None;
                    let at = TopicPartition { topic: topic.name.clone(), partition: key.partition };
                    let Copied { source_id: topic_id, tombstone_ms, is_tiered, .. } = *topic;
                    let origin = Origin { at, topic_id, tombstone_ms, is_tiered };
                    self.reader.add(key, origin, Cursor::new(partition.saved, end));
                }
            }
            sink::Event::Failed(key, error) => self.on_refused(key, &error, calls)?,
        }
        Ok(())
    }

    fn on_refused(&mut self, key: PartitionKey, error: &ApiError, calls: &mut Calls) -> Result<(), Failure> {
        let Some(Copied { name, run, .. }) = self.remove(key.topic) else { return Ok(()) };
        match error.code {
            // The next survey tells a cutover from another mirror, and recreates a deleted copy.
            ErrorCode::PRODUCER_FENCED | ErrorCode::UNKNOWN_TOPIC_ID => {}
            ErrorCode::CORRUPT_MESSAGE
            | ErrorCode::INVALID_RECORD
            | ErrorCode::MESSAGE_TOO_LARGE
            | ErrorCode::POLICY_VIOLATION
            | ErrorCode::UNSUPPORTED_FOR_MESSAGE_FORMAT => {
                let reason = format!("partition {}: {}: {}", key.partition, error.code, error.message);
                calls.warn(format!("topic {name} is stopped: {reason} ({RECOPY})"));
                self.halt(run, reason);
            }
            _ => return Err(sink::failure(&format!("write partition {name}-{}", key.partition), error)),
        }
        Ok(())
    }

    fn save(&mut self, now: Time, calls: &mut Calls) {
        let mut checkpoints = Vec::new();
        for topic in self.topics.values_mut() {
            for (partition, index) in topic.partitions.iter_mut().zip(0..) {
                let cursor = self.reader.cursor(PartitionKey { topic: topic.run.topic, partition: index });
                let next = cursor.and_then(|cursor| {
                    partition.next_checkpoint(cursor.safe_checkpoint(), topic.tombstone_ms)
                });
                checkpoints.extend(next.map(|checkpoint| (topic.run, index, checkpoint)));
            }
        }
        // The metadata log grows by at most one full request per interval.
        self.save_due_ms = now.ms() + self.refresh_ms * (1 + checkpoints.len() / CHECKPOINTS_MAX) as u64;
        let halts = std::mem::take(&mut self.unsaved_halts);
        let changes: Vec<_> =
            halts.chunks(TOPICS_MAX).map(|it| Change::Save(it.to_vec())).chain(saves(checkpoints)).collect();
        self.saving = (!changes.is_empty()).then(|| Alter::start(changes, calls));
    }
}

impl Partition {
    /// The newest checkpoint whose records are acknowledged, if it is worth storing.
    fn next_checkpoint(&mut self, current: Checkpoint, tombstone_ms: Option<i64>) -> Option<Checkpoint> {
        let staged = *self.staged.get_or_insert(current);
        let next = [current, staged].into_iter().find(|it| Some(it.offset) <= self.acknowledged)?;
        self.staged = Some(current);
        let is_aging =
            tombstone_ms.is_some_and(|limit| next.caught_up_ms - self.saved.caught_up_ms > limit / 20);
        (next.offset != self.saved.offset || is_aging).then(|| {
            self.saved = next;
            next
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_slice_keeps_its_response() {
        let response = Bytes::from(vec![0; 100]);
        let is_shared = |bytes| detached(response.slice(..bytes), 100).as_ptr() == response.as_ptr();
        assert_eq!([1, 50].map(is_shared), [false, true]);
    }

    #[test]
    fn a_refused_batch_stops_only_its_topic() {
        let (mut copier, mut calls) = (Copier::new(&Options::default()), Calls::new(0, 0));
        let [bad, good] = [1, 2].map(Uuid::from_u128);
        for topic in [bad, good] {
            copier.follow(&"t".into(), Run { topic, run: 1 }, &Topic::default(), vec![Checkpoint::default()]);
        }
        let error = ApiError::bare(ErrorCode::CORRUPT_MESSAGE);
        copier.on_refused(PartitionKey { topic: bad, partition: 0 }, &error, &mut calls).unwrap();
        assert_eq!((copier.partitions(bad), copier.partitions(good), copier.unsaved_halts.len()), (0, 1, 1));
    }

    #[test]
    fn a_checkpoint_waits_for_its_records_and_an_idle_one_is_rarely_stored() {
        let at = |offset, caught_up_ms| Checkpoint { offset, caught_up_ms, ..Checkpoint::default() };
        let mut partition =
            Partition { saved: at(0, 0), staged: None, acknowledged: Some(5), destination_epoch: 0 };
        assert_eq!(partition.next_checkpoint(at(10, 1), None), None);
        partition.acknowledged = Some(15);
        assert_eq!(partition.next_checkpoint(at(20, 2), None), Some(at(10, 1)));
        partition.acknowledged = Some(20);
        assert_eq!(partition.next_checkpoint(at(20, 3), None), Some(at(20, 3)));
        assert_eq!(partition.next_checkpoint(at(20, 40), Some(1_000)), None);
        assert_eq!(partition.next_checkpoint(at(20, 60), Some(1_000)), Some(at(20, 60)));
    }
}

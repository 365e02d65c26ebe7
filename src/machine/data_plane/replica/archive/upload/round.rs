//! One attempt to extend one archive: probe the store, write objects, write the manifest, and commit.
//!
//! Objects are read one after another, because each starts where the last has ended, and are written in parallel. After a
//! failure the round commits the objects before the failed one (invariant C). It never deletes: a write or a commit that
//! seems to have failed may have taken effect.
//!
//! A *repair* is a round that keeps the intact start of an archive, uploads the rest again, and commits all or nothing.

use super::backlog::{estimate_bytes, object_bytes, stable_end};
use super::job::{Batches, Failure, Put, UploadOutput, Work};
use crate::data_plane::replica::archive::Context;
use crate::data_plane::replica::archive::rebuild::Rebuild;
use crate::data_plane::replica::{Effect, Host, Partition};
use crate::tiered::archive::names::Prefix;
use crate::tiered::archive::pointer::{ArchiveChange, Pointer, PointerChange};
use crate::tiered::objects::{ArchiveInfo, Entry, IdSource, Manifest, ManifestRef, ObjectWriter, Source};
use ringlog_storage::PartitionKey;
use ringlog_storage::read_plan::{ColdRead, ReadPlan};
use ringlog_storage::transactions::AbortedLookup;
use std::ops::Range;

const OBJECTS_PER_ROUND_MAX: usize = 32;
/// Planning a read from memory visits each batch, on the shard.
const READ_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Probing,
    /// Another object may be started.
    Ready,
    Reading,
    /// Waits for the objects that were started.
    Closing,
    WritingManifest,
    Committing(ArchiveChange),
    /// It has nothing to commit.
    Abandoned,
}

pub(super) struct Round {
    key: PartitionKey,
    leader_epoch: i32,
    base: Pointer,
    pub started_ms: u64,
    pub phase: Phase,
    /// The jobs in flight.
    pub jobs: usize,
    /// The offsets that are in no finished object yet.
    remaining: Range<i64>,
    /// Whether the last object may be small.
    takes_all: bool,
    /// Whether the log lacks the round's offsets.
    pub is_gap: bool,
    pub is_repair: bool,
    /// The offset of its first object.
    start: i64,
    ids: IdSource,
    manifest: Manifest,
    /// The segment that is being read.
    segment: Option<ColdRead>,
    started: usize,
    pub stored: Vec<Entry>,
    /// The first failure.
    pub failure: Option<Failure>,
}

impl Round {
    pub fn new<H: Host>(
        cx: &Context<'_, H>,
        partition: &Partition,
        base: Pointer,
        limit: i64,
        takes_all: bool,
        ids: IdSource,
    ) -> Round {
        let (key, local_start) = (partition.key, cx.logs.store.start_offset(partition.ix));
        let source =
            Source { topic: partition.topic.to_string(), topic_id: key.topic, partition: key.partition };
        let is_gap = local_start > base.end;
        Round {
            key,
            leader_epoch: partition.leader_epoch,
            base,
            started_ms: cx.now.ms(),
            phase: Phase::Probing,
            jobs: 0,
            remaining: base.end..if is_gap { local_start } else { limit },
            takes_all,
            is_gap,
            is_repair: false,
            start: base.end,
            ids,
            manifest: Manifest::new(source),
            segment: None,
            started: 0,
            stored: Vec::new(),
            failure: None,
        }
    }

    /// Makes a new round a repair, and returns its search.
    pub fn repair<H: Host>(&mut self, cx: &Context<'_, H>, partition: &Partition) -> Rebuild {
        let end = self.base.end;
        (self.is_repair, self.is_gap, self.remaining) = (true, false, end..end);
        let is_usable = cx.logs.matches_archive(partition) && stable_end(cx, partition) >= end;
        let local_start = if is_usable { cx.logs.store.start_offset(partition.ix) } else { end };
        Rebuild { prefix: self.prefix(), pointer: self.base, local_start, wall_ms: cx.now.wall_ms }
    }

    pub fn prefix(&self) -> Prefix {
        Prefix { archive: self.base.archive, partition: self.key.partition }
    }

    /// The offsets that it commits, once its objects are written.
    pub fn offsets(&self) -> Range<i64> {
        self.start..self.stored.last().map_or(self.start, |last| last.offsets.end)
    }

    /// Whether it commits all that was stable at its start.
    pub fn is_complete(&self) -> bool {
        !self.is_gap && !self.is_repair && self.offsets().end == self.remaining.end
    }

    /// The partition and its pointer, unless the commit would be refused or the cluster is not the owner.
    pub fn current<'a, H: Host>(&self, cx: &Context<'a, H>) -> Option<(&'a Partition, &'a Pointer)> {
        let partition = cx.table.find_leader(&self.key, self.leader_epoch).ok()?;
        let pointer = cx.metadata.image.archives().pointer(&self.key).filter(|_| cx.is_owner)?;
        ((pointer.archive, pointer.version) == (self.base.archive, self.base.version))
            .then_some((partition, pointer))
    }

    /// The memory for the next object, or `None` if the round starts no more. With `yields` it starts only its first.
    pub fn next_object_bytes<H: Host>(&self, cx: &Context<'_, H>, yields: bool) -> Option<usize> {
        let (partition, _) = self.current(cx)?;
        if self.remaining.is_empty()
            || self.failure.is_some()
            || (partition.config.remote_copy_disabled && !self.is_repair)
        {
            return None;
        }
        let full = object_bytes(&cx.options) as u64;
        let is_worthwhile = self.takes_all || estimate_bytes(cx, partition, self.remaining.clone()) >= full;
        (self.started == 0
            || self.is_repair
            || (self.started < OBJECTS_PER_ROUND_MAX && is_worthwhile && !yields))
            .then(|| cx.logs.store.bytes_from(partition.ix, self.remaining.start).min(full) as usize)
    }

    pub fn start_object<H: Host>(&mut self, cx: &Context<'_, H>) -> Work {
        self.started += 1;
        let writer =
            ObjectWriter::with_sizes(self.remaining.start, object_bytes(&cx.options), cx.options.block_bytes);
        self.fill(cx, writer)
    }

    /// Returns the next job of the same object.
    pub fn on_job<H: Host>(&mut self, cx: &mut Context<'_, H>, output: UploadOutput) -> Option<Work> {
        match output {
            UploadOutput::Probed(Ok(manifest)) => {
                // The manifest of an empty archive may end below the archive end.
                if let Some(manifest) = manifest.filter(|_| !self.base.is_empty()) {
                    self.manifest = manifest;
                }
                self.phase = Phase::Ready;
            }
            UploadOutput::Rebuilt(Ok(Some(objects))) => {
                self.start = objects.last().map_or(self.base.log_start, |last| last.offsets.end);
                self.manifest =
                    Manifest::rebuilt(self.manifest.source.clone(), self.ids.issue(0).random, objects);
                (self.remaining.start, self.phase) = (self.start, Phase::Ready);
            }
            UploadOutput::Rebuilt(Ok(None)) => self.phase = Phase::Abandoned,
            UploadOutput::Read(writer, result) => return Some(self.on_read(cx, writer, result)),
            // A replica that still has the records of a gap must not seem to diverge from its fillers.
            UploadOutput::Put(Ok(entry)) if self.is_gap => {
                self.stored.push(Entry { last_epoch: -1, ..entry })
            }
            UploadOutput::Put(Ok(entry)) => self.stored.push(entry),
            UploadOutput::Put(Err(failure)) => _ = self.failure.get_or_insert(failure),
            UploadOutput::Manifest(Ok(manifest)) => self.commit(cx, manifest),
            UploadOutput::Probed(Err(failure))
            | UploadOutput::Rebuilt(Err(failure))
            | UploadOutput::Manifest(Err(failure)) => {
                self.failure.get_or_insert(failure);
                self.phase = Phase::Abandoned;
            }
            UploadOutput::Marker(_) | UploadOutput::Discarded => {}
        }
        None
    }

    fn on_read<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        writer: ObjectWriter,
        result: Result<(), Failure>,
    ) -> Work {
        let Some((&Partition { ix, .. }, _)) = self.current(cx) else { return self.discard(writer) };
        // The file may have been replaced, deleted or reused during the read.
        let is_replaced = self.segment.take().is_some_and(|read| !cx.logs.store.is_read_current(ix, &read));
        if is_replaced || (!self.is_gap && cx.logs.store.start_offset(ix) > writer.end_offset()) {
            return self.discard(writer);
        }
        if let Err(failure) = result {
            if matches!(failure, Failure::Corrupt(_)) {
                cx.logs.on_corrupt(ix, writer.end_offset());
                cx.out.push(Effect::Reschedule);
            }
            self.failure.get_or_insert(failure);
        }
        self.fill(cx, writer)
    }

    /// Reads more of an object, or writes it.
    fn fill<H: Host>(&mut self, cx: &Context<'_, H>, writer: ObjectWriter) -> Work {
        let (partition, _) = self.current(cx).expect("the callers have checked it");
        if let Some(batches) = self.plan_read(cx, partition, &writer) {
            self.phase = Phase::Reading;
            return Work::Read(writer, batches);
        }
        let offsets = self.remaining.start..writer.end_offset();
        if offsets.is_empty() {
            return self.discard(writer);
        }
        assert!(offsets.end <= self.remaining.end, "only stable records are uploaded");
        (self.remaining.start, self.phase) = (offsets.end, Phase::Ready);
        Work::Put(Put {
            prefix: self.prefix(),
            id: self.ids.issue(self.base.version),
            source: self.manifest.source.clone(),
            writer,
            aborted: if self.is_gap {
                AbortedLookup::default()
            } else {
                cx.logs.store.aborted(partition.ix, offsets)
            },
            wall_ms: cx.now.wall_ms,
        })
    }

    fn plan_read<H: Host>(
        &mut self,
        cx: &Context<'_, H>,
        partition: &Partition,
        writer: &ObjectWriter,
    ) -> Option<Batches> {
        let (offset, limit, full) = (writer.end_offset(), self.remaining.end, object_bytes(&cx.options));
        let room = full.saturating_sub(writer.bytes());
        // A batch that does not fit is read twice, so an object that is nearly full is left so.
        if offset >= limit || room <= full / 32 || writer.is_full() || self.failure.is_some() {
            return None;
        }
        if self.is_gap {
            return Some(Batches::Fillers { limit, epoch: self.base.last_epoch.max(0) });
        }
        let max_bytes = room.min(READ_BYTES_MAX);
        match cx.logs.store.plan_read(partition.ix, offset, limit, max_bytes) {
            ReadPlan::Tail(tail) => Some(Batches::Tail(tail)),
            ReadPlan::Cold(read) => {
                self.segment = Some(read.clone());
                Some(Batches::Segment { read, limit, max_bytes })
            }
            ReadPlan::OutOfRange | ReadPlan::Empty => None,
        }
    }

    fn discard(&mut self, writer: ObjectWriter) -> Work {
        self.phase = Phase::Closing;
        Work::Discard(writer)
    }

    /// All objects have a result. Returns the job that writes the manifest, if the archive can be extended.
    pub fn close<H: Host>(&mut self, cx: &Context<'_, H>, ids: IdSource) -> Option<Work> {
        self.phase = Phase::Abandoned;
        self.stored.sort_unstable_by_key(|entry| entry.offsets.start);
        let mut end = self.start;
        let adjacent = self
            .stored
            .iter()
            .take_while(|entry| std::mem::replace(&mut end, entry.offsets.end) == entry.offsets.start);
        self.stored.truncate(adjacent.count());
        let (_, pointer) = self.current(cx)?;
        let is_whole = self.offsets().end == pointer.end && !pointer.is_empty();
        let has_result = if self.is_repair { is_whole } else { !self.stored.is_empty() };
        if !has_result {
            return None;
        }

        let mut manifest = self.manifest.clone();
        manifest.trim(pointer.log_start);
        self.stored.iter().for_each(|entry| manifest.push(entry.clone()));
        manifest.archive = Some(ArchiveInfo {
            log_start: pointer.log_start,
            leader_epoch: self.leader_epoch,
            partitions: cx.table.topic(self.key.topic)?.places.len() as i32,
            written_ms: cx.now.wall_ms,
        });
        self.phase = Phase::WritingManifest;
        let (version, page_entries) = (self.base.version, cx.options.page_entries);
        Some(Work::WriteManifest { prefix: self.prefix(), manifest, ids, version, page_entries })
    }

    fn commit<H: Host>(&mut self, cx: &mut Context<'_, H>, manifest: ManifestRef) {
        self.phase = Phase::Abandoned;
        let Some((_, pointer)) = self.current(cx) else { return };
        let live = self.stored.iter().filter(|entry| entry.offsets.end > pointer.log_start);
        let kept = if self.is_repair {
            self.manifest.entries().iter().map(|it| it.record_bytes).sum()
        } else {
            pointer.bytes
        };
        let bytes = kept + live.map(|entry| entry.record_bytes).sum::<u64>();
        let last_epoch = self.stored.last().map_or(-1, |last| last.last_epoch);
        let entries = self.manifest.entries().iter().chain(&self.stored);
        let max_timestamp = entries.map(|entry| entry.max_timestamp).fold(-1, i64::max);
        let commit = PointerChange::Commit { manifest, last_epoch, bytes, max_timestamp };
        let change = ArchiveChange::pointer(self.key, self.base.archive, self.leader_epoch, commit);
        cx.proposals.archive.push(change);
        self.phase = Phase::Committing(change);
    }
}

//! One request's use of a partition's index: it looks up what files cover, and indexes what they do not.

use super::file::{self, Reader};
use super::mutant::{self, Mutant};
use super::{FileInfo, Io, Tuning, Workspace};
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::is_damage;
use ringlog_storage::store::VolumeIx;
use siphasher::sip::SipHasher13;
use std::io;
use std::ops::Range;

/// The log that a session indexes.
#[derive(Clone, Copy, Debug)]
pub struct Scope {
    pub partition: PartitionKey,
    /// The volume of the index files.
    pub volume: VolumeIx,
    /// It changes when the catalog can no longer accept the session's files.
    pub version: u64,
    /// Only offsets below this are indexed.
    pub build_end: i64,
}

/// What to do from an offset on. The offset in it is higher, and may lie beyond the request or inside a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// No record below this offset has the key.
    Skip(i64),
    /// Records below this offset may have it. Such a range is often one block.
    Candidates(i64),
    /// No file covers the records below this offset.
    Unindexed(i64),
}

/// # Contract
/// - It comes from [`KeyIndex::begin`](crate::data_plane::replica::KeyIndex::begin), and returns to `KeyIndex::end` however the request
///   ends. Otherwise its files stay on disk until the next start.
/// - [`step`](Self::step) may run ahead of the scan.
/// - For each batch with a valid checksum the scan calls [`begin_batch`](Self::begin_batch). If that returns true, it
///   adds every key, whatever the conditions and the isolation level are, and calls [`end_batch`](Self::end_batch).
/// - A batch that is skipped or not ended stays unindexed.
/// - No method fails: the range of an unreadable file is scanned.
pub struct Session {
    pub scope: Scope,
    /// The host swaps a used one in before the first step, and takes it back after [`flush`](Self::flush).
    pub workspace: Workspace,
    tuning: Tuning,
    /// Sorted and disjoint.
    files: Vec<FileInfo>,
    hasher: SipHasher13,
    next_id: u64,
    /// The last file that was looked up, and its candidates.
    lookup: Option<(u64, Vec<Range<i64>>)>,
    /// The offsets of the batch that has begun.
    batch: Option<Range<i64>>,
    /// In the order of their creation. Each replaces the files within its range.
    pub built: Vec<FileInfo>,
    pub(crate) damaged: Vec<(FileInfo, io::Error)>,
    pub(crate) unwritten: Option<(FileInfo, io::Error)>,
}

impl Session {
    /// `random` must be unknown to clients, so that they cannot choose colliding keys.
    #[must_use]
    pub fn new(scope: Scope, tuning: Tuning, files: Vec<FileInfo>, random: [u8; 16]) -> Session {
        // Only files with the same seed can be merged.
        let hasher = SipHasher13::new_with_key(&files.first().map_or(random, |file| file.seed));
        let next_id = SipHasher13::new_with_key(&random).hash(b"file id");
        let (workspace, lookup, batch, built, damaged, unwritten) = Default::default();
        Session { scope, workspace, tuning, files, hasher, next_id, lookup, batch, built, damaged, unwritten }
    }

    /// The file that covers an offset, or else the start of the next one.
    fn file_at(&self, offset: i64) -> Result<FileInfo, i64> {
        match self.files.get(self.files.partition_point(|file| file.end <= offset)) {
            Some(file) if file.start <= offset => Ok(*file),
            next => Err(next.map_or(i64::MAX, |file| file.start)),
        }
    }

    /// Reads at most one file. `key` is the same in every call; without one, all that is indexed is skipped.
    pub fn step(&mut self, io: &mut Io<'_>, key: Option<&[u8]>, offset: i64) -> Step {
        let file = match self.file_at(offset) {
            Ok(file) => file,
            Err(next) => return Step::Unindexed(next),
        };
        let Some(key) = key else { return Step::Skip(file.end) };
        let candidates = self.lookup.take().filter(|(id, _)| *id == file.id).map(|(_, ranges)| Ok(ranges));
        let candidates = candidates.unwrap_or_else(|| {
            let hash = SipHasher13::new_with_key(&file.seed).hash(key) as u32 & self.tuning.hash_mask;
            let buffer = &mut self.workspace.buffer;
            Reader::open(io.disk, buffer, &self.scope.partition, file)?.lookup(buffer, hash)
        });
        let (_, ranges) = match candidates {
            Ok(ranges) => self.lookup.insert((file.id, ranges)),
            Err(error) => {
                self.on_read_error(file, error);
                return Step::Unindexed(file.end);
            }
        };
        match ranges.get(ranges.partition_point(|range| range.end <= offset)) {
            Some(range) if range.start <= offset => Step::Candidates(range.end),
            next => Step::Skip(next.map_or(file.end, |range| range.start)),
        }
    }

    fn on_read_error(&mut self, file: FileInfo, error: io::Error) {
        self.files.retain(|other| other.id != file.id);
        if is_damage(&error) {
            self.damaged.push((file, error));
        }
    }

    /// Returns whether the batch is to be indexed. `offsets` must hold no record of another batch: they start at the scan's
    /// cursor, which may lie inside the batch or in a hole that compaction has left before it. Offsets without any batch
    /// are passed like an empty one, so that they do not end the file.
    pub fn begin_batch(&mut self, io: &mut Io<'_>, offsets: Range<i64>, records: usize) -> bool {
        self.batch = self.first_unindexed(offsets);
        let Some(Range { start, .. }) = self.batch else { return false };
        let builder = &self.workspace.builder;
        if !builder.is_empty() && start < builder.offsets.end {
            // A read is being repeated.
            self.batch = None;
            return false;
        }
        let continues = start == builder.offsets.end || mutant::on(Mutant::SkippedOffsetsCovered);
        if !continues || !builder.has_room(records, &self.tuning) {
            self.write(io, continues);
        }
        self.workspace.builder.begin_batch(&self.tuning);
        true
    }

    fn first_unindexed(&self, Range { mut start, end }: Range<i64>) -> Option<Range<i64>> {
        let end = end.min(self.scope.build_end);
        while start < end && self.unwritten.is_none() {
            match self.file_at(start) {
                Ok(file) => start = file.end,
                Err(next) => return Some(start..end.min(next)),
            }
        }
        None
    }

    /// Null keys and the keys of control records are left out.
    #[inline]
    pub fn add_key(&mut self, key: &[u8]) {
        self.workspace.builder.add(self.hasher.hash(key) as u32 & self.tuning.hash_mask, &self.tuning);
    }

    /// `bytes` is the batch's stored size. If some records could not be decoded, every later search scans it.
    pub fn end_batch(&mut self, bytes: usize, has_all_keys: bool) {
        let offsets = self.batch.take().expect("the batch has begun");
        self.workspace.builder.end_batch(offsets, bytes as u64, has_all_keys, &self.tuning);
    }

    /// Writes the build in progress, and leaves the workspace ready for another session.
    pub fn flush(&mut self, io: &mut Io<'_>) {
        self.batch = None;
        self.write(io, false);
    }

    /// Like [`flush`](Self::flush), but discards the build in progress.
    pub fn discard(&mut self) {
        self.batch = None;
        self.workspace.builder.clear();
    }

    fn write(&mut self, io: &mut Io<'_>, is_full: bool) {
        let builder = &self.workspace.builder;
        let Range { start, end } = builder.offsets;
        // Less than a block is as quickly scanned as looked up. But a hole would keep two files from being merged.
        let avoids_hole =
            self.file_at(end).is_ok() || (end < self.scope.build_end && self.file_at(start - 1).is_ok());
        let is_useful = is_full || avoids_hole || builder.log_bytes >= self.tuning.block_bytes;
        if !builder.is_empty() && is_useful && self.unwritten.is_none() {
            self.workspace.builder.sort(io.pause);
            if self.absorb_neighbours(io) {
                self.workspace.builder.sort(io.pause);
            }
            self.write_sorted(io);
        }
        self.workspace.builder.clear();
    }

    /// Returns whether it has absorbed any.
    fn absorb_neighbours(&mut self, io: &mut Io<'_>) -> bool {
        let before = self.workspace.builder.offsets.clone();
        loop {
            let Range { start, end } = self.workspace.builder.offsets;
            let mut neighbours = [self.file_at(start - 1), self.file_at(end)].into_iter().flatten();
            let Workspace { builder, buffer } = &mut self.workspace;
            let Some(file) = neighbours
                .find(|file| file.seed == self.hasher.key() && builder.should_absorb(file, &self.tuning))
            else {
                return builder.offsets != before;
            };
            let reader = Reader::open(io.disk, buffer, &self.scope.partition, file);
            if let Err(error) = reader.and_then(|reader| builder.absorb(buffer, &file, reader)) {
                self.on_read_error(file, error);
            }
        }
    }

    fn write_sorted(&mut self, io: &mut Io<'_>) {
        let Workspace { builder, buffer } = &mut self.workspace;
        self.next_id = self.next_id.wrapping_add(1);
        let info = FileInfo {
            id: self.next_id,
            seed: self.hasher.key(),
            start: builder.offsets.start,
            end: builder.offsets.end,
            log_bytes: builder.log_bytes,
            blocks: builder.blocks.len(),
            entries: builder.entries.len(),
        };
        match file::write(io, buffer, (&self.scope.partition, &info), &builder.blocks, &builder.entries) {
            Ok(()) => {
                let replaced = super::catalog::overlapping(&self.files, &builder.offsets);
                self.files.splice(replaced, [info]);
                self.built.push(info);
            }
            Err(error) => self.unwritten = Some((info, error)),
        }
    }
}

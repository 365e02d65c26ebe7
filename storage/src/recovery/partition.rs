//! One partition during replay: brings its segment files in line with the frames.

use super::LogFile;
use super::gathered::Gathered;
use crate::batch::BatchInfo;
use crate::checkpoint::{PartitionState, SegmentState};
use crate::chunk::AlignedBuffer;
use crate::compaction::sweep;
use crate::disk::{
    BLOCK, Disk, File, Open, beside, block_ceil, block_floor, cut_to_blocks, evict_folio, is_damage, parent,
    replace_file,
};
use crate::job::remove_if_there;
use crate::layout;
use crate::log_state::{LogState, SegmentChange, Violation};
use crate::mutant::{self, Mutant};
use crate::partition::encoded;
use crate::snapshot;
use crate::wal::mutant as direct_mutant;
use crate::wal::{Frame, Lsn};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

/// Bytes gathered for a partition before they are written.
const WRITE_BYTES: usize = 1 << 20;

/// The part of a segment that is not written yet.
#[derive(Default)]
struct Unwritten {
    /// Position of `bytes` in the segment: a block boundary.
    start: u64,
    bytes: Gathered,
}

/// How the replayed segments become durable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncBy {
    /// Each partition syncs its own.
    File,
    /// The caller syncs the file system after all partitions have finished.
    FileSystem,
}

/// A partition that has frames to replay.
pub(super) struct Partition {
    log: LogState,
    /// Its segments are current. [`finish`](Self::finish) updates the other fields from `log`.
    state: PartitionState,
    unwritten: Unwritten,
    /// Segments with a lower base offset are not written: later frames remove them.
    pub dropped_below: i64,
    /// Segments of it that were written to.
    touched: BTreeSet<i64>,
    /// Producers before the first record of segments that begin here, encoded.
    snapshots: BTreeMap<i64, Vec<u8>>,
    /// The log was cut: files may be gone or longer than what counts.
    is_cut: bool,
    /// Wall clock of the recovery, ms since 1970: frames do not say when they were appended.
    wall_ms: i64,
}

impl Partition {
    pub fn new(state: PartitionState, wall_ms: i64) -> Partition {
        let unwritten = Unwritten { start: state.active().bytes, bytes: Gathered::default() };
        let mut log = LogState::new(&state);
        log.producers.set_time(wall_ms);
        Partition {
            log,
            unwritten,
            dropped_below: 0,
            touched: BTreeSet::new(),
            snapshots: BTreeMap::new(),
            is_cut: false,
            wall_ms,
            state,
        }
    }

    /// Applies a frame to the state. The caller carries out the change.
    pub fn apply(&mut self, lsn: Lsn, frame: &Frame<'_>) -> Result<SegmentChange, Violation> {
        match *frame {
            Frame::Append { segment, position: 0, .. }
            | Frame::Reference { segment, position: 0, .. }
            | Frame::Direct { segment, position: 0, .. }
                if !self.log.producers.is_empty() =>
            {
                self.snapshots.insert(segment, encoded(|out| self.log.producers.snapshot(out)));
            }
            Frame::BlockImage { segment, position, bytes } => self.block_image(segment, position, bytes),
            _ => {}
        }
        self.state.applied = lsn;
        self.log.apply(lsn, frame)
    }

    fn active(&mut self) -> &mut SegmentState {
        self.state.segments.last_mut().expect("a partition has a segment")
    }

    /// Appends a batch to the active segment. `file` is the WAL file of its frame.
    pub fn append(
        &mut self,
        disk: &dyn Disk,
        info: &BatchInfo,
        batch: &[u8],
        file: &Arc<LogFile>,
    ) -> io::Result<()> {
        let at = self.unwritten.start + self.unwritten.bytes.len() as u64;
        assert_eq!(at, self.state.active().bytes, "{}: the block before an append is known", self.state.key);
        self.unwritten.bytes.push(batch, file);
        self.note_batch(info);
        if self.unwritten.bytes.len() >= WRITE_BYTES { self.write_whole_blocks(disk) } else { Ok(()) }
    }

    /// Appends a batch that the segment has up to its last block boundary. So it has the batch's first block too, with
    /// the logged bytes in it.
    pub fn append_direct(&mut self, disk: &dyn Disk, info: &BatchInfo, last_block: &[u8]) -> io::Result<()> {
        self.write_whole_blocks(disk)?;
        self.unwritten.start = block_floor(self.log.position);
        self.unwritten.bytes = Gathered::copy_of(last_block);
        self.note_batch(info);
        Ok(())
    }

    /// Restores the logged bytes in the first block of the next direct batch, if they differ. An interrupted recovery that
    /// did not see the batch's commit yet has written that block, and a power loss may have garbled it.
    pub fn restore_shared_block(&mut self, disk: &dyn Disk) -> io::Result<()> {
        self.write_whole_blocks(disk)?;
        let logged = self.unwritten.bytes.to_vec(0..self.unwritten.bytes.len());
        let path = layout::segment_file(&self.state.key, self.log.segment);
        let mut block = AlignedBuffer::zeroed(BLOCK);
        match disk
            .open(&path, Open::ReadDirect)
            .and_then(|file| file.read_at(self.unwritten.start, &mut block))
        {
            Ok(BLOCK) if !block.starts_with(&logged) => {
                block[..logged.len()].copy_from_slice(&logged);
                disk.open(&path, Open::Direct)?.write_at(self.unwritten.start, &block)
            }
            Err(e) if !is_damage(&e) => Err(e),
            _ => Ok(()),
        }
    }

    fn note_batch(&mut self, info: &BatchInfo) {
        self.touched.insert(self.log.segment);
        let (wall_ms, bytes, end) = (self.wall_ms, self.log.position, self.log.end);
        let active = self.active();
        if active.bytes == 0 {
            (active.first_timestamp, active.created_ms) = (info.max_timestamp, wall_ms);
        }
        (active.bytes, active.end) = (bytes, end);
        active.max_timestamp = active.max_timestamp.max(info.max_timestamp);
        active.appended_ms = active.appended_ms.max(wall_ms);
    }

    /// Closes the active segment and begins the next.
    pub fn roll(&mut self, disk: &dyn Disk) -> io::Result<()> {
        self.write(disk)?;
        self.touched.insert(self.state.active().base);
        self.begin_segment();
        Ok(())
    }

    fn begin_segment(&mut self) {
        self.state.segments.push(SegmentState::empty(self.log.segment));
        self.unwritten = Unwritten::default();
    }

    /// Removes what this replay, or the former process, wrote beyond the new log end.
    pub fn truncate(&mut self, disk: &dyn Disk, remove_from: i64, max_timestamp: i64) -> io::Result<()> {
        let (key, was_active) = (self.state.key, self.active().base);
        let LogState { segment, position, end, .. } = self.log;
        for removed in self.state.segments.extract_if(.., |s| s.base >= remove_from) {
            layout::segment_files(&key, removed.base)
                .iter()
                .try_for_each(|path| remove_if_there(disk, path))?;
        }
        if self.state.segments.is_empty() && self.log.compaction.is_used() {
            // New segments may get the names of replaced ones that were never removed.
            sweep::remove_segments(disk, &key, |_| true)?;
        }
        self.touched.retain(|base| *base < remove_from);
        self.snapshots.retain(|base, _| *base < remove_from);
        self.is_cut = true;
        if position == 0 {
            self.begin_segment();
            return Ok(());
        }
        // The index lists truncated batches, and the copy of a sealed segment may never have been renamed into place.
        remove_if_there(disk, &layout::index_file(&key, segment))?;
        remove_if_there(disk, &beside(&layout::segment_file(&key, segment)))?;
        let active = self.active();
        assert!(
            active.base == segment && active.bytes >= position,
            "{key}: a truncation is within a segment"
        );
        (active.bytes, active.end, active.max_timestamp) = (position, end, max_timestamp);
        if segment == was_active && position > self.unwritten.start {
            self.unwritten.bytes.keep(0..(position - self.unwritten.start) as usize);
        } else {
            // A block image precedes the next append.
            self.unwritten = Unwritten { start: position, bytes: Gathered::default() };
        }
        Ok(())
    }

    /// The bytes of the block that the next append shares with what is already there.
    fn block_image(&mut self, segment: i64, position: u64, bytes: &[u8]) {
        if segment != self.active().base {
            return;
        }
        assert_eq!(position + bytes.len() as u64, self.active().bytes, "an image ends where the log does");
        let known = self.unwritten.start + self.unwritten.bytes.len() as u64 == self.active().bytes
            && self.unwritten.start <= position;
        if known {
            let at = (position - self.unwritten.start) as usize;
            assert_eq!(
                self.unwritten.bytes.to_vec(at..at + bytes.len()),
                bytes,
                "an image shows what was appended"
            );
        } else {
            self.unwritten = Unwritten { start: position, bytes: Gathered::copy_of(bytes) };
            // The block is written again and must be synced, also if the append was in a torn commit.
            self.touched.insert(segment);
        }
    }

    /// Whether [`release_memory`](Self::release_memory) would free anything.
    pub fn holds_memory(&self) -> bool {
        self.unwritten.bytes.holds_files() || self.unwritten.bytes.len() >= BLOCK
    }

    /// The path of the active segment, if this replay appends to its file.
    pub fn written_segment(&self) -> Option<String> {
        let base = self.state.active().base;
        let is_written = base >= self.dropped_below && self.touched.contains(&base);
        is_written.then(|| layout::segment_file(&self.state.key, base))
    }

    /// Writes what is gathered, so that it no longer keeps a WAL file in memory.
    pub fn release_memory(&mut self, disk: &dyn Disk) -> io::Result<()> {
        self.write_whole_blocks(disk)?;
        self.unwritten.bytes.keep(0..self.unwritten.bytes.len());
        Ok(())
    }

    /// Writes the gathered whole blocks. Padding the last one now could destroy the beginning of a later direct batch.
    fn write_whole_blocks(&mut self, disk: &dyn Disk) -> io::Result<()> {
        if direct_mutant::on(direct_mutant::Mutant::ReplayPadsEarly) {
            return self.write(disk);
        }
        self.write_first(disk, block_floor(self.unwritten.bytes.len() as u64) as usize)
    }

    /// Writes all that is gathered, once the segment has no further batch.
    fn write(&mut self, disk: &dyn Disk) -> io::Result<()> {
        self.write_first(disk, self.unwritten.bytes.len())
    }

    /// Writes the first `len` gathered bytes, padded with zeros, and keeps those from the last block boundary on.
    fn write_first(&mut self, disk: &dyn Disk, len: usize) -> io::Result<()> {
        if len == 0 {
            return Ok(());
        }
        let start = self.unwritten.start;
        assert_eq!(start % BLOCK as u64, 0, "{}: writing starts on a block", self.state.key);
        let base = self.active().base;
        if base >= self.dropped_below {
            let path = layout::segment_file(&self.state.key, base);
            let mut buffer = AlignedBuffer::zeroed(block_ceil(len as u64) as usize);
            self.unwritten.bytes.read(0, &mut buffer[..len]);
            open_segment(disk, &path)?.write_at(start, &buffer)?;
        }
        let whole = block_floor(len as u64);
        self.unwritten.bytes.keep(whole as usize..self.unwritten.bytes.len());
        self.unwritten.start += whole;
        Ok(())
    }

    /// Writes everything and seals what was rolled. Adds the directories that must be synced to `dirs`.
    pub fn finish(
        mut self,
        disk: &dyn Disk,
        sync_by: SyncBy,
        dirs: &mut BTreeSet<String>,
    ) -> io::Result<PartitionState> {
        self.write(disk)?;
        let key = self.state.key;
        let active = self.active().base;
        self.touched.retain(|base| *base >= self.dropped_below);
        for base in self.touched.iter().filter(|base| **base != active || sync_by == SyncBy::File) {
            let bytes = self.state.segments.iter().find(|s| s.base == *base).map_or(0, |s| s.bytes);
            let file = match disk.open(&layout::segment_file(&key, *base), Open::Direct) {
                // Nothing was written to it, and its folder went with a deletion that was then cut from the log.
                Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
                file => file?,
            };
            if *base != active {
                cut_to_blocks(&*file, bytes)?;
            }
            if sync_by == SyncBy::File && !mutant::on(Mutant::UnsyncedReplay) {
                file.sync()?;
            }
        }
        if self.is_cut {
            shorten(disk, &self.state)?;
            dirs.insert(layout::partition_dir(&key));
        }
        for (base, producers) in &self.snapshots {
            if self.touched.contains(base)
                && self.state.segments.iter().any(|s| s.base == *base && s.bytes > 0)
            {
                replace_file(disk, &layout::snapshot_file(&key, *base), &snapshot::encode(*base, producers))?;
            }
        }
        if !self.touched.is_empty() && sync_by == SyncBy::File {
            dirs.extend([
                layout::partition_dir(&key),
                layout::topic_dir(key.topic),
                layout::TOPICS.to_owned(),
            ]);
        }
        Ok(PartitionState {
            log_start: self.log.start,
            high_watermark: self.log.high_watermark,
            in_memory: self.log.in_memory.is_some(),
            epochs: self.log.encode_epochs(&self.log.compaction),
            producers: encoded(|out| self.log.producers.snapshot(out)),
            ..self.state
        })
    }
}

/// Truncates the active segment's file to its last block. It may hold truncated or expired records beyond that.
pub(super) fn shorten(disk: &dyn Disk, state: &PartitionState) -> io::Result<()> {
    let SegmentState { base, bytes, .. } = *state.active();
    let path = layout::segment_file(&state.key, base);
    // A file that cannot be opened affects only its partition, which reports it at the first use.
    let Ok(size) = disk.open(&path, Open::ReadDirect).and_then(|file| file.size()) else { return Ok(()) };
    if size > block_ceil(bytes) {
        let file = disk.open(&path, Open::Direct)?;
        // The sockets of a killed process still send what they hold.
        evict_folio(&*file, block_ceil(bytes))?;
        file.set_len(block_ceil(bytes))?;
        file.sync()?;
    }
    Ok(())
}

/// Opens a segment for writing, and creates its directory if that is missing.
pub(super) fn open_segment(disk: &dyn Disk, path: &str) -> io::Result<Arc<dyn File>> {
    match disk.open(path, Open::Direct) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            disk.make_dirs(parent(path))?;
            disk.open(path, Open::Direct)
        }
        opened => opened,
    }
}

/// Removes the segments below the log start, which a former process dropped and had not removed yet, or which
/// the replay has passed.
pub(super) fn remove_dropped(
    disk: &dyn Disk,
    state: &mut PartitionState,
    dirs: &mut BTreeSet<String>,
) -> io::Result<()> {
    while state.segments.len() > 1 && state.segments[0].end <= state.log_start {
        let base = state.segments.remove(0).base;
        for path in layout::segment_files(&state.key, base) {
            remove_if_there(disk, &path)?;
        }
        dirs.insert(layout::partition_dir(&state.key));
    }
    Ok(())
}

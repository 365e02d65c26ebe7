//! One read of a scan: planned on the shard, run on a thread, and checked on the shard again.

use super::GapCause;
use super::examiner::{Piece, PieceKind};
use crate::data_plane::replica::{PartitionRead, RecordHandle};
use ringlog_storage::batch::peek;
use ringlog_storage::chunk::ChunkSlice;
use ringlog_storage::disk::{Disk, is_damage};
use ringlog_storage::read_plan::{ColdRead, ReadPlan};
use ringlog_storage::reader::{ScanRead, ScanWindow, Scanned, Segments};
use ringlog_storage::store::{PartitionIx, Store, VolumeIx};
use ringlog_storage::transactions::AbortedLookup;
use ringlog_storage::wal::writer::CommitBuffer;
use std::io;
use std::ops::Range;
use std::sync::Arc;

enum Source {
    Log(ReadPlan),
    /// Whole batches, at least one.
    Archive(Vec<RecordHandle>),
}

pub struct Read {
    pub volume: VolumeIx,
    wanted: ScanRead,
    source: Source,
    aborted: AbortedLookup,
    pub(super) window: Arc<ScanWindow>,
    previous: Arc<ScanWindow>,
    result: Option<io::Result<(Scanned, i64)>>,
    /// Why a file of aborted ranges could not be loaded.
    aborted_error: Option<io::Error>,
}

impl Read {
    /// The first offset must be in the log. The read fills `window`, which nothing else may hold.
    pub(super) fn plan<B: CommitBuffer>(
        (store, ix): (&Store<B>, PartitionIx),
        wanted: ScanRead,
        read_committed: bool,
        [window, previous]: [Arc<ScanWindow>; 2],
    ) -> Read {
        let Range { start, end } = wanted.offsets;
        let plan = match store.plan_read(ix, start, end, wanted.bytes) {
            // The range ends inside its first batch.
            ReadPlan::Empty => store.plan_read(ix, start, store.end_offset(ix), 1),
            plan => plan,
        };
        let read_end = match &plan {
            ReadPlan::Tail(tail) => tail.end_offset,
            ReadPlan::Cold(segment) => segment.end,
            ReadPlan::Empty | ReadPlan::OutOfRange => unreachable!("the offset is in the log"),
        };
        let aborted = if read_committed {
            store.aborted(ix, start..read_end.min(end))
        } else {
            AbortedLookup::default()
        };
        Read {
            volume: store.volume_of(ix),
            wanted,
            source: Source::Log(plan),
            aborted,
            window,
            previous,
            result: None,
            aborted_error: None,
        }
    }

    /// Like [`plan`](Self::plan), for records that the archive has returned.
    pub(super) fn archived(
        volume: VolumeIx,
        wanted: ScanRead,
        read: PartitionRead,
        [window, previous]: [Arc<ScanWindow>; 2],
    ) -> Read {
        let (source, aborted) = (Source::Archive(read.records), *read.aborted.unwrap_or_default());
        Read { volume, wanted, source, aborted, window, previous, result: None, aborted_error: None }
    }

    /// Blocks. The arguments are those of [`volume`](Self::volume).
    pub fn run(&mut self, segments: &Segments, disk: &dyn Disk) {
        let window = Arc::get_mut(&mut self.window).expect("its last batches were examined a round ago");
        let result = match &mut self.source {
            Source::Archive(records) => Ok(copy_archived(window, &std::mem::take(records), &self.wanted)),
            Source::Log(ReadPlan::Cold(segment)) => {
                window.read((segments, disk), segment, &self.wanted, &self.previous)
            }
            Source::Log(ReadPlan::Tail(tail)) if tail.bytes > self.wanted.batch_bytes_max => {
                Ok((Scanned::TooLarge(tail.bytes), tail.end_offset))
            }
            Source::Log(ReadPlan::Tail(tail)) => {
                window
                    .copy(&Vec::from_iter(std::mem::take(&mut tail.slices).iter().map(ChunkSlice::as_bytes)));
                Ok((Scanned::Batches, tail.end_offset))
            }
            Source::Log(ReadPlan::Empty | ReadPlan::OutOfRange) => unreachable!("the offset is in the log"),
        };
        if let Ok((Scanned::Batches, end)) = result {
            self.aborted.end_at(end);
            self.aborted_error = self.aborted.load(disk).err();
        }
        self.result = Some(result);
    }

    /// Returns `None` if the log has changed under the read, which must then be repeated.
    pub(super) fn into_piece<B: CommitBuffer>(
        self,
        store: &Store<B>,
        ix: PartitionIx,
    ) -> io::Result<Option<Piece>> {
        let ScanRead { offsets, batch_bytes_max, .. } = self.wanted;
        let segment =
            if let Source::Log(ReadPlan::Cold(segment)) = &self.source { Some(segment) } else { None };
        let is_needed = |file: &str| store.aborted(ix, offsets.clone()).files().any(|path| path == file);
        if (matches!(self.source, Source::Log(_)) && offsets.start < store.start_offset(ix))
            || store.volume_of(ix) != self.volume
            || segment.is_some_and(|segment| !store.is_read_current(ix, segment))
            || (self.aborted_error.is_some() && !self.aborted.files().last().is_some_and(is_needed))
        {
            return Ok(None);
        }
        let (scanned, end) = self.result.expect("the read has run")?;
        let mut offsets = offsets.start..end.min(offsets.end);
        let kind = match (scanned, self.aborted_error) {
            (_, Some(error)) if !is_damage(&error) => return Err(error),
            (_, Some(error)) => PieceKind::Gap(GapCause::Corrupt, format!("aborted transactions: {error}")),
            (Scanned::Batches, None) => PieceKind::Batches(self.window, self.aborted),
            (Scanned::Older, None) => PieceKind::Excluded,
            (Scanned::TooLarge(bytes), None) => {
                let detail = format!("a batch has {bytes} bytes, and the limit is {batch_bytes_max}");
                PieceKind::Gap(GapCause::MemoryLimit, detail)
            }
            (Scanned::Damaged(error), None) => {
                offsets.end = next_entry(store, ix, offsets.clone());
                PieceKind::Gap(GapCause::Corrupt, error.to_string())
            }
        };
        assert!(!offsets.is_empty(), "every read advances");
        Ok(Some(Piece { offsets, kind }))
    }
}

fn copy_archived(window: &mut ScanWindow, records: &[RecordHandle], wanted: &ScanRead) -> (Scanned, i64) {
    let first = peek(records[0].as_bytes()).expect("a block is checked when it is loaded");
    if first.size > wanted.batch_bytes_max {
        return (Scanned::TooLarge(first.size), first.last_offset() + 1);
    }
    window.copy(&Vec::from_iter(records.iter().map(RecordHandle::as_bytes)));
    (Scanned::Batches, window.batches().last().map_or(first, |(last, _)| last).last_offset() + 1)
}

/// The first offset whose read does not pass the damage at `offsets.start`, or else `offsets.end`. Only the store has the
/// index of an open segment.
fn next_entry<B: CommitBuffer>(store: &Store<B>, ix: PartitionIx, offsets: Range<i64>) -> i64 {
    let (mut damaged, mut readable) = (offsets.start, offsets.end);
    while damaged + 1 < readable {
        let middle = damaged.midpoint(readable);
        match store.plan_read(ix, middle, store.end_offset(ix), 1) {
            ReadPlan::Cold(ColdRead { start, .. }) if start.is_none_or(|at| at.offset <= offsets.start) => {
                damaged = middle
            }
            _ => readable = middle,
        }
    }
    readable
}

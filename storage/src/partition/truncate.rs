//! Cutting a partition's log.
//!
//! A truncation is rare and careful: it waits until nothing of the partition is in flight (writes, direct batches, seals, block
//! loads, a checkpoint that has captured it, unless that waits for room and leaves it out), finds the place to cut at by
//! reading headers off the shard's thread, logs the cut, waits until that frame is durable, and only then touches files.
//! From the request to the end nothing is appended; other partitions go on.
//!
//! ```text
//! asked --settled--> searching --place found--> logged --frame durable--> cutting files --> done
//!   '--- restart: nothing to find, settled -------^
//! ```

use super::{FrameSink, OpenSegment, PartitionLog, encoded};
use crate::checkpoint::PRODUCERS_MAX;
use crate::cut::{Aside, Before, CutFiles, CutPoint, Indexed, Keep, Rebuild, Search};
use crate::disk::{BLOCK, block_ceil};
use crate::index::SegmentIndex;
use crate::layout;
use crate::mutant::{self, Mutant};
use crate::producer::Producers;
use crate::seed::Seed;
use crate::wal::writer::FRAME_BYTES_MAX;
use crate::wal::{Frame, Lsn};

/// Bytes that a producer takes in a snapshot, with all the batches that are remembered of it.
const PRODUCER_BYTES_MAX: usize = 19 + 5 * 24;
/// No snapshot of producers is larger.
pub(crate) const PRODUCERS_BYTES_MAX: usize = (PRODUCERS_MAX as usize + 1) * PRODUCER_BYTES_MAX;
const _: () = assert!(PRODUCERS_BYTES_MAX + 4096 <= FRAME_BYTES_MAX, "a cut is one frame");

/// How far a truncation has come.
pub(crate) enum Truncation {
    /// It waits until nothing is in flight.
    Asked(Target),
    /// The place to cut at is being looked for.
    Searching,
    /// The log is cut in memory; files follow once this frame is durable.
    Logged(Lsn, CutFiles),
    /// Files are being cut.
    Cutting(Lsn, CutFiles),
}

/// What is asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// Only batches wholly below the offset stay.
    Below(i64),
    /// Nothing stays; the log goes on at the offset.
    Restart(i64),
    /// The same, with the state of a seed.
    Seed(Seed),
}

impl PartitionLog {
    /// Whether a truncation keeps everybody else from the partition's files: before it begins only a checkpoint that
    /// has captured the partition may still need them written.
    pub fn holds_files_still(&self) -> bool {
        match &self.truncation {
            None => false,
            Some(Truncation::Asked(_)) => self.coverage.capture.is_none(),
            Some(_) => true,
        }
    }

    /// Whether a truncation was asked for that is not logged yet: no checkpoint captures the partition meanwhile.
    pub fn is_before_cut(&self) -> bool {
        matches!(self.truncation, Some(Truncation::Asked(_) | Truncation::Searching))
    }

    /// Whether the log is cut and its files are not yet.
    pub fn is_cutting_files(&self) -> bool {
        matches!(self.truncation, Some(Truncation::Logged(..) | Truncation::Cutting(..)))
    }

    /// What finds the place to cut at, for an offset from the log start on and below the log's end.
    pub fn search(&self, to: i64) -> Search {
        assert!(
            to >= self.state.start && to < self.end(),
            "there is something to cut, and not below the start"
        );
        let are_cut = self.state.producers.has_from(to) && !mutant::on(Mutant::DisplacedForgotten);
        let rebuild =
            |before: Before| are_cut.then(|| Rebuild { before, remembered: self.state.producers.clone() });
        let holds = |base: i64, end: i64| base <= to && to < end;
        if let Some(sealed) = self.sealed.iter().find(|s| holds(s.base, s.end)) {
            return Search {
                path: layout::segment_file(&self.key, sealed.base),
                file_bytes: sealed.bytes,
                memory: Vec::new(),
                base: sealed.base,
                bytes: sealed.bytes,
                to,
                index_interval_bytes: self.settings.index_interval_bytes,
                indexed: None,
                rebuild: rebuild(Before::File(layout::snapshot_file(&self.key, sealed.base))),
            };
        }
        let mut open = self.rolled.iter().chain([&self.active]);
        let segment = open.find(|s| holds(s.base, s.end)).expect("an offset below the end lies in a segment");
        let memory = self.tail.pieces(segment.base, segment.written, segment.bytes);
        let before = if segment.written == 0 {
            Before::Memory(segment.snapshot.clone())
        } else {
            Before::File(layout::snapshot_file(&self.key, segment.base))
        };
        Search {
            path: layout::segment_file(&self.key, segment.base),
            file_bytes: segment.written,
            memory: memory.into_iter().map(|piece| piece.slice).collect(),
            base: segment.base,
            bytes: segment.bytes,
            to,
            index_interval_bytes: self.settings.index_interval_bytes,
            indexed: Some(Indexed {
                index: segment.index.clone(),
                from: segment.indexed_from,
                file: layout::index_file(&self.key, segment.base),
            }),
            rebuild: rebuild(before),
        }
    }

    /// Logs the cut and cuts all that is in memory. Returns the frame, the files to be cut once it is durable, and the
    /// memory given back.
    pub fn cut(&mut self, sink: &mut impl FrameSink, point: CutPoint) -> (Lsn, CutFiles, usize) {
        let CutPoint { segment, position, end, index, producers } = point;
        assert!(end >= self.state.start && end < self.end(), "a cut leaves the log start in the log");
        let max_timestamp = index.max_timestamp();
        let frame = Frame::Truncate { segment, position, end, max_timestamp, producers: &producers };
        let lsn = self.log_truncation(sink, &frame);
        self.damage.last_block = None;
        self.cuts += 1;
        let files = self.cut_segments(segment, position, end);
        // Where some of what is left is not durable, nothing durable was cut.
        let is_durable = self.active.durable == position;
        if position > 0 {
            (self.active.index, self.active.indexed_from) = (index, 0);
            self.active.max_timestamp = max_timestamp;
            if is_durable {
                self.active.durable_max_timestamp = max_timestamp;
            }
        }
        self.durable_end = self.durable_end.min(end);
        let freed = self.tail.cut(segment, position);
        (lsn, files, freed)
    }

    /// Logs a truncation. Three deliberate bugs each undo a part of its effect.
    fn log_truncation(&mut self, sink: &mut impl FrameSink, frame: &Frame<'_>) -> Lsn {
        let bugs = [Mutant::ProducersNotCut, Mutant::EpochsNotCut, Mutant::WatermarkNotLowered];
        let bug = bugs.into_iter().find(|bug| mutant::on(*bug)).map(|bug| (bug, self.state.clone()));
        let lsn = self.log_frame(sink, frame);
        match bug {
            None => {}
            Some((Mutant::ProducersNotCut, before)) => self.state.producers = before.producers,
            Some((Mutant::EpochsNotCut, before)) => self.state.epochs = before.epochs,
            Some((_, before)) => self.state.high_watermark = before.high_watermark,
        }
        lsn
    }

    /// Makes the segment the last one, `position` bytes of it left.
    fn cut_segments(&mut self, segment: i64, position: u64, end: i64) -> CutFiles {
        let goes = |base: i64| base > segment || (base == segment && position == 0);
        let bases = self.sealed.iter().map(|s| s.base);
        let open = self.rolled.iter().chain([&self.active]).map(|s| s.base);
        let gone = bases.chain(open).filter(|base| goes(*base));
        let mut remove: Vec<String> = gone.flat_map(|base| layout::segment_files(&self.key, base)).collect();
        let log = layout::segment_file(&self.key, segment);
        let sealed = self.sealed.iter().find(|s| s.base == segment).copied();
        let is_sealed = sealed.is_some();
        self.sealed.retain(|s| s.base < segment);
        let mut open: Vec<OpenSegment> = self.rolled.drain(..).collect();
        open.push(std::mem::replace(&mut self.active, OpenSegment::new(end, self.random.draw())));
        let mut keep = None;
        for part in open {
            if part.base < segment {
                self.rolled.push_back(part);
            } else if part.base == segment && position > 0 {
                self.active = part;
            }
        }
        if position == 0 {
            self.active.snapshot = encoded_producers(&self.state.producers);
        } else if let Some(sealed) = sealed {
            self.active.base = segment;
            self.active.take_times(&sealed);
            keep = Some(Keep { log, bytes: position, is_sealed });
            (self.active.durable, self.active.written, self.active.synced) = (position, position, position);
        } else if self.active.written > position {
            keep = Some(Keep { log, bytes: position, is_sealed });
        }
        if keep.is_some() {
            self.active.allocated = block_ceil(position);
            self.active.reused_bytes = self.active.reused_bytes.min(self.active.allocated);
        }
        // It tells of batches that are no more. An open segment has one, too: of its beginning, or from a seal that a crash
        // undid.
        if position > 0 {
            remove.push(layout::index_file(&self.key, segment));
        }
        let active = &mut self.active;
        (active.bytes, active.end) = (position, end);
        for bytes in [&mut active.durable, &mut active.written, &mut active.synced] {
            *bytes = (*bytes).min(position);
        }
        active.direct.truncate();
        (active.index_kept, active.wants_index) = (0, false);
        active.wants_image = !position.is_multiple_of(BLOCK as u64);
        self.cut_files(keep, remove)
    }

    /// What is left of the sealed segment that was cut could not be copied. Its file stays as it is: nobody reads beyond
    /// the place of the cut, and the log goes on in a new segment. Returns its base offset and the index of what is left:
    /// it is sealed again once that is written.
    pub fn roll_uncut(&mut self, sink: &mut impl FrameSink) -> (i64, SegmentIndex) {
        assert!(self.rolled.is_empty() && self.active.bytes > 0, "the cut segment is the last one");
        self.roll_now(sink);
        self.flushing = true;
        let cut = &self.rolled[0];
        (cut.base, cut.index.clone())
    }

    /// Logs a restart or seed frame, and empties the log. Returns as [`cut`](Self::cut).
    pub fn restart(&mut self, sink: &mut impl FrameSink, frame: &Frame<'_>) -> (Lsn, CutFiles, usize) {
        self.damage.last_block = None;
        // New segments may get the names of those below the log start that are not removed yet.
        let sealed = self.dropped.drain(..).chain(self.sealed.drain(..)).map(|s| s.base);
        let open = self.rolled.iter().chain([&self.active]).map(|s| s.base);
        let segments = sealed.chain(open).map(|base| self.state.compaction.segment(base));
        let aborted = self.state.transactions.aborted.expire_files(&self.key, i64::MAX);
        let remove = segments
            .flat_map(|id| id.files(&self.key))
            .chain(self.cleaning.take_all())
            .chain(aborted)
            .collect();
        self.cuts += 1;
        let files = self.cut_files(None, remove);
        // Last, because the frame clears the revisions that name the files.
        let lsn = self.log_frame(sink, frame);
        let start = self.state.start;
        self.rolled.clear();
        self.directory.spares.clear();
        self.active = OpenSegment::new(start, self.random.draw());
        self.active.snapshot = encoded_producers(&self.state.producers);
        self.durable_end = start;
        (lsn, files, self.tail.clear())
    }

    fn cut_files(&mut self, keep: Option<Keep>, remove: Vec<String>) -> CutFiles {
        let key = self.key;
        let aside = self.damage.segment.take().map(|base| Aside {
            log: self.state.compaction.segment(base).log_file(&key),
            to: layout::damaged_file(&key, base, 0),
            others: layout::repair_dir(&key),
        });
        let aside = aside.filter(|aside| remove.contains(&aside.log));
        CutFiles { dir: layout::partition_dir(&key), cuts: self.cuts, keep, remove, aside }
    }
}

/// A snapshot of producers; empty where there are none.
pub(super) fn encoded_producers(producers: &Producers) -> Vec<u8> {
    if producers.is_empty() { Vec::new() } else { encoded(|out| producers.snapshot(out)) }
}

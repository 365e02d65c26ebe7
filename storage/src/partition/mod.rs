//! One partition's log: offsets, segments, tail, producers, epochs. Pure; the shard's [`Store`](crate::store::Store)
//! drives it.
//!
//! The life of a segment, by the fields of [`PartitionLog`] that it goes through:
//!
//! ```text
//! active --rolled--> rolled --written out, cut, synced--> sealed --the log start has passed it--> dropped --files removed-->
//! `---------- open: may be written -----------'           `-------------- never written again --------------'
//! ```

mod chunk_sizes;
mod cleaning;
mod coverage;
mod direct;
mod flush;
mod frames;
pub(crate) mod gathered;
mod reuse;
mod segment;
mod tail;
mod truncate;

use crate::PartitionKey;
use crate::batch::{BatchInfo, Checked, crc_is_right, peek};
use crate::checkpoint::{PartitionState, SegmentState};
use crate::disk::{block_floor, mutant as disk_mutant};
use crate::index::SegmentIndex;
use crate::log_state::LogState;
use crate::mutant::{self, Mutant};
use crate::random::SplitMix;
use crate::volume_ix::VolumeIx;
use crate::wal::writer::{CommitBuffer, WalWriter};
use crate::wal::{Frame, Lsn, mutant as wal_mutant};
use cleaning::Cleaning;
use coverage::Coverage;
use direct::DirectLog;
use std::collections::VecDeque;

pub(crate) use chunk_sizes::ChunkSizes;
pub(crate) use coverage::Capture;
pub(crate) use direct::{DIRECT_BATCH_BYTES_MIN, DirectLimits};
pub(crate) use flush::{FlushStep, Piece};
pub(crate) use frames::FrameSink;
pub use reuse::ReusePolicy;
pub(crate) use reuse::{SpareFile, SpareFiles};
pub(crate) use segment::OpenSegment;
pub use tail::{CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, TailRead};
pub(crate) use tail::{Evicted, Tail};
pub(crate) use truncate::{PRODUCERS_BYTES_MAX, Target, Truncation};

/// What a topic's configuration says about its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogSettings {
    /// `segment.bytes`.
    pub segment_bytes: u64,
    /// `segment.ms`.
    pub segment_ms: i64,
    /// `segment.jitter.ms`.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`.
    pub index_interval_bytes: u32,
}

impl Default for LogSettings {
    fn default() -> LogSettings {
        LogSettings {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3600 * 1000,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
        }
    }
}

/// A batch that was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Offset of its first record.
    pub base_offset: i64,
    /// Offset of its last record.
    pub last_offset: i64,
    /// Frame that holds it: acknowledged once the WAL is durable up to here.
    pub lsn: Lsn,
}

impl Appended {
    /// The [`lsn`](Self::lsn) of a gathered batch, which has no frame yet. No WAL is ever durable up to here.
    pub const GATHERED: Lsn = Lsn::MAX;
}

/// How a batch reaches the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    /// Through the WAL.
    Logged,
    /// Straight to its segment.
    Direct,
    /// That is decided when its partition has a turn.
    Gathered,
}

/// Which of the store's queues hold a log, so that none holds it twice.
#[derive(Default)]
pub(crate) struct Queues {
    pub flush: bool,
    pub checkpoint: bool,
    pub eviction: bool,
}

/// What is known of a partition's directory.
pub(crate) struct Directory {
    pub volume: VolumeIx,
    /// A move has paused the log: its records are written out, and then neither its state nor its segments change.
    pub is_paused: bool,
    /// [`PartitionLog::cuts`] after the last move or patch. Reads with fewer were planned for files that were replaced.
    pub cuts_at_arrival: u64,
    pub exists: bool,
    /// Its entries in the parent directories are synced.
    pub is_durable: bool,
    /// A file was created in it since it was last synced.
    pub has_new_files: bool,
    pub spares: SpareFiles,
}

/// Known damage in a log's files.
#[derive(Default)]
pub(crate) struct Damage {
    /// The base offset of the damaged segment that the next truncation removes.
    pub segment: Option<i64>,
    /// A segment's base offset, and the position whose block could not be read back.
    pub last_block: Option<(i64, u64)>,
    /// A job renames a patched segment into place. It would bring back a file that was removed meanwhile.
    pub is_swapping: bool,
}

/// The log of an open partition.
pub(crate) struct PartitionLog {
    pub key: PartitionKey,
    pub settings: LogSettings,
    /// The result of all logged frames. Only the expiry of producers and compaction change it without a frame.
    pub state: LogState,
    /// Offset after the last record whose commit is durable.
    pub durable_end: i64,
    /// A truncation that is under way.
    pub truncation: Option<Truncation>,
    /// Truncations, moves and patches since the start of the process: what was known of files before one is not true after it.
    pub cuts: u64,
    /// Segments below the log start whose files are not removed yet. Checkpoints name them, so that a crash
    /// neither loses them before the frame that moved the log start is durable nor leaves their files behind.
    pub dropped: Vec<SegmentState>,
    pub sealed: VecDeque<SegmentState>,
    pub rolled: VecDeque<OpenSegment>,
    pub active: OpenSegment,
    pub tail: Tail,
    pub direct: DirectLog,
    pub cleaning: Cleaning,
    /// For each segment's share of `segment.jitter.ms`.
    random: SplitMix,
    pub coverage: Coverage,
    /// Whether a write or seal of this partition is out.
    pub flushing: bool,
    pub queues: Queues,
    pub directory: Directory,
    pub damage: Damage,
    /// Deleted: nothing more is appended, its files go once the frame that says so is durable.
    pub deleted: Option<Lsn>,
}

impl PartitionLog {
    /// The partition as recovery or a checkpoint left it.
    pub fn new(
        volume: VolumeIx,
        state: &PartitionState,
        settings: LogSettings,
        mut random: SplitMix,
    ) -> PartitionLog {
        let at = state.active();
        let mut active = OpenSegment::new(at.base, random.draw());
        active.end = at.end;
        (active.bytes, active.durable) = (at.bytes, at.bytes);
        (active.written, active.synced) = (at.bytes, at.bytes);
        active.allocated = crate::disk::block_ceil(at.bytes);
        (active.indexed_from, active.index_kept) = (at.bytes, at.bytes);
        active.index = SegmentIndex::resume(at.base, at.end, at.bytes);
        (active.max_timestamp, active.durable_max_timestamp) = (at.max_timestamp, at.max_timestamp);
        active.take_times(at);
        active.wants_image = block_floor(at.bytes) != at.bytes;
        let mut log_state = LogState::new(state);
        // Checkpoints up to release 0.5.0 lack the producers' times.
        if let Some(wall_ms @ 1..) = state.segments.iter().map(|segment| segment.appended_ms).max() {
            log_state.producers.set_time(wall_ms);
        }
        if at.bytes == 0 {
            active.snapshot = truncate::encoded_producers(&log_state.producers);
        }
        let sealed = state.segments[..state.segments.len() - 1].iter().copied().collect();
        let has_files = at.bytes > 0 || state.segments.len() > 1;
        PartitionLog {
            key: state.key,
            settings,
            state: log_state,
            durable_end: at.end,
            truncation: None,
            cuts: 0,
            dropped: Vec::new(),
            sealed,
            rolled: VecDeque::new(),
            active,
            tail: Tail::default(),
            direct: DirectLog::default(),
            cleaning: Cleaning::default(),
            random,
            coverage: Coverage::default(),
            flushing: false,
            queues: Queues::default(),
            directory: Directory {
                volume,
                is_paused: false,
                cuts_at_arrival: 0,
                exists: has_files,
                is_durable: has_files,
                has_new_files: false,
                spares: SpareFiles::resuming(at),
            },
            damage: Damage::default(),
            deleted: None,
        }
    }

    /// Offset after the last record.
    pub fn end(&self) -> i64 {
        self.active.end
    }

    /// Bytes of all segments.
    pub fn bytes(&self) -> u64 {
        self.sealed.iter().map(|s| s.bytes).sum::<u64>()
            + self.rolled.iter().map(|s| s.bytes).sum::<u64>()
            + self.active.bytes
    }

    /// Whether the next append needs the last block read back first.
    #[inline]
    pub fn needs_block(&self) -> bool {
        !self.tail.can_append_at(self.active.base, self.active.bytes)
    }

    /// Whether nothing can be appended: the block to append behind cannot be read. All of the log is in files and
    /// synced then, and checkpoints go on naming it. It is over once the log goes on elsewhere, after a cut or a roll.
    #[inline]
    pub fn is_offline(&self) -> bool {
        self.damage.last_block == Some((self.active.base, self.active.bytes)) && self.needs_block()
    }

    /// Whether a move forbids new frames.
    #[inline]
    pub fn rejects_changes(&self) -> bool {
        self.directory.is_paused && !disk_mutant::on(disk_mutant::Mutant::PausedLogChanges)
    }

    /// Whether the next batch does not belong in the active segment.
    #[inline]
    pub fn must_roll(&self, info: &BatchInfo, wall_ms: i64) -> bool {
        if self.active.bytes == 0 {
            return false;
        }
        let info = info.placed_at(self.end(), 0);
        let LogSettings { segment_bytes, segment_index_bytes, index_interval_bytes, .. } = self.settings;
        let age_max = self.active.age_max(self.settings.segment_ms, self.settings.segment_jitter_ms);
        self.active.bytes + info.size as u64 > segment_bytes
            || self.active.age(info.max_timestamp, wall_ms) > age_max
            || self.active.index_bytes_with_next(index_interval_bytes) > u64::from(segment_index_bytes)
            || !SegmentIndex::fits(self.active.base, info.last_offset())
    }

    /// Starts a new segment at the log's end. The old one is written out, cut, synced and sealed in its turn.
    pub fn roll(&mut self, sink: &mut impl FrameSink) {
        assert!(self.active.bytes > 0, "an empty segment is not rolled");
        // Only the active segment can have gathered batches.
        if !wal_mutant::on(wal_mutant::Mutant::GatheredAcrossRoll) {
            sink.write_gathered(self);
        }
        let mut next = OpenSegment::new(self.active.end, self.random.draw());
        next.snapshot = truncate::encoded_producers(&self.state.producers);
        self.rolled.push_back(std::mem::replace(&mut self.active, next));
    }

    /// Starts a new segment without an append that would tell of it: a frame of its own does.
    pub fn roll_now(&mut self, sink: &mut impl FrameSink) {
        self.roll(sink);
        self.log_frame(sink, &Frame::Roll { segment: self.active.base });
    }

    /// Appends a batch to the active segment, after any [roll](Self::must_roll). Returns it and the bytes of memory newly
    /// taken.
    pub fn append(
        &mut self,
        sink: &mut impl FrameSink,
        sizes: &mut ChunkSizes,
        batch: &Checked<'_>,
        leader_epoch: i32,
        wall_ms: i64,
        route: Route,
    ) -> (Appended, usize) {
        assert!(self.deleted.is_none(), "nothing is appended to a deleted partition");
        assert!(self.truncation.is_none(), "nothing is appended while the log is being cut");
        let base_offset = self.end();
        let info = batch.info.placed_at(base_offset, leader_epoch);
        let (header, body) = (batch.header(base_offset, leader_epoch), batch.body());
        // A commit with one that is not so is none, with all that is in it.
        debug_assert!(
            crc_is_right(&[&header[..], body].concat()),
            "the WAL relies on a batch's own checksum"
        );
        let position = self.active.bytes;
        if self.active.wants_image && self.direct.gathered.bytes == 0 {
            self.log_block_image(sink.wal());
        }
        self.state.producers.set_time(wall_ms);
        let lsn = match route {
            Route::Logged => self.log_frame(
                sink,
                &Frame::Append { segment: self.active.base, position, batch: (&header, body) },
            ),
            Route::Direct => {
                let frame = self.direct_frame(&header, body);
                self.log_frame_for(sink, &frame, info.size as u64)
            }
            Route::Gathered => self.gather(sink.wal(), &header),
        };
        let taken = self.tail.append(sizes, self.active.base, position, &info, [&header, body]);
        let active = &mut self.active;
        active.index.append(
            base_offset,
            info.last_offset(),
            position,
            info.max_timestamp,
            info.size,
            self.settings.index_interval_bytes,
        );
        active.note_times(&info, wall_ms);
        active.bytes += info.size as u64;
        if mutant::on(Mutant::SegmentBeforeWal) {
            active.durable = active.bytes;
        }
        active.end = info.last_offset() + 1;
        (Appended { base_offset, last_offset: info.last_offset(), lsn }, taken)
    }

    /// Applies a batch to the state, and leaves its frame for later.
    fn gather<B: CommitBuffer>(&mut self, wal: &mut WalWriter<B>, header: &[u8]) -> Lsn {
        assert!(!self.rejects_changes(), "a paused log does not change");
        let info = peek(header).expect("the batch was checked");
        if let Err(rule) = self.state.append(self.active.base, self.active.bytes, info) {
            panic!("{}: a new batch breaks the rule that {rule}", self.key);
        }
        self.direct.gathered.bytes += info.size as u64;
        wal.set_gathered_bytes(wal.gathered_bytes() + info.size as u64);
        Appended::GATHERED
    }

    /// The commit of an append that ends at `end` and at byte `position` of `segment` is durable.
    #[inline]
    pub fn made_durable(&mut self, segment: i64, position: u64, end: i64, max_timestamp: i64) {
        if !mutant::on(Mutant::AcknowledgeAtAppend) {
            assert!(end >= self.durable_end, "durability moves forward");
        }
        self.durable_end = end.max(self.durable_end);
        let mut open = self.rolled.iter_mut().chain([&mut self.active]);
        let segment = open.find(|s| s.base == segment).expect("not sealed before it was durable");
        segment.durable_max_timestamp = segment.durable_max_timestamp.max(max_timestamp);
        if !mutant::on(Mutant::SegmentBeforeWal) {
            assert!(position >= segment.durable && position <= segment.bytes);
        }
        if !mutant::on(Mutant::SegmentBeforeWal) {
            segment.durable = position;
        }
    }

    /// Moves the log start and drops the segments that lie wholly below it. Returns the frame's LSN, the base
    /// offsets of sealed segments whose files may go once that frame is durable, and the memory given back.
    pub fn advance_start(&mut self, sink: &mut impl FrameSink, start: i64) -> (Lsn, Vec<i64>, usize) {
        assert!(
            start > self.state.start && start <= self.end(),
            "the log start moves forward, within the log"
        );
        let lsn = self.log_frame(sink, &Frame::LogStart { start });
        let gone = self.drop_below_start();
        let first = self.first_segment();
        let freed = self.tail.forget_before(first);
        (lsn, gone, freed)
    }

    /// Drops the sealed segments that lie wholly below the log start. Returns their base offsets.
    pub fn drop_below_start(&mut self) -> Vec<i64> {
        let start = self.state.start;
        let mut gone = Vec::new();
        let below = self.sealed.partition_point(|s| s.end <= start);
        for segment in self.sealed.drain(..below) {
            gone.push(segment.base);
            if !mutant::on(Mutant::DroppedForgotten) {
                self.dropped.push(segment);
            }
        }
        gone
    }

    /// Notes that `epoch` begins at the log's end. Returns the frame that says so; none where that is known.
    pub fn start_epoch(&mut self, sink: &mut impl FrameSink, epoch: i32) -> Option<Lsn> {
        let latest = self.state.epochs.latest().map(|latest| latest.epoch);
        assert!(Some(epoch) >= latest, "epoch {epoch} begins after {latest:?} has");
        (Some(epoch) > latest).then(|| self.log_frame(sink, &Frame::EpochStart { epoch, start: self.end() }))
    }

    /// Notes the high watermark. Returns the frame that says so; none where it is not above the one noted before.
    pub fn note_high_watermark(&mut self, sink: &mut impl FrameSink, offset: i64) -> Option<Lsn> {
        (offset > self.state.high_watermark).then(|| self.log_frame(sink, &Frame::HighWatermark { offset }))
    }

    /// Base offset of the oldest segment.
    pub fn first_segment(&self) -> i64 {
        self.sealed
            .front()
            .map(|s| s.base)
            .or_else(|| self.rolled.front().map(|s| s.base))
            .unwrap_or(self.active.base)
    }

    /// Asserts what must always hold.
    pub fn check(&self) {
        let (state, active) = (&self.state, &self.active);
        assert_eq!((state.segment, state.position, state.end), (active.base, active.bytes, active.end));
        assert!(self.state.start <= self.end() && self.durable_end <= self.end());
        if !mutant::on(Mutant::WatermarkNotLowered) {
            assert!(self.state.start <= self.state.high_watermark && self.state.high_watermark <= self.end());
        }
        let mut end = None;
        let open = self.rolled.iter().chain([&self.active]).map(|s| (s.base, s.end, s.bytes));
        for (base, segment_end, bytes) in self.sealed.iter().map(|s| (s.base, s.end, s.bytes)).chain(open) {
            assert!(end.is_none_or(|end| end == base), "segments have no gap and no overlap");
            assert!(segment_end >= base && (bytes > 0 || segment_end == base));
            end = Some(segment_end);
        }
        for segment in self.rolled.iter().chain([&self.active]) {
            assert!(
                segment.written <= segment.durable,
                "no byte counts as written before its commit is durable"
            );
            assert!(segment.durable <= segment.bytes);
        }
        assert!(
            active.durable + self.direct.gathered.bytes <= active.bytes,
            "a gathered batch is not durable"
        );
        assert!(self.coverage.dirty.is_none_or(|lsn| lsn <= self.coverage.last_lsn));
    }
}

pub(crate) fn encoded(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    encode(&mut out);
    out
}

#[cfg(test)]
mod tests;

//! A segment that is not sealed yet: the one being appended to, or one that was rolled and waits for its last
//! bytes to be written and synced.

use super::direct::DirectSegment;
use crate::batch::BatchInfo;
use crate::checkpoint::SegmentState;
use crate::index::{SCAN_INTERVAL_BYTES, SPARSE_INTERVAL_BYTES, SegmentIndex};

/// How often the index of a segment's beginning is written while the segment fills up. What a later process reads to know
/// where its batches lie is about one such part.
const INDEX_WRITES: u64 = 32;

/// What rolling and retention by age need. The fields are those of [`SegmentState`].
struct Times {
    first_timestamp: i64,
    created_ms: i64,
    appended_ms: i64,
}

/// See the module's documentation. Positions are bytes in the segment's file.
pub(crate) struct OpenSegment {
    /// Offset of its first record; names its file.
    pub base: i64,
    /// Offset after its last record.
    pub end: i64,
    /// Bytes appended.
    pub bytes: u64,
    /// Bytes whose commit is durable: what may be written to the file.
    pub durable: u64,
    /// Bytes that are in the file (not necessarily synced).
    pub written: u64,
    /// Bytes of it that were in the file when it was last synced.
    pub synced: u64,
    /// Bytes for which blocks are reserved.
    pub allocated: u64,
    /// How far the file has blocks that an expired segment has written. 0 if the file is new.
    pub reused_bytes: u64,
    /// Largest record timestamp, -1 while empty.
    pub max_timestamp: i64,
    /// The same of the records that are durable.
    pub durable_max_timestamp: i64,
    times: Times,
    /// Index of the bytes from `indexed_from` on. What lies before was written by an earlier process and is
    /// indexed from the file where it is needed.
    pub index: SegmentIndex,
    /// See `index`.
    pub indexed_from: u64,
    /// Bytes of it that a checkpoint names: only a cut takes those back.
    pub checkpointed: u64,
    /// Bytes that those were when the index of the beginning was last written...
    pub index_kept: u64,
    /// ... and whether they are enough by now for it to be written anew.
    pub wants_index: bool,
    /// Checkpoints may say that the segment ends inside its last block: the next append logs that block's bytes
    /// first, because replay begins there and the block, written again, may be torn.
    pub wants_image: bool,
    /// The producers before its first record, encoded, until they are in its snapshot; empty where there are none.
    pub snapshot: Vec<u8>,
    pub direct: DirectSegment,
    /// A random number: which part of `segment.jitter.ms` is taken off its age.
    jitter: u64,
}

impl OpenSegment {
    /// An empty segment. `jitter` is random.
    pub fn new(base: i64, jitter: u64) -> OpenSegment {
        OpenSegment {
            base,
            end: base,
            bytes: 0,
            durable: 0,
            written: 0,
            synced: 0,
            allocated: 0,
            reused_bytes: 0,
            max_timestamp: -1,
            durable_max_timestamp: -1,
            times: Times { first_timestamp: -1, created_ms: -1, appended_ms: -1 },
            index: SegmentIndex::new(base),
            indexed_from: 0,
            checkpointed: 0,
            index_kept: 0,
            wants_index: false,
            wants_image: false,
            snapshot: Vec::new(),
            direct: DirectSegment::default(),
            jitter,
        }
    }

    /// What a checkpoint says of it.
    pub fn state(&self) -> SegmentState {
        SegmentState {
            base: self.base,
            end: self.end,
            bytes: self.bytes,
            max_timestamp: self.max_timestamp,
            first_timestamp: self.times.first_timestamp,
            created_ms: self.times.created_ms,
            appended_ms: self.times.appended_ms,
        }
    }

    /// Takes over what is known of the times of the segment that this one goes on with.
    pub fn take_times(&mut self, state: &SegmentState) {
        let SegmentState { first_timestamp, created_ms, appended_ms, .. } = *state;
        self.times = Times { first_timestamp, created_ms, appended_ms };
    }

    /// Notes the times of a batch that is appended at wall clock `wall_ms`.
    #[inline]
    pub fn note_times(&mut self, info: &BatchInfo, wall_ms: i64) {
        if self.bytes == 0 {
            (self.times.first_timestamp, self.times.created_ms) = (info.max_timestamp, wall_ms);
        }
        self.max_timestamp = self.max_timestamp.max(info.max_timestamp);
        self.times.appended_ms = self.times.appended_ms.max(wall_ms);
    }

    /// How long it has been open when a batch with this largest timestamp comes, ms: in the time of the records, from
    /// its first batch to this one; by the wall clock only where the first batch has no timestamp. So Kafka counts
    /// (`LogSegment.timeWaitedForRoll`), but a restart does not set the wall clock's share back here.
    pub fn age(&self, max_timestamp: i64, wall_ms: i64) -> i64 {
        if self.times.first_timestamp >= 0 {
            max_timestamp.saturating_sub(self.times.first_timestamp)
        } else {
            wall_ms.saturating_sub(self.times.created_ms)
        }
    }

    /// The age beyond which it is closed, ms: `segment.ms` less a random part of `segment.jitter.ms`, as in Kafka.
    pub fn age_max(&self, segment_ms: i64, jitter_ms: i64) -> i64 {
        match u64::try_from(jitter_ms.min(segment_ms)) {
            Ok(most) if most > 0 => segment_ms - (self.jitter % most) as i64,
            _ => segment_ms,
        }
    }

    /// Bytes of its index once one more batch is in it, at most.
    pub fn index_bytes_with_next(&self, interval_bytes: u32) -> u64 {
        if self.indexed_from == 0 {
            self.index.encoded_bytes_with_next(interval_bytes) as u64
        } else {
            // What an earlier process wrote is indexed by reading it.
            SegmentIndex::encoded_bytes_of(self.bytes, SCAN_INTERVAL_BYTES)
        }
    }

    /// A checkpoint names so many bytes of it. Once that is another part of the segment, its index is to be written.
    pub fn note_checkpoint(&mut self, bytes: u64, segment_bytes: u64) {
        let part = (segment_bytes / INDEX_WRITES).max(u64::from(SPARSE_INTERVAL_BYTES));
        self.checkpointed = bytes;
        self.wants_index = bytes / part > self.index_kept / part;
    }

    /// What is written of its index now: nothing that a crash may take back.
    pub fn keep_index(&mut self) -> SegmentIndex {
        (self.index_kept, self.wants_index) = (self.checkpointed, false);
        let mut index = self.index.clone();
        index.truncate(self.checkpointed);
        index
    }

    /// Whether its file is due to be created. Recovery knows a segment only once its first batch is durable.
    pub fn needs_file(&self) -> bool {
        self.allocated == 0 && self.durable > 0
    }

    /// Whether its file holds expired records beyond its end.
    pub fn has_stale_tail(&self) -> bool {
        self.reused_bytes > crate::disk::block_ceil(self.bytes)
    }

    /// Bytes to have reserved once `to` bytes are written: steps that grow with the file, up to `step_max`.
    pub fn allocation_for(&self, to: u64, segment_bytes: u64, step_max: u64) -> u64 {
        const STEP_MIN: u64 = 64 << 10;
        const STEP_MAX: u64 = 16 << 20;
        let step = self.allocated.clamp(STEP_MIN, STEP_MAX).min(step_max);
        let wanted = crate::disk::block_ceil(to.max((self.allocated + step).min(segment_bytes)));
        if to <= self.allocated { self.allocated } else { wanted }
    }
}

//! Segments that a replay would write only to remove them: a later frame moves the log start past them, or deletes their
//! partition. The former process may have removed their files already, and a full disk has no space for them.

use crate::PartitionKey;
use crate::wal::{Frame, Lsn};
use std::collections::BTreeMap;

/// What the frames of one partition drop.
#[derive(Default)]
struct Partition {
    /// The last frame that deletes it; 0 if there is none. The other fields describe the frames after it.
    deleted: Lsn,
    /// Base offsets of the segments that begin in the WAL, ascending.
    bases: Vec<i64>,
    start: i64,
    /// A truncation can bring back a base offset or lower the log start, so no segment counts as dropped.
    is_truncated: bool,
}

/// See the module's documentation. The default drops nothing.
#[derive(Default)]
pub(super) struct Dropped(BTreeMap<PartitionKey, Partition>);

impl Dropped {
    /// Records a frame that will be replayed. Frames come in LSN order.
    pub fn note(&mut self, lsn: Lsn, key: PartitionKey, frame: &Frame<'_>) {
        let partition = self.0.entry(key).or_default();
        match *frame {
            Frame::Append { segment, position: 0, .. } | Frame::Roll { segment } => {
                partition.bases.push(segment)
            }
            Frame::LogStart { start } => partition.start = partition.start.max(start),
            Frame::Truncate { .. } | Frame::Restart { .. } | Frame::Seed { .. } => {
                partition.is_truncated = true
            }
            Frame::Delete => *partition = Partition { deleted: lsn, ..Partition::default() },
            _ => {}
        }
    }

    /// While frame `lsn` is replayed, segments of its partition with a lower base offset than this need not be written.
    pub fn below(&self, key: &PartitionKey, lsn: Lsn) -> i64 {
        match self.0.get(key) {
            Some(partition) if lsn <= partition.deleted => i64::MAX,
            Some(Partition { bases, start, is_truncated: false, .. }) => {
                bases[..bases.partition_point(|base| base <= start)].last().copied().unwrap_or(0)
            }
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    const KEY: PartitionKey = PartitionKey { topic: Uuid::from_u128(1), partition: 0 };

    fn dropped(frames: &[Frame<'_>]) -> Dropped {
        let mut dropped = Dropped::default();
        (1..).zip(frames).for_each(|(lsn, frame)| dropped.note(lsn, KEY, frame));
        dropped
    }

    #[test]
    fn only_segments_wholly_below_the_last_log_start_are_dropped() {
        let roll = |segment| Frame::Roll { segment };
        for (start, below) in [(9, 0), (10, 10), (19, 10), (20, 20), (25, 20)] {
            assert_eq!(dropped(&[roll(10), roll(20), Frame::LogStart { start }]).below(&KEY, 1), below);
        }
        let restarted = dropped(&[roll(10), Frame::LogStart { start: 12 }, Frame::Restart { start: 5 }]);
        assert_eq!(restarted.below(&KEY, 1), 0);
    }

    #[test]
    fn a_deletion_drops_only_what_came_before_it() {
        let frames = [Frame::LogStart { start: 30 }, Frame::Delete, Frame::Roll { segment: 10 }];
        assert_eq!([1, 3].map(|lsn| dropped(&frames).below(&KEY, lsn)), [i64::MAX, 0]);
    }
}

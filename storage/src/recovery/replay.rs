//! Applies the frames of a shard's log to its partitions and writes the records to their segments.

use super::Checkpoints;
use super::partition::{Partition, remove_dropped};
use super::references::References;
use crate::PartitionKey;
use crate::checkpoint::PartitionState;
use crate::disk::Disk;
use crate::job::{remove_partition, unless_gone};
use crate::layout;
use crate::log_state::SegmentChange;
use crate::mutant::{self, Mutant};
use crate::wal::Lsn;
use crate::wal::format::Frame;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// After this many bytes of records, the partitions write what they have gathered. Otherwise a log with many partitions
/// would be held in memory as a whole.
const RECLAIM_AFTER_BYTES: u64 = 32 << 20;

/// The replay of one shard's WAL.
pub(super) struct Replay<'a> {
    disk: &'a dyn Disk,
    /// A partition moves from here to `partitions` with its first replayed frame.
    checkpoints: Checkpoints,
    partitions: BTreeMap<PartitionKey, Partition>,
    references: &'a References,
    wall_ms: i64,
    /// Frames applied.
    pub frames: u64,
    /// Bytes of records applied.
    pub bytes: u64,
}

impl<'a> Replay<'a> {
    /// `wall_ms` is the time now, ms since 1970.
    pub fn new(
        disk: &'a dyn Disk,
        checkpoints: Checkpoints,
        references: &'a References,
        wall_ms: i64,
    ) -> Replay<'a> {
        Replay { disk, checkpoints, partitions: BTreeMap::new(), references, wall_ms, frames: 0, bytes: 0 }
    }

    /// Applies a frame, unless the checkpoint already holds it. Segments of its partition with a base offset below
    /// `dropped_below` are not written: later frames remove them.
    pub fn apply(
        &mut self,
        lsn: Lsn,
        key: PartitionKey,
        frame: &Frame<'_>,
        dropped_below: i64,
    ) -> io::Result<()> {
        let is_truncation = matches!(frame, Frame::Truncate { .. } | Frame::Restart { .. });
        if lsn <= self.checkpoints.applied(&key) || (is_truncation && mutant::on(Mutant::TruncationForgotten))
        {
            return Ok(());
        }
        let partition = self.partitions.entry(key).or_insert_with(|| {
            let state = self.checkpoints.states.remove(&key).unwrap_or_else(|| PartitionState::fresh(key));
            Partition::new(state, self.wall_ms)
        });
        partition.dropped_below = dropped_below;
        self.frames += 1;
        let bytes_before = self.bytes;
        let change = partition.apply(lsn, frame);
        match change.unwrap_or_else(|rule| panic!("{key}: frame {lsn} breaks the rule that {rule}")) {
            SegmentChange::None => {}
            SegmentChange::Roll => partition.roll(self.disk)?,
            SegmentChange::Append { info, rolls } => {
                if rolls {
                    partition.roll(self.disk)?;
                }
                partition.append(self.disk, &info, &self.references.batch(self.disk, lsn, &key, frame)?)?;
                self.bytes += info.size as u64;
            }
            SegmentChange::Truncate { remove_from, max_timestamp } => {
                partition.truncate(self.disk, remove_from, max_timestamp)?;
            }
            SegmentChange::Delete => {
                self.partitions.remove(&key);
                remove_partition(self.disk, &layout::partition_dir(&key))?;
            }
        }
        if self.bytes / RECLAIM_AFTER_BYTES > bytes_before / RECLAIM_AFTER_BYTES {
            self.partitions.values_mut().try_for_each(|partition| partition.reclaim_memory(self.disk))?;
        }
        Ok(())
    }

    /// Brings everything to the disk and returns the partitions.
    pub fn finish(self) -> io::Result<Vec<PartitionState>> {
        let mut states: Vec<_> = self.checkpoints.states.into_values().collect();
        let mut dirs = BTreeSet::new();
        for partition in self.partitions.into_values() {
            states.push(partition.finish(self.disk, &mut dirs)?);
        }
        states.iter_mut().try_for_each(|state| remove_dropped(self.disk, state, &mut dirs))?;
        // The deepest first: what a synced folder names is then whole. A partition has no folder before the first
        // write to a segment, nor where its deletion was done and then cut from the log.
        dirs.iter().rev().try_for_each(|dir| unless_gone(self.disk.sync_dir(dir)))?;
        Ok(states)
    }
}

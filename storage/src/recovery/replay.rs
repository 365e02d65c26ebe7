//! Applies the frames of a shard's log to its partitions and writes the records to their segments.

use super::Checkpoints;
use super::partition::{Partition, remove_dropped};
use super::references::{self, References};
use crate::PartitionKey;
use crate::batch::HEADER_BYTES;
use crate::checkpoint::PartitionState;
use crate::disk::Disk;
use crate::job::{remove_partition, unless_gone};
use crate::layout;
use crate::mutant::{self, Mutant};
use crate::wal::Lsn;
use crate::wal::format::Frame;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// After this many bytes of records, the partitions write what they have gathered. Otherwise a log with many partitions
/// would be held in memory as a whole.
const RECLAIM_AFTER_BYTES: u64 = 32 << 20;

/// See the module's documentation.
pub(super) struct Replay<'a> {
    disk: &'a dyn Disk,
    partitions: BTreeMap<PartitionKey, Partition>,
    /// Deleted partitions, with the frame that says so.
    deleted: BTreeMap<PartitionKey, Lsn>,
    covered: Lsn,
    references: &'a References,
    wall_ms: i64,
    frames: u64,
    bytes: u64,
}

impl<'a> Replay<'a> {
    /// Of partitions that the checkpoints do not name everything up to their covered LSN is known to be nothing.
    /// `wall_ms` is the time now, ms since 1970.
    pub fn new(
        disk: &'a dyn Disk,
        checkpoints: Checkpoints,
        references: &'a References,
        wall_ms: i64,
    ) -> Replay<'a> {
        let Checkpoints { states, deleted, covered, .. } = checkpoints;
        let partitions = states.into_iter().map(|(key, state)| (key, Partition::new(state, wall_ms)));
        let partitions = partitions.collect();
        Replay { disk, partitions, deleted, covered, references, wall_ms, frames: 0, bytes: 0 }
    }

    /// Frames applied.
    pub fn frames(&self) -> u64 {
        self.frames
    }

    /// Bytes of records applied.
    pub fn bytes(&self) -> u64 {
        self.bytes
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
        let applied = match self.partitions.get(&key) {
            Some(partition) => partition.state.applied,
            None => self.deleted.get(&key).copied().unwrap_or(self.covered),
        };
        if lsn <= applied {
            return Ok(());
        }
        let fresh = || Partition::new(PartitionState::fresh(key), self.wall_ms);
        let partition = self.partitions.entry(key).or_insert_with(fresh);
        partition.state.applied = lsn;
        partition.changed = true;
        partition.dropped_below = dropped_below;
        self.frames += 1;
        let bytes_before = self.bytes;
        match *frame {
            Frame::Append { segment, position, batch } => {
                assert!(batch.1.is_empty() && batch.0.len() >= HEADER_BYTES, "a frame holds a batch");
                self.bytes += batch.0.len() as u64;
                partition.append(self.disk, segment, position, batch.0)?;
            }
            Frame::BlockImage { segment, position, bytes } => partition.block_image(segment, position, bytes),
            Frame::Roll { segment } => partition.roll(self.disk, segment)?,
            Frame::LogStart { start } => partition.move_start(start),
            Frame::Truncate { .. } | Frame::Restart { .. } if mutant::on(Mutant::TruncationForgotten) => {}
            Frame::Truncate { segment, position, end, max_timestamp, producers } => {
                partition.truncate(self.disk, (segment, position), end, max_timestamp, producers)?;
            }
            Frame::Restart { start } => partition.restart(self.disk, start)?,
            Frame::EpochStart { epoch, start } => partition.start_epoch(epoch, start),
            Frame::HighWatermark { offset } => partition.move_watermark(offset),
            Frame::InMemory { counts } => partition.note_in_memory(counts),
            Frame::Reference { segment, position, header, .. } => {
                let batch =
                    references::bytes(self.disk, self.references, lsn, &key, (segment, position), header)?;
                self.bytes += batch.len() as u64;
                partition.append(self.disk, segment, position, &batch)?;
            }
            Frame::Delete => {
                self.partitions.remove(&key);
                self.deleted.insert(key, lsn);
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
        let mut states = Vec::with_capacity(self.partitions.len());
        let mut dirs = BTreeSet::new();
        for (_, partition) in self.partitions {
            let mut state =
                if partition.changed { partition.finish(self.disk, &mut dirs)? } else { partition.state };
            remove_dropped(self.disk, &mut state, &mut dirs)?;
            states.push(state);
        }
        // The deepest first: what a synced folder names is then whole. A partition has no folder before the first
        // write to a segment, nor where its deletion was done and then cut from the log.
        dirs.iter().rev().try_for_each(|dir| unless_gone(self.disk.sync_dir(dir)))?;
        Ok(states)
    }
}

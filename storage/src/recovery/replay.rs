//! Applies the frames of a shard's log to its partitions and writes the records to their segments.

use super::partition::{Partition, SyncBy, open_segment, remove_dropped, shorten};
use super::references::References;
use super::{Checkpoints, LogFile};
use crate::PartitionKey;
use crate::checkpoint::PartitionState;
use crate::compaction::sweep;
use crate::disk::{Disk, in_parallel, mutant as bulk_mutant};
use crate::job::{remove_partition, unless_gone};
use crate::layout;
use crate::log_state::SegmentChange;
use crate::mutant::{self, Mutant};
use crate::wal::{Frame, Lsn};
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

/// Replay may always hold this much of the WAL for each partition: a serving broker needs as much for the partition's tail,
/// and smaller writes would make recovery slow.
const HELD_BYTES_PER_PARTITION: u64 = 32 << 10;

/// The replay of one shard's WAL.
pub(super) struct Replay<'a> {
    disk: &'a dyn Disk,
    /// A partition moves from here to `partitions` with its first replayed frame.
    checkpoints: Checkpoints,
    partitions: HashMap<PartitionKey, Box<Partition>, foldhash::fast::FixedState>,
    /// Bytes of the WAL files that the partitions may still refer to.
    held_bytes: u64,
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
        Replay {
            disk,
            checkpoints,
            partitions: HashMap::default(),
            held_bytes: 0,
            references,
            wall_ms,
            frames: 0,
            bytes: 0,
        }
    }

    /// Call this before a WAL file of `file_bytes` is read for replay. If the files in memory would exceed `memory_bytes`,
    /// the partitions first write what they have gathered from them.
    pub fn make_room(&mut self, file_bytes: u64, memory_bytes: u64) -> io::Result<()> {
        let limit = memory_bytes.max(self.partitions.len() as u64 * HELD_BYTES_PER_PARTITION);
        if self.held_bytes + file_bytes > limit {
            let holders = self.partitions.values_mut().filter(|partition| partition.holds_memory()).collect();
            in_parallel(self.disk, usize::MAX, holders, |partition| partition.release_memory(self.disk))?;
            self.held_bytes = 0;
        }
        self.held_bytes += file_bytes;
        Ok(())
    }

    /// Applies a frame of `file`, unless the checkpoint already holds it. Segments of its partition with a base offset below
    /// `dropped_below` are not written: later frames remove them.
    pub fn apply(
        &mut self,
        lsn: Lsn,
        key: PartitionKey,
        frame: &Frame<'_>,
        file: &Arc<LogFile>,
        dropped_below: i64,
    ) -> io::Result<()> {
        let is_truncation =
            matches!(frame, Frame::Truncate { .. } | Frame::Restart { .. } | Frame::Seed { .. });
        if is_truncation && mutant::on(Mutant::TruncationForgotten) {
            return Ok(());
        }
        let partition = match self.partitions.entry(key) {
            Entry::Occupied(replaying) => replaying.into_mut(),
            Entry::Vacant(_) if lsn <= self.checkpoints.applied(&key) => return Ok(()),
            Entry::Vacant(new) => {
                let state =
                    self.checkpoints.states.remove(&key).unwrap_or_else(|| PartitionState::fresh(key));
                new.insert(Box::new(Partition::new(state, self.wall_ms)))
            }
        };
        partition.dropped_below = dropped_below;
        self.frames += 1;
        let change = partition.apply(lsn, frame);
        match change.unwrap_or_else(|rule| panic!("{key}: frame {lsn} breaks the rule that {rule}")) {
            SegmentChange::None => {}
            SegmentChange::Roll => partition.roll(self.disk)?,
            SegmentChange::Append { info, rolls } => {
                if rolls {
                    partition.roll(self.disk)?;
                }
                if let Frame::Direct { last_block, .. } = frame {
                    if lsn > self.references.durable {
                        partition.restore_shared_block(self.disk)?;
                    }
                    partition.append_direct(self.disk, &info, last_block)?;
                } else {
                    let batch = self.references.batch(self.disk, lsn, &key, frame)?;
                    partition.append(self.disk, &info, &batch, file)?;
                    self.bytes += info.size as u64;
                }
            }
            SegmentChange::Truncate { remove_from, max_timestamp } => {
                partition.truncate(self.disk, remove_from, max_timestamp)?;
            }
            SegmentChange::Delete => {
                self.partitions.remove(&key);
                remove_partition(self.disk, &layout::partition_dir(&key))?;
            }
        }
        Ok(())
    }

    /// Brings everything to the disk and returns the partitions.
    pub fn finish(self) -> io::Result<Vec<PartitionState>> {
        let disk = self.disk;
        for key in &self.checkpoints.incomplete {
            assert!(
                !self.partitions.contains_key(key),
                "{key}: the target of a move has no frames until it is complete"
            );
            remove_partition(disk, &layout::partition_dir(key))?;
        }
        let mut partitions: Vec<_> = self.partitions.into_iter().collect();
        partitions.sort_unstable_by_key(|(key, _)| *key);
        let written: Vec<String> =
            partitions.iter().filter_map(|(_, partition)| partition.written_segment()).collect();
        let is_bulk = disk.bulk_sync_files_min().is_some_and(|min| written.len() >= min);
        let bulk_segment = written.first().filter(|_| is_bulk);
        let sync_by = if bulk_segment.is_some() { SyncBy::FileSystem } else { SyncBy::File };
        let finished = in_parallel(disk, usize::MAX, partitions, |(_, partition)| {
            let mut dirs = BTreeSet::new();
            Ok((partition.finish(disk, sync_by, &mut dirs)?, dirs))
        })?;
        let mut states: Vec<_> = self.checkpoints.states.into_values().collect();
        let mut dirs = BTreeSet::new();
        for (state, changed) in finished {
            states.push(state);
            dirs.extend(changed);
        }
        if let Some(segment) =
            bulk_segment.filter(|_| !bulk_mutant::on(bulk_mutant::Mutant::ReplayWithoutBulkSync))
        {
            disk.sync_topics(&*open_segment(disk, segment)?)?;
            dirs.clear();
        }
        states.iter_mut().try_for_each(|state| remove_dropped(disk, state, &mut dirs))?;
        if !bulk_mutant::on(bulk_mutant::Mutant::StaleTailKept) {
            // Only a log that has lost segments can have reused one.
            let trimmed = states.iter().filter(|state| state.segments[0].base > 0).collect();
            in_parallel(disk, usize::MAX, trimmed, |state| shorten(disk, state))?;
        }
        states.iter().try_for_each(|state| sweep::after_recovery(disk, state))?;
        // A partition has no directory before the first write to a segment, nor where its deletion was done and then cut
        // from the log.
        in_parallel(disk, usize::MAX, dirs.iter().rev().collect(), |dir| unless_gone(disk.sync_dir(dir)))?;
        Ok(states)
    }
}

#[cfg(test)]
mod tests {
    use crate::PartitionKey;
    use crate::batch::{crc_is_right, peek};
    use crate::chunk::AlignedBuffer;
    use crate::disk::faulty::{Broken, Fault, FaultyDisk};
    use crate::disk::{Disk, Open, RealDisk, read_file};
    use crate::layout;
    use crate::recovery::{Plan, recover_within};
    use crate::store::LogSettings;
    use crate::store::fixture::recovered;
    use crate::store::life::Life;
    use uuid::Uuid;

    #[test]
    fn replay_writes_each_partition_once_if_the_wal_fits_in_memory() {
        for (memory_bytes, writes) in [(u64::MAX, 8), (0, 16)] {
            let folder = tempfile::tempdir().unwrap();
            let disk = FaultyDisk::new(folder.path());
            let mut life = Life::start(&disk);
            let key = |partition| PartitionKey { topic: Uuid::from_u128(1), partition };
            let parts: Vec<_> = (0..8).map(|at| life.open(key(at), LogSettings::default())).collect();
            // Each round is in a WAL file of its own.
            for _ in 0..2 {
                parts.iter().for_each(|ix| assert!(life.append(*ix, 120 << 10)));
                while life.store.wal().backlog_bytes() > 0 {
                    while let Some((id, job)) = life.store.next_job() {
                        if job.prepares_wal() {
                            life.run(id, job);
                        }
                    }
                    life.commit();
                }
            }
            let mut plan = Plan {
                shards: 1,
                shard_of: &|_| 0,
                knows: &|_| true,
                expects_data: true,
                random: &mut || 78,
                first_file_bytes: 1 << 20,
                wall_ms: 0,
            };
            let report = recover_within(&disk, &mut plan, memory_bytes, None).unwrap().report;
            assert_eq!((report.frames, disk.take_writes()), (16, writes), "with {memory_bytes} bytes");
        }
    }

    /// The simulator replays on one thread. This runs the threads, and `syncfs` where the host has it.
    #[test]
    fn many_partitions_are_replayed_on_the_real_disk() {
        const PARTITIONS: i32 = 300;
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let mut life = Life::start(&disk);
        for partition in 0..PARTITIONS {
            let ix = life.open(PartitionKey { topic: Uuid::from_u128(1), partition }, LogSettings::default());
            assert!(life.append(ix, 1_000 + partition as usize));
        }
        life.commit();
        let disk = RealDisk::new(folder.path());
        let states = recovered(&disk, 1).unwrap().shards.remove(0).partitions;
        assert_eq!(states.len(), PARTITIONS as usize);
        let smallest = states[0].active().bytes as usize;
        for state in states {
            let segment = read_file(&disk, &layout::segment_file(&state.key, 0)).unwrap();
            let size = peek(&segment).unwrap().size;
            assert_eq!((state.end(), size), (1, smallest + state.key.partition as usize));
            assert!(crc_is_right(&segment[..size]));
        }
    }

    /// A power loss may garble a block that was written but not synced.
    #[test]
    fn a_block_that_is_restored_from_its_image_alone_is_synced() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(directory.path());
        let mut life = Life::start(&disk);
        let key = PartitionKey { topic: Uuid::from_u128(1), partition: 0 };
        let ix = life.open(key, LogSettings::default());
        assert!(life.append(ix, 1_000));
        life.settle();
        // The batch does not fit into the commit with the image.
        assert!(life.append(ix, 100_000));
        let commit = life.store.next_commit().unwrap();
        let mut bytes = AlignedBuffer::zeroed(commit.buffer.len());
        bytes.copy_from_slice(&commit.buffer);
        let wal = disk.open(&life.store.wal_path(commit.file), Open::Direct).unwrap();
        wal.write_at(commit.position, &bytes).unwrap();
        disk.broken(&[Broken::full(Fault::Sync, &layout::segment_file(&key, 0))]);
        assert!(recovered(&disk, 1).is_err());
        disk.broken(&[]);
        assert_eq!(recovered(&disk, 1).unwrap().shards[0].partitions[0].end(), 1);
    }
}

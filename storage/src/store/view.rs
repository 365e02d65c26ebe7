//! The methods of a store that concern one volume.

use super::volume::Volume;
use super::{AppendTotals, DiskUsage, LogSettings, Pace, PartitionIx, ShardState};
use crate::PartitionKey;
use crate::background::Debt;
use crate::wal::writer::{CommitBuffer, Submission, WalWriter};

/// One volume of a store.
pub struct VolumeRef<'a, B> {
    pub(super) volume: &'a Volume<B>,
    pub(super) shard: &'a ShardState,
}

/// One volume of a store, for changing it.
pub struct VolumeMut<'a, B> {
    pub(super) volume: &'a mut Volume<B>,
    pub(super) shard: &'a mut ShardState,
}

impl<'a, B: CommitBuffer> VolumeRef<'a, B> {
    /// The volume's WAL.
    #[must_use]
    pub fn wal(&self) -> &'a WalWriter<B> {
        &self.volume.wal
    }

    /// Whether a partition is open in this volume, or is one of the [`unopened`](Self::unopened).
    #[must_use]
    pub fn holds(&self, key: &PartitionKey) -> bool {
        let logs = &self.shard.logs;
        logs.find(key).is_some_and(|ix| logs[ix].directory.volume == self.volume.ix)
            || self.volume.cycle.has_unopened(key)
    }

    /// False until a deleted copy's files are removed and a checkpoint covers its deletion, and for the target of a move.
    #[must_use]
    pub fn can_open(&self, key: &PartitionKey) -> bool {
        self.volume.cycle.can_open(key)
    }

    /// The partitions that recovery found here and that are neither opened nor discarded.
    #[must_use]
    pub fn unopened(&self) -> Vec<PartitionKey> {
        self.volume.cycle.unopened()
    }

    /// The path of a file of the WAL.
    #[must_use]
    pub fn wal_path(&self, file: u32) -> String {
        self.volume.wal_path(file)
    }

    /// Whether the disk has no room for something that must be written.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.volume.jobs.is_disk_full()
    }

    /// Whether blocking jobs are out or waiting.
    #[must_use]
    pub fn has_jobs_out(&self) -> bool {
        !self.volume.jobs.is_idle()
    }

    /// Whether commits should wait for the segment writes in progress. Durable records stay in memory until their segments
    /// have them, so a WAL that is faster than the segments would otherwise fill the memory up to its own size.
    ///
    /// This is true only while a write is in progress: ask again when a job is done.
    #[must_use]
    #[inline]
    pub fn segments_lag(&self) -> bool {
        self.volume.jobs.is_writing() && self.volume.memory_debt(self.shard) == Debt::FULL
    }

    /// How urgent segment writes and checkpoints are.
    #[must_use]
    pub fn flush_debt(&self) -> Debt {
        self.volume.flush_debt(self.shard)
    }

    /// How urgent the removal of files is.
    #[must_use]
    pub fn removal_debt(&self) -> Debt {
        self.volume.removal_debt()
    }

    /// What the shard holds and needs of the disk.
    #[must_use]
    pub fn disk_usage(&self) -> DiskUsage {
        self.volume.space.usage(&self.volume.wal, self.volume.cycle.dirty().len())
    }

    /// The last [`set_pace`](VolumeMut::set_pace).
    #[must_use]
    #[inline]
    pub fn pace(&self) -> Pace {
        self.volume.gather.pace()
    }

    /// Whether anything waits for [`take_turn`](VolumeMut::take_turn), and could then be written.
    #[must_use]
    #[inline]
    pub fn wants_turn(&self) -> bool {
        self.volume.gather.wants_turn(&self.volume.wal)
    }

    /// The turns whose commits are not durable yet.
    #[must_use]
    pub fn turns_in_flight(&self) -> usize {
        self.volume.gather.turns_in_flight(&self.volume.wal)
    }

    /// The bytes of the batches since the start.
    #[must_use]
    pub fn append_totals(&self) -> AppendTotals {
        self.volume.gather.totals
    }
}

impl<B: CommitBuffer> VolumeMut<'_, B> {
    /// Opens what recovery found of a partition here, or an empty log. It must not be open in another volume.
    pub fn open(&mut self, key: PartitionKey, settings: LogSettings) -> PartitionIx {
        if let Some(ix) = self.shard.logs.find(&key) {
            assert_eq!(self.shard.logs[ix].directory.volume, self.volume.ix, "{key} is open in one volume");
            return ix;
        }
        assert!(self.volume.cycle.can_open(&key), "{key} is opened only after its deleted copy is gone");
        self.volume.open(self.shard, key, settings)
    }

    /// Deletes a partition's copy if it is one of the [`unopened`](VolumeRef::unopened).
    pub fn discard(&mut self, key: &PartitionKey) {
        self.volume.discard(self.shard, key);
    }

    /// The next commit to write.
    pub fn next_commit(&mut self) -> Option<Submission<B>> {
        self.volume.next_commit()
    }

    /// The disk has a commit.
    pub fn commit_written(&mut self, commit: u64) {
        self.volume.commit_written(self.shard, commit);
    }

    /// Gives a new volume its [reused WAL files](crate::recovery::reused_wal_files). Recovery must have had the same settings.
    pub fn adopt_wal_files(&mut self, count: usize) {
        self.volume.wal.adopt_files(count);
    }

    /// Lets checkpoints sync many files with one call. The argument is the disk's
    /// [`bulk_sync_files_min`](crate::disk::Disk::bulk_sync_files_min).
    pub fn set_bulk_sync(&mut self, files_min: Option<usize>) {
        self.volume.cycle.bulk_sync_files_min = files_min;
    }

    /// Sets the most logs in one step of a checkpoint, for simulators with few partitions.
    pub fn set_checkpoint_step(&mut self, logs: usize) {
        assert!(logs > 0, "a step makes progress");
        self.volume.cycle.pass.step_logs = logs;
    }

    /// Limits the WAL to about `share` bytes if that is less than its configured limit, and preallocation to a fraction of
    /// them. Free WAL files above the limit are removed.
    pub fn set_disk_share(&mut self, share: u64) {
        self.volume.space.set_share(share, &mut self.volume.wal);
    }

    /// Sets the size from which runs are written directly, for tests and simulators.
    pub fn set_direct_run_bytes(&mut self, run_bytes: u64) {
        self.volume.direct.run_bytes = run_bytes;
    }

    /// Sets how the volume writes. Gathered batches get their frames at once if the pace no longer gathers.
    pub fn set_pace(&mut self, pace: Pace) {
        self.volume.set_pace(&mut self.shard.logs, pace);
    }

    /// Uses one turn at the drive. Ask for jobs and then for commits afterwards.
    pub fn take_turn(&mut self) {
        self.volume.take_turn(&mut self.shard.logs);
    }
}

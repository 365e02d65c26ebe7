//! The disk space of a volume beyond its records: WAL files and preallocated blocks.
//!
//! The broker divides the free space among the shards (`VolumeMut::set_disk_share`), and subtracts what they have yet to
//! write (`VolumeRef::disk_usage`) before it accepts more.

use super::logs::Logs;
use super::{PartitionIx, StoreSettings};
use crate::background::Debt;
use crate::disk::{BLOCK, block_floor};
use crate::wal::writer::{CommitBuffer, FILE_BYTES_MIN, WalSettings, WalWriter};

/// A share holds this many WAL files, and a checkpoint is due when one of them is full.
const FILES: u64 = 4;
/// Added to each of those files, so that its head does not displace a commit of the full size.
const FILE_EXTRA_BYTES: u64 = 2 * BLOCK as u64;
/// All partitions together preallocate about this fraction of the share.
const PREALLOCATION_PART: u64 = 4;
/// What a partition may need beyond its records: a directory, and the rest of its last block.
const PARTITION_BYTES: u64 = 2 * BLOCK as u64;
/// A checkpoint costs each changed partition a write, an entry and a block image. So it waits until the WAL holds this many
/// bytes for each of them, up to half of the WAL's limit.
const WAL_BYTES_PER_PARTITION: u64 = 128 << 10;

/// A partition can have this many unwritten bytes without any lag, because only full chunks are written.
const GATHERED_BYTES: u64 = 2 << 20;
/// Segment writes that lag by this much have full debt.
const LAG_BYTES_MAX: u64 = 64 << 20;
/// Spare segment files are kept only with this share, which stands for 1 GiB of free space per shard. So they are gone well
/// before produce is refused.
const SPARE_FILES_SHARE_MIN: u64 = 256 << 20;

/// What a shard holds and needs of the disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskUsage {
    /// All WAL files.
    pub wal: u64,
    /// Records that were appended and are in no segment file yet.
    pub unwritten: u64,
    /// What recovery would have to write after a crash now.
    pub recovery: u64,
}

#[derive(Clone, Copy)]
struct Limits {
    wal: WalSettings,
    checkpoint_bytes: u64,
}

/// See the module's documentation.
pub(super) struct Space {
    configured: Limits,
    /// The configured limits, lowered to fit the share.
    current: Limits,
    share: u64,
    /// Too high after a truncation, until the next checkpoint.
    unwritten: u64,
}

impl Space {
    pub fn new(settings: &StoreSettings) -> Space {
        let limits = Limits { wal: settings.wal, checkpoint_bytes: settings.checkpoint_bytes };
        Space { configured: limits, current: limits, share: u64::MAX, unwritten: 0 }
    }

    pub fn unwritten(&self) -> u64 {
        self.unwritten
    }

    pub fn appended(&mut self, bytes: u64) {
        self.unwritten += bytes;
    }

    /// Appended bytes were written or deleted.
    pub fn settled(&mut self, bytes: u64) {
        self.unwritten = self.unwritten.saturating_sub(bytes);
    }

    pub fn set_share<B: CommitBuffer>(&mut self, share: u64, writer: &mut WalWriter<B>) {
        if std::mem::replace(&mut self.share, share) == share {
            return;
        }
        let Limits { mut wal, mut checkpoint_bytes } = self.configured;
        if share < wal.max_bytes {
            let part = block_floor(share / FILES).max(FILE_BYTES_MIN);
            wal.file_bytes = wal.file_bytes.min(part + FILE_EXTRA_BYTES);
            wal.max_bytes = wal.max_bytes.min(FILES * (part + FILE_EXTRA_BYTES));
            checkpoint_bytes = checkpoint_bytes.min(part);
        }
        if (wal.file_bytes, wal.max_bytes) != (self.current.wal.file_bytes, self.current.wal.max_bytes) {
            writer.resize(wal.file_bytes, wal.max_bytes);
        }
        self.current = Limits { wal, checkpoint_bytes };
    }

    pub fn usage<B: CommitBuffer>(&self, wal: &WalWriter<B>, dirty_partitions: usize) -> DiskUsage {
        let recovery = self.unwritten.min(wal.used_bytes()) + dirty_partitions as u64 * PARTITION_BYTES;
        DiskUsage { wal: wal.disk_bytes(), unwritten: self.unwritten, recovery }
    }

    /// The size of the WAL at which a checkpoint of few partitions is due.
    pub fn checkpoint_bytes(&self) -> u64 {
        self.current.checkpoint_bytes
    }

    /// The size of the WAL at which a checkpoint is due.
    #[inline]
    pub fn checkpoint_due_bytes(&self, dirty_partitions: usize) -> u64 {
        let for_partitions = dirty_partitions as u64 * WAL_BYTES_PER_PARTITION;
        for_partitions.min(self.current.wal.max_bytes / 2).max(self.current.checkpoint_bytes)
    }

    /// The debt for a late checkpoint and for lagging segment writes.
    pub fn flush_debt<B: CommitBuffer>(&self, wal: &WalWriter<B>, dirty_partitions: usize) -> Debt {
        let WalSettings { max_bytes, file_bytes, .. } = self.current.wal;
        let late_bytes = self.checkpoint_due_bytes(dirty_partitions) / 2 * 3;
        let gathered = dirty_partitions as u64 * GATHERED_BYTES + wal.backlog_bytes();
        let lag = Debt::between(self.unwritten, gathered, gathered + LAG_BYTES_MAX);
        lag.max(Debt::between(wal.used_bytes(), late_bytes, max_bytes.saturating_sub(file_bytes)))
    }

    /// Bytes that one segment may preallocate at a time, if so many partitions preallocate.
    pub fn preallocation_max(&self, partitions: usize) -> u64 {
        self.share / PREALLOCATION_PART / partitions.max(1) as u64
    }

    pub fn has_room_for_spare_files(&self) -> bool {
        self.share >= SPARE_FILES_SHARE_MIN
    }

    /// Counts the unwritten bytes again: truncations are not tracked.
    pub fn recount(&mut self, logs: &Logs, dirty: &[PartitionIx]) {
        self.unwritten = dirty.iter().filter_map(|ix| logs.get(*ix)).map(|log| log.pending_bytes()).sum();
    }
}

#[cfg(test)]
mod tests {
    use crate::PartitionKey;
    use crate::disk::faulty::FaultyDisk;
    use crate::store::life::Life;
    use crate::store::{LogSettings, VolumeIx};
    use uuid::Uuid;

    fn key(partition: i32) -> PartitionKey {
        PartitionKey { topic: Uuid::from_u128(1), partition }
    }

    #[test]
    fn the_wal_follows_its_share_up_to_the_configured_limit() {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let mut life = Life::start(&disk);
        let ix = life.open(key(0), LogSettings::default());
        let mut wal_bytes_at = |share| {
            life.store.volume_mut(VolumeIx::FIRST).set_disk_share(share);
            // A commit that is larger than a file would get a file of its own, beyond the share.
            for _ in 0..20 {
                (0..4).for_each(|_| assert!(life.append(ix, 50 << 10)));
                life.settle();
            }
            life.store.volume(VolumeIx::FIRST).disk_usage().wal
        };
        assert!((2 << 20..=4 << 20).contains(&wal_bytes_at(1 << 40)));
        assert!(wal_bytes_at(1 << 20) < 1100 << 10);
        assert!((2 << 20..=4 << 20).contains(&wal_bytes_at(1 << 40)));
    }

    #[test]
    fn records_count_as_unwritten_until_they_are_written_or_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let mut life = Life::start(&disk);
        let [kept, deleted] = [0, 1].map(|partition| life.open(key(partition), LogSettings::default()));
        assert!(life.append(kept, 1000) && life.append(deleted, 2000));
        let bytes = [kept, deleted].map(|ix| life.store.bytes(ix));
        assert_eq!(life.store.volume(VolumeIx::FIRST).disk_usage().unwritten, bytes[0] + bytes[1]);
        life.store.delete(deleted);
        assert_eq!(life.store.volume(VolumeIx::FIRST).disk_usage().unwritten, bytes[0]);
        life.settle();
        let usage = life.store.volume(VolumeIx::FIRST).disk_usage();
        assert_eq!((usage.unwritten, usage.recovery), (0, 0));
    }
}

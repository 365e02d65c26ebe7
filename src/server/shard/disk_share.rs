//! What a shard and the thread that watches the disk exchange: the shard's share of the free space, and its usage.

use crate::shard::{Shard, storage_io};
use ringlog_storage::background::Class;
use std::sync::atomic::Ordering;

/// For each directory, applies the current share and publishes the current usage, and the debt of deletion.
pub(crate) fn exchange(shard: &Shard) {
    for (volume, dir) in shard.shared.data_dirs.iter() {
        let shared = &dir.shares[shard.id];
        shard
            .input()
            .replicas
            .store_mut()
            .volume_mut(volume)
            .set_disk_share(shared.share.load(Ordering::Relaxed));
        let usage = shard.store().volume(volume).disk_usage();
        shared.wal.store(usage.wal, Ordering::Relaxed);
        shared.unwritten.store(usage.unwritten, Ordering::Relaxed);
        shared.recovery.store(usage.recovery, Ordering::Relaxed);
        let debt = dir.trash.debt().max(shard.store().volume(volume).removal_debt());
        storage_io::set_debt(shard, volume, Class::Deletion, debt);
    }
}

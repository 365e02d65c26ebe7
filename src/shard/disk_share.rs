//! What a shard and the thread that watches the disk exchange: the shard's share of the free space, and its usage.

use crate::shard::Shard;
use ringlog_machine::io::Class;
use std::sync::atomic::Ordering;

/// Applies the current share and publishes the current usage, and the debt of deletion.
pub(crate) fn exchange(shard: &Shard) {
    let shared = &shard.shared.data_dir.shares[shard.id];
    shard.input().replicas.store_mut().set_disk_share(shared.share.load(Ordering::Relaxed));
    let usage = shard.store().disk_usage();
    shared.wal.store(usage.wal, Ordering::Relaxed);
    shared.unwritten.store(usage.unwritten, Ordering::Relaxed);
    shared.recovery.store(usage.recovery, Ordering::Relaxed);
    let debt = shard.shared.data_dir.trash.debt().max(shard.store().removal_debt());
    shard.shared.data_dir.device.set_debt(Class::Deletion, shard.id, debt);
}

//! What a shard and the thread that watches the disk exchange: the shard's share of the free space, and its usage.

use crate::shard::Shard;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// One shard's share and usage. All values are bytes.
#[derive(Default)]
pub(crate) struct DiskShare {
    /// Set by the watching thread: see [`Store::set_disk_share`](ringlog_storage::store::Store::set_disk_share).
    pub share: AtomicU64,
    /// The volume's headroom, common to all shards. The watching thread sets it at each sample, and shards subtract the large
    /// batches that they admit in between.
    pub headroom: Arc<AtomicU64>,
    /// Set by the shard, like the fields below: see [`DiskUsage`](ringlog_storage::store::DiskUsage).
    pub wal: AtomicU64,
    pub unwritten: AtomicU64,
    pub recovery: AtomicU64,
}

/// Makes a shard keep to this share from now on.
pub(crate) fn follow(shard: &Shard, share: Arc<DiskShare>) {
    assert!(shard.replicas().host().disk_share.set(share).is_ok(), "one thread watches the disk");
    exchange(shard);
}

/// Applies the current share and publishes the current usage.
pub(super) fn exchange(shard: &Shard) {
    let Some(shared) = shard.replicas().host().disk_share.get().cloned() else { return };
    shard.input().replicas.store_mut().set_disk_share(shared.share.load(Ordering::Relaxed));
    let usage = shard.store().disk_usage();
    shared.wal.store(usage.wal, Ordering::Relaxed);
    shared.unwritten.store(usage.unwritten, Ordering::Relaxed);
    shared.recovery.store(usage.recovery, Ordering::Relaxed);
}

//! What a shard and the thread that watches the disk exchange: the shard's share of the free space, and its usage.

use crate::shard::Shard;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// See the module's documentation. All values are bytes.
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

impl Shard {
    /// From now on the shard keeps to this share.
    pub(crate) fn follow_disk_share(&self, share: Arc<DiskShare>) {
        assert!(self.disk_share.set(share).is_ok(), "one thread watches the disk");
        self.exchange_disk_share();
    }

    /// Applies the current share and publishes the current usage.
    pub(super) fn exchange_disk_share(&self) {
        let Some(shared) = self.disk_share.get() else { return };
        let mut store = self.store.borrow_mut();
        store.set_disk_share(shared.share.load(Ordering::Relaxed));
        let usage = store.disk_usage();
        shared.wal.store(usage.wal, Ordering::Relaxed);
        shared.unwritten.store(usage.unwritten, Ordering::Relaxed);
        shared.recovery.store(usage.recovery, Ordering::Relaxed);
    }
}

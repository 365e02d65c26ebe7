//! The leases with which backups postpone compaction and deletion on a leader.
//!
//! They only provide progress. A backup checks every response, so a lease may be lost or ignored at any time.

use crate::data_plane::replica::Partition;
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;

/// The most leases of one partition. A further one replaces the one that was renewed longest ago.
const LEASES_MAX: usize = 4;

/// The offsets that cleanup does not pass.
#[derive(Clone, Copy)]
pub(in crate::data_plane::replica) struct Bounds {
    /// For the log start and the purge offset.
    pub uncopied: i64,
    /// For the end of a compaction pass.
    pub stable: i64,
}

struct Lease {
    id: u64,
    until_ms: u64,
    bounds: Bounds,
}

/// By partition and leader epoch.
#[derive(Default)]
pub(in crate::data_plane::replica) struct Leases(BTreeMap<(PartitionKey, i32), Vec<Lease>>);

impl Leases {
    /// A renewal keeps the bound of compaction, because the backup may have taken its cut since.
    pub fn set(&mut self, now_ms: u64, partition: &Partition, id: u64, duration_ms: u64, bounds: Bounds) {
        let leases = self.0.entry((partition.key, partition.leader_epoch)).or_default();
        let stable = leases.iter().find(|lease| lease.id == id).map_or(bounds, |lease| lease.bounds).stable;
        leases.retain(|lease| lease.id != id && lease.until_ms > now_ms);
        if duration_ms > 0 {
            leases.drain(..leases.len().saturating_sub(LEASES_MAX - 1));
            leases.push(Lease { id, until_ms: now_ms + duration_ms, bounds: Bounds { stable, ..bounds } });
        }
    }

    /// A disk that is running full matters more than a backup.
    pub fn bounds(&self, now_ms: u64, partition: &Partition, is_disk_low: bool) -> Bounds {
        let leases = self.0.get(&(partition.key, partition.leader_epoch)).filter(|_| !is_disk_low);
        let live = leases.into_iter().flatten().filter(|lease| lease.until_ms > now_ms);
        live.fold(Bounds { uncopied: i64::MAX, stable: i64::MAX }, |all, lease| Bounds {
            uncopied: all.uncopied.min(lease.bounds.uncopied),
            stable: all.stable.min(lease.bounds.stable),
        })
    }

    pub fn remove_expired(&mut self, now_ms: u64) {
        self.0.retain(|_, leases| leases.iter().any(|lease| lease.until_ms > now_ms));
    }
}

//! The partitions of a volume that hold expired records for reuse, and when they have to give them up.
//!
//! [`partition::reuse`](crate::partition) decides which files a partition keeps. Once it is no longer busy, its spare files are
//! removed, and a partly overwritten segment is rolled, so that the seal truncates it.

use super::PartitionIx;
use super::logs::Logs;
use super::removal::Removals;
use crate::partition::{PartitionLog, SpareFile};
use std::collections::BTreeSet;

/// The shortest time between two checks of the partitions. They need no deadline: the regular ticks are frequent enough.
const CHECK_INTERVAL_MS: u64 = 100;

/// Why the log start advances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartCause {
    /// Retention has expired segments. They may be reused.
    Retention,
    /// The leader's log start has advanced. This counts as retention if the log's own limits account for it.
    Leader,
    /// DeleteRecords, for example. No earlier segment may stay on the disk.
    Deletion,
}

#[derive(Default)]
pub(super) struct Reuse {
    /// The logs that may have spare files or a stale tail.
    holders: BTreeSet<PartitionIx>,
    next_check_ms: u64,
    pub segments_total: u64,
}

impl Reuse {
    /// The log's last frame has advanced its start, and dropped `count` segments.
    pub fn on_dropped(
        &mut self,
        ix: PartitionIx,
        log: &mut PartitionLog,
        count: usize,
        cause: StartCause,
        now_ms: u64,
    ) {
        let dropped = &log.dropped[log.dropped.len().saturating_sub(count)..];
        let is_retention = match cause {
            StartCause::Retention => true,
            StartCause::Leader => dropped.last().is_none_or(|last| {
                log.directory.spares.is_expired(last, log.bytes(), log.active.state().appended_ms)
            }),
            StartCause::Deletion => false,
        };
        let (spares, lsn) = (&mut log.directory.spares, log.coverage.last_lsn);
        if !is_retention || log.state.compaction.is_used() {
            self.next_check_ms = now_ms;
            return spares.suspend();
        }
        dropped.iter().for_each(|segment| spares.offer(segment, lsn, now_ms));
        if !spares.is_empty() {
            self.holders.insert(ix);
        }
    }

    pub fn on_reused(&mut self, ix: PartitionIx, log: &mut PartitionLog, base: i64, spare: &SpareFile) {
        log.on_reused(base, spare);
        self.holders.insert(ix);
        self.segments_total += 1;
    }

    /// The log has moved to another volume.
    pub fn forget(&mut self, ix: PartitionIx) {
        self.holders.remove(&ix);
    }

    /// Queues the removal of unwanted spare files. Returns the logs that have to roll.
    pub fn tick(
        &mut self,
        logs: &mut Logs,
        removals: &mut Removals,
        has_room: bool,
        now_ms: u64,
    ) -> Vec<PartitionIx> {
        let mut to_roll = Vec::new();
        if now_ms < self.next_check_ms {
            return to_roll;
        }
        self.next_check_ms = now_ms + CHECK_INTERVAL_MS;
        self.holders.retain(|&ix| {
            let Some(log) = logs.live_mut(ix) else { return false };
            let spares = &mut log.directory.spares;
            if !has_room {
                spares.suspend();
            }
            let unwanted: Vec<_> = std::iter::from_fn(|| spares.take_unwanted(now_ms)).collect();
            if let Some(last) = unwanted.last() {
                removals.remove_later(last.lsn, ix, unwanted.iter().map(|file| file.base).collect());
            }
            if log.active.has_stale_tail() && !spares.is_busy(now_ms) {
                to_roll.push(ix);
            }
            log.active.has_stale_tail() || !spares.is_empty()
        });
        to_roll
    }
}

#[cfg(test)]
mod tests;

//! Keeps a deleted key from coming back on a replica that has missed its tombstone.
//!
//! Every replica compacts its own log, and removes tombstones only below its
//! [purge offset](ringlog_storage::compaction::CompactionState::purge_offset). A leader sends its purge offset before the
//! first records of a fetch, and whenever it rises. Before a follower appends, it applies the table in [`reconcile`].
//!
//! That table alone provides safety. `Replication::purge_limit` only makes it rare that a follower has to start over.

use super::action::{Action, Actions, Leader};
use super::parting::Step;
use super::replication::{Place, Replication};
use crate::base::rows;
use ringlog_storage::compaction::mutant::{self, Mutant};
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::wal::writer::CommitBuffer;
use std::ops::Range;

/// A leader's message to a follower: the later records of this slot may lack tombstones below `offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PurgeOffset {
    /// The partition.
    pub slot: u64,
    /// The leader's purge offset. It is 0 until the first message.
    pub offset: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    SetPurgeOffset(i64),
    /// Drop the log, and copy the leader's.
    StartOver,
}

/// What a follower with this log does before it appends records of a leader, given the purge offsets of both.
#[inline]
pub fn reconcile(log: Range<i64>, own: i64, leaders: i64) -> Option<Change> {
    if own == leaders || own.max(leaders) <= log.end {
        return None;
    }
    let (row, change, bug) = if log.is_empty() {
        (
            "an empty log adopts the leader's offset",
            Change::SetPurgeOffset(leaders),
            Mutant::PurgeOffsetNotAdopted,
        )
    } else if leaders > own {
        ("the follower may have missed a tombstone", Change::StartOver, Mutant::MissedTombstonesIgnored)
    } else {
        // This leader may send values whose tombstones an earlier leader has removed.
        (
            "this leader has removed less",
            Change::SetPurgeOffset(leaders.max(log.end)),
            Mutant::PurgeOffsetNotLowered,
        )
    };
    rows::met(("purge", row));
    (!mutant::on(bug)).then_some(change)
}

impl Replication {
    /// The highest purge offset that a replica should take now. A leader waits for each follower to have the tombstones,
    /// but only for `wait_ms` if it is not connected. A follower stays behind its leader, since it may lead next.
    pub(crate) fn purge_limit(&mut self, ix: PartitionIx, now_ms: u64, wait_ms: u64) -> i64 {
        let led = match self.replicas.get_mut(&ix).map(|replica| &mut replica.place) {
            None => return i64::MAX,
            Some(Place::Idle) => return 0,
            Some(Place::Following(following)) => return following.leader_purge_offset,
            Some(Place::Leading(led)) => led,
        };
        let mut limit = i64::MAX;
        for (node, end, _) in led.leads.lags() {
            let is_connected = led.followers.iter().any(|(number, _)| self.sources[number].node == node);
            if is_connected
                || now_ms.saturating_sub(*led.absent_since_ms.entry(node).or_insert(now_ms)) < wait_ms
            {
                limit = limit.min(end.max(0));
            }
        }
        limit
    }

    /// The purge offset of a log has risen.
    pub(crate) fn announce_purge_offset(&self, ix: PartitionIx, offset: i64, out: &mut Actions) {
        if let Some(Place::Leading(led)) = self.replicas.get(&ix).map(|replica| &replica.place) {
            out.extend(
                led.followers
                    .iter()
                    .map(|&(number, slot)| Action::PurgeOffset(number, PurgeOffset { slot, offset })),
            );
        }
    }

    /// A leader has sent its purge offset.
    pub fn on_purge_offset<B: CommitBuffer>(
        &mut self,
        leader: Leader,
        message: PurgeOffset,
        store: &Store<B>,
    ) {
        let Some(&ix) = self.links.get(&leader).and_then(|link| link.slots.get(&message.slot)) else {
            return;
        };
        let following = self.following(ix).expect("a slot belongs to a followed partition");
        following.leader_purge_offset = message.offset;
        let is_ahead =
            message.offset > store.end_offset(ix) || following.begins_anew() || store.is_truncating(ix);
        if following.has_received && is_ahead {
            // Records from before this message may still wait to be appended. The offset does not hold for them.
            self.ask_for(ix, store);
        }
    }

    /// Applies the table before an append. Returns false if the records must be dropped: they are fetched again.
    pub(super) fn admits_records<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        store: &mut Store<B>,
        out: &mut Actions,
    ) -> bool {
        let Some(following) = self.following(ix) else { return true };
        // The log that is being replaced does not matter, and would start over for ever.
        if following.begins_anew() || store.is_truncating(ix) {
            return true;
        }
        let (log, own) =
            (store.start_offset(ix)..store.end_offset(ix), store.compaction_state(ix).purge_offset);
        match reconcile(log, own, following.leader_purge_offset) {
            None => {}
            Some(Change::SetPurgeOffset(offset)) => store.set_purge_offset(ix, offset),
            Some(Change::StartOver) => {
                out.push(Action::StartedOver(ix));
                self.part(ix, Step::Anew(0), store);
                return false;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_applies_only_beyond_the_log_end() {
        assert_eq!(reconcile(0..10, 3, 10), None);
        assert_eq!(reconcile(0..10, 10, 3), None);
        assert_eq!(reconcile(0..10, 20, 20), None);
        assert_eq!(reconcile(0..10, 3, 11), Some(Change::StartOver));
        assert_eq!(reconcile(0..10, 20, 21), Some(Change::StartOver));
        assert_eq!(reconcile(10..10, 3, 11), Some(Change::SetPurgeOffset(11)));
        assert_eq!(reconcile(0..10, 20, 15), Some(Change::SetPurgeOffset(15)));
        assert_eq!(reconcile(0..10, 20, 0), Some(Change::SetPurgeOffset(10)));
    }
}

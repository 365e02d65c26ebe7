//! What this broker is to its partitions: how it begins to lead or to follow one, and how that ends.

use super::action::{Action, Actions, Role};
use super::following::Following;
use super::leadership::Leadership;
use super::mutant::{self, Mutant};
use super::parting::Log;
use super::replication::{Led, Place, Replication};
use super::seed::{self, Archived};
use crate::cluster::metadata::Partition as PartitionRecord;
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::wal::writer::CommitBuffer;
use std::collections::BTreeMap;

/// Followers ask by the epoch of their last record. With one replica nobody does. A paused log has no records of the epoch
/// yet, and starts it when its role is assigned again after the pause.
fn note_epoch<B: CommitBuffer>(ix: PartitionIx, record: &PartitionRecord, store: &mut Store<B>) {
    if record.replicas.len() > 1 && !store.is_paused(ix) {
        store.start_epoch(ix, record.leader_epoch);
    }
}

impl Replication {
    /// Ends what this broker was to a partition.
    pub(super) fn leave(&mut self, ix: PartitionIx, out: &mut Actions) {
        let Some(replica) = self.replicas.get_mut(&ix) else { return };
        match std::mem::replace(&mut replica.place, Place::Idle) {
            Place::Idle => {}
            Place::Leading(led) => {
                replica.high_watermark = led.leads.high_watermark();
                self.restless.remove(&ix);
                self.send_away(&led, out);
            }
            Place::Following(following) => self.stop_following(ix, &following, out),
        }
    }

    /// Takes over what this broker is to a partition. Returns whether it leads now: not while its log is being cut, after
    /// which it is to be said again.
    pub fn assign<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        role: Role<'_>,
        store: &mut Store<B>,
        out: &mut Actions,
    ) -> bool {
        let Some(replica) = self.replicas.get_mut(&ix) else { return false };
        self.removed.remove(&ix);
        match (role, &mut replica.place) {
            (Role::Leader { record, min_isr }, Place::Leading(led))
                if record.leader_epoch == led.leads.epoch() =>
            {
                led.leads.follow(record, min_isr);
                led.leads.set_policy(&replica.policy);
                note_epoch(ix, record, store);
                self.restless.insert(ix);
                self.move_watermark(ix, store, out);
                true
            }
            (Role::Follower { leader, epoch, .. }, Place::Following(following))
                if (following.leader, following.epoch) == (leader, epoch) =>
            {
                false
            }
            (Role::Leader { record, min_isr }, _) => {
                self.leave(ix, out);
                // A paused log cannot lower its purge offset.
                let is_blocked =
                    store.is_paused(ix) && store.compaction_state(ix).purge_offset > store.end_offset(ix);
                !is_blocked && !store.is_truncating(ix) && {
                    self.lead(ix, record, min_isr, store, out);
                    true
                }
            }
            (Role::Follower { leader, epoch, counts }, _) => {
                self.leave(ix, out);
                if mutant::on(Mutant::CutsAtWatermark) && !store.is_truncating(ix) && !store.is_paused(ix) {
                    store.truncate(ix, self.high_watermark(ix, store));
                }
                self.follow(ix, Following::new(leader, epoch, counts), store, out);
                false
            }
            (Role::Idle, _) => {
                self.leave(ix, out);
                false
            }
            (Role::Removed, _) => {
                self.leave(ix, out);
                if store.end_offset(ix) > 0 {
                    self.removed.insert(ix);
                }
                false
            }
        }
    }

    /// Takes over a partition's committed pointer. Followers receive its log start with the next flush.
    pub(crate) fn set_archive<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        archive: Option<Archived>,
        store: &Store<B>,
        out: &mut Actions,
    ) {
        if let Some(replica) = self.replicas.get_mut(&ix)
            && std::mem::replace(&mut replica.archive, archive) != archive
        {
            self.are_marks_due = true;
            self.move_watermark(ix, store, out);
        }
    }

    fn lead<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        record: &PartitionRecord,
        min_isr: usize,
        store: &mut Store<B>,
        out: &mut Actions,
    ) {
        note_epoch(ix, record, store);
        let replica = self.replicas.get_mut(&ix).expect("it was opened");
        let end = store.end_offset(ix);
        if store.compaction_state(ix).purge_offset > end {
            // An unclean election has chosen a partial copy. The offsets above its end get new records.
            store.set_purge_offset(ix, end);
        }
        let own = replica.end(ix, store);
        let known = replica.high_watermark.max(store.high_watermark(ix)).min(end);
        let known = if mutant::on(Mutant::DiskTrusted) { own } else { known };
        let log = (seed::replicated_start(replica.archive, Log::of(store, ix), 0), own, end);
        let mut leads = Leadership::new(self.me, record, min_isr, log, known);
        leads.set_policy(&replica.policy);
        replica.place = Place::Leading(Box::new(Led {
            leads,
            followers: Vec::new(),
            newest: BTreeMap::new(),
            absent_since_ms: BTreeMap::new(),
        }));
        self.restless.insert(ix);
        if let Some(lost) = self.lost.get_mut(&ix) {
            lost.is_met = false;
        }
        self.note_offline(ix, store, out);
        self.note_own(ix, store, out);
    }

    /// A log that is offline says so once, whatever its replica was then.
    fn note_offline<B: CommitBuffer>(&mut self, ix: PartitionIx, store: &Store<B>, out: &mut Actions) {
        if store.is_offline(ix) && !store.is_truncating(ix) {
            self.note_lost(ix, store.end_offset(ix) - 1, out);
        }
    }

    /// Lets go of a log that is no replica's any more: of one at each look, so that cuts which somebody waits for come
    /// between. Its partition stays, empty: the replica may come back.
    pub(super) fn give_up<B: CommitBuffer>(&mut self, store: &mut Store<B>) {
        let Some(ix) =
            self.removed.iter().copied().find(|ix| !store.is_truncating(*ix) && !store.is_paused(*ix))
        else {
            return;
        };
        self.removed.remove(&ix);
        self.lost.remove(&ix);
        self.replicas.get_mut(&ix).expect("it was opened").high_watermark = 0;
        store.discard(ix);
    }

    fn follow<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        following: Following,
        store: &mut Store<B>,
        out: &mut Actions,
    ) {
        let leader = following.leader;
        assert_ne!(leader.node, self.me, "nobody follows itself");
        let replica = self.replicas.get_mut(&ix).expect("it was opened");
        replica.place = Place::Following(following);
        let link = self.links.entry(leader).or_default();
        if link.parts.is_empty() {
            out.push(Action::Dial(leader));
        }
        link.parts.insert(ix);
        self.note_offline(ix, store, out);
        self.resume(ix, store);
    }
}

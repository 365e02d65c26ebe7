//! Replication throttles, with Kafka's meaning (KIP-73). A topic lists the replicas that are throttled as leaders and as
//! followers. Each broker has one rate for each side, and enforces it alone. In-sync replicas never wait.
//!
//! Throttled and unthrottled partitions share a connection and its window, so both sides hold back single partitions:
//!
//! - A leader without credit *parks* the follower's slot until the next settlement.
//! - A follower without credit *pauses* its throttled partitions: it leaves their slots, and fetches again when it has credit.
//!   Records that were already in flight are *deferred*: acknowledged as taken at once, which frees the window, and appended
//!   as credit arrives.

use super::action::{Actions, Lane, Leader};
use super::following::{Following, Stage};
use super::message::Head;
use super::quota::{Quotas, Share, Traffic};
use super::replication::{Place, Replication};
use super::throttle_settings::ThrottleRates;
use crate::base::rows;
use bytes::Bytes;
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::wal::writer::CommitBuffer;
use std::collections::{BTreeMap, BTreeSet};

/// The table's name.
const TABLE: &str = "throttle";

/// The leader or the follower side of a shard.
#[derive(Debug, Default)]
pub(super) struct Side {
    listed: BTreeSet<PartitionIx>,
    pub share: Share,
}

impl Side {
    #[inline]
    fn covers(&self, ix: PartitionIx) -> bool {
        self.share.rate.is_some() && self.listed.contains(&ix)
    }
}

#[derive(Debug)]
struct Paused {
    ix: PartitionIx,
    /// Records were dropped for lack of memory, so later ones of this slot would leave a gap.
    has_gap: bool,
}

/// The throttle state of a shard.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    pub leader: Side,
    follower: Side,
    /// Connections and slots that wait for credit, the longest first.
    parked: Vec<(u64, u64)>,
    /// By slot.
    paused: BTreeMap<u64, Paused>,
    /// In order of arrival. Records are dropped, and fetched again later, once these reach `Settings::all_windows_bytes`.
    deferred: Vec<(Leader, Head, Bytes)>,
    deferred_bytes: u64,
}

impl Throttle {
    /// Whether a settlement would change nothing.
    pub fn is_settled(&self) -> bool {
        let is_idle = self.paused.is_empty() && self.deferred.is_empty();
        is_idle && self.leader.share.is_settled() && self.follower.share.is_settled()
    }
}

impl Replication {
    /// Sets the broker's rates.
    pub fn set_throttle_rates(&mut self, rates: ThrottleRates) {
        self.throttle.leader.share.rate = rates.leader;
        self.throttle.follower.share.rate = rates.follower;
    }

    /// Sets whether the topic lists this broker's replica of a partition as a throttled leader and as a throttled follower.
    pub fn set_throttled(&mut self, ix: PartitionIx, as_leader: bool, as_follower: bool) {
        let Throttle { leader, follower, .. } = &mut self.throttle;
        for (side, is_listed) in [(leader, as_leader), (follower, as_follower)] {
            if is_listed && self.replicas.contains_key(&ix) {
                side.listed.insert(ix);
            } else {
                side.listed.remove(&ix);
            }
        }
    }

    /// Whether [`settle_quotas`](Self::settle_quotas) has anything to do.
    pub(crate) fn uses_quotas(&self) -> bool {
        !self.throttle.is_settled()
    }

    /// Draws new credit from the broker's quotas. Call it after every [`look`](Self::look), and then
    /// [`resume_throttled`](Self::resume_throttled).
    pub fn settle_quotas(&mut self, now_ms: u64, quotas: &mut Quotas) {
        quotas.leader.settle(now_ms, &mut self.throttle.leader.share);
        quotas.follower.settle(now_ms, &mut self.throttle.follower.share);
    }

    /// Continues the replicas that wait, as far as there is credit or they are no longer throttled.
    pub fn resume_throttled<B: CommitBuffer>(
        &mut self,
        (store, wall_ms): (&mut Store<B>, i64),
        out: &mut Actions,
    ) {
        self.unpark(store, out);
        // While deferred records still arrive, a new fetch would discard the ones behind them.
        let is_drained = self.throttle.deferred.is_empty();
        self.append_deferred((store, wall_ms), out);
        self.unpause(is_drained, store);
    }

    /// How records of a led partition count that are sent to a follower.
    #[inline]
    pub(super) fn leader_traffic(&self, ix: PartitionIx, follower: i32) -> Traffic {
        if !self.throttle.leader.covers(ix) {
            Traffic::Unthrottled
        } else if self.leadership(ix).is_some_and(|leads| leads.waits_for(follower)) {
            Traffic::InSync
        } else {
            Traffic::Throttled
        }
    }

    /// Sends no records on a slot until the next settlement.
    pub(super) fn park(&mut self, number: u64, slot: u64) {
        if let Some(known) = self.sources.get_mut(&number).and_then(|source| source.slots.get_mut(&slot)) {
            rows::met((TABLE, "the leader waits for credit"));
            known.is_queued = true;
            self.throttle.parked.push((number, slot));
        }
    }

    /// Gives each parked slot one turn. A slot that gets credit is parked again behind those that get none.
    fn unpark<B: CommitBuffer>(&mut self, store: &Store<B>, out: &mut Actions) {
        let window = self.window();
        for (number, slot) in std::mem::take(&mut self.throttle.parked) {
            let Some(source) = self.sources.get_mut(&number) else { continue };
            let Some(known) = source.slots.get_mut(&slot) else { continue };
            known.is_queued = false;
            self.ready.insert(number);
            if source.has_room(source.window_bytes(window)) {
                // A copy had its turn before it was parked.
                self.send_records((number, slot), true, store, out);
            } else {
                source.enqueue(slot);
            }
        }
    }

    /// Charges records of a followed partition to the quota. Returns true if they must not be appended now.
    pub(super) fn defer_records<B: CommitBuffer>(
        &mut self,
        (leader, ix): (Leader, PartitionIx),
        head: Head,
        records: &[u8],
        store: &mut Store<B>,
        out: &mut Actions,
    ) -> bool {
        let bytes = records.len() as u64;
        let is_paused = self.throttle.paused.contains_key(&head.slot);
        if !is_paused {
            if !self.throttle.follower.covers(ix) {
                return false;
            }
            // As in Kafka, a follower that has reached the high watermark counts as in sync before it joins the ISR.
            let is_behind = store.end_offset(ix) < head.mark.high_watermark
                || self.following(ix).is_some_and(|following| following.begins_anew());
            let is_throttled = leader.lane == Lane::CatchUp && is_behind;
            let share = &mut self.throttle.follower.share;
            if !is_throttled || share.request() > 0 {
                share.charge(if is_throttled { Traffic::Throttled } else { Traffic::InSync }, bytes);
                return false;
            }
        }
        self.take_mark(ix, head.mark, store, out);
        if !is_paused {
            self.pause(store);
        }
        self.links.get_mut(&leader).expect("the records came on it").taken += bytes;
        let Throttle { follower, paused, deferred, deferred_bytes, .. } = &mut self.throttle;
        let paused = paused.get_mut(&head.slot).expect("a throttled partition that is behind was paused");
        paused.has_gap |= *deferred_bytes >= self.settings.all_windows_bytes;
        if paused.has_gap {
            rows::met((TABLE, "the follower drops records"));
            follower.share.charge(Traffic::Throttled, bytes);
        } else {
            rows::met((TABLE, "the follower defers records"));
            *deferred_bytes += bytes;
            deferred.push((leader, head, Bytes::copy_from_slice(records)));
        }
        true
    }

    /// Stops the leaders of all listed partitions that are out of sync and not known to have caught up.
    fn pause<B: CommitBuffer>(&mut self, store: &Store<B>) {
        let Throttle { follower, paused, .. } = &mut self.throttle;
        for ix in follower.listed.iter().copied() {
            if let Some(Place::Following(following)) = self.replicas.get(&ix).map(|replica| &replica.place)
                && let Following { stage: Stage::Follows(slot), leader, .. } = *following
                && leader.lane == Lane::CatchUp
                && !following.has_caught_up(store.end_offset(ix))
                && !paused.contains_key(&slot)
            {
                paused.insert(slot, Paused { ix, has_gap: false });
                self.links.get_mut(&leader).expect("a followed partition has a link").stop(slot);
                self.talkative.insert(leader);
            }
        }
    }

    fn append_deferred<B: CommitBuffer>(
        &mut self,
        (store, wall_ms): (&mut Store<B>, i64),
        out: &mut Actions,
    ) {
        for (leader, head, records) in std::mem::take(&mut self.throttle.deferred) {
            let bytes = records.len() as u64;
            let link = self.links.get_mut(&leader);
            // The slot is gone if the partition was fetched again since, or is no longer followed.
            let Some((ix, link)) = link.and_then(|link| Some((*link.slots.get(&head.slot)?, link))) else {
                self.throttle.deferred_bytes -= bytes;
                continue;
            };
            let follower = &mut self.throttle.follower;
            if follower.covers(ix) {
                if follower.share.request() == 0 {
                    self.throttle.deferred.push((leader, head, records));
                    continue;
                }
                follower.share.charge(Traffic::Throttled, bytes);
            }
            self.throttle.deferred_bytes -= bytes;
            // The append counts them as taken again.
            link.taken -= bytes;
            self.talkative.insert(leader);
            self.append_or_hold(ix, head.mark, &records, (store, wall_ms), out);
        }
    }

    /// Fetches paused partitions again. One that has caught up needs no credit: its leader must learn that it can join the ISR.
    fn unpause<B: CommitBuffer>(&mut self, is_drained: bool, store: &Store<B>) {
        for (slot, paused) in std::mem::take(&mut self.throttle.paused) {
            let ix = paused.ix;
            let Some(following) = self.following(ix).filter(|known| known.stage == Stage::Follows(slot))
            else {
                continue;
            };
            let (is_blocked, has_caught_up) =
                (following.holds_records(), following.has_caught_up(store.end_offset(ix)));
            let follower = &mut self.throttle.follower;
            let may_fetch =
                has_caught_up || !follower.covers(ix) || (follower.share.request() > 0 && is_drained);
            if may_fetch && !is_blocked {
                self.ask_for(ix, store);
            } else {
                self.throttle.paused.insert(slot, paused);
            }
        }
    }
}

#[cfg(test)]
mod tests;

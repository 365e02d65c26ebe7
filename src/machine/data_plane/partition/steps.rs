//! Periodic work that grows with the number of partitions while a broker is down. It is done in steps, so that requests can run
//! in between.

use super::action::{Action, Actions, Leader};
use super::following::Stage;
use super::replication::{Place, Replication};
use crate::cluster::metadata::IsrChange;
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::wal::writer::CommitBuffer;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound::{self, Included, Unbounded};

/// The most partitions in one step. Each takes a few microseconds, here or at the leader.
pub(super) const STEP_PARTITIONS: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Steps {
    /// Followed partitions that are fetched again at the next check...
    pub later: BTreeSet<PartitionIx>,
    /// ... and in the next steps.
    pub due: VecDeque<PartitionIx>,
    /// Closed connections that still have slots, and when they closed. For those slots it is as if that were noticed late.
    pub closed: BTreeMap<u64, u64>,
    /// Links whose connection has changed. Each counts as down until all its partitions have left the old connection.
    pub resets: BTreeMap<Leader, Reset>,
    /// Where the check of the led partitions continues.
    next_led: Option<Bound<PartitionIx>>,
}

impl Steps {
    /// A check that is still in progress continues instead.
    pub fn begin_check(&mut self) {
        self.due.extend(std::mem::take(&mut self.later));
        self.next_led.get_or_insert(Unbounded);
    }

    #[inline]
    pub fn is_pending(&self) -> bool {
        self.next_led.is_some() || !self.due.is_empty() || !self.closed.is_empty() || !self.resets.is_empty()
    }
}

#[derive(Debug)]
pub(super) struct Reset {
    is_up: bool,
    next: Bound<PartitionIx>,
}

impl Reset {
    pub fn new(is_up: bool) -> Reset {
        Reset { is_up, next: Unbounded }
    }
}

/// Makes the next partitions of a link forget its old connection. After the last one, all are fetched again.
pub(super) fn reset_link<B: CommitBuffer>(
    replication: &mut Replication,
    leader: Leader,
    reset: Reset,
    store: &Store<B>,
) {
    let Replication { links, replicas, steps, .. } = replication;
    let Some(link) = links.get_mut(&leader) else { return };
    link.is_up = false;
    let mut rest = link.parts.range((reset.next, Unbounded));
    for ix in rest.by_ref().take(STEP_PARTITIONS) {
        if let Some(Place::Following(following)) = replicas.get_mut(ix).map(|replica| &mut replica.place) {
            if let Stage::Follows(slot) = following.stage {
                link.slots.remove(&slot);
            }
            following.begin_again();
        }
    }
    if let Some(&next) = rest.next() {
        steps.resets.insert(leader, Reset { next: Included(next), ..reset });
        return;
    }
    steps.resets.remove(&leader);
    link.reset(reset.is_up);
    let mut parts = link.parts.iter().copied();
    let first: Vec<PartitionIx> = parts.by_ref().take(STEP_PARTITIONS).collect();
    steps.due.extend(parts);
    first.into_iter().for_each(|ix| replication.ask_for(ix, store));
}

/// Does the next step. `serving` returns the epoch of a broker that is in service.
pub(crate) fn step<B: CommitBuffer>(
    replication: &mut Replication,
    now_ms: u64,
    serving: impl Fn(i32) -> Option<i64>,
    store: &Store<B>,
    out: &mut Actions,
) {
    if let Some((connection, closed_ms)) = replication.steps.closed.pop_first() {
        replication.ended(closed_ms, connection);
    }
    replication.are_marks_due = true;
    replication.ready.extend(
        replication.sources.iter().filter(|(_, source)| !source.marks.is_empty()).map(|(number, _)| *number),
    );
    for _ in 0..STEP_PARTITIONS {
        let Some(ix) = replication.steps.due.pop_front() else { break };
        let place = replication.replicas.get(&ix).map(|replica| &replica.place);
        if matches!(place, Some(Place::Following(following)) if matches!(following.stage, Stage::Later | Stage::Waits))
        {
            replication.ask_for(ix, store);
        }
    }
    if let Some((leader, reset)) = replication.steps.resets.pop_first() {
        reset_link(replication, leader, reset, store);
    }
    let Some(first) = replication.steps.next_led else { return };
    let mut rest = replication.restless.range((first, Unbounded)).copied();
    let checked: Vec<PartitionIx> = rest.by_ref().take(STEP_PARTITIONS).collect();
    replication.steps.next_led = rest.next().map(Included);
    let is_recent = |reported_ms: u64| now_ms < reported_ms + replication.settings.lag_ms / 2;
    let writing = replication.sources.values().filter(|source| source.reported_ms.is_some_and(is_recent));
    let writing: Vec<i32> = writing.map(|source| source.node).collect();
    for ix in checked {
        let replica = replication.replicas.get_mut(&ix).expect("a closed partition is not checked");
        let Place::Leading(led) = &mut replica.place else { unreachable!("only a leader checks followers") };
        if store.volume(store.volume_of(ix)).pace().gathering.is_some() {
            led.leads.allow_for_queueing(now_ms, &writing);
        }
        let was_waiting = led.leads.is_waiting();
        if let Some(isr) = led.leads.look(now_ms, replication.settings.lag_ms, &serving) {
            out.push(Action::ChangeIsr(IsrChange {
                topic: replica.key.topic,
                index: replica.key.partition,
                leader_epoch: led.leads.epoch(),
                partition_epoch: led.leads.partition_epoch(),
                isr,
            }));
        }
        if !led.leads.is_restless() {
            replication.restless.remove(&ix);
        }
        if was_waiting {
            // The wait for a joining follower may have ended, and nothing else would move the high watermark.
            replication.move_watermark(ix, store, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_plane::partition::{Ask, FetchFrom};
    use crate::data_plane::replica::fixture::Broker;
    use ringlog_storage::PartitionKey;

    #[test]
    fn steps_reach_every_partition() {
        let (mut broker, count) = (Broker::new(), 2 * STEP_PARTITIONS + 1);
        broker.cluster.topic("t", 2 * count as i32, 2);
        broker.run_for(200);
        let fetches = broker.sent.iter().filter_map(|(_, ask)| match ask {
            Ask::Fetch(all) => Some(all.len()),
            _ => None,
        });
        assert_eq!(fetches.collect::<Vec<_>>(), [STEP_PARTITIONS, STEP_PARTITIONS, 1]);

        // A new connection arrives while the partitions are still leaving the old one.
        let leader = *broker.manager.replication().links.keys().next().unwrap();
        let slots = |broker: &Broker| {
            Vec::from_iter(broker.manager.replication().links[&leader].slots.keys().copied())
        };
        broker.manager.peers().on_leader_connection(leader, false);
        assert_eq!(slots(&broker).len(), count - STEP_PARTITIONS);
        broker.manager.peers().on_leader_connection(leader, true);
        broker.run_until(|broker| slots(broker).len() == count);
        assert!(slots(&broker).iter().all(|slot| *slot >= count as u64), "no old slot remains");

        // The follower has not connected, so its end is unknown.
        let keys: Vec<PartitionKey> = broker
            .manager
            .replication()
            .lags(0, broker.manager.store())
            .followers
            .iter()
            .map(|lag| lag.key)
            .collect();
        assert_eq!(keys.len(), count);
        let fetch =
            |(slot, key)| FetchFrom { slot, key, leader_epoch: 0, offset: 0, last_epoch: -1, durable_end: 0 };
        broker.manager.peers().on_follower_connected(1, 2, broker.cluster.epoch(2));
        broker
            .manager
            .peers()
            .on_follower_message(broker.now, 1, Ask::Fetch((0..).zip(keys).map(fetch).collect()))
            .unwrap();
        broker.run_until(|broker| !broker.manager.replication().is_restless());

        broker.manager.peers().on_follower_disconnected(broker.now, 1);
        assert_eq!(broker.manager.replication().sources[&1].slots.len(), count - STEP_PARTITIONS);
        broker.run_until(|broker| broker.manager.replication().sources.is_empty());
    }
}

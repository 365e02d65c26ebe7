//! The invariants of membership: one owner for each partition, replay equals the live state, and a quiet group converges.

use super::member::Member;
use super::{GROUPS, SETTLE_US, World};
use crate::cluster::broker::Replica;
use bytes::Bytes;
use ringlog_machine::coordinators::coordinator::StateMachine;
use ringlog_machine::coordinators::group::StateRecord;
use ringlog_machine::coordinators::membership::{GroupCoordinator, GroupType};
use ringlog_storage::batch::records_of;
use std::collections::{BTreeMap, BTreeSet};

/// The records of a coordinator's log. Transactions are left out: they hold only offsets.
fn state_records(replica: Replica<'_>) -> Vec<StateRecord> {
    let (mut all, log) = (Vec::new(), replica.bytes_from(replica.start()));
    let mut rest = &log[..];
    while !rest.is_empty() {
        let batch = records_of(rest, 1 << 20).expect("logs hold valid batches");
        for record in batch.iter().filter(|_| !batch.info.is_transactional()) {
            let record = record.expect("batches hold valid records");
            all.push(StateRecord {
                key: Bytes::copy_from_slice(record.key.expect("a coordinator's records have keys")),
                value: record.value.map(Bytes::copy_from_slice),
                timestamp_ms: batch.info.timestamp_of(record.timestamp_delta),
            });
        }
        rest = &rest[batch.info.size..];
    }
    all
}

/// What a compaction of the first `cleaned` records leaves, if it removes the tombstones among the first `purged`.
fn compact(log: &[StateRecord], cleaned: usize, purged: usize) -> impl Iterator<Item = &StateRecord> {
    let last: BTreeMap<&[u8], usize> = log[..cleaned].iter().map(|record| &record.key[..]).zip(0..).collect();
    log.iter().enumerate().filter_map(move |(at, record)| {
        let is_kept =
            at >= cleaned || (last[&record.key[..]] == at && (at >= purged || record.value.is_some()));
        is_kept.then_some(record)
    })
}

impl World {
    /// Compares a member, whose client is not parked, with all others. A zombie does not count.
    pub(super) fn check_owners(&self, member: &Member) {
        if GROUPS[member.group].1 == GroupType::Share || member.lease_until_us <= self.now_us {
            return;
        }
        for other in self.members.with_lease(member.group, self.now_us) {
            if let Some(key) =
                member.owned.keys().find(|key| other.owned.contains_key(key) && self.keys.contains(key))
            {
                panic!("{key} has two owners: {member:?} and {other:?}");
            }
            self.check_copies(member, other);
        }
    }

    /// Replays the log of a group's coordinator after a random compaction, if that coordinator has nothing in flight.
    pub(super) fn check_replay(&mut self, group: usize) {
        let (key, mut rng) = (self.offsets_key(group), self.rng.fork());
        let Some(id) = self.leader(&key).filter(|id| self.coordinator(*id, group).is_settled()) else {
            return;
        };
        let log = state_records(self.shard(id).replica(&key).expect("the leader has it"));
        let mut replayed = GroupCoordinator::new(self.shard(id).manager().config());
        let cleaned = rng.index(2 * log.len() + 1).min(log.len());
        for record in compact(&log, cleaned, rng.index(cleaned + 1)) {
            replayed
                .replay(&record.key, record.value.as_deref(), record.timestamp_ms, None)
                .expect("the record is valid");
        }
        let live = self.coordinator(id, group);
        let [from_log, in_memory] = [&replayed, live].map(|coordinator| {
            coordinator.membership_records().into_iter().map(|it| (it.key, it.value)).collect::<BTreeSet<_>>()
        });
        assert!(
            from_log == in_memory,
            "{key}: replay differs from the live state: it adds {:?}, and lacks {:?}",
            from_log.difference(&in_memory).collect::<Vec<_>>(),
            in_memory.difference(&from_log).collect::<Vec<_>>()
        );
        for (name, _) in GROUPS {
            for key in &self.keys {
                let [from_log, in_memory] = [&replayed, live].map(|it| it.shares().get(name, key));
                assert_eq!(from_log, in_memory, "{key}: replay differs from the live state of {name}");
            }
        }
        self.counts.note("replays compared");
    }

    /// Why a group has not converged.
    fn unconverged(&self, group: usize) -> Option<String> {
        let members =
            self.members.clients.values().map(|client| &client.member).filter(|it| it.group == group);
        if GROUPS[group].1 == GroupType::Streams {
            return self.unconverged_tasks(&members.collect::<Vec<_>>());
        }
        let (mut subscribed, mut owned) = (BTreeSet::new(), BTreeSet::new());
        for member in members {
            let partitions = member.subscription.partitions(&self.image);
            let is_idle =
                GROUPS[group].1 == GroupType::Share && member.owned.is_empty() && !partitions.is_empty();
            if is_idle || member.lease_until_us <= self.now_us || member.must_revoke_for(&partitions) {
                return Some(format!("{member:?}"));
            }
            subscribed.extend(partitions);
            owned.extend(member.owned.keys().copied());
        }
        subscribed.difference(&owned).next().map(|key| format!("{key} has no owner"))
    }

    pub(super) fn check_group_converges(&mut self, group: usize) {
        let (name, has_converged) =
            (GROUPS[group].0, self.until(SETTLE_US, |world| world.unconverged(group).is_none()));
        let described =
            self.leader(&self.offsets_key(group)).and_then(|id| self.coordinator(id, group).describe(name));
        assert!(has_converged, "{name} does not converge: {:?}; {described:?}", self.unconverged(group));
    }

    /// All members have left or crashed.
    pub(super) fn check_group_empties(&mut self, group: usize) {
        let (name, key) = (GROUPS[group].0, self.offsets_key(group));
        let is_empty = |world: &World| {
            let coordinator = world.leader(&key).map(|id| world.coordinator(id, group));
            coordinator.is_some_and(|it| it.is_settled() && !it.has_members(name))
        };
        assert!(self.until(SETTLE_US, is_empty), "{name} keeps a member that has stopped");
        self.check_replay(group);
    }
}

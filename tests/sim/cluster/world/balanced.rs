//! After the last fault an elastic cluster must become balanced, and stay so under constant load. The operator does only
//! what the balancer cannot do by itself.

use super::World;
use super::elastic::REST_MS;
use super::loads::{modelled, percent_of_disk};
use super::operator::Request;
use ringlog_machine::cluster::metadata::Partition;
use ringlog_machine::cluster::metadata::balancing::BrokerMode;
use ringlog_machine::control_plane::balance::{Change, PlanSummary, Query, Response};
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};

/// How long the balancer may take.
const BALANCE_US: u64 = 120_000_000;
/// How long nothing must move: until every partition has rested, and a few plans more.
const QUIET_US: u64 = REST_MS * 1_000 + 3_000_000;
/// The same after the relief of a disk, which the balancer watches for 10 s.
const QUIET_AFTER_RELIEF_US: u64 = 13_000_000;
/// In the mode `repair`: how many rebalances may be needed.
const REBALANCES_MAX: usize = 5;
/// The most by which the counts of equal brokers may differ.
const SPREAD_MAX: u64 = 2;

impl World {
    pub(super) fn until_balanced(&mut self) {
        // Until the brokers are back, the operator cannot tell which of them are missing.
        self.until(3_000_000, |_| false);
        let is_full_mode = self.settings["ringlog.balance.mode"] == "full";
        self.until_at_rest(is_full_mode);
        // A requested rebalance does not wait for partitions that are resting, so the next one may find more to do.
        for _ in 0..REBALANCES_MAX {
            if !is_full_mode && self.dry_run().step_count > 0 {
                self.change(Change::Rebalance { include_manual: false });
                self.until_at_rest(false);
            }
        }
        let plan = self.dry_run();
        assert_eq!(plan.step_count, 0, "the plan is not empty: {plan:?}");
        assert_eq!(self.unmet_goal(true), None, "the plan is empty too early");
        let Some(Response::Status(status)) = self.request(&Request::Query(Query::Describe)) else {
            panic!("a balanced cluster does not describe itself");
        };
        let is_idle =
            status.moves.is_empty() && status.queued_steps == 0 && status.changing_factor.is_empty();
        assert!(is_idle && !status.is_rebalancing, "the balancer has work left: {status:?}");
        let replaced = self.image.brokers().filter(|broker| self.nodes[broker.id as usize].is_absent).count();
        self.elastic.counts.add("dead brokers that were replaced", replaced as u64);
        let promoted =
            self.elastic.members.voters.iter().filter(|id| !self.voters.contains(&(**id as usize)));
        self.elastic.counts.add("voters replaced", promoted.count() as u64);
    }

    fn dry_run(&mut self) -> PlanSummary {
        match self.request(&Request::Query(Query::DryRun { include_manual: false })) {
            Some(Response::Plan(plan)) => plan,
            other => panic!("a dry run in a calm cluster gets {other:?}"),
        }
    }

    /// Waits until every goal is met and no assignment has changed for a while.
    fn until_at_rest(&mut self, are_counts_even: bool) {
        let deadline_us = self.now_us + BALANCE_US;
        self.elastic.checker.changed_us = self.now_us;
        loop {
            self.unblock();
            self.until(500_000, |_| false);
            let checker = &self.elastic.checker;
            let quiet_us = if checker.overfull.is_empty() { QUIET_US } else { QUIET_AFTER_RELIEF_US };
            let unmet = match self.now_us < checker.changed_us + quiet_us {
                true => Some("partitions keep moving".to_owned()),
                false => self.unmet_goal(are_counts_even),
            };
            let Some(unmet) = unmet else { return };
            if self.now_us >= deadline_us {
                let status = self.request(&Request::Query(Query::Describe));
                panic!("the cluster does not become balanced: {unmet}; {status:?}");
            }
        }
    }

    /// The brokers that run and may hold replicas.
    fn staying(&self) -> Vec<usize> {
        let mut brokers = self.present();
        brokers.retain(|at| self.image.broker_mode(*at as i32) != BrokerMode::Draining);
        brokers
    }

    /// Takes the next step that needs an operator, if there is one.
    fn unblock(&mut self) {
        let (staying, mode) = (self.staying(), |at: usize| self.image.broker_mode(at as i32));
        let absent = || (0..self.nodes.len()).filter(|at| self.nodes[*at].is_absent);
        let is_draining = |at: &usize| mode(*at) == BrokerMode::Draining;
        let dead_voter = absent().find(|at| self.elastic.members.is_voter(*at as i32) && !is_draining(at));
        let in_maintenance = (0..self.nodes.len()).filter(|at| mode(*at) == BrokerMode::Maintenance);
        let mut handed_over =
            in_maintenance.filter(|at| self.nodes[*at].is_absent || self.has_handed_over(*at));
        if let Some(at) = absent().find(|at| self.must_return(*at)) {
            self.elastic.counts.note("dead brokers that had to return");
            self.bring_in(at);
        } else if staying.len() < 3 {
            let at = (0..self.nodes.len()).find(|at| !staying.contains(at)).expect("there are four hosts");
            self.change(Change::Recommission { node: at as i32 });
            self.bring_in(at);
        } else if let Some(at) = handed_over.next() {
            let is_running = !self.nodes[at].is_absent;
            self.elastic.counts.add("maintenances that handed everything over", u64::from(is_running));
            self.change(Change::Recommission { node: at as i32 });
        } else if let Some(at) = dead_voter.filter(|_| self.present().iter().any(is_draining)) {
            // A voter that runs is not demoted while another one is down.
            self.change(Change::Decommission { node: at as i32, force: true });
        } else if let Some(at) = self.present().into_iter().find(|at| self.is_hopelessly_full(*at)) {
            self.fill_disk(at, 85);
        } else {
            return;
        }
        self.elastic.checker.changed_us = self.now_us;
    }

    /// Whether an absent broker is needed for the quorum, holds a partition without a leader, or is one of so many that
    /// none is replaced.
    fn must_return(&self, at: usize) -> bool {
        let (id, members) = (at as i32, &self.elastic.members);
        let is_absent = |id: &i32| self.nodes[*id as usize].is_absent;
        let lacks_majority = |voters: &BTreeSet<i32>| {
            voters.contains(&id) && 2 * voters.iter().filter(|id| is_absent(id)).count() >= voters.len()
        };
        let is_down = |id: &i32| is_absent(id) && self.image.load(*id).replicas > 0;
        let down = self.image.brokers().filter(|broker| is_down(&broker.id)).count();
        let is_offline = |record: &Partition| record.leader.is_none() && record.replicas.contains(&id);
        lacks_majority(&members.voters)
            || lacks_majority(&members.outgoing)
            || (is_down(&id) && down >= 2 && 3 * down >= self.image.brokers().count())
            || self.keys.iter().any(|key| is_offline(self.record(key)))
    }

    /// Whether a broker in maintenance leads only what no other broker can, and is the controller only if it must be.
    fn has_handed_over(&self, at: usize) -> bool {
        let id = at as i32;
        let is_heir = |other: &i32| {
            self.image.is_unfenced(*other) && self.image.broker_mode(*other) == BrokerMode::Active
        };
        let could_move = |record: &Partition| record.leader == Some(id) && record.isr.iter().any(is_heir);
        let is_controller = self.controllers.values().next_back() == Some(&at);
        !(self.keys.iter().any(|key| could_move(self.record(key)) && !self.record(key).is_reassigning())
            || (is_controller && self.elastic.members.voters.iter().any(is_heir)))
    }

    /// Whether a replica could go to a broker without filling its disk or reducing the partition's racks.
    fn could_move(&self, key: &PartitionKey, from: usize, to: usize) -> bool {
        let (replicas, from, to_id) = (&self.record(key).replicas, from as i32, to as i32);
        let after = replicas.iter().map(|id| if *id == from { to_id } else { *id });
        replicas.contains(&from)
            && !replicas.contains(&to_id)
            && self.used_bytes(to) + modelled(key).0 < percent_of_disk(70)
            && self.rack_count(after) >= self.rack_count(replicas.iter().copied())
    }

    fn could_be_relieved(&self, at: usize) -> bool {
        self.staying().into_iter().any(|to| self.keys.iter().any(|key| self.could_move(key, at, to)))
    }

    /// Whether a disk has no room for repairs, and no move can change that.
    fn is_hopelessly_full(&self, at: usize) -> bool {
        self.used_bytes(at) > percent_of_disk(89) && !self.could_be_relieved(at)
    }

    fn unmet_goal(&self, are_counts_even: bool) -> Option<String> {
        let staying = self.staying();
        let racks = self.rack_count(staying.iter().map(|at| *at as i32));
        let unmet = (0..self.nodes.len()).find_map(|at| self.unmet_by_broker(at));
        let unmet = unmet.or_else(|| self.keys.iter().find_map(|key| self.unmet_by_partition(key, racks)));
        unmet.or_else(|| {
            are_counts_even.then(|| self.uneven_counts(&staying).or_else(|| self.uneven_topic(&staying)))?
        })
    }

    fn unmet_by_broker(&self, at: usize) -> Option<String> {
        let (id, is_absent) = (at as i32, self.nodes[at].is_absent);
        let problem = match self.image.broker_mode(id) {
            BrokerMode::Maintenance => "is in maintenance, and does not hand over",
            BrokerMode::Draining if self.image.broker(id).is_some() || !is_absent => "is not retired",
            BrokerMode::Draining if self.elastic.members.directories.contains_key(&id) => {
                "is still a Raft member"
            }
            _ if is_absent && self.image.load(id).replicas > 0 => "is dead, and holds replicas",
            _ if is_absent => return None,
            _ if !self.image.is_unfenced(id) => "does not serve",
            _ if self.used_bytes(at) > percent_of_disk(80) && self.could_be_relieved(at) => "is not relieved",
            _ => return None,
        };
        Some(format!("broker {at} {problem}"))
    }

    fn unmet_by_partition(&self, key: &PartitionKey, racks: usize) -> Option<String> {
        let (record, is_manual) = (self.record(key), self.image.is_manual(key.topic, key.partition));
        let factor = record.replicas.len();
        let problem = if record.is_reassigning() || record.isr.len() < factor {
            "has replicas outside the ISR"
        } else if record.leader != Some(record.replicas[0]) {
            "is not led by its preferred replica"
        } else if self.is_offsets(key) && factor != 3 {
            "is internal, and does not have three replicas"
        } else if !is_manual && self.rack_count(record.replicas.iter().copied()) < factor.min(racks) {
            "could be on more racks"
        } else {
            return None;
        };
        Some(format!("{key} {problem}: {record:?}"))
    }

    /// Two equal brokers whose replicas or leaders of a topic differ by two, although a move or a swap would bring them closer
    /// and leave their totals and the other topics as even as they are.
    fn uneven_topic(&self, brokers: &[usize]) -> Option<String> {
        let shards = |at: usize| self.nodes[at].control.config.shards;
        for (noun, ranks) in [("replica", usize::MAX), ("leader", 1)] {
            let mut held = vec![Vec::new(); self.nodes.len()];
            for key in &self.keys {
                self.record(key).replicas.iter().take(ranks).for_each(|id| held[*id as usize].push(key));
            }
            // A partition that `from` could give to `to`, of a topic of which it has at least `lead` more.
            let spare = |from: usize, to: usize, lead: usize| {
                held[from].iter().copied().find(|key| {
                    let count = |at: usize| held[at].iter().filter(|other| other.topic == key.topic).count();
                    count(from) >= count(to) + lead
                        && !self.image.is_manual(key.topic, key.partition)
                        && match ranks {
                            1 => self.record(key).isr.contains(&(to as i32)),
                            _ => self.could_move(key, from, to),
                        }
                })
            };
            let pairs = brokers.iter().flat_map(|from| brokers.iter().map(|to| (*from, *to)));
            for (from, to) in pairs.filter(|(from, to)| shards(*from) == shards(*to)) {
                let Some(key) = spare(from, to, 2) else { continue };
                if held[from].len() > held[to].len() || spare(to, from, 1).is_some() {
                    return Some(format!(
                        "{noun} counts are uneven in a topic: {key} could move from {from} to {to}"
                    ));
                }
            }
        }
        None
    }

    /// Two equal brokers whose counts differ too much, although one step would bring them closer.
    fn uneven_counts(&self, brokers: &[usize]) -> Option<String> {
        let mut movable: BTreeMap<usize, Vec<&PartitionKey>> = BTreeMap::new();
        for key in self.keys.iter().filter(|key| !self.image.is_manual(key.topic, key.partition)) {
            self.record(key)
                .replicas
                .iter()
                .for_each(|id| movable.entry(*id as usize).or_default().push(key));
        }
        let shards = |at: usize| self.nodes[at].control.config.shards;
        for (from, keys) in movable {
            for to in brokers.iter().copied().filter(|to| shards(*to) == shards(from)) {
                let [more, fewer] = [from, to].map(|at| self.image.load(at as i32));
                let is_uneven = |more: u64, fewer: u64| more > fewer + SPREAD_MAX;
                let could_lead = |record: &Partition| {
                    record.replicas[0] == from as i32 && record.isr.contains(&(to as i32))
                };
                if is_uneven(more.replicas, fewer.replicas)
                    && keys.iter().any(|key| self.could_move(key, from, to))
                {
                    return Some(format!("replica counts are uneven: {more:?} on {from}, {fewer:?} on {to}"));
                }
                if is_uneven(more.leaders, fewer.leaders)
                    && keys.iter().any(|key| could_lead(self.record(key)))
                {
                    return Some(format!("leader counts are uneven: {more:?} on {from}, {fewer:?} on {to}"));
                }
            }
        }
        None
    }
}

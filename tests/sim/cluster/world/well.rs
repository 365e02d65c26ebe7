//! Whether a cluster has converged: every broker serves, and all replicas are in sync and equal.

use super::{CALM_US, Node, World};
use crate::cluster::broker::Replica;
use crate::cluster::history::Batch;
use ringlog_machine::control_plane::control::Stage;
use ringlog_storage::PartitionKey;

impl World {
    /// Why a partition has not converged.
    pub(super) fn ail(&self, key: &PartitionKey) -> Option<String> {
        let record = self.record(key);
        let replica = |id: &i32| self.nodes[*id as usize].replica(key);
        let Some(leader) = record.leader.as_ref().and_then(replica) else {
            return Some(format!("{key} has no leader: {record:?}"));
        };
        let ends = |id: &i32| replica(id).map(|replica| (replica.end(), replica.high_watermark()));
        let is_equal = record.replicas.iter().all(|id| ends(id) == Some((leader.end(), leader.end())));
        if record.isr.len() < record.replicas.len() || record.is_reassigning() || !is_equal {
            let (all, leadership) =
                (record.replicas.iter().map(ends).collect::<Vec<_>>(), leader.leadership());
            return Some(format!(
                "{key}: not all are in sync: {record:?}; ends and watermarks {all:?}; {leadership:?}"
            ));
        }
        if let Some(id) =
            record.replicas.iter().find(|id| replica(id).map(Replica::start) < Some(leader.log_start()))
        {
            return Some(format!("{key}: broker {id} does not know that records were deleted"));
        }
        if leader.led_epoch() != Some(record.leader_epoch) {
            return Some(format!("{key}: its leader does not know epoch {}", record.leader_epoch));
        }
        let has_old_key = |id: &&i32| {
            let mut shards = self.nodes[**id as usize].shards().iter();
            shards.any(|shard| shard.manager().image().shard_key(key) != self.image.shard_key(key))
        };
        if let Some(id) = record.replicas.iter().find(has_old_key) {
            return Some(format!("{key}: broker {id} does not know of its move between shards"));
        }
        if leader.low_watermark() < leader.log_start() {
            return Some(format!("{key}: its leader does not know that records are deleted everywhere"));
        }
        let mut brokers = 0..self.nodes.len() as i32;
        // A corrupt replica may stay in sync until all others are, and then copies everything again.
        if let Some(id) = brokers.clone().find(|id| replica(id).is_some_and(Replica::is_corrupt)) {
            return Some(format!("{key}: broker {id} cannot read all that it has"));
        }
        let left =
            brokers.find(|id| !record.replicas.contains(id) && ends(id).is_some_and(|(end, _)| end > 0));
        left.map(|id| format!("{key}: broker {id} is no replica any more, and keeps the records"))
    }

    /// Whether every node runs and knows that all voters vote with their current disks.
    pub(super) fn is_quorum_whole(&self) -> bool {
        let is_whole = |node: &Node| {
            node.control.process().map(|process| process.node.consensus().members()).is_some_and(|members| {
                let is_settled = members.voters.len() == self.voters.len() && !members.is_joint();
                is_settled && self.nodes.iter().all(|other| members.knows(other.control.config.me))
            })
        };
        self.nodes.iter().all(is_whole)
    }

    pub(super) fn is_serving(&self, at: usize) -> bool {
        let stage = self.nodes[at].control.process().map(|process| process.node.stage());
        let is_unfenced = self.is_registered(at) && self.image.is_unfenced(at as i32);
        stage == Some(Stage::Serving) && is_unfenced && self.is_awake(at) && !self.nodes[at].is_stopping()
    }

    pub(super) fn is_well(&self) -> bool {
        (0..self.nodes.len()).all(|at| self.is_serving(at))
            && self.commands.is_empty()
            && !self.has_shard_moves()
            && self.is_quorum_whole()
            && self.keys.iter().all(|key| self.ail(key).is_none())
    }

    pub(super) fn ails(&self) -> String {
        let down: Vec<usize> = (0..self.nodes.len()).filter(|at| !self.is_serving(*at)).collect();
        let request =
            self.nodes.iter().flat_map(Node::shards).find_map(|shard| shard.requests.values().next());
        let (is_whole, ail) = (self.is_quorum_whole(), self.keys.iter().find_map(|key| self.ail(key)));
        format!(
            "{ail:?}; not serving: {down:?}; quorum is whole: {is_whole}; pending: {request:?}, {:?}",
            self.commands
        )
    }

    pub(super) fn until_well(&mut self) {
        let is_throttled = self.settings.contains_key("leader.replication.throttled.rate");
        let limit_us = if is_throttled { 2 * CALM_US } else { CALM_US };
        let is_well = self.until(limit_us, World::is_well)
            || (self.elect_without_witness() && self.until(limit_us, World::is_well));
        assert!(is_well, "after {} s the cluster is not well: {}", limit_us / 1_000_000, self.ails());
    }

    /// All replicas are the same, and hold all that was promised. Their logs may start elsewhere: a new leader does not know of
    /// every deletion that the one before was asked for.
    pub(super) fn compare(&self) {
        for key in self.keys.iter().copied() {
            let logs = self.record(&key).replicas.iter().map(|id| {
                let replica = self.nodes[*id as usize].replica(&key).expect("all brokers run");
                (id, self.whole_log(replica), replica.start())
            });
            let logs: Vec<_> = logs.collect();
            for (id, log, start) in &logs {
                self.history.judges(key, log, i32::MAX, &format!("broker {id}"));
                let (first, other) = (&logs[0].1, log);
                let from = logs[0].2.max(*start);
                let tail = |log: &[Batch]| -> Vec<_> {
                    log.iter().filter(|batch| batch.end > from).copied().collect()
                };
                assert_eq!(tail(first), tail(other), "{key}: replicas differ");
            }
        }
    }
}

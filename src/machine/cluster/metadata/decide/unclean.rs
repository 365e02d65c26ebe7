//! An election that may choose an incomplete replica: see [`crate::cluster::metadata::leaderless`].

use crate::cluster::metadata::durability_mutant::{self as mutant, Mutant};
use crate::cluster::metadata::election;
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::leaderless::reported_end;
use crate::cluster::metadata::record::Partition;
use ringlog_storage::PartitionKey;
use std::collections::BTreeSet;

pub(super) struct UncleanElection<'a> {
    pub image: &'a Image,
    pub key: PartitionKey,
    /// Among equal replicas these come last.
    pub behind: &'a BTreeSet<i32>,
    /// Whether the partition stays without a leader until the candidates have reported their ends.
    pub waits: bool,
}

impl UncleanElection<'_> {
    /// Elects a complete replica if one `is_running`. Otherwise it takes the best log of those that are unverified, or that
    /// `may_lead` accepts.
    pub fn elect(
        &self,
        partition: &mut Partition,
        is_running: impl Fn(i32) -> bool,
        may_lead: impl Fn(i32) -> bool,
    ) {
        let UncleanElection { image, key, behind, waits } = *self;
        election::elect(partition, behind, |id| is_running(id) && image.is_electable(id, &key), |_| false);
        if partition.leader.is_some() {
            return;
        }
        let is_candidate = |id: &i32| is_running(*id) && (partition.elr.contains(id) || may_lead(*id));
        let mut candidates: Vec<i32> = partition.replicas.iter().copied().filter(is_candidate).collect();
        if candidates.len() > 1 && !mutant::on(Mutant::EndsIgnored) {
            let rank = |id: &i32| reported_end(image, key, *id).map(|end| (end.last_epoch, end.offset));
            if waits && candidates.iter().any(|id| rank(id).is_none()) {
                return;
            }
            let best = candidates.iter().map(rank).max().flatten();
            candidates.retain(|id| rank(id) == best);
        }
        election::elect(partition, behind, |id| candidates.contains(&id), may_lead);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::decide::fixture::Cluster;
    use crate::cluster::metadata::durability::{Finding, LogEnd, LogReport};
    use crate::cluster::metadata::{Command, Record, leaderless};
    use uuid::Uuid;

    /// Broker 1 was the only replica in sync, and has failed.
    fn without_leader(is_automatic: bool) -> (Cluster, Uuid) {
        let mut cluster = Cluster::of(4).set("unclean.leader.election.enable", &is_automatic.to_string());
        let topic = cluster.on("t", &[1, 2, 3, 4]);
        let partition = Partition {
            isr: vec![1],
            partition_epoch: 9,
            ..(**cluster.image.partition(topic, 0).unwrap()).clone()
        };
        cluster.image.apply_record(&Record::Partition { topic, index: 0, partition });
        cluster.fence(1);
        (cluster, topic)
    }

    fn report(cluster: &mut Cluster, topic: Uuid, (broker, last_epoch, offset): (i32, i32, i64)) {
        let leader_epoch = cluster.image.partition(topic, 0).unwrap().leader_epoch;
        let finding = Finding::Candidate(LogEnd { offset, last_epoch });
        let reports = vec![LogReport { topic, index: 0, leader_epoch, finding }];
        cluster.run(&Command::CompareLogs { broker, epoch: cluster.epoch(broker), reports });
    }

    const ENDS: [(i32, i32, i64); 3] = [(2, 4, 900), (3, 5, 200), (4, 5, 300)];

    #[test]
    fn the_highest_epoch_and_then_the_longest_log_wins() {
        for (bug, leader) in [(None, 4), (Some(Mutant::EndsIgnored), 2)] {
            mutant::set(bug);
            let (mut cluster, topic) = without_leader(false);
            assert!(leaderless::awaits_ends(&cluster.image));
            ENDS.into_iter().for_each(|end| report(&mut cluster, topic, end));
            assert!(!leaderless::awaits_ends(&cluster.image) && cluster.led(topic).0.is_none());
            cluster.run(&Command::ElectLeaders { unclean: true, partitions: None });
            assert_eq!(cluster.led(topic), (Some(leader), vec![leader], vec![]));
        }
    }

    #[test]
    fn an_automatic_election_waits_until_each_replica_has_reported_or_left() {
        for (event, leader) in [("reports", 4), ("is fenced", 3), ("rests", 3)] {
            let (mut cluster, topic) = without_leader(true);
            ENDS[..2].iter().for_each(|end| report(&mut cluster, topic, *end));
            assert_eq!(cluster.led(topic).0, None);
            match event {
                "reports" => report(&mut cluster, topic, ENDS[2]),
                "is fenced" => cluster.fence(4),
                _ => _ = cluster.rest(4),
            }
            assert_eq!(cluster.led(topic).0, Some(leader));
        }
    }
}

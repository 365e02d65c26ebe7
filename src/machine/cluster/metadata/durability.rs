//! Which replicas can lead after a crash, with `ringlog.durability=quorum`.
//!
//! A replica may acknowledge a record from memory only while every other replica has it on disk. If it then crashes and
//! would be eligible, it stays in the ELR but is *unverified*, and no election chooses it. Its log is either complete, or
//! a proper prefix of every other replica's log. So one comparison with any other replica, the *witness*, finds a
//! complete log: the witness's if it extends the unverified one, and otherwise that one.
//!
//! A replica that has lost durable records is *emptied*, and is no witness. Both marks end when the replica joins the ISR.

use super::image::{Health, Image};
use super::record::{DurabilityRecord, Partition, Record};

use ringlog_storage::PartitionKey;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// With fewer replicas, all but one are not a majority.
pub(crate) const QUORUM_REPLICAS_MIN: usize = 3;
pub(super) const WARNINGS_MAX: usize = 20;

/// The end of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    pub offset: i64,
    /// The leader epoch of the last record, or -1 if the log is empty.
    pub last_epoch: i32,
}

/// One step of a comparison. It holds for a leader epoch without a leader, in which no log changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogReport {
    pub topic: Uuid,
    pub index: i32,
    pub leader_epoch: i32,
    pub finding: Finding,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Finding {
    /// From an unverified replica.
    End(LogEnd),
    /// From a witness: whether its log extends that of the unverified replica `node`.
    Compared { node: i32, extends: bool },
    /// From any replica, for an [unclean election](super::leaderless).
    Candidate(LogEnd),
}

/// A replica: its partition and its node.
type Replica = (PartitionKey, i32);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DurabilityState {
    pub defaults_to_quorum: bool,
    /// With the end that each has reported last, and the leader epoch of that report.
    unverified: Arc<BTreeMap<Replica, Option<(i32, LogEnd)>>>,
    emptied: Arc<BTreeSet<Replica>>,
    /// What the replicas of partitions without a leader have reported.
    pub ends: Arc<BTreeMap<Replica, LogEnd>>,
}

impl DurabilityState {
    pub fn apply(&mut self, record: &DurabilityRecord) {
        match *record {
            DurabilityRecord::DefaultsToQuorum => self.defaults_to_quorum = true,
            DurabilityRecord::Unverified { key, node, end } => {
                // An emptied replica is eligible only if its replaced directory has returned.
                self.clear(key, [node].iter());
                Arc::make_mut(&mut self.unverified).insert((key, node), end);
            }
            DurabilityRecord::LogEnd { key, node, end } => {
                _ = Arc::make_mut(&mut self.ends).insert((key, node), end)
            }
            DurabilityRecord::Verified { key, node } => {
                _ = Arc::make_mut(&mut self.unverified).remove(&(key, node))
            }
            DurabilityRecord::Emptied { key, node } => {
                _ = Arc::make_mut(&mut self.emptied).insert((key, node))
            }
        }
    }

    /// These replicas have joined the ISR, or are gone.
    pub fn clear<'a>(&mut self, key: PartitionKey, nodes: impl Iterator<Item = &'a i32>) {
        for replica in nodes.map(|node| (key, *node)) {
            if self.unverified.contains_key(&replica) {
                Arc::make_mut(&mut self.unverified).remove(&replica);
            }
            if self.emptied.contains(&replica) {
                Arc::make_mut(&mut self.emptied).remove(&replica);
            }
        }
    }

    /// A partition has a leader again, has other replicas, or is gone.
    pub fn forget_ends(&mut self, key: PartitionKey) {
        while let Some((&replica, _)) = self.ends.range((key, i32::MIN)..=(key, i32::MAX)).next() {
            Arc::make_mut(&mut self.ends).remove(&replica);
        }
    }

    /// A broker is fenced, and may return with shorter logs.
    pub fn forget_ends_of(&mut self, node: i32) {
        if !self.ends.is_empty() {
            Arc::make_mut(&mut self.ends).retain(|(_, other), _| *other != node);
        }
    }

    pub fn snapshot(&self, records: &mut Vec<Record>) {
        records.extend(
            self.defaults_to_quorum.then_some(Record::Durability(DurabilityRecord::DefaultsToQuorum)),
        );
        for (&(key, node), &end) in self.unverified.iter() {
            records.push(Record::Durability(DurabilityRecord::Unverified { key, node, end }));
        }
        for (&(key, node), &end) in self.ends.iter() {
            records.push(Record::Durability(DurabilityRecord::LogEnd { key, node, end }));
        }
        for &(key, node) in self.emptied.iter() {
            records.push(Record::Durability(DurabilityRecord::Emptied { key, node }));
        }
    }

    pub fn check(&self, image: &Image) {
        for (key, _) in self.ends.keys() {
            let partition = image.partition(key.topic, key.partition);
            assert!(
                partition.is_some_and(|it| it.leader.is_none()),
                "{key}: ends are kept only without a leader"
            );
        }
        for (key, node) in self.unverified.keys().chain(self.emptied.iter()) {
            let partition = image.partition(key.topic, key.partition).expect("marks go with their topic");
            assert!(
                partition.replicas.contains(node) && !partition.isr.contains(node),
                "{key}: a marked replica is outside the ISR"
            );
        }
    }
}

impl Partition {
    /// The replicas that a reassignment is not adding.
    pub(crate) fn established(&self) -> impl Iterator<Item = &i32> {
        self.replicas.iter().filter(|id| !self.adding.contains(id))
    }

    /// Whether a reassignment leaves too few replicas for `quorum`. Those that stay must first sync all that is acknowledged.
    pub(crate) fn is_leaving_quorum(&self) -> bool {
        self.replication_factor() < QUORUM_REPLICAS_MIN && self.established().count() >= QUORUM_REPLICAS_MIN
    }
}

impl Health<'_> {
    /// Whether an eligible replica needs a comparison before it leads.
    pub fn is_unverified(self, node: i32, key: &PartitionKey) -> bool {
        self.0.health.durability.unverified.contains_key(&(*key, node))
            && self
                .0
                .partition(key.topic, key.partition)
                .is_some_and(|it| it.replicas.len() > 1 && it.elr.contains(&node))
    }

    /// The unverified replicas of partitions without a leader, each with its end if it has reported that.
    pub fn awaiting_comparison(self) -> impl Iterator<Item = (PartitionKey, i32, Option<LogEnd>)> {
        self.0.health.durability.unverified.iter().filter_map(move |(&(key, node), end)| {
            let partition = self.0.partition(key.topic, key.partition).filter(|it| it.leader.is_none())?;
            let end = end.filter(|(epoch, _)| *epoch == partition.leader_epoch).map(|(_, end)| end);
            self.is_unverified(node, &key).then_some((key, node, end))
        })
    }

    /// Explains [`Self::awaiting_comparison`] for the visible topics. Partitions that wait for the same brokers share a warning.
    pub fn comparison_warnings(self, is_visible: impl Fn(&str) -> bool) -> Vec<String> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (key, node, _) in self.awaiting_comparison() {
            let Some(topic) = self.0.topic(key.topic).filter(|it| is_visible(&it.name)) else { continue };
            let replicas = self.0.partition(key.topic, key.partition).into_iter().flat_map(|it| &it.replicas);
            let witnesses: BTreeSet<i32> =
                replicas.copied().filter(|id| *id != node && self.is_witness(*id, &key)).collect();
            groups.entry((node, witnesses)).or_default().push((&topic.name, key.partition));
        }
        let warnings = groups.into_iter().take(WARNINGS_MAX).map(|((node, witnesses), partitions)| {
            let (topic, index) = partitions[0];
            let waits = match partitions.len() - 1 {
                0 => "waits".to_owned(),
                more => format!("and {more} more wait"),
            };
            let witnesses: Vec<String> = witnesses.iter().map(i32::to_string).collect();
            let fix = match witnesses.is_empty() {
                true => "no other replica is intact".to_owned(),
                false => format!("broker {} must run too", witnesses.join(" or ")),
            };
            format!(
                "{topic}-{index} {waits} for a second replica to compare logs with broker {node} \
                 after a crash: {fix}. An unclean election ends the wait, and may lose the last records"
            )
        });
        warnings.collect()
    }

    /// Whether a replica still has every committed record that it has synced.
    pub fn is_witness(self, node: i32, key: &PartitionKey) -> bool {
        !self.0.health.durability.emptied.contains(&(*key, node))
            && self
                .0
                .partition(key.topic, key.partition)
                .is_some_and(|it| it.replicas.len() > 1 && it.established().any(|id| *id == node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::fixture::Cluster;

    #[test]
    fn a_warning_names_the_witnesses_that_a_visible_partition_waits_for() {
        let mut cluster = Cluster::of(3);
        let key = PartitionKey { topic: cluster.on("t", &[1, 2, 3]), partition: 0 };
        [3, 2, 1].into_iter().for_each(|id| cluster.fence(id));
        let mut image = cluster.image;
        assert!(image.health().comparison_warnings(|_| true).is_empty());
        for (record, expected) in [
            (DurabilityRecord::Unverified { key, node: 1, end: None }, "broker 2 or 3 must run"),
            (DurabilityRecord::Emptied { key, node: 2 }, "broker 3 must run"),
            (DurabilityRecord::Emptied { key, node: 3 }, "no other replica"),
        ] {
            image.apply_record(&Record::Durability(record));
            let text = image.health().comparison_warnings(|_| true).concat();
            assert!(text.starts_with("t-0 waits") && text.contains(expected), "{text}");
        }
        assert!(image.health().comparison_warnings(|_| false).is_empty());
    }
}

//! The balancer's state in the image and in the metadata log.

use super::cow::CowMap;
use super::image::Image;
use super::record::{Partition, Record};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// A topic id and a partition index.
pub type PartitionId = (Uuid, i32);

/// What the operator wants of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum BrokerMode {
    /// It takes its share.
    Active,
    /// It keeps its replicas, but leads only as a last resort.
    Maintenance,
    /// It is being decommissioned.
    Draining,
}

impl BrokerMode {
    /// The name that commands print.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            BrokerMode::Active => "active",
            BrokerMode::Maintenance => "maintenance",
            BrokerMode::Draining => "draining",
        }
    }
}

/// The stored mode of a node that is not active. It survives registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredMode {
    Maintenance,
    /// `voters` is the size that the quorum is to keep.
    Draining {
        voters: usize,
    },
    /// Drained and unregistered. If this data directory registers again, it is draining again.
    Removed {
        directory: Uuid,
    },
}

/// Why a partition is moved. The balancer's reasons are in the order of their rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Reason {
    /// An operator chose the replicas.
    Manual,
    /// A replica is on a broker that has been down for too long.
    Dead,
    /// A replica is on a broker that is being decommissioned.
    Drain,
    /// The target of an earlier move is out of service.
    Retarget,
    /// The leader is in maintenance.
    Maintenance,
    /// The partition is to have another number of replicas.
    Factor,
    /// Its replicas could be on more racks, or none is in a leader rack.
    Rack,
    /// A replica is on a nearly full disk.
    Disk,
    /// Replica counts are uneven.
    Replicas,
    /// Leader counts are uneven, or the preferred replica does not lead.
    Leaders,
    /// Stored bytes are uneven.
    Bytes,
    /// Traffic is uneven.
    Traffic,
}

impl Reason {
    /// Every reason, with its name in records, commands and metrics.
    pub const ALL: [(Reason, &'static str); 12] = [
        (Reason::Manual, "manual"),
        (Reason::Dead, "dead"),
        (Reason::Drain, "drain"),
        (Reason::Retarget, "retarget"),
        (Reason::Maintenance, "maintenance"),
        (Reason::Factor, "factor"),
        (Reason::Rack, "rack"),
        (Reason::Disk, "disk"),
        (Reason::Replicas, "replicas"),
        (Reason::Leaders, "leaders"),
        (Reason::Bytes, "bytes"),
        (Reason::Traffic, "traffic"),
    ];

    /// Its name.
    #[must_use]
    pub fn name(self) -> &'static str {
        Reason::ALL[self as usize].1
    }
}

/// What is recorded about a reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Move {
    /// Why it was started or last changed.
    pub reason: Reason,
    /// The replicas before it, in the order that a cancel restores.
    pub original: Vec<i32>,
}

/// The balancer's part of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Balancing {
    pub(super) is_founded: bool,
    pub(super) is_rebalancing: bool,
    modes: BTreeMap<i32, StoredMode>,
    /// Every reassignment in progress. One that release 0.1.0 began has no record.
    moves: Arc<BTreeMap<PartitionId, Option<Move>>>,
    manual: CowMap<Uuid, Arc<BTreeSet<i32>>>,
    factors: BTreeMap<Uuid, usize>,
}

/// Turns the balancer on by default.
pub(super) fn founded_record() -> Record {
    Record::FoundedWithBalancer(true)
}

/// Begins or ends an operator's rebalance.
pub(crate) fn rebalance_record(is_rebalancing: bool) -> Record {
    Record::Rebalancing(is_rebalancing)
}

/// Sets a node's mode. `None` makes it active.
pub(crate) fn mode_record(node: i32, mode: Option<StoredMode>) -> Record {
    Record::BrokerMode { node, mode }
}

/// Describes a reassignment. It must follow the partition's record.
pub(super) fn move_record((topic, index): PartitionId, Move { reason, original }: &Move) -> Record {
    Record::Move { topic, index, reason: *reason, original: original.clone() }
}

/// Marks partitions as assigned by hand. There must be at least one.
pub(super) fn manual_record(topic: Uuid, indexes: impl Iterator<Item = i32>) -> Record {
    Record::ManualPartitions { topic, added: Some(indexes.collect()) }
}

/// Sets or clears the replication factor that a topic is changing to.
pub(crate) fn factor_record(topic: Uuid, factor: Option<usize>) -> Record {
    Record::TargetFactor { topic, factor }
}

impl Balancing {
    pub(super) fn set_mode(&mut self, node: i32, mode: Option<StoredMode>) {
        match mode {
            Some(mode) => self.modes.insert(node, mode),
            None => self.modes.remove(&node),
        };
    }

    pub(super) fn set_move(&mut self, id: PartitionId, reason: Reason, original: &[i32]) {
        assert!(!original.is_empty(), "a partition had replicas before its move");
        let entry = Arc::make_mut(&mut self.moves).get_mut(&id).expect("a move follows its reassignment");
        *entry = Some(Move { reason, original: original.to_vec() });
    }

    pub(super) fn update_manual(&mut self, topic: Uuid, added: Option<&[i32]>) {
        let Some(added) = added else {
            self.manual.remove(&topic);
            return;
        };
        assert!(!added.is_empty(), "a record marks at least one partition");
        match self.manual.get_mut(&topic) {
            Some(known) => Arc::make_mut(known).extend(added),
            None => _ = self.manual.insert(topic, Arc::new(added.iter().copied().collect())),
        }
    }

    pub(super) fn set_factor(&mut self, topic: Uuid, factor: Option<usize>) {
        match factor {
            Some(factor) => self.factors.insert(topic, factor),
            None => self.factors.remove(&topic),
        };
    }

    pub(super) fn on_partition(&mut self, id: PartitionId, partition: &Partition) {
        match (self.moves.contains_key(&id), partition.is_reassigning()) {
            (false, true) => _ = Arc::make_mut(&mut self.moves).insert(id, None),
            (true, false) => _ = Arc::make_mut(&mut self.moves).remove(&id),
            _ => {}
        }
    }

    pub(super) fn on_topic_deleted(&mut self, topic: Uuid) {
        if self.moves.range((topic, 0)..=(topic, i32::MAX)).next().is_some() {
            Arc::make_mut(&mut self.moves).retain(|(id, _), _| *id != topic);
        }
        self.manual.remove(&topic);
        self.factors.remove(&topic);
    }

    /// The records that restore it from a snapshot, after all topics.
    pub(super) fn snapshot(&self, records: &mut Vec<Record>) {
        records.extend(self.is_founded.then(founded_record));
        records.extend(self.is_rebalancing.then(|| rebalance_record(true)));
        records.extend(self.modes.iter().map(|(node, mode)| mode_record(*node, Some(*mode))));
        records.extend(self.moves.iter().filter_map(|(id, record)| Some(move_record(*id, record.as_ref()?))));
        records.extend(self.manual.iter().map(|(topic, all)| manual_record(*topic, all.iter().copied())));
        records.extend(self.factors.iter().map(|(topic, factor)| factor_record(*topic, Some(*factor))));
    }
}

impl Image {
    /// Whether the cluster was created by a version with a balancer.
    pub(crate) fn is_founded_with_balancer(&self) -> bool {
        self.balancing.is_founded
    }

    /// Whether a rebalance that an operator has requested is in progress.
    #[must_use]
    pub fn is_rebalancing(&self) -> bool {
        self.balancing.is_rebalancing
    }

    /// A broker's mode.
    #[must_use]
    pub fn broker_mode(&self, id: i32) -> BrokerMode {
        match self.balancing.modes.get(&id) {
            None => BrokerMode::Active,
            Some(StoredMode::Maintenance) => BrokerMode::Maintenance,
            Some(StoredMode::Draining { .. } | StoredMode::Removed { .. }) => BrokerMode::Draining,
        }
    }

    /// The nodes that are not active.
    pub(crate) fn stored_modes(&self) -> &BTreeMap<i32, StoredMode> {
        &self.balancing.modes
    }

    /// The partitions that are being reassigned. Unlike [`Image::reassignments`], it does not visit the others.
    pub fn moving(&self) -> impl Iterator<Item = (PartitionId, &Partition)> {
        let partition = |(topic, index)| &**self.partition(topic, index).expect("a move ends with its topic");
        self.balancing.moves.keys().map(move |id| (*id, partition(*id)))
    }

    /// The reassignment of a partition, if one is in progress.
    #[must_use]
    pub fn move_of(&self, topic: Uuid, index: i32) -> Option<Move> {
        self.balancing.moves.get(&(topic, index))?.clone().or_else(|| {
            let Partition { replicas, adding, .. } = &**self.partition(topic, index)?;
            let original = replicas.iter().copied().filter(|id| !adding.contains(id)).collect();
            Some(Move { reason: Reason::Manual, original })
        })
    }

    /// Whether a partition was assigned by hand.
    #[must_use]
    pub fn is_manual(&self, topic: Uuid, index: i32) -> bool {
        self.manual_partitions(topic).is_some_and(|indexes| indexes.contains(&index))
    }

    pub(crate) fn manual_partitions(&self, topic: Uuid) -> Option<&BTreeSet<i32>> {
        self.balancing.manual.get(&topic).map(Arc::as_ref)
    }

    /// The records that hand all manual assignments to the balancer.
    pub(crate) fn release_manual_records(&self) -> impl Iterator<Item = Record> {
        self.balancing.manual.iter().map(|(topic, _)| Record::ManualPartitions { topic: *topic, added: None })
    }

    /// The topics whose replication factor is changing, each with the new one.
    pub(crate) fn target_factors(&self) -> &BTreeMap<Uuid, usize> {
        &self.balancing.factors
    }

    pub(super) fn check_balancing(&self) {
        let Balancing { moves, manual, factors, modes, .. } = &self.balancing;
        assert_eq!(moves.len(), self.reassignments().count(), "every reassignment is listed");
        for ((topic, index), partition) in self.moving() {
            let original = self.move_of(topic, index).expect("it is listed").original;
            let was_replica = |id: &i32| partition.replicas.contains(id) && !partition.adding.contains(id);
            assert!(original.iter().all(was_replica), "a cancel restores only replicas that hold the log");
            assert_eq!(original.len() + partition.adding.len(), partition.replicas.len());
        }
        let mut topics = manual.iter().map(|(topic, _)| topic).chain(factors.keys());
        assert!(topics.all(|topic| self.topic(*topic).is_some()), "the balancer's state ends with its topic");
        for (node, mode) in modes {
            let is_removed = matches!(mode, StoredMode::Removed { .. });
            assert_eq!(self.broker(*node).is_none(), is_removed, "only a removed node is not registered");
        }
    }
}

//! Topics and partitions, and a partition's encoding in a record.

use super::PARTITION_REASSIGNED;
use crate::cluster::config::Settings;
use crate::cluster::metadata::codec::{DecodeError, Reader, Writer};
use serde_json::{Value, json};
use std::sync::Arc;
use uuid::Uuid;

/// The replicas of a partition and who leads them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    /// Brokers that hold it; the first is the preferred leader.
    pub replicas: Vec<i32>,
    /// In-sync replicas: they hold every acknowledged record.
    pub isr: Vec<i32>,
    /// Eligible leader replicas (KIP-966): out of sync, but known to hold every acknowledged record.
    pub elr: Vec<i32>,
    /// Replicas that a reassignment adds (KIP-455); in `replicas` already.
    pub adding: Vec<i32>,
    /// Replicas that a reassignment takes away; in `replicas` until it is done.
    pub removing: Vec<i32>,
    /// Who led last, while nobody leads and nobody is in sync.
    pub last_known_leader: Option<i32>,
    /// Who leads.
    pub leader: Option<i32>,
    /// Grows with each leadership, given or taken away.
    pub leader_epoch: i32,
    /// Grows with each change.
    pub partition_epoch: i32,
}

impl Partition {
    /// How many replicas it has, or is to have once its reassignment is done.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        self.replicas.len() - self.removing.len()
    }

    /// By how many replicas it is judged how many must be in sync. Under a reassignment these are as many as there were, or
    /// will be if that is fewer: who has yet to copy the log keeps nobody from acknowledging.
    #[must_use]
    pub(crate) fn settled_replicas(&self) -> usize {
        self.replicas.len() - self.adding.len().max(self.removing.len())
    }

    /// Whether a reassignment is under way.
    #[must_use]
    pub fn is_reassigning(&self) -> bool {
        !(self.adding.is_empty() && self.removing.is_empty())
    }

    /// Whether an election has something to do: an unclean one where nobody leads, another one where not the preferred
    /// leader does.
    #[must_use]
    pub fn needs_election(&self, unclean: bool) -> bool {
        if unclean { self.leader.is_none() } else { self.leader != Some(self.replicas[0]) }
    }
}

/// A topic with all its partitions and its own settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Never used again, also not for a topic of the same name.
    pub id: Uuid,
    /// Name.
    pub name: Arc<str>,
    /// By index.
    pub partitions: Vec<Arc<Partition>>,
    /// What is set on the topic itself.
    pub settings: Settings,
}

impl Topic {
    /// Replicas of its partitions; every partition of a topic is created with as many.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        self.partitions.first().map_or(0, |partition| partition.replication_factor())
    }
}

pub(super) fn write_partition(w: &mut Writer<'_>, partition: &Partition) {
    for ids in [&partition.replicas, &partition.isr, &partition.elr] {
        w.list(ids.iter(), |w, id| w.signed(i64::from(*id)));
    }
    for id in [partition.last_known_leader, partition.leader] {
        w.option(id, |w, id| w.signed(i64::from(id)));
    }
    w.signed(i64::from(partition.leader_epoch));
    w.signed(i64::from(partition.partition_epoch));
    if partition.is_reassigning() {
        for ids in [&partition.adding, &partition.removing] {
            w.list(ids.iter(), |w, id| w.signed(i64::from(*id)));
        }
    }
}

pub(super) fn read_partition(r: &mut Reader<'_>, version: u8) -> Result<Partition, DecodeError> {
    let mut partition = Partition {
        replicas: r.list(Reader::small)?,
        isr: r.list(Reader::small)?,
        elr: r.list(Reader::small)?,
        adding: Vec::new(),
        removing: Vec::new(),
        last_known_leader: r.option(Reader::small)?,
        leader: r.option(Reader::small)?,
        leader_epoch: r.small()?,
        partition_epoch: r.small()?,
    };
    if version >= PARTITION_REASSIGNED {
        (partition.adding, partition.removing) = (r.list(Reader::small)?, r.list(Reader::small)?);
    }
    Ok(partition)
}

pub(super) fn partition_json(topic: &Uuid, index: i32, partition: &Partition) -> Value {
    json!({ "kind": "partition", "topic_id": topic, "partition": index, "replicas": partition.replicas,
        "isr": partition.isr, "elr": partition.elr, "adding": partition.adding, "removing": partition.removing,
        "leader": partition.leader,
        "last_known_leader": partition.last_known_leader, "leader_epoch": partition.leader_epoch,
        "partition_epoch": partition.partition_epoch })
}

//! What the metadata mean for one replica, beyond its role.

use crate::cluster::metadata::Image;
use crate::cluster::metadata::durability::QUORUM_REPLICAS_MIN;
use ringlog_storage::PartitionKey;

/// The default is the durability `commit` in a healthy cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Policy {
    /// The high watermark may pass the durable end of one replica that has the records in memory.
    pub one_may_lag: bool,
    /// The controller may [compare](crate::cluster::metadata::durability) this log, so it must know of a repair first.
    pub is_witness: bool,
    /// The leader proposes only an ISR that has synced all acknowledged records: that can end a reassignment.
    pub needs_synced_isr: bool,
    /// If no such change is to come: when the leader next proposes the current ISR.
    pub confirm_at_ms: Option<u64>,
    /// These followers stay out of the ISR...
    pub demoted: Vec<i32>,
    /// ... while it has this many members: min ISR, and a majority.
    pub isr_floor: usize,
}

impl Policy {
    pub fn of(image: &Image, key: &PartitionKey, me: i32, is_quorum: bool) -> Policy {
        let Some(topic) = image.topic(key.topic) else {
            return Policy::default();
        };
        let record = &topic.partitions[key.partition as usize];
        let (replicas, min_isr) = (record.established().count(), image.min_insync(topic, record));
        let is_in_sync = |id: &i32| record.isr.contains(id);
        // A reassignment ends only with its target in the ISR.
        let may_stay_out = |id: &i32| *id != me && (!record.is_reassigning() || record.removing.contains(id));
        let has_spare = record.settled_replicas() >= QUORUM_REPLICAS_MIN.max(min_isr + 1);
        Policy {
            one_may_lag: is_quorum && has_spare && is_in_sync(&me) && record.established().all(is_in_sync),
            is_witness: replicas >= QUORUM_REPLICAS_MIN && image.health().is_witness(me, key),
            demoted: record
                .replicas
                .iter()
                .copied()
                .filter(|id| may_stay_out(id) && image.health().is_replica_demoted(*id, key))
                .collect(),
            isr_floor: min_isr.max(replicas / 2 + 1),
            needs_synced_isr: record.is_leaving_quorum(),
            confirm_at_ms: (record.is_leaving_quorum() && record.adding.iter().all(is_in_sync)).then_some(0),
        }
    }
}

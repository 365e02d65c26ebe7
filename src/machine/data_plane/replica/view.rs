//! Read-only access to the replicas of a shard.

use super::logs::Logs;
use super::metadata::Metadata;
use super::{Backlog, Cleaner, Host, Partition, PartitionTable, Until, cleaner};
use crate::cluster::config::{BrokerConfig, CoordinatorMemory, TransactionConfig};
use crate::cluster::metadata::{Image, Topic};
use crate::data_plane::call::Address;
use ringlog_storage::PartitionKey;
use ringlog_storage::store::{PartitionIx, Store, VolumeIx};

/// The metadata and the logs of a shard, without its requests and its outputs. It plans reads and looks up offsets.
pub struct ReplicaView<'a, H: Host> {
    pub(super) host: &'a H,
    pub(super) metadata: &'a Metadata,
    pub(super) table: &'a PartitionTable,
    pub(super) logs: &'a Logs<H::Buffer>,
    pub(super) cleaner: &'a Cleaner,
}

// A derive would require `H: Copy`.
impl<H: Host> Copy for ReplicaView<'_, H> {}

impl<H: Host> Clone for ReplicaView<'_, H> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<'a, H: Host> ReplicaView<'a, H> {
    pub(crate) fn image(&self) -> &'a Image {
        &self.metadata.image
    }

    pub(crate) fn config(&self) -> &'a BrokerConfig {
        &self.metadata.config
    }

    pub(crate) fn table(&self) -> &'a PartitionTable {
        self.table
    }

    pub(crate) fn store(&self) -> &'a Store<H::Buffer> {
        &self.logs.store
    }

    pub fn cleaner(&self) -> &'a Cleaner {
        self.cleaner
    }

    /// Whether a change of leader waits for replication.
    pub fn is_handing_over(&self) -> bool {
        !self.logs.handovers.is_empty()
    }

    /// Whether appends in a volume are rejected for lack of disk space.
    pub fn is_read_only(&self, volume: VolumeIx) -> bool {
        self.logs.is_read_only(self.host, volume)
    }

    /// Whether a volume has disk space for the coordinators' records.
    pub(crate) fn has_coordinator_space(&self, volume: VolumeIx) -> bool {
        self.logs.has_coordinator_space(self.host, volume)
    }

    pub(crate) fn coordinator_memory(&self) -> CoordinatorMemory {
        self.metadata.coordinator_memory
    }

    pub(crate) fn transaction_config(&self) -> TransactionConfig {
        self.metadata.transactions
    }

    /// Whether the key index has anything to maintain or to delete.
    pub fn has_key_index(&self) -> bool {
        !self.logs.index.entries.is_empty() || !self.logs.index.obsolete.is_empty()
    }

    /// The first partition with a key index after this one, or the first of all.
    pub fn next_indexed(&self, after: Option<PartitionKey>) -> Option<PartitionKey> {
        self.logs.index.next_key(after)
    }

    /// What compaction has yet to do in a partition. `None` if it is not compacted.
    pub(crate) fn compaction_backlog(&self, partition: &Partition, wall_ms: i64) -> Option<Backlog> {
        cleaner::backlog(self.logs, partition, wall_ms, i64::MAX)
    }

    /// The offset below which consumers may read.
    pub fn high_watermark(&self, partition: &Partition) -> i64 {
        self.logs.offset(partition, Until::HighWatermark)
    }

    /// Whether a leader's high watermark covers all that earlier leaders acknowledged.
    pub(crate) fn is_high_watermark_current(&self, ix: PartitionIx) -> bool {
        self.table.leader(ix).is_ok_and(|partition| self.logs.is_high_watermark_current(partition))
    }

    /// A topic's `max.message.bytes`, with this broker's default.
    pub(crate) fn max_message_bytes(&self, topic: &Topic) -> usize {
        self.metadata.topic_config(topic).max_message_bytes as usize
    }

    /// The offset below which `read_committed` consumers may read.
    pub fn last_stable_offset(&self, partition: &Partition) -> i64 {
        self.logs.store.last_stable_offset(partition.ix, self.high_watermark(partition))
    }

    /// Whether this broker leads a partition with fewer replicas in the ISR than `min.insync.replicas`.
    pub fn is_under_min_isr(&self, partition: &Partition) -> bool {
        partition.is_leader && !self.logs.has_min_isr(partition)
    }

    /// The log start offset that clients see. The local log of a tiered partition may start later.
    pub fn log_start(&self, partition: &Partition) -> i64 {
        self.logs.log_start(partition)
    }

    /// Whether some partitions still act on an older image.
    pub fn is_applying_image(&self) -> bool {
        !self.metadata.work.jobs.is_empty()
    }

    /// The shard of this broker that owns a partition. For a partition that the current image lacks it is some shard, which
    /// will not find the partition.
    pub fn shard_of(&self, key: &PartitionKey) -> usize {
        self.metadata.shard_of(key)
    }

    /// The broker epoch that connections to leaders must carry.
    pub fn broker_epoch(&self) -> Option<i64> {
        self.metadata.broker_epoch(&self.metadata.image)
    }

    /// This shard.
    pub fn address(&self) -> Address {
        Address { node: self.metadata.identity.node_id, shard: self.metadata.identity.shard }
    }
}

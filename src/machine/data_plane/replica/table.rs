//! Where each partition is, and the settings and leader epoch of those on this shard.

use super::Map;
use super::shard_moves::ShardMoves;
use crate::base::error::ErrorCode;
use crate::base::topics::{OFFSETS_TOPIC, TRANSACTION_TOPIC};
use crate::base::unsynced::Unsynced;
use crate::cluster::config::{
    CleanupPolicy, CompactionConfig, Compression, Durability, TimestampType, TopicConfig,
};
use crate::data_plane::import::request::Kind;
use hashbrown::HashMap;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::NO_SEQUENCE;
use ringlog_storage::batch::{self, Rules};
use ringlog_storage::compression::{Codec, DecodeLimits};
use ringlog_storage::producer::SequenceError;
use ringlog_storage::store::{LogSettings, PartitionIx};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use std::rc::Rc;
use uuid::Uuid;

/// The internal topics that hold a coordinator's state.
const COORDINATOR_TOPICS: &[&str] = &[OFFSETS_TOPIC, TRANSACTION_TOPIC];
/// For this long after an election, a sequence gap gets a retriable error.
const GAP_GRACE_MS: u64 = 10_000;

/// An open partition of this shard.
pub struct Partition {
    /// Topic id and index.
    pub key: PartitionKey,
    /// The topic's name.
    pub topic: Rc<str>,
    /// Its handle in the store.
    pub ix: PartitionIx,
    /// The topic's settings.
    pub config: Rc<TopicConfig>,
    /// The current leader epoch, whichever broker leads.
    pub leader_epoch: i32,
    /// Whether this broker leads in that epoch.
    pub is_leader: bool,
    /// Whether it has had several replicas since it was opened.
    pub is_replicated: bool,
    /// Set if the topic is compacted.
    pub compaction: Option<CompactionConfig>,
    /// Whether a coordinator is replaying the log.
    pub(super) is_loading: bool,
    /// When this broker last took over the leadership from another replica or shard.
    pub(super) elected_ms: Option<u64>,
    /// Set until the topic's import is finished.
    pub(super) import: Option<Kind>,
    pub(super) rules: Rules,
    /// Appends that were acknowledged from memory and are not durable yet, if `flush.ms` bounds them.
    pub(super) unsynced: Unsynced,
    /// The last fetch offset that was redirected to a follower, and the request that was.
    pub(super) redirected: Cell<Option<(i64, (usize, u64))>>,
    pub(super) traffic: Rc<TopicTraffic>,
}

impl Partition {
    /// A partition that has no leader yet.
    pub(super) fn new(
        key: PartitionKey,
        ix: PartitionIx,
        topic: &TopicView,
        config: &Rc<TopicConfig>,
        compaction: Option<CompactionConfig>,
    ) -> Partition {
        Partition {
            key,
            topic: Rc::clone(&topic.name),
            ix,
            config: Rc::clone(config),
            leader_epoch: -1,
            is_leader: false,
            is_replicated: false,
            compaction,
            is_loading: false,
            elected_ms: None,
            import: None,
            rules: rules(config),
            unsynced: Unsynced::default(),
            redirected: Cell::new(None),
            traffic: Rc::clone(&topic.traffic),
        }
    }

    /// Follows `new` and `configure`. An importing log is not compacted, so that it can be compared with its source.
    pub(super) fn set_import(&mut self, import: Option<Kind>) {
        self.import = import;
        self.compaction.take_if(|_| import.is_some());
    }

    /// Whether only an import appends to the log.
    #[must_use]
    #[inline]
    pub fn is_importing(&self) -> bool {
        self.import.is_some()
    }

    /// Whether consumers must not read the log yet.
    #[must_use]
    #[inline]
    pub fn is_restoring(&self) -> bool {
        self.import == Some(Kind::Restore)
    }

    /// Whether records count as written while they are only in memory.
    #[must_use]
    pub fn is_async(&self) -> bool {
        self.config.durability == Durability::Async && !self.is_transaction_log() && !self.is_importing()
    }

    /// Whether one replica may acknowledge from memory. An unclean election would not wait for a comparison of the logs.
    #[must_use]
    pub fn is_quorum(&self) -> bool {
        self.config.durability == Durability::Quorum
            && !self.config.unclean_leader_election
            && !self.is_importing()
    }

    pub(super) fn is_transaction_log(&self) -> bool {
        &*self.topic == TRANSACTION_TOPIC
    }

    /// Whether it holds a coordinator's state. Retention never deletes that.
    #[must_use]
    pub fn has_coordinator(&self) -> bool {
        COORDINATOR_TOPICS.contains(&&*self.topic)
    }

    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER if this broker is not the leader.
    pub fn check_leader(&self) -> Result<(), ErrorCode> {
        if self.is_leader { Ok(()) } else { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) }
    }

    pub(super) fn is_elected_within(&self, now_ms: u64, ms: u64) -> bool {
        self.elected_ms.is_some_and(|elected_ms| now_ms < elected_ms + ms)
    }

    /// The error code for a batch whose sequence numbers do not fit the log.
    ///
    /// In a leader change, a batch can reach the new leader before the retry of its predecessor. After
    /// OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka bumps its epoch and renumbers the unacknowledged batches of all its
    /// partitions, which duplicates those that are already written. After NOT_LEADER_OR_FOLLOWER it retries in order.
    pub(super) fn sequence_error_code(&self, now_ms: u64, error: SequenceError) -> ErrorCode {
        match error {
            SequenceError::OutOfOrder { expected, .. }
                if expected == NO_SEQUENCE || self.is_elected_within(now_ms, GAP_GRACE_MS) =>
            {
                ErrorCode::NOT_LEADER_OR_FOLLOWER
            }
            _ => ErrorCode(error.code()),
        }
    }

    /// Compares a client's leader epoch, or -1 for none, with the current one (KIP-320).
    pub(super) fn check_epoch(&self, epoch: i32) -> Result<(), ErrorCode> {
        match epoch {
            -1 => Ok(()),
            epoch if epoch < self.leader_epoch => Err(ErrorCode::FENCED_LEADER_EPOCH),
            epoch if epoch > self.leader_epoch => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
            _ => Ok(()),
        }
    }
}

/// A topic, and where each of its partitions is.
#[derive(Clone)]
pub struct TopicView {
    /// The topic's id.
    pub id: Uuid,
    /// The topic's name.
    pub name: Rc<str>,
    /// By partition index.
    pub places: Vec<Place>,
    /// `cleanup.policy`, for requests that are checked on a shard without the partition.
    pub cleanup_policy: Cell<CleanupPolicy>,
    /// The topic's traffic on this shard.
    pub traffic: Rc<TopicTraffic>,
}

impl TopicView {
    /// Where a partition is. `None` if the topic has no such partition.
    #[must_use]
    pub fn place(&self, partition: i32) -> Option<Place> {
        self.places.get(usize::try_from(partition).ok()?).copied()
    }

    /// The partitions that are open on this shard.
    pub fn local(&self) -> impl Iterator<Item = PartitionIx> {
        self.places.iter().filter_map(|place| match place {
            Place::Local(ix) => Some(*ix),
            Place::Shard(_) | Place::OtherBrokers | Place::Offline | Place::Arriving => None,
        })
    }
}

/// Where a partition is.
#[derive(Clone, Copy, Debug)]
pub enum Place {
    /// On this shard.
    Local(PartitionIx),
    /// On another shard of this broker.
    Shard(usize),
    /// This shard's, but not open: its directory is offline, or an earlier copy there is still being deleted.
    Offline,
    /// This shard's, once another shard has handed it over.
    Arriving,
    /// Only on other brokers.
    OtherBrokers,
}

/// One topic's traffic on one shard since the process started.
#[derive(Debug, Default)]
pub struct TopicTraffic {
    /// Bytes appended as leader.
    pub produced_bytes: Cell<u64>,
    /// Records appended as leader.
    pub produced_records: Cell<u64>,
    /// Bytes returned to consumers.
    pub fetched_bytes: Cell<u64>,
}

/// All topics of the cluster, and the open partitions of this shard.
#[derive(Default)]
pub struct PartitionTable {
    /// Clients choose the names, so this map has a random seed. It is never iterated.
    by_name: HashMap<Rc<str>, Rc<TopicView>, foldhash::fast::RandomState>,
    by_id: Map<Uuid, Rc<TopicView>>,
    open: Map<PartitionIx, Partition>,
    /// The keys of `open`, for scans that take several turns.
    handles: BTreeSet<PartitionIx>,
    compacted: BTreeSet<PartitionIx>,
    /// The topics with a replica that opens once an earlier copy in its volume is deleted.
    pub(super) opening: BTreeSet<Uuid>,
    pub(super) shard_moves: ShardMoves,
}

impl PartitionTable {
    /// The topic with this name.
    #[must_use]
    #[inline]
    pub fn topic_by_name(&self, name: &str) -> Option<&Rc<TopicView>> {
        self.by_name.get(name)
    }

    /// The topic with this id.
    #[must_use]
    #[inline]
    pub fn topic(&self, id: Uuid) -> Option<&Rc<TopicView>> {
        self.by_id.get(&id)
    }

    /// All topics.
    pub fn topics(&self) -> impl Iterator<Item = &Rc<TopicView>> {
        self.by_id.values()
    }

    pub(super) fn topic_ids(&self) -> impl Iterator<Item = Uuid> {
        self.by_id.keys().copied()
    }

    /// The open partitions.
    pub fn partitions(&self) -> impl ExactSizeIterator<Item = &Partition> {
        self.open.values()
    }

    /// The open partitions with a higher handle than `last`, in order.
    pub fn partitions_after(&self, last: Option<PartitionIx>) -> impl Iterator<Item = &Partition> {
        self.handles.range((last.map_or(Unbounded, Excluded), Unbounded)).map(|ix| &self.open[ix])
    }

    pub(super) fn compacted(&self) -> impl Iterator<Item = &Partition> {
        self.compacted.iter().map(|ix| &self.open[ix])
    }

    /// An open partition. `None` once it is closed.
    #[must_use]
    #[inline]
    pub fn get(&self, ix: PartitionIx) -> Option<&Partition> {
        self.open.get(&ix)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, ix: PartitionIx) -> Option<&mut Partition> {
        self.open.get_mut(&ix)
    }

    /// The open partition with this key.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER if other brokers or shards have it, KAFKA_STORAGE_ERROR if it is offline, else
    /// UNKNOWN_TOPIC_OR_PARTITION.
    #[inline]
    pub fn find(&self, key: &PartitionKey) -> Result<&Partition, ErrorCode> {
        match self.topic(key.topic).and_then(|topic| topic.place(key.partition)) {
            Some(Place::Local(ix)) => Ok(&self.open[&ix]),
            Some(Place::Offline) => Err(ErrorCode::KAFKA_STORAGE_ERROR),
            Some(Place::OtherBrokers | Place::Shard(_) | Place::Arriving) => {
                Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
            }
            None => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        }
    }

    /// The partition with this key, if this broker leads it in the client's leader epoch. As in Kafka, the epoch is
    /// checked first: it shows which of the two has stale metadata.
    ///
    /// # Errors
    /// Those of [`find`](Self::find), FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH and NOT_LEADER_OR_FOLLOWER.
    pub fn find_leader(&self, key: &PartitionKey, leader_epoch: i32) -> Result<&Partition, ErrorCode> {
        let partition = self.find(key)?;
        partition.check_epoch(leader_epoch)?;
        partition.check_leader()?;
        Ok(partition)
    }

    /// The partition with this handle, if this broker leads it.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION if it was deleted, else NOT_LEADER_OR_FOLLOWER.
    #[inline]
    pub fn leader(&self, ix: PartitionIx) -> Result<&Partition, ErrorCode> {
        let partition = self.get(ix).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        partition.check_leader()?;
        Ok(partition)
    }

    pub(super) fn insert_topic(&mut self, topic: TopicView) {
        let topic = Rc::new(topic);
        self.by_name.insert(Rc::clone(&topic.name), Rc::clone(&topic));
        self.by_id.insert(topic.id, topic);
    }

    /// Removes a topic. Its partitions stay open.
    pub(super) fn remove_topic(&mut self, id: Uuid) -> Option<Rc<TopicView>> {
        let topic = self.by_id.remove(&id)?;
        if self.by_name.get(&topic.name).is_some_and(|named| named.id == id) {
            self.by_name.remove(&topic.name);
        }
        Some(topic)
    }

    pub(super) fn insert(&mut self, partition: Partition) {
        self.handles.insert(partition.ix);
        self.compacted.extend(partition.compaction.map(|_| partition.ix));
        assert!(self.open.insert(partition.ix, partition).is_none(), "a partition is opened once");
    }

    pub(super) fn configure(
        &mut self,
        ix: PartitionIx,
        config: &Rc<TopicConfig>,
        compaction: Option<CompactionConfig>,
    ) {
        let partition = self.open.get_mut(&ix).expect("a configured partition is open");
        (partition.rules, partition.config, partition.compaction) =
            (rules(config), Rc::clone(config), compaction);
        match compaction {
            Some(_) => self.compacted.insert(ix),
            None => self.compacted.remove(&ix),
        };
    }

    pub(super) fn remove(&mut self, ix: PartitionIx) -> Partition {
        self.handles.remove(&ix);
        self.compacted.remove(&ix);
        self.open.remove(&ix).expect("a partition is closed once")
    }

    pub(super) fn check(&self) {
        assert_eq!(self.by_name.len(), self.by_id.len(), "topic names are unique");
        assert_eq!(self.topics().flat_map(|topic| topic.local()).count(), self.open.len());
        for partition in self.partitions() {
            assert_eq!(self.find(&partition.key).map(|found| found.ix), Ok(partition.ix));
            assert_eq!(self.compacted.contains(&partition.ix), partition.compaction.is_some());
        }
    }
}

/// The rules that a topic's settings impose on batches.
pub fn rules(config: &TopicConfig) -> Rules {
    let compression = match config.compression {
        Compression::Producer => batch::Compression::Producer,
        Compression::Uncompressed => batch::Compression::Codec(Codec::None, 0),
        Compression::Gzip(level) => {
            let level = level.and_then(|l| i32::try_from(l).ok());
            batch::Compression::Codec(Codec::Gzip, level.unwrap_or(Codec::Gzip.default_level()))
        }
        Compression::Snappy => batch::Compression::Codec(Codec::Snappy, Codec::Snappy.default_level()),
        Compression::Lz4(level) => batch::Compression::Codec(Codec::Lz4, level),
        Compression::Zstd(level) => batch::Compression::Codec(Codec::Zstd, level),
    };
    Rules {
        max_message_bytes: config.max_message_bytes as usize,
        timestamp_type: match config.timestamp_type {
            TimestampType::CreateTime => batch::TimestampType::CreateTime,
            TimestampType::LogAppendTime => batch::TimestampType::LogAppendTime,
        },
        before_max_ms: config.timestamp_before_max_ms,
        after_max_ms: config.timestamp_after_max_ms,
        compression,
        keys_required: config.cleanup_policy.compact,
        decompressed_max_bytes: DecodeLimits::MAX.output_bytes,
        zstd_allowed: true,
        from_coordinator: false,
    }
}

pub(super) fn log_settings(config: &TopicConfig) -> LogSettings {
    LogSettings {
        segment_bytes: u64::from(config.segment_bytes),
        segment_ms: i64::try_from(config.segment_ms).unwrap_or(i64::MAX),
        segment_jitter_ms: i64::try_from(config.segment_jitter_ms).unwrap_or(i64::MAX),
        segment_index_bytes: config.segment_index_bytes,
        index_interval_bytes: config.index_interval_bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_plane::replica::fixture::Broker;
    use ringlog_storage::batch::BatchBuilder;

    const NOT_LEADER: Result<i64, ErrorCode> = Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    const OUT_OF_ORDER: Result<i64, ErrorCode> = Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);

    fn send(broker: &mut Broker, key: PartitionKey, epoch: i16, sequence: i32) -> Result<i64, ErrorCode> {
        let mut builder = BatchBuilder::new(Codec::None).producer(7, epoch, sequence);
        builder.push(1, None, Some(b"value"), &[]);
        broker.produce(key, &builder.build(0, -1));
        broker.results.pop().expect("it has a response")
    }

    #[test]
    fn a_sequence_gap_is_retriable_for_a_while_after_an_election() {
        let mut broker = Broker::new();
        let (kept, taken) = (broker.create("kept", &[1, 2]), broker.create("taken", &[2, 1]));
        broker.cluster.fence(2);
        broker.settle();
        assert_eq!([0, 2].map(|sequence| send(&mut broker, kept, 1, sequence)), [Ok(0), OUT_OF_ORDER]);
        let results = [0, 2, 1, 2].map(|sequence| send(&mut broker, taken, 1, sequence));
        assert_eq!(results, [Ok(0), NOT_LEADER, Ok(1), Ok(2)]);
        assert_eq!(send(&mut broker, taken, 0, 3), Err(ErrorCode::INVALID_PRODUCER_EPOCH));
        broker.run_for(GAP_GRACE_MS);
        assert_eq!(send(&mut broker, taken, 1, 4), OUT_OF_ORDER);
    }
}

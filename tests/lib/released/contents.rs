//! Writes topics, records, committed offsets and settings to a cluster, and reads them back as lines of text.

use crate::broker::{PATIENCE, eventually};
use crate::client::Client;
use crate::requests::{Resource, batches, create_topic, is_coordinator_coming, topic};
use bytes::Bytes;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    ApiVersionsRequest, DescribeConfigsRequest, FindCoordinatorRequest, MetadataRequest, MetadataResponse,
    OffsetCommitRequest, OffsetFetchRequest,
};
use kafka_protocol::protocol::StrBytes;
use ringlog_platform::clock::monotonic_ms;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use std::collections::BTreeSet;
use std::time::Duration;

/// Topics whose names start with this are left out of [`Contents::read`].
pub const UNREAD_PREFIX: &str = "__";
/// The timestamp of the first record. All topics keep their records for a century or longer.
pub(super) const TIMESTAMP: i64 = 1_700_000_000_000;
const GROUPS: [&str; 2] = ["billing", "audit"];
/// Partition and codec of the topic `codecs` correspond.
const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
/// LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER and UNKNOWN_TOPIC_OR_PARTITION: nothing was written.
const NOT_LEADER: [i16; 3] = [5, 6, 3];
const NOT_COORDINATOR: i16 = 16;
// Kafka's config sources.
const DYNAMIC_TOPIC_CONFIG: i8 = 1;
const DYNAMIC_BROKER_CONFIG: i8 = 2;
const DYNAMIC_DEFAULT_BROKER_CONFIG: i8 = 3;
const DYNAMIC_GROUP_CONFIG: i8 = 8;

/// Lines that describe everything a cluster stores.
pub type Lines = BTreeSet<String>;

/// A cluster, or a single broker, that is reached at this address.
#[derive(Clone, Copy)]
pub struct Contents<'a>(pub &'a str);

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Three records: with a key and headers, with a value that is large enough for the WAL to rely on the batch's own
/// checksum, and with a null value.
pub(super) fn mixed_batch(codec: Codec, round: i32) -> Bytes {
    let (mut batch, timestamp) = (BatchBuilder::new(codec), TIMESTAMP + i64::from(round) * 1000);
    let value = format!("round {round} ");
    batch.push(
        timestamp,
        Some(b"a"),
        Some(value.as_bytes()),
        &[(b"trace", Some(b"\xff\x00")), (b"null", None)],
    );
    batch.push(timestamp + 2, Some(b"b"), Some(value.repeat(200).as_bytes()), &[]);
    batch.push(timestamp + 1, Some(b"a"), None, &[]);
    batch.build(0, -1).into()
}

impl Contents<'_> {
    fn metadata(self) -> MetadataResponse {
        Client::connect(self.0).call(&MetadataRequest::default().with_topics(None), 12)
    }

    pub(super) fn leader(self, name: &str, partition: i32) -> Option<Client> {
        let metadata = self.metadata();
        let found = metadata.topics.iter().find(|found| found.name == Some(topic(name)))?;
        let leader = found.partitions.iter().find(|found| found.partition_index == partition)?.leader_id;
        let broker = metadata.brokers.iter().find(|broker| broker.node_id == leader)?;
        Some(Client::connect(&format!("{}:{}", &*broker.host, broker.port)))
    }

    fn coordinator(self, group: &str) -> Option<Client> {
        let request = FindCoordinatorRequest::default().with_key(text(group));
        let found = Client::connect(self.0).call(&request, 3);
        (found.error_code == 0).then(|| Client::connect(&format!("{}:{}", &*found.host, found.port)))
    }

    /// Waits until this many brokers are in service and every replica is in the ISR.
    pub fn wait_in_sync(self, brokers: usize) {
        eventually("all replicas are in sync", || {
            let metadata = self.metadata();
            let mut partitions = metadata.topics.iter().flat_map(|found| &found.partitions);
            metadata.brokers.len() == brokers
                && partitions
                    .all(|one| one.leader_id.0 >= 0 && one.isr_nodes.len() == one.replica_nodes.len())
        });
    }

    /// Creates a topic with a replica on every broker.
    ///
    /// # Panics
    /// When it is refused.
    pub fn create_topic(self, name: &str, partitions: i32, settings: &[(&str, &str)]) {
        let mut request = create_topic(name, partitions, settings);
        request.topics[0].replication_factor = self.metadata().brokers.len() as i16;
        let result = Client::connect(self.0).call(&request, 6).topics.remove(0);
        assert_eq!(result.error_code, 0, "creating {name}: {:?}", result.error_message);
    }

    /// Produces a batch with `acks=all` and returns its base offset.
    ///
    /// # Panics
    /// When it is refused.
    pub fn produce(self, name: &str, partition: i32, batch: &Bytes) -> i64 {
        let mut result = None;
        eventually("the partition has a leader", || {
            result = self.leader(name, partition).map(|mut to| to.produce(name, partition, batch.clone()));
            result.is_some_and(|(error, _)| !NOT_LEADER.contains(&error))
        });
        let (error, offset) = result.expect("a leader responded");
        assert_eq!(error, 0, "producing to {name}-{partition}");
        offset
    }

    fn commit(self, group: &str, partition: i32, offset: i64) {
        let committed = OffsetCommitRequestPartition::default()
            .with_partition_index(partition)
            .with_committed_offset(offset)
            .with_committed_leader_epoch(0)
            .with_committed_metadata(Some(text(&format!("at {offset}"))));
        let request = OffsetCommitRequest::default()
            .with_group_id(text(group).into())
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![
                OffsetCommitRequestTopic::default()
                    .with_name(topic("codecs"))
                    .with_partitions(vec![committed]),
            ]);
        eventually("the offset is committed", || {
            let Some(mut coordinator) = self.coordinator(group) else { return false };
            let error = coordinator.call(&request, 8).topics[0].partitions[0].error_code;
            assert!(error == 0 || error == NOT_COORDINATOR || is_coordinator_coming(error), "error {error}");
            error == 0
        });
    }

    /// Creates the topics that [`write`](Self::write) needs, and sets broker settings.
    ///
    /// # Panics
    /// When a request is refused.
    pub fn create(self) {
        let mut client = Client::connect(self.0);
        assert_eq!(client.alter(Resource::Broker, "", &[("log.retention.ms", Some("-1"))]), 0);
        assert_eq!(client.alter(Resource::Broker, "1", &[("max.connections", Some("5000"))]), 0);
        self.create_topic("codecs", CODECS.len() as i32, &[]);
        self.create_topic("segments", 1, &[("segment.bytes", "1048576"), ("retention.ms", "3200000000000")]);
        self.create_topic("compacted", 1, &[("cleanup.policy", "compact"), ("compression.type", "zstd")]);
        self.create_topic("idempotent", 1, &[("message.timestamp.type", "LogAppendTime")]);
        self.create_topic("async", 1, &[("ringlog.durability", "async")]);
        self.create_topic("empty", 1, &[]);
        self.produce("async", 0, &mixed_batch(Codec::None, 0));
    }

    /// Appends to the topics, moves a log start, commits offsets, changes a setting, and creates and deletes a topic.
    /// Rounds count from 0.
    ///
    /// # Panics
    /// When a request is refused.
    pub fn write(self, round: i32) {
        for (partition, codec) in (0..).zip(CODECS) {
            let offset = self.produce("codecs", partition, &mixed_batch(codec, round));
            self.commit(GROUPS[partition as usize % GROUPS.len()], partition, offset + 1);
        }
        self.produce("compacted", 0, &mixed_batch(Codec::Gzip, round));
        let mut last = 0;
        for filler in b'a'..=b'c' {
            let value = vec![filler; 400_000];
            last = self.produce("segments", 0, &crate::requests::batch(&[&value], TIMESTAMP, None));
        }
        eventually("the log start moves", || {
            self.leader("segments", 0).is_some_and(|mut to| to.delete_records("segments", 0, last / 3).0 == 0)
        });
        let (mut client, name) = (Client::connect(self.0), format!("round-{round}"));
        for name in [name.as_str(), "deleted"] {
            self.create_topic(name, 1, &[]);
            self.produce(name, 0, &mixed_batch(Codec::None, round));
        }
        assert_eq!(client.delete_topic("deleted"), 0);
        let limit = (2_000_000 + round).to_string();
        assert_eq!(client.alter(Resource::Topic, "codecs", &[("max.message.bytes", Some(&limit))]), 0);
    }

    /// The settings of a topic, a group, a broker, or all brokers (an empty name). None after an error.
    pub(super) fn settings(
        self,
        resource: Resource,
        name: &str,
    ) -> Option<Vec<DescribeConfigsResourceResult>> {
        let wanted = DescribeConfigsResource::default()
            .with_resource_type(resource as i8)
            .with_resource_name(text(name))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default().with_resources(vec![wanted]);
        let result = Client::connect(self.0).call(&request, 4).results.remove(0);
        (result.error_code == 0).then_some(result.configs)
    }

    /// Adds what was set on this very resource, and not what it inherits.
    fn read_settings(self, resource: Resource, name: &str, lines: &mut Lines) -> Option<()> {
        let source = match resource {
            Resource::Topic => DYNAMIC_TOPIC_CONFIG,
            Resource::Broker if name.is_empty() => DYNAMIC_DEFAULT_BROKER_CONFIG,
            Resource::Broker => DYNAMIC_BROKER_CONFIG,
            Resource::Group => DYNAMIC_GROUP_CONFIG,
        };
        for setting in self.settings(resource, name)?.iter().filter(|one| one.config_source == source) {
            let (key, value) = (&*setting.name, setting.value.as_deref().unwrap_or("null"));
            lines.insert(format!("setting {resource:?}:{name} {key}={value}"));
        }
        Some(())
    }

    fn read_partition(self, name: &str, partition: i32, lines: &mut Lines) -> Option<()> {
        let mut leader = self.leader(name, partition)?;
        let (0, _, start) = leader.list_offset(name, partition, -2) else { return None };
        // One line for each batch would be too many.
        let is_long = name == super::gathered::TOPIC;
        let (mut next, mut all) = (start, crc32fast::Hasher::new());
        loop {
            let data = Some(leader.fetch(name, partition, next)).filter(|data| data.error_code == 0)?;
            if next >= data.high_watermark {
                lines.insert(format!("log {name}-{partition} {start}..{}", data.high_watermark));
                lines.extend(
                    is_long.then(|| format!("batches {name}-{partition} crc={:08x}", all.finalize())),
                );
                return Some(());
            }
            let fetched = batches(data.records.unwrap_or_default());
            next = fetched.last()?.end;
            for batch in fetched {
                if is_long {
                    all.update(&batch.bytes);
                    continue;
                }
                let (bytes, crc) = (batch.bytes.len(), crc32fast::hash(&batch.bytes));
                lines.insert(format!(
                    "batch {name}-{partition} {}..{} {bytes} B crc={crc:08x}",
                    batch.base, batch.end
                ));
            }
        }
    }

    fn read_offsets(self, group: &str, lines: &mut Lines) -> Option<()> {
        let request = OffsetFetchRequest::default().with_group_id(text(group).into()).with_topics(None);
        let response =
            Some(self.coordinator(group)?.call(&request, 7)).filter(|found| found.error_code == 0)?;
        for found in &response.topics {
            for one in &found.partitions {
                let (name, metadata) = (found.name.as_str(), one.metadata.as_deref());
                let (offset, epoch) = (one.committed_offset, one.committed_leader_epoch);
                lines.insert(format!(
                    "offset {group} {name}-{} {offset} epoch={epoch} {metadata:?}",
                    one.partition_index
                ));
            }
        }
        Some(())
    }

    /// None while a leader or a coordinator is not ready.
    fn try_read(self) -> Option<Lines> {
        let metadata = self.metadata();
        let mut lines = Lines::from([format!("cluster {}", metadata.cluster_id.as_deref()?)]);
        let versions = ApiVersionsRequest::default()
            .with_client_software_name(text("it"))
            .with_client_software_version(text("1"));
        for feature in Client::connect(self.0).call(&versions, 3).finalized_features {
            lines.insert(format!("feature {}={}", &*feature.name, feature.max_version_level));
        }
        self.read_settings(Resource::Broker, "", &mut lines)?;
        self.read_settings(Resource::Broker, "1", &mut lines)?;
        for found in &metadata.topics {
            let name = found.name.as_ref()?.as_str();
            if name.starts_with(UNREAD_PREFIX) || name == super::registry::TOPIC {
                continue;
            }
            self.read_settings(Resource::Topic, name, &mut lines)?;
            for one in &found.partitions {
                let replicas: Vec<i32> = one.replica_nodes.iter().map(|node| node.0).collect();
                lines.insert(format!(
                    "partition {name}-{} {} {replicas:?}",
                    one.partition_index, found.topic_id
                ));
                self.read_partition(name, one.partition_index, &mut lines)?;
            }
        }
        GROUPS.iter().try_for_each(|group| self.read_offsets(group, &mut lines))?;
        Some(lines)
    }

    /// Reads everything. The address must be that of broker 1, whose own settings are among the lines.
    ///
    /// # Panics
    /// When a leader or a coordinator stays unavailable.
    #[must_use]
    pub fn read(self) -> Lines {
        let mut lines = None;
        eventually("all leaders and coordinators respond", || {
            lines = self.try_read();
            lines.is_some()
        });
        lines.expect("they responded")
    }

    /// Asserts that [`read`](Self::read) returns exactly these lines. It retries, because the high watermark of a new
    /// leader can trail for a moment.
    ///
    /// # Panics
    /// With the lines that differ.
    #[track_caller]
    pub fn assert_equal(self, expected: &Lines) {
        let deadline = monotonic_ms() + PATIENCE.as_secs() * 1000;
        loop {
            let found = self.read();
            if found == *expected {
                return;
            }
            let missing: Vec<_> = expected.difference(&found).collect();
            let unexpected: Vec<_> = found.difference(expected).collect();
            assert!(monotonic_ms() < deadline, "missing: {missing:#?}\nunexpected: {unexpected:#?}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

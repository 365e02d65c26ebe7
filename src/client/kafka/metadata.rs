//! The client's cached topics and leaders.

use std::thread;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::fetch_request::FetchTopic;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{CreateTopicsRequest, MetadataRequest};
use uuid::Uuid;

use super::error::{ClientError, Result};
use super::{BACKOFF_MS, Client, bracketed, caps, check, topic_name};
use crate::output::counted;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::check_topic_name;
use ringlog_platform::clock::monotonic_ms;

/// How long a topic may stay unknown after its first use.
const CREATION_MS: u64 = 5_000;
/// The most topics in one request. A broker closes the connection if there are too many.
const NAMES_MAX: usize = 10_000;

/// One partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// Topic name.
    pub topic: String,
    /// Partition number.
    pub partition: i32,
}

impl TopicPartition {
    /// The partition `partition` of `topic`.
    pub fn new(topic: &str, partition: i32) -> TopicPartition {
        TopicPartition { topic: topic.to_owned(), partition }
    }
}

impl std::fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// The metadata of one partition.
#[derive(Debug, Clone)]
pub struct PartitionInfo {
    /// Partition number.
    pub index: i32,
    /// Node id of the leader, -1 for none.
    pub leader: i32,
    /// Leader epoch, -1 if the broker does not report it.
    pub leader_epoch: i32,
    /// Node ids of all replicas.
    pub replicas: Vec<i32>,
    /// Node ids of the replicas in sync.
    pub isr: Vec<i32>,
}

impl PartitionInfo {
    /// Whether it has a leader and replicas outside the ISR, apart from those that a move is `adding`.
    pub fn is_under_replicated(&self, adding: &[i32]) -> bool {
        let is_missing = |id: &i32| !self.isr.contains(id) && !adding.contains(id);
        self.leader >= 0 && self.replicas.iter().any(is_missing)
    }
}

/// The metadata of one topic.
#[derive(Debug, Clone)]
pub struct TopicInfo {
    /// Topic name.
    pub name: String,
    /// Topic id, nil where the broker has none.
    pub id: Uuid,
    /// Whether the broker keeps its own state in it.
    pub internal: bool,
    /// Its partitions by number.
    pub partitions: Vec<PartitionInfo>,
}

impl Client {
    /// All topics of the cluster, by name.
    pub fn all_topics(&mut self) -> Result<Vec<TopicInfo>> {
        self.refresh(None, false)?;
        Ok(self.topics.values().cloned().collect())
    }

    /// The named topics. Unknown and forbidden ones are left out. So are invalid names, which a group's members can supply.
    pub fn topics_named(&mut self, names: &[&str]) -> Result<Vec<TopicInfo>> {
        let valid: Vec<&str> = names.iter().copied().filter(|name| check_topic_name(name).is_ok()).collect();
        for chunk in valid.chunks(NAMES_MAX) {
            self.load_metadata(Some(chunk), false)?;
        }
        Ok(names.iter().filter_map(|name| self.topics.get(*name).cloned()).collect())
    }

    /// One topic. With `create` the broker may create it automatically.
    pub fn topic(&mut self, name: &str, create: bool) -> Result<TopicInfo> {
        self.known(name, create).cloned()
    }

    /// Binds a name to one topic. Offsets mean nothing in a later topic of that name, so its metadata is an error, and
    /// a Fetch sends this id. Kafka before 2.8 has only the nil id, which binds nothing.
    pub fn pin_topic(&mut self, name: &str, id: Uuid) {
        if self.topics.get(name).is_some_and(|topic| topic.id != id) {
            self.forget_topic(name);
        }
        if !id.is_nil() {
            self.pinned.insert(name.to_owned(), id);
        }
    }

    /// A topic for a Fetch, with its id if it is pinned. [`caps::fetch`] selects the version that sends the id.
    pub(crate) fn fetch_topic(&self, name: &str) -> FetchTopic {
        let id = self.pinned.get(name).copied().unwrap_or_default();
        FetchTopic::default().with_topic(topic_name(name)).with_topic_id(id)
    }

    fn known(&mut self, name: &str, create: bool) -> Result<&TopicInfo> {
        if !self.topics.contains_key(name) {
            self.refresh(Some(&[name]), create)?;
        }
        let unknown =
            || ClientError::kafka(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0, format!("topic `{name}`"));
        self.topics.get(name).ok_or_else(unknown)
    }

    /// A topic that the broker may create automatically. Waits up to `CREATION_MS` for it to appear.
    pub fn topic_made_by_use(&mut self, name: &str) -> Result<TopicInfo> {
        let deadline = monotonic_ms() + CREATION_MS.min(self.timeout_ms);
        let found = self.retry(|client| {
            loop {
                match client.topic(name, true) {
                    Err(error)
                        if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
                            && monotonic_ms() < deadline =>
                    {
                        thread::sleep(Duration::from_millis(BACKOFF_MS.0));
                    }
                    done => return done,
                }
            }
        });
        // Without a controller, a broker reports the topic as unknown instead of creating it.
        found.map_err(|error| match error.code() {
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => self.check_quorum(error),
            Some(ErrorCode::POLICY_VIOLATION) => self.creation_refusal(name).unwrap_or(error),
            _ => error,
        })
    }

    /// Why a policy refuses a topic with default settings. A Metadata response has no message, but a dry run has.
    fn creation_refusal(&mut self, name: &str) -> Option<ClientError> {
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(-1)
            .with_replication_factor(-1);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_validate_only(true)
            .with_timeout_ms(self.timeout_i32());
        let result = self.call_controller(&request, caps::ANY).ok()?.topics.pop()?;
        let error =
            check(result.error_code, || format!("topic `{name}`"), result.error_message.as_ref()).err();
        error.filter(|error| error.code() == Some(ErrorCode::POLICY_VIOLATION))
    }

    /// The leader of a partition.
    pub fn leader(&mut self, at: &TopicPartition) -> Result<i32> {
        let topic = self.known(&at.topic, false)?;
        let partition = topic.partitions.binary_search_by_key(&at.partition, |p| p.index).ok();
        match partition.map(|found| topic.partitions[found].leader) {
            Some(leader) if leader >= 0 => Ok(leader),
            Some(_) => Err(ClientError::kafka(ErrorCode::LEADER_NOT_AVAILABLE.0, at.to_string())),
            None => Err(ClientError::Kafka {
                code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                what: at.to_string(),
                message: Some(format!("the topic has {} partitions", topic.partitions.len())),
            }),
        }
    }

    /// Requests and caches the metadata of the named topics (`None`: all).
    pub(super) fn refresh(&mut self, names: Option<&[&str]>, create: bool) -> Result<()> {
        self.load_metadata(names, create)?.map_or(Ok(()), Err)
    }

    /// The same, but the first error of a topic is a value.
    fn load_metadata(&mut self, names: Option<&[&str]>, create: bool) -> Result<Option<ClientError>> {
        let mut first_error = None;
        let topics = names.map(|names| {
            let topic = |name: &&str| MetadataRequestTopic::default().with_name(Some(topic_name(name)));
            names.iter().map(topic).collect::<Vec<_>>()
        });
        let request = MetadataRequest::default().with_topics(topics).with_allow_auto_topic_creation(create);
        let response = self.call_any(&request, caps::ANY)?;
        self.brokers = response
            .brokers
            .iter()
            .map(|b| (b.node_id.0, format!("{}:{}", bracketed(&b.host), b.port)))
            .collect();
        self.controller = response.controller_id.0;
        for topic in response.topics {
            let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
            let (code, message) = match self.pinned.get(&name) {
                Some(id) if topic.error_code == 0 && topic.topic_id != *id => (
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                    Some("it was deleted and created again".to_owned()),
                ),
                _ => (ErrorCode(topic.error_code), None),
            };
            if code.0 != 0 {
                first_error.get_or_insert_with(|| ClientError::Kafka {
                    code,
                    what: format!("topic `{name}`"),
                    message,
                });
                self.topics.remove(&name);
                continue;
            }
            let mut partitions: Vec<PartitionInfo> = topic
                .partitions
                .iter()
                .map(|p| PartitionInfo {
                    index: p.partition_index,
                    leader: p.leader_id.0,
                    leader_epoch: p.leader_epoch,
                    replicas: p.replica_nodes.iter().map(|node| node.0).collect(),
                    isr: p.isr_nodes.iter().map(|node| node.0).collect(),
                })
                .collect();
            partitions.sort_by_key(|p| p.index);
            let info =
                TopicInfo { name: name.clone(), id: topic.topic_id, internal: topic.is_internal, partitions };
            self.topics.insert(name, info);
        }
        Ok(first_error)
    }

    /// Forgets what is known of a topic, after it was changed or its leader turned out to be another.
    pub fn forget_topic(&mut self, name: &str) {
        self.topics.remove(name);
    }
}

/// The partitions of a topic, or those of them that are asked for.
pub fn partitions_of(client: &mut Client, topic: &str, only: &[i32]) -> Result<Vec<TopicPartition>> {
    let info = client.retry(|client| client.topic(topic, false))?;
    let count = info.partitions.len();
    if let Some(missing) = only.iter().find(|p| !info.partitions.iter().any(|known| known.index == **p)) {
        return Err(ClientError::Kafka {
            code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            what: format!("partition {missing} of topic `{topic}`"),
            message: Some(format!("the topic has {}", counted(count, "partition"))),
        });
    }
    let indexes = info.partitions.iter().map(|p| p.index).filter(|p| only.is_empty() || only.contains(p));
    Ok(indexes.map(|partition| TopicPartition::new(topic, partition)).collect())
}

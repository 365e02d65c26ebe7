//! What StreamsGroupHeartbeat and StreamsGroupDescribe add to the messages of a consumer group, without their versions.

use std::sync::Arc;

/// Subtopology ids, each with partition indexes.
pub type TaskIds = Vec<(String, Vec<i32>)>;

/// A member's tasks. As in Kafka 4.4, no warm-up tasks are assigned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tasks {
    pub active: TaskIds,
    pub standby: TaskIds,
}

/// The topics that an application reads and keeps its state in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    pub epoch: i32,
    pub subtopologies: Vec<Subtopology>,
}

/// A part of a topology. It has one task for each partition of its largest input topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subtopology {
    pub id: String,
    pub source_topics: Vec<String>,
    /// Refused, as in Kafka 4.4.
    pub source_patterns: Vec<String>,
    pub changelog_topics: Vec<InternalTopic>,
    pub repartition_sinks: Vec<String>,
    pub repartition_sources: Vec<InternalTopic>,
    pub copartition_groups: Vec<CopartitionGroup>,
}

/// A repartition or changelog topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InternalTopic {
    pub name: String,
    /// 0 if the coordinator derives the count.
    pub partitions: i32,
    /// 0 or -1 for the broker's default.
    pub replication_factor: i16,
    pub configs: Vec<(String, String)>,
}

/// Topics that need equal partition counts, as indexes into the lists of their subtopology.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopartitionGroup {
    pub source_topics: Vec<i16>,
    pub source_patterns: Vec<i16>,
    pub repartition_sources: Vec<i16>,
}

/// Where an instance serves interactive queries.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

/// The sum of a task's changelog offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskOffset {
    pub subtopology: String,
    pub partition: i32,
    pub offset: i64,
}

/// The further fields of a streams member's heartbeat. `None` means unchanged.
#[derive(Clone, Debug, Default)]
pub struct StreamsHeartbeat {
    pub endpoints_epoch: i32,
    pub topology: Option<Topology>,
    pub active_tasks: Option<TaskIds>,
    pub standby_tasks: Option<TaskIds>,
    pub warmup_tasks: Option<TaskIds>,
    pub process_id: Option<String>,
    pub endpoint: Option<Endpoint>,
    pub client_tags: Option<Vec<(String, String)>>,
    pub task_offsets: Option<Arc<[TaskOffset]>>,
    pub task_end_offsets: Option<Arc<[TaskOffset]>>,
    pub requests_shutdown: bool,
}

/// The values are those of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusCode {
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    /// Clients of version 0 do not know it.
    MissingClientTags = 6,
}

/// A condition that the member must know about, though its heartbeat has succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub code: StatusCode,
    pub detail: String,
}

/// The input partitions of the tasks at one endpoint, by topic name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EndpointPartitions {
    pub endpoint: Endpoint,
    pub active: Vec<(String, Vec<i32>)>,
    pub standby: Vec<(String, Vec<i32>)>,
}

/// The further fields of the response to a streams member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsReply {
    /// An empty list must be sent too: on null, a client keeps its last statuses.
    pub statuses: Vec<Status>,
    /// `None` means unchanged.
    pub tasks: Option<Tasks>,
    pub endpoints_epoch: i32,
    /// `None` means unchanged.
    pub endpoints: Option<Arc<[EndpointPartitions]>>,
    /// The missing internal topics, with their partition counts. The caller creates them with the client's rights.
    pub topics_to_create: Arc<[InternalTopic]>,
}

/// What a streams member has declared about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsProfile {
    pub topology_epoch: i32,
    /// A member is one thread. The threads of an instance share this id and a state directory.
    pub process_id: String,
    pub endpoint: Option<Endpoint>,
    pub client_tags: Vec<(String, String)>,
}

/// The further fields of a streams member's description.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamsMemberDescription {
    pub profile: StreamsProfile,
    pub task_offsets: Arc<[TaskOffset]>,
    pub task_end_offsets: Arc<[TaskOffset]>,
    pub assignment: Tasks,
    pub target: Tasks,
}

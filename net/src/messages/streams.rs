//! StreamsGroupHeartbeat and StreamsGroupDescribe (KIP-1071). In a heartbeat and its response, `None` means unchanged.

use super::codec::{self, message, nullable, structures};
use kafka_protocol::messages::{GroupId, TopicName};
use kafka_protocol::protocol::StrBytes;

nullable!(Endpoint, Topology, DescribedTopology, TopologyDescription);
structures! {
    KeyValue {
        key: StrBytes,
        value: StrBytes,
    }
    TopicInfo {
        name: TopicName,
        /// 0 if it follows from the source topics.
        partitions: i32,
        /// 0 for the broker's default.
        replication_factor: i16,
        topic_configs: Vec<KeyValue>,
    }
    Endpoint {
        host: StrBytes,
        port: u16,
    }
    TaskOffset {
        subtopology_id: StrBytes,
        partition: i32,
        offset: i64,
    }
    TaskIds {
        subtopology_id: StrBytes,
        partitions: Vec<i32>,
    }
}

message!(key 88, StreamsGroupHeartbeatRequest => StreamsGroupHeartbeatResponse, 0..=1);
structures! {
    StreamsGroupHeartbeatRequest {
        group_id: GroupId,
        member_id: StrBytes,
        member_epoch: i32,
        endpoint_information_epoch: i32,
        instance_id: Option<StrBytes>,
        rack_id: Option<StrBytes>,
        rebalance_timeout_ms: i32 = -1,
        topology: Option<Topology>,
        active_tasks: Option<Vec<TaskIds>>,
        standby_tasks: Option<Vec<TaskIds>>,
        warmup_tasks: Option<Vec<TaskIds>>,
        process_id: Option<StrBytes>,
        user_endpoint: Option<Endpoint>,
        client_tags: Option<Vec<KeyValue>>,
        task_offsets: Option<Vec<TaskOffset>>,
        task_end_offsets: Option<Vec<TaskOffset>>,
        shutdown_application: bool,
    }
    Topology {
        epoch: i32,
        subtopologies: Vec<Subtopology>,
    }
    Subtopology {
        subtopology_id: StrBytes,
        source_topics: Vec<TopicName>,
        source_topic_regex: Vec<StrBytes>,
        state_changelog_topics: Vec<TopicInfo>,
        repartition_sink_topics: Vec<TopicName>,
        repartition_source_topics: Vec<TopicInfo>,
        copartition_groups: Vec<CopartitionGroup>,
    }
    CopartitionGroup {
        source_topics: Vec<i16>,
        source_topic_regex: Vec<i16>,
        repartition_source_topics: Vec<i16>,
    }
    StreamsGroupHeartbeatResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
        member_id: StrBytes,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        acceptable_recovery_lag_legacy [0]: i32,
        task_offset_interval_ms: i32,
        acceptable_recovery_lag [1..]: i64 = -1,
        status: Option<Vec<Status>> = Some(Vec::new()),
        active_tasks: Option<Vec<TaskIds>>,
        standby_tasks: Option<Vec<TaskIds>>,
        warmup_tasks: Option<Vec<TaskIds>>,
        topology_description_required [1..]: bool,
        endpoint_information_epoch: i32,
        partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>>,
    }
    Status {
        status_code: i8,
        status_detail: StrBytes,
    }
    EndpointToPartitions {
        user_endpoint: Endpoint,
        active_partitions: Vec<TopicPartition>,
        standby_partitions: Vec<TopicPartition>,
    }
    TopicPartition {
        topic: TopicName,
        partitions: Vec<i32>,
    }
}

message!(key 89, StreamsGroupDescribeRequest => StreamsGroupDescribeResponse, 0..=1);
structures! {
    StreamsGroupDescribeRequest {
        group_ids: Vec<GroupId>,
        include_authorized_operations: bool,
        include_topology_description [1..]: bool,
    }
    StreamsGroupDescribeResponse {
        throttle_time_ms: i32,
        groups: Vec<DescribedGroup>,
    }
    DescribedGroup {
        error_code: i16,
        error_message: Option<StrBytes>,
        group_id: GroupId,
        group_state: StrBytes,
        group_epoch: i32,
        assignment_epoch: i32,
        topology: Option<DescribedTopology>,
        members: Vec<Member>,
        authorized_operations: i32 = i32::MIN,
        topology_description [1..]: Option<TopologyDescription>,
        topology_description_status [1..]: i8,
        assignor_name [1..]: Option<StrBytes>,
    }
    DescribedTopology {
        epoch: i32,
        subtopologies: Option<Vec<DescribedSubtopology>>,
    }
    DescribedSubtopology {
        subtopology_id: StrBytes,
        source_topics: Vec<TopicName>,
        repartition_sink_topics: Vec<TopicName>,
        state_changelog_topics: Vec<TopicInfo>,
        repartition_source_topics: Vec<TopicInfo>,
    }
    Member {
        member_id: StrBytes,
        member_epoch: i32,
        instance_id: Option<StrBytes>,
        rack_id: Option<StrBytes>,
        client_id: StrBytes,
        client_host: StrBytes,
        topology_epoch: i32,
        process_id: StrBytes,
        user_endpoint: Option<Endpoint>,
        client_tags: Vec<KeyValue>,
        task_offsets: Vec<TaskOffset>,
        task_end_offsets: Vec<TaskOffset>,
        assignment: Assignment,
        target_assignment: Assignment,
        is_classic: bool,
    }
    Assignment {
        active_tasks: Vec<TaskIds>,
        standby_tasks: Vec<TaskIds>,
        warmup_tasks: Vec<TaskIds>,
    }
    TopologyDescription {
        subtopologies: Vec<SubtopologyDescription>,
        global_stores: Vec<GlobalStore>,
    }
    SubtopologyDescription {
        subtopology_id: StrBytes,
        nodes: Vec<Node>,
    }
    GlobalStore {
        source: Node,
        processor: Node,
    }
    Node {
        name: StrBytes,
        node_type: i8,
        source_topics: Vec<TopicName>,
        sink_topic: Option<StrBytes>,
        stores: Vec<StrBytes>,
        successors: Vec<StrBytes>,
    }
}

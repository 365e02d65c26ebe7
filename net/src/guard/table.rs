//! The skeletons of all request APIs that Ringlog serves, by ascending key.
//!
//! Fields stand in the order and under the names of Kafka's schemas
//! (`clients/src/main/resources/common/message/*Request.json`), in which null is allowed from the same versions.
//! Versions end where those of their decoders end; a test holds both together. Adding an API is one entry here and
//! one generator in the property tests, which fail without it.

mod groups;
mod streams;
mod transactions;

use super::schema::{
    Api, Field, NEVER, bool, bytes, f64, i8, i8s, i16, i32, i32s, i64, str, strs, structs, structure, uuid,
};

/// Memory for requests that name all there is of something: 100,000 topics with a partition each, or far more
/// partitions, or as many groups, or 30 settings of each of 5,000 topics.
const LARGE: u32 = 16 << 20;
/// Memory for requests about one group, and for others that name less.
const MEDIUM: u32 = 2 << 20;
/// Memory for requests without arrays, or with very short ones.
const SMALL: u32 = 16 << 10;

/// Topics in a request, and elements of what comes one a topic.
const TOPICS_MAX: u32 = 100_000;
/// Partitions of one topic in a request.
const PARTITIONS_MAX: u32 = 100_000;
/// Groups in a request.
const GROUPS_MAX: u32 = 100_000;
/// Groups that are deleted in one request: each writes a batch of its own.
const DELETED_GROUPS_MAX: u32 = 10_000;
/// Members of one group.
const MEMBERS_MAX: u32 = 10_000;
/// Assignors that a group member offers.
const PROTOCOLS_MAX: u32 = 100;
/// ACLs, or filters of them, in a request.
const ACLS_MAX: u32 = 100_000;
/// Quota entities, or SCRAM users, in a request.
const ENTITIES_MAX: u32 = 10_000;
/// Parts of one quota entity or filter, and quotas of one entity.
const QUOTA_PARTS_MAX: u32 = 100;
/// Data folders of one broker.
const DIRS_MAX: u32 = 1_000;
/// Brokers named as replicas of one partition.
const REPLICAS_MAX: u32 = 1_000;
/// Topics or brokers whose configuration is changed in one request.
const RESOURCES_MAX: u32 = 10_000;
/// Configuration keys of one resource.
const CONFIGS_MAX: u32 = 1_000;
/// Features in one request.
const FEATURES_MAX: u32 = 100;
/// Topics and partitions of a request that can name but one of each.
const QUORUMS_MAX: u32 = 10;
/// Listeners of one broker.
const LISTENERS_MAX: u32 = 20;
/// Group states, group types or kinds of resources to filter by.
const FILTERS_MAX: u32 = 100;

/// The skeletons, by ascending API key.
pub(super) static APIS: [Api; 67] = [
    api(0, "Produce", 3..=13, 9, LARGE, PRODUCE),
    api(1, "Fetch", 4..=18, 12, LARGE, FETCH),
    api(2, "ListOffsets", 1..=11, 6, LARGE, LIST_OFFSETS),
    api(3, "Metadata", 0..=13, 9, LARGE, METADATA),
    api(8, "OffsetCommit", 2..=10, 8, LARGE, OFFSET_COMMIT),
    api(9, "OffsetFetch", 1..=10, 6, LARGE, OFFSET_FETCH),
    api(10, "FindCoordinator", 0..=6, 3, LARGE, FIND_COORDINATOR),
    api(11, "JoinGroup", 0..=9, 6, SMALL, JOIN_GROUP),
    api(12, "Heartbeat", 0..=4, 4, SMALL, HEARTBEAT),
    api(13, "LeaveGroup", 0..=5, 4, MEDIUM, LEAVE_GROUP),
    api(14, "SyncGroup", 0..=5, 4, MEDIUM, SYNC_GROUP),
    api(15, "DescribeGroups", 0..=6, 5, LARGE, DESCRIBE_GROUPS),
    api(16, "ListGroups", 0..=5, 3, SMALL, LIST_GROUPS),
    api(17, "SaslHandshake", 0..=1, NEVER, SMALL, SASL_HANDSHAKE),
    api(18, "ApiVersions", 0..=5, 3, SMALL, API_VERSIONS),
    api(19, "CreateTopics", 2..=7, 5, LARGE, CREATE_TOPICS),
    api(20, "DeleteTopics", 1..=6, 4, LARGE, DELETE_TOPICS),
    api(21, "DeleteRecords", 0..=2, 2, LARGE, DELETE_RECORDS),
    api(22, "InitProducerId", 0..=5, 2, SMALL, INIT_PRODUCER_ID),
    api(23, "OffsetForLeaderEpoch", 2..=4, 4, LARGE, OFFSET_FOR_LEADER_EPOCH),
    api(24, "AddPartitionsToTxn", 0..=3, 3, MEDIUM, transactions::ADD_PARTITIONS),
    api(25, "AddOffsetsToTxn", 0..=4, 3, SMALL, transactions::ADD_OFFSETS),
    api(26, "EndTxn", 0..=5, 3, SMALL, transactions::END),
    api(27, "WriteTxnMarkers", 1..=2, 1, MEDIUM, transactions::WRITE_MARKERS),
    api(28, "TxnOffsetCommit", 0..=6, 3, LARGE, transactions::OFFSET_COMMIT),
    api(29, "DescribeAcls", 1..=3, 2, SMALL, ACL_FILTER),
    api(30, "CreateAcls", 1..=3, 2, LARGE, CREATE_ACLS),
    api(31, "DeleteAcls", 1..=3, 2, LARGE, DELETE_ACLS),
    api(32, "DescribeConfigs", 1..=4, 4, LARGE, DESCRIBE_CONFIGS),
    api(33, "AlterConfigs", 0..=2, 2, LARGE, ALTER_CONFIGS),
    api(34, "AlterReplicaLogDirs", 1..=2, 2, LARGE, ALTER_REPLICA_LOG_DIRS),
    api(35, "DescribeLogDirs", 1..=5, 2, LARGE, DESCRIBE_LOG_DIRS),
    api(36, "SaslAuthenticate", 0..=2, 2, SMALL, SASL_AUTHENTICATE),
    api(37, "CreatePartitions", 0..=3, 2, LARGE, CREATE_PARTITIONS),
    api(42, "DeleteGroups", 0..=3, 2, MEDIUM, DELETE_GROUPS),
    api(43, "ElectLeaders", 0..=2, 2, LARGE, ELECT_LEADERS),
    api(44, "IncrementalAlterConfigs", 0..=1, 1, LARGE, INCREMENTAL_ALTER_CONFIGS),
    api(45, "AlterPartitionReassignments", 0..=1, 0, LARGE, ALTER_REASSIGNMENTS),
    api(46, "ListPartitionReassignments", 0..=0, 0, LARGE, LIST_REASSIGNMENTS),
    api(47, "OffsetDelete", 0..=0, NEVER, LARGE, OFFSET_DELETE),
    api(48, "DescribeClientQuotas", 0..=1, 1, SMALL, DESCRIBE_CLIENT_QUOTAS),
    api(49, "AlterClientQuotas", 0..=1, 1, LARGE, ALTER_CLIENT_QUOTAS),
    api(50, "DescribeUserScramCredentials", 0..=0, 0, MEDIUM, DESCRIBE_CREDENTIALS),
    api(51, "AlterUserScramCredentials", 0..=0, 0, LARGE, ALTER_CREDENTIALS),
    api(55, "DescribeQuorum", 0..=2, 0, SMALL, DESCRIBE_QUORUM),
    api(57, "UpdateFeatures", 0..=2, 0, MEDIUM, UPDATE_FEATURES),
    api(60, "DescribeCluster", 0..=2, 0, SMALL, DESCRIBE_CLUSTER),
    api(61, "DescribeProducers", 0..=0, 0, LARGE, DESCRIBE_PRODUCERS),
    api(64, "UnregisterBroker", 0..=0, 0, SMALL, UNREGISTER_BROKER),
    api(65, "DescribeTransactions", 0..=0, 0, LARGE, transactions::DESCRIBE),
    api(66, "ListTransactions", 0..=2, 0, MEDIUM, transactions::LIST),
    api(68, "ConsumerGroupHeartbeat", 0..=1, 0, LARGE, groups::CONSUMER_HEARTBEAT),
    api(69, "ConsumerGroupDescribe", 0..=1, 0, LARGE, groups::DESCRIBE),
    api(74, "ListConfigResources", 0..=1, 0, SMALL, LIST_CONFIG_RESOURCES),
    api(75, "DescribeTopicPartitions", 0..=0, 0, LARGE, DESCRIBE_TOPIC_PARTITIONS),
    api(76, "ShareGroupHeartbeat", 1..=1, 0, LARGE, groups::SHARE_HEARTBEAT),
    api(77, "ShareGroupDescribe", 1..=1, 0, LARGE, groups::DESCRIBE),
    api(78, "ShareFetch", 1..=2, 0, LARGE, groups::SHARE_FETCH),
    api(79, "ShareAcknowledge", 1..=2, 0, LARGE, groups::SHARE_ACKNOWLEDGE),
    api(80, "AddRaftVoter", 0..=1, 0, SMALL, ADD_RAFT_VOTER),
    api(81, "RemoveRaftVoter", 0..=0, 0, SMALL, REMOVE_RAFT_VOTER),
    api(88, "StreamsGroupHeartbeat", 0..=1, 0, LARGE, streams::HEARTBEAT),
    api(89, "StreamsGroupDescribe", 0..=1, 0, LARGE, streams::DESCRIBE),
    api(90, "DescribeShareGroupOffsets", 0..=1, 0, LARGE, groups::DESCRIBE_OFFSETS),
    api(91, "AlterShareGroupOffsets", 0..=0, 0, LARGE, groups::ALTER_OFFSETS),
    api(92, "DeleteShareGroupOffsets", 0..=0, 0, LARGE, groups::DELETE_OFFSETS),
    api(94, "UnregisterController", 0..=0, 0, SMALL, UNREGISTER_CONTROLLER),
];

const fn api(
    key: i16,
    name: &'static str,
    versions: std::ops::RangeInclusive<i16>,
    flexible_since: i16,
    heap_bytes_max: u32,
    fields: &'static [Field],
) -> Api {
    let (min, max) = (*versions.start(), *versions.end());
    Api { key, name, min, max, flexible_since, heap_bytes_max, fields }
}

const PRODUCE: &[Field] = &[
    str("transactional_id").nullable(),
    i16("acks"),
    i32("timeout_ms"),
    structs("topic_data", TOPICS_MAX, PRODUCE_TOPIC),
];
const PRODUCE_TOPIC: &[Field] = &[
    str("name").until(12),
    uuid("topic_id").since(13),
    structs("partition_data", PARTITIONS_MAX, PRODUCE_PARTITION),
];
const PRODUCE_PARTITION: &[Field] = &[i32("index"), bytes("records").nullable()];

const FETCH: &[Field] = &[
    str("cluster_id").nullable().since(12).tagged(0),
    i32("replica_id").until(14),
    structure("replica_state", &[i32("replica_id"), i64("replica_epoch")]).since(15).tagged(1),
    i32("max_wait_ms"),
    i32("min_bytes"),
    i32("max_bytes"),
    i8("isolation_level"),
    i32("session_id").since(7),
    i32("session_epoch").since(7),
    structs("topics", TOPICS_MAX, FETCH_TOPIC),
    structs("forgotten_topics_data", TOPICS_MAX, FETCH_FORGOTTEN_TOPIC).since(7),
    str("rack_id").since(11),
];
const FETCH_TOPIC: &[Field] = &[
    str("topic").until(12),
    uuid("topic_id").since(13),
    structs("partitions", PARTITIONS_MAX, FETCH_PARTITION),
];
const FETCH_PARTITION: &[Field] = &[
    i32("partition"),
    i32("current_leader_epoch").since(9),
    i64("fetch_offset"),
    i32("last_fetched_epoch").since(12),
    i64("log_start_offset").since(5),
    i32("partition_max_bytes"),
    uuid("replica_directory_id").since(17).tagged(0),
    i64("high_watermark").since(18).tagged(1),
];
const FETCH_FORGOTTEN_TOPIC: &[Field] =
    &[str("topic").until(12), uuid("topic_id").since(13), i32s("partitions", PARTITIONS_MAX)];

const LIST_OFFSETS: &[Field] = &[
    i32("replica_id"),
    i8("isolation_level").since(2),
    structs("topics", TOPICS_MAX, LIST_OFFSETS_TOPIC),
    i32("timeout_ms").since(10),
];
const LIST_OFFSETS_TOPIC: &[Field] =
    &[str("name"), structs("partitions", PARTITIONS_MAX, LIST_OFFSETS_PARTITION)];
const LIST_OFFSETS_PARTITION: &[Field] =
    &[i32("partition_index"), i32("current_leader_epoch").since(4), i64("timestamp")];

const METADATA: &[Field] = &[
    structs("topics", TOPICS_MAX, METADATA_TOPIC).nullable_since(1),
    bool("allow_auto_topic_creation").since(4),
    bool("include_cluster_authorized_operations").since(8).until(10),
    bool("include_topic_authorized_operations").since(8),
];
const METADATA_TOPIC: &[Field] = &[uuid("topic_id").since(10), str("name").nullable_since(10)];

const OFFSET_COMMIT: &[Field] = &[
    str("group_id"),
    i32("generation_id_or_member_epoch"),
    str("member_id"),
    str("group_instance_id").nullable().since(7),
    i64("retention_time_ms").until(4),
    structs("topics", TOPICS_MAX, OFFSET_COMMIT_TOPIC),
];
const OFFSET_COMMIT_TOPIC: &[Field] = &[
    str("name").until(9),
    uuid("topic_id").since(10),
    structs("partitions", PARTITIONS_MAX, OFFSET_COMMIT_PARTITION),
];
const OFFSET_COMMIT_PARTITION: &[Field] = &[
    i32("partition_index"),
    i64("committed_offset"),
    i32("committed_leader_epoch").since(6),
    str("committed_metadata").nullable(),
];

const OFFSET_FETCH: &[Field] = &[
    str("group_id").until(7),
    structs("topics", TOPICS_MAX, OFFSET_FETCH_TOPIC).nullable_since(2).until(7),
    structs("groups", GROUPS_MAX, OFFSET_FETCH_GROUP).since(8),
    bool("require_stable").since(7),
];
const OFFSET_FETCH_GROUP: &[Field] = &[
    str("group_id"),
    str("member_id").nullable().since(9),
    i32("member_epoch").since(9),
    structs("topics", TOPICS_MAX, OFFSET_FETCH_TOPIC).nullable(),
];
const OFFSET_FETCH_TOPIC: &[Field] =
    &[str("name").until(9), uuid("topic_id").since(10), i32s("partition_indexes", PARTITIONS_MAX)];

const FIND_COORDINATOR: &[Field] =
    &[str("key").until(3), i8("key_type").since(1), strs("coordinator_keys", GROUPS_MAX).since(4)];

const JOIN_GROUP: &[Field] = &[
    str("group_id"),
    i32("session_timeout_ms"),
    i32("rebalance_timeout_ms").since(1),
    str("member_id"),
    str("group_instance_id").nullable().since(5),
    str("protocol_type"),
    structs("protocols", PROTOCOLS_MAX, &[str("name"), bytes("metadata")]),
    str("reason").nullable().since(8),
];

const HEARTBEAT: &[Field] =
    &[str("group_id"), i32("generation_id"), str("member_id"), str("group_instance_id").nullable().since(3)];

const LEAVE_GROUP: &[Field] = &[
    str("group_id"),
    str("member_id").until(2),
    structs("members", MEMBERS_MAX, LEAVE_GROUP_MEMBER).since(3),
];
const LEAVE_GROUP_MEMBER: &[Field] =
    &[str("member_id"), str("group_instance_id").nullable(), str("reason").nullable().since(5)];

const SYNC_GROUP: &[Field] = &[
    str("group_id"),
    i32("generation_id"),
    str("member_id"),
    str("group_instance_id").nullable().since(3),
    str("protocol_type").nullable().since(5),
    str("protocol_name").nullable().since(5),
    structs("assignments", MEMBERS_MAX, &[str("member_id"), bytes("assignment")]),
];

const DESCRIBE_GROUPS: &[Field] =
    &[strs("groups", GROUPS_MAX), bool("include_authorized_operations").since(3)];

const LIST_GROUPS: &[Field] =
    &[strs("states_filter", FILTERS_MAX).since(4), strs("types_filter", FILTERS_MAX).since(5)];

const SASL_HANDSHAKE: &[Field] = &[str("mechanism")];

const API_VERSIONS: &[Field] = &[
    str("client_software_name").since(3),
    str("client_software_version").since(3),
    str("cluster_id").nullable().since(5),
    i32("node_id").since(5),
];

const CREATE_TOPICS: &[Field] =
    &[structs("topics", TOPICS_MAX, CREATE_TOPICS_TOPIC), i32("timeout_ms"), bool("validate_only")];
const CREATE_TOPICS_TOPIC: &[Field] = &[
    str("name"),
    i32("num_partitions"),
    i16("replication_factor"),
    structs("assignments", PARTITIONS_MAX, &[i32("partition_index"), i32s("broker_ids", REPLICAS_MAX)]),
    structs("configs", CONFIGS_MAX, &[str("name"), str("value").nullable()]),
];

const DELETE_TOPICS: &[Field] = &[
    structs("topics", TOPICS_MAX, &[str("name").nullable(), uuid("topic_id")]).since(6),
    strs("topic_names", TOPICS_MAX).until(5),
    i32("timeout_ms"),
];

const DELETE_RECORDS: &[Field] = &[structs("topics", TOPICS_MAX, DELETE_RECORDS_TOPIC), i32("timeout_ms")];
const DELETE_RECORDS_TOPIC: &[Field] =
    &[str("name"), structs("partitions", PARTITIONS_MAX, &[i32("partition_index"), i64("offset")])];

const INIT_PRODUCER_ID: &[Field] = &[
    str("transactional_id").nullable(),
    i32("transaction_timeout_ms"),
    i64("producer_id").since(3),
    i16("producer_epoch").since(3),
];

const OFFSET_FOR_LEADER_EPOCH: &[Field] =
    &[i32("replica_id").since(3), structs("topics", TOPICS_MAX, OFFSET_FOR_LEADER_EPOCH_TOPIC)];
const OFFSET_FOR_LEADER_EPOCH_TOPIC: &[Field] =
    &[str("topic"), structs("partitions", PARTITIONS_MAX, OFFSET_FOR_LEADER_EPOCH_PARTITION)];
const OFFSET_FOR_LEADER_EPOCH_PARTITION: &[Field] =
    &[i32("partition"), i32("current_leader_epoch"), i32("leader_epoch")];

/// All that DescribeAcls says, and what DeleteAcls says several times.
const ACL_FILTER: &[Field] = &[
    i8("resource_type_filter"),
    str("resource_name_filter").nullable(),
    i8("pattern_type_filter"),
    str("principal_filter").nullable(),
    str("host_filter").nullable(),
    i8("operation"),
    i8("permission_type"),
];

const CREATE_ACLS: &[Field] = &[structs("creations", ACLS_MAX, CREATE_ACLS_CREATION)];
const CREATE_ACLS_CREATION: &[Field] = &[
    i8("resource_type"),
    str("resource_name"),
    i8("resource_pattern_type"),
    str("principal"),
    str("host"),
    i8("operation"),
    i8("permission_type"),
];

const DELETE_ACLS: &[Field] = &[structs("filters", ACLS_MAX, ACL_FILTER)];

const DESCRIBE_CONFIGS: &[Field] = &[
    structs("resources", TOPICS_MAX, DESCRIBE_CONFIGS_RESOURCE),
    bool("include_synonyms"),
    bool("include_documentation").since(3),
];
const DESCRIBE_CONFIGS_RESOURCE: &[Field] =
    &[i8("resource_type"), str("resource_name"), strs("configuration_keys", CONFIGS_MAX).nullable()];

const ALTER_CONFIGS: &[Field] =
    &[structs("resources", RESOURCES_MAX, ALTER_CONFIGS_RESOURCE), bool("validate_only")];
const ALTER_CONFIGS_RESOURCE: &[Field] = &[
    i8("resource_type"),
    str("resource_name"),
    structs("configs", CONFIGS_MAX, &[str("name"), str("value").nullable()]),
];

const ALTER_REPLICA_LOG_DIRS: &[Field] = &[structs("dirs", DIRS_MAX, ALTER_REPLICA_LOG_DIRS_DIR)];
const ALTER_REPLICA_LOG_DIRS_DIR: &[Field] =
    &[str("path"), structs("topics", TOPICS_MAX, &[str("name"), i32s("partitions", PARTITIONS_MAX)])];

const DESCRIBE_LOG_DIRS: &[Field] =
    &[structs("topics", TOPICS_MAX, &[str("topic"), i32s("partitions", PARTITIONS_MAX)]).nullable()];

const SASL_AUTHENTICATE: &[Field] = &[bytes("auth_bytes")];

const CREATE_PARTITIONS: &[Field] =
    &[structs("topics", TOPICS_MAX, CREATE_PARTITIONS_TOPIC), i32("timeout_ms"), bool("validate_only")];
const CREATE_PARTITIONS_TOPIC: &[Field] = &[
    str("name"),
    i32("count"),
    structs("assignments", PARTITIONS_MAX, &[i32s("broker_ids", REPLICAS_MAX)]).nullable(),
];

const DELETE_GROUPS: &[Field] = &[strs("groups_names", DELETED_GROUPS_MAX)];

const ELECT_LEADERS: &[Field] = &[
    i8("election_type").since(1),
    structs("topic_partitions", TOPICS_MAX, ELECT_LEADERS_TOPIC).nullable(),
    i32("timeout_ms"),
];
const ELECT_LEADERS_TOPIC: &[Field] = &[str("topic"), i32s("partitions", PARTITIONS_MAX)];

const INCREMENTAL_ALTER_CONFIGS: &[Field] =
    &[structs("resources", RESOURCES_MAX, INCREMENTAL_ALTER_CONFIGS_RESOURCE), bool("validate_only")];
const INCREMENTAL_ALTER_CONFIGS_RESOURCE: &[Field] = &[
    i8("resource_type"),
    str("resource_name"),
    structs("configs", CONFIGS_MAX, &[str("name"), i8("config_operation"), str("value").nullable()]),
];

const ALTER_REASSIGNMENTS: &[Field] = &[
    i32("timeout_ms"),
    bool("allow_replication_factor_change").since(1),
    structs("topics", TOPICS_MAX, ALTER_REASSIGNMENTS_TOPIC),
];
const ALTER_REASSIGNMENTS_TOPIC: &[Field] = &[
    str("name"),
    structs(
        "partitions",
        PARTITIONS_MAX,
        &[i32("partition_index"), i32s("replicas", REPLICAS_MAX).nullable()],
    ),
];

const LIST_REASSIGNMENTS: &[Field] = &[
    i32("timeout_ms"),
    structs("topics", TOPICS_MAX, &[str("name"), i32s("partition_indexes", PARTITIONS_MAX)]).nullable(),
];

const OFFSET_DELETE: &[Field] = &[str("group_id"), structs("topics", TOPICS_MAX, OFFSET_DELETE_TOPIC)];
const OFFSET_DELETE_TOPIC: &[Field] =
    &[str("name"), structs("partitions", PARTITIONS_MAX, &[i32("partition_index")])];

const DESCRIBE_CLIENT_QUOTAS: &[Field] = &[
    structs("components", QUOTA_PARTS_MAX, &[str("entity_type"), i8("match_type"), str("match").nullable()]),
    bool("strict"),
];

const ALTER_CLIENT_QUOTAS: &[Field] =
    &[structs("entries", ENTITIES_MAX, ALTER_CLIENT_QUOTAS_ENTRY), bool("validate_only")];
const ALTER_CLIENT_QUOTAS_ENTRY: &[Field] = &[
    structs("entity", QUOTA_PARTS_MAX, &[str("entity_type"), str("entity_name").nullable()]),
    structs("ops", QUOTA_PARTS_MAX, &[str("key"), f64("value"), bool("remove")]),
];

const DESCRIBE_CREDENTIALS: &[Field] = &[structs("users", ENTITIES_MAX, &[str("name")]).nullable()];

const ALTER_CREDENTIALS: &[Field] = &[
    structs("deletions", ENTITIES_MAX, &[str("name"), i8("mechanism")]),
    structs("upsertions", ENTITIES_MAX, ALTER_CREDENTIALS_UPSERTION),
];
const ALTER_CREDENTIALS_UPSERTION: &[Field] =
    &[str("name"), i8("mechanism"), i32("iterations"), bytes("salt"), bytes("salted_password")];

const DESCRIBE_QUORUM: &[Field] = &[structs("topics", QUORUMS_MAX, DESCRIBE_QUORUM_TOPIC)];
const DESCRIBE_QUORUM_TOPIC: &[Field] =
    &[str("topic_name"), structs("partitions", QUORUMS_MAX, &[i32("partition_index")])];

const UPDATE_FEATURES: &[Field] = &[
    i32("timeout_ms"),
    structs("feature_updates", FEATURES_MAX, UPDATE_FEATURES_FEATURE),
    bool("validate_only").since(1),
];
const UPDATE_FEATURES_FEATURE: &[Field] = &[
    str("feature"),
    i16("max_version_level"),
    bool("allow_downgrade").until(0),
    i8("upgrade_type").since(1),
];

const DESCRIBE_CLUSTER: &[Field] = &[
    bool("include_cluster_authorized_operations"),
    i8("endpoint_type").since(1),
    bool("include_fenced_brokers").since(2),
];

const DESCRIBE_PRODUCERS: &[Field] =
    &[structs("topics", TOPICS_MAX, &[str("name"), i32s("partition_indexes", PARTITIONS_MAX)])];

const UNREGISTER_BROKER: &[Field] = &[i32("broker_id")];
const UNREGISTER_CONTROLLER: &[Field] = &[i32("controller_id")];

const LIST_CONFIG_RESOURCES: &[Field] = &[i8s("resource_types", FILTERS_MAX).since(1)];

const DESCRIBE_TOPIC_PARTITIONS: &[Field] = &[
    structs("topics", TOPICS_MAX, &[str("name")]),
    i32("response_partition_limit"),
    structure("cursor", &[str("topic_name"), i32("partition_index")]).nullable(),
];

const ADD_RAFT_VOTER: &[Field] = &[
    str("cluster_id").nullable(),
    i32("timeout_ms"),
    i32("voter_id"),
    uuid("voter_directory_id"),
    structs("listeners", LISTENERS_MAX, &[str("name"), str("host"), i16("port")]),
    bool("ack_when_committed").since(1),
];

const REMOVE_RAFT_VOTER: &[Field] =
    &[str("cluster_id").nullable(), i32("voter_id"), uuid("voter_directory_id")];

//! The skeletons of the requests about streams groups (KIP-1071). The coordinator has lower limits, which it can explain
//! to the client.

use super::{CONFIGS_MAX, GROUPS_MAX, PARTITIONS_MAX, TOPICS_MAX};
use crate::guard::schema::{Field, bool, i16, i16s, i32, i32s, i64, str, strs, structs, structure};

pub(super) const HEARTBEAT: &[Field] = &[
    str("group_id"),
    str("member_id"),
    i32("member_epoch"),
    i32("endpoint_information_epoch"),
    str("instance_id").nullable(),
    str("rack_id").nullable(),
    i32("rebalance_timeout_ms"),
    structure("topology", &[i32("epoch"), structs("subtopologies", TOPICS_MAX, SUBTOPOLOGY)]).nullable(),
    structs("active_tasks", TOPICS_MAX, TASK_IDS).nullable(),
    structs("standby_tasks", TOPICS_MAX, TASK_IDS).nullable(),
    structs("warmup_tasks", TOPICS_MAX, TASK_IDS).nullable(),
    str("process_id").nullable(),
    structure("user_endpoint", &[str("host"), i16("port")]).nullable(),
    structs("client_tags", CONFIGS_MAX, KEY_VALUE).nullable(),
    structs("task_offsets", PARTITIONS_MAX, TASK_OFFSET).nullable(),
    structs("task_end_offsets", PARTITIONS_MAX, TASK_OFFSET).nullable(),
    bool("shutdown_application"),
];
const SUBTOPOLOGY: &[Field] = &[
    str("subtopology_id"),
    strs("source_topics", TOPICS_MAX),
    strs("source_topic_regex", TOPICS_MAX),
    structs("state_changelog_topics", TOPICS_MAX, TOPIC),
    strs("repartition_sink_topics", TOPICS_MAX),
    structs("repartition_source_topics", TOPICS_MAX, TOPIC),
    structs("copartition_groups", TOPICS_MAX, COPARTITION_GROUP),
];
const TOPIC: &[Field] = &[
    str("name"),
    i32("partitions"),
    i16("replication_factor"),
    structs("topic_configs", CONFIGS_MAX, KEY_VALUE),
];
const COPARTITION_GROUP: &[Field] = &[
    i16s("source_topics", TOPICS_MAX),
    i16s("source_topic_regex", TOPICS_MAX),
    i16s("repartition_source_topics", TOPICS_MAX),
];
const KEY_VALUE: &[Field] = &[str("key"), str("value")];
const TASK_IDS: &[Field] = &[str("subtopology_id"), i32s("partitions", PARTITIONS_MAX)];
const TASK_OFFSET: &[Field] = &[str("subtopology_id"), i32("partition"), i64("offset")];

pub(super) const DESCRIBE: &[Field] = &[
    strs("group_ids", GROUPS_MAX),
    bool("include_authorized_operations"),
    bool("include_topology_description").since(1),
];

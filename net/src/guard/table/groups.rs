//! The skeletons of the requests about consumer groups (KIP-848) and share groups (KIP-932).

use super::{GROUPS_MAX, PARTITIONS_MAX, TOPICS_MAX};
use crate::guard::schema::{Field, bool, i8, i8s, i32, i32s, i64, str, strs, structs, uuid};

/// Acknowledgement batches of one partition.
const ACKNOWLEDGEMENTS_MAX: u32 = 100_000;
/// Offsets of an acknowledgement batch that has a type for each offset.
const ACKNOWLEDGE_TYPES_MAX: u32 = 1_000_000;

const TOPIC_PARTITIONS: &[Field] = &[uuid("topic_id"), i32s("partitions", PARTITIONS_MAX)];

pub(super) const CONSUMER_HEARTBEAT: &[Field] = &[
    str("group_id"),
    str("member_id"),
    i32("member_epoch"),
    str("instance_id").nullable(),
    str("rack_id").nullable(),
    i32("rebalance_timeout_ms"),
    strs("subscribed_topic_names", TOPICS_MAX).nullable(),
    str("subscribed_topic_regex").nullable().since(1),
    str("server_assignor").nullable(),
    structs("topic_partitions", TOPICS_MAX, TOPIC_PARTITIONS).nullable(),
];

pub(super) const SHARE_HEARTBEAT: &[Field] = &[
    str("group_id"),
    str("member_id"),
    i32("member_epoch"),
    str("rack_id").nullable(),
    strs("subscribed_topic_names", TOPICS_MAX).nullable(),
];

pub(super) const DESCRIBE: &[Field] = &[strs("group_ids", GROUPS_MAX), bool("include_authorized_operations")];

pub(super) const SHARE_FETCH: &[Field] = &[
    str("group_id").nullable(),
    str("member_id").nullable(),
    i32("share_session_epoch"),
    i32("max_wait_ms"),
    i32("min_bytes"),
    i32("max_bytes"),
    i32("max_records"),
    i32("batch_size"),
    i8("share_acquire_mode").since(2),
    bool("is_renew_ack").since(2),
    structs("topics", TOPICS_MAX, SHARE_TOPIC),
    structs("forgotten_topics_data", TOPICS_MAX, TOPIC_PARTITIONS),
];

pub(super) const SHARE_ACKNOWLEDGE: &[Field] = &[
    str("group_id").nullable(),
    str("member_id").nullable(),
    i32("share_session_epoch"),
    bool("is_renew_ack").since(2),
    structs("topics", TOPICS_MAX, SHARE_TOPIC),
];
const SHARE_TOPIC: &[Field] = &[uuid("topic_id"), structs("partitions", PARTITIONS_MAX, SHARE_PARTITION)];
const SHARE_PARTITION: &[Field] =
    &[i32("partition_index"), structs("acknowledgement_batches", ACKNOWLEDGEMENTS_MAX, ACKNOWLEDGEMENT)];
const ACKNOWLEDGEMENT: &[Field] =
    &[i64("first_offset"), i64("last_offset"), i8s("acknowledge_types", ACKNOWLEDGE_TYPES_MAX)];

pub(super) const DESCRIBE_OFFSETS: &[Field] = &[structs("groups", GROUPS_MAX, DESCRIBE_OFFSETS_GROUP)];
const DESCRIBE_OFFSETS_GROUP: &[Field] = &[
    str("group_id"),
    structs("topics", TOPICS_MAX, &[str("topic_name"), i32s("partitions", PARTITIONS_MAX)]).nullable(),
];

pub(super) const ALTER_OFFSETS: &[Field] =
    &[str("group_id"), structs("topics", TOPICS_MAX, ALTER_OFFSETS_TOPIC)];
const ALTER_OFFSETS_TOPIC: &[Field] = &[
    str("topic_name"),
    structs("partitions", PARTITIONS_MAX, &[i32("partition_index"), i64("start_offset")]),
];

pub(super) const DELETE_OFFSETS: &[Field] =
    &[str("group_id"), structs("topics", TOPICS_MAX, &[str("topic_name")])];

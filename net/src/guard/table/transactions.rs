//! The skeletons of the requests about transactions.

use super::{FILTERS_MAX, PARTITIONS_MAX, TOPICS_MAX};
use crate::guard::schema::{Field, bool, i8, i16, i32, i32s, i64, i64s, str, strs, structs, uuid};

/// Transactional ids, or producer ids, in a request.
const IDS_MAX: u32 = 100_000;

pub(super) const ADD_PARTITIONS: &[Field] = &[
    str("transactional_id"),
    i64("producer_id"),
    i16("producer_epoch"),
    structs("topics", TOPICS_MAX, &[str("name"), i32s("partitions", PARTITIONS_MAX)]),
];

pub(super) const ADD_OFFSETS: &[Field] =
    &[str("transactional_id"), i64("producer_id"), i16("producer_epoch"), str("group_id")];

pub(super) const END: &[Field] =
    &[str("transactional_id"), i64("producer_id"), i16("producer_epoch"), bool("committed")];

pub(super) const WRITE_MARKERS: &[Field] = &[structs("markers", IDS_MAX, MARKER)];
const MARKER: &[Field] = &[
    i64("producer_id"),
    i16("producer_epoch"),
    bool("transaction_result"),
    structs("topics", TOPICS_MAX, &[str("name"), i32s("partition_indexes", PARTITIONS_MAX)]),
    i32("coordinator_epoch"),
    i8("transaction_version").since(2),
];

pub(super) const OFFSET_COMMIT: &[Field] = &[
    str("transactional_id"),
    str("group_id"),
    i64("producer_id"),
    i16("producer_epoch"),
    i32("generation_id").since(3),
    str("member_id").since(3),
    str("group_instance_id").nullable().since(3),
    structs("topics", TOPICS_MAX, OFFSET_TOPIC),
];
const OFFSET_TOPIC: &[Field] =
    &[str("name").until(5), uuid("topic_id").since(6), structs("partitions", PARTITIONS_MAX, OFFSET)];
const OFFSET: &[Field] = &[
    i32("partition_index"),
    i64("committed_offset"),
    i32("committed_leader_epoch").since(2),
    str("committed_metadata").nullable(),
];

pub(super) const DESCRIBE: &[Field] = &[strs("transactional_ids", IDS_MAX)];

pub(super) const LIST: &[Field] = &[
    strs("state_filters", FILTERS_MAX),
    i64s("producer_id_filters", IDS_MAX),
    i64("duration_filter").since(1),
    str("transactional_id_pattern").nullable().since(2),
];

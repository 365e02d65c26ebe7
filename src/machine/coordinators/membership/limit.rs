//! The limits of consumer, share and streams groups, and their log messages.

pub(super) use crate::coordinators::group::limit::{GROUPS, IN_FLIGHT_BYTES, MEMBER_BYTES};
pub(super) use crate::coordinators::group::settings::{
    APPEND_BYTES_MAX, GROUPS_MAX, MEMBERS_STAY_TIMES, RECORD_STRING_BYTES_MAX,
};

pub(super) const CONSUMER_GROUP_SIZE: &str = "group.consumer.max.size: raise it, or use fewer members.";
pub(super) const SHARE_GROUP_SIZE: &str = "group.share.max.size: raise it, or use fewer members.";
pub(super) const STREAMS_GROUP_SIZE: &str = "group.streams.max.size: raise it, or use fewer stream threads.";

/// The size of a topology. It bounds the time that the shard needs for a layout.
pub(super) const SUBTOPOLOGIES_MAX: usize = 1_000;
pub(super) const TOPOLOGY_TOPICS_MAX: usize = 10_000;
pub(super) const TOPOLOGY_BYTES_MAX: usize = 4 << 20;
/// The partitions that a topology reads, and so also its tasks.
pub(super) const TOPOLOGY_PARTITIONS_MAX: usize = 100_000;
/// An id must fit the key of a task. Kafka Streams uses decimal numbers.
pub(super) const SUBTOPOLOGY_ID_BYTES_MAX: usize = 15;

/// The size of one member's topic names and classic protocols, or of the names that one pattern matches.
pub(super) const SUBSCRIPTION_BYTES_MAX: usize = 8 << 20;
pub(super) const SUBSCRIPTION_BYTES: &str = "size of one subscription (8 MiB): subscribe to fewer topics.";

/// The partitions in one member's target. Further ones stay unassigned.
pub(super) const MEMBER_PARTITIONS_MAX: usize = 250_000;
pub(super) const MEMBER_PARTITIONS: &str = "partitions of one member (250,000): add members to the group.";
/// The size of a partition in a member's two assignment records, if it is the only one of its topic.
const PARTITION_BYTES_MAX: usize = 22 + 29;

/// The patterns that one coordinator resolves at a time, and the heartbeats that wait for each. Further ones retry.
pub(super) const RESOLUTIONS_MAX: usize = 256;
pub(super) const HEARTBEATS_PER_RESOLUTION_MAX: usize = 64;
pub(super) const RESOLUTIONS: &str =
    "new subscription patterns that wait for a worker thread: clients retry.";

pub(super) const MIGRATION_BYTES: &str =
    "size of a classic group that converts online (32 MiB): stop all members before changing group.protocol.";

/// The uncommitted records and the replies that wait for them. Both grow only while replication is stuck.
pub(super) const IN_FLIGHT_BYTES_MAX: usize = 32 << 20;
pub(super) const WAITING_REPLIES_MAX: usize = 100_000;

// All records of one heartbeat fit a batch.
const _: () =
    assert!(TOPOLOGY_BYTES_MAX <= SUBSCRIPTION_BYTES_MAX && TOPOLOGY_PARTITIONS_MAX <= MEMBER_PARTITIONS_MAX);
const _: () = assert!(
    2 * SUBSCRIPTION_BYTES_MAX + MEMBER_PARTITIONS_MAX * PARTITION_BYTES_MAX + 64 * RECORD_STRING_BYTES_MAX
        <= APPEND_BYTES_MAX
);

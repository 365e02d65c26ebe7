//! What a coordinator is configured with, and the limits on what it holds.

use crate::base::limits::ORDINARY_BATCH_BYTES_MAX;

/// Longest string that a record of `__consumer_offsets` can hold: their strings carry a 16-bit length.
pub(crate) const RECORD_STRING_BYTES_MAX: usize = i16::MAX as usize;
/// Longest client id, instance id or protocol name of a member, so that the member id made from it (which adds
/// a dash and a UUID) still fits a record.
pub(super) const MEMBER_STRING_BYTES_MAX: usize = RECORD_STRING_BYTES_MAX - 64;
/// Member ids that one group has handed out and not seen again yet (KIP-394). Beyond it, new members are told
/// that the group is full.
pub(super) const PENDING_MEMBERS_MAX: usize = 100_000;
/// Groups of one coordinator. Beyond it, a request that would create one is told to try again.
pub(crate) const GROUPS_MAX: usize = 1_000_000;
/// Tombstones in one append when offsets expire or topics are deleted, so that a batch stays far below
/// `max.message.bytes`.
pub(super) const TOMBSTONES_PER_APPEND_MAX: usize = 500;
/// Times the memory of members at which new ones are refused, at which those are that were there.
pub(crate) const MEMBERS_STAY_TIMES: usize = 4;
/// Groups looked at in one go when offsets expire; the rest follows at the next tick.
pub(super) const EXPIRY_GROUPS_PER_TICK: usize = 256;

/// Bytes of records in one append, so that they fit a batch. An OffsetCommit that would need more is refused.
pub(crate) const APPEND_BYTES_MAX: usize = ORDINARY_BATCH_BYTES_MAX as usize - 4096;
/// Bytes that an offset's record takes in a batch besides group, topic and metadata, at most.
pub(super) const OFFSET_RECORD_BYTES: usize = 80;

const _: () = assert!(MEMBER_STRING_BYTES_MAX + 1 + 36 <= RECORD_STRING_BYTES_MAX);
const _: () = assert!(
    TOMBSTONES_PER_APPEND_MAX * (OFFSET_RECORD_BYTES + 2 * RECORD_STRING_BYTES_MAX) <= APPEND_BYTES_MAX
);

/// The coordinator's options. Each is named as Kafka names it, with dots for underscores, in its doc.
#[derive(Clone, Debug)]
pub struct GroupSettings {
    /// `group.min.session.timeout.ms`: shortest session timeout that a member may ask for.
    pub min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`: longest session timeout that a member may ask for.
    pub max_session_timeout_ms: i32,
    /// `group.max.size`: members of one group.
    pub max_size: usize,
    /// Bytes that the members of all groups take in memory, about (Kafka: no limit). Beyond it nobody joins who was not
    /// there; beyond four times that nobody says or is assigned more than before.
    pub member_bytes_max: usize,
    /// Bytes that appends in flight take in memory, and what waits for them, about (Kafka: no limit). Beyond it nothing is
    /// taken that would append, or wait for an append. Ten thousand consumers that commit ten offsets each at once stay
    /// below; it is reached where appends do not end, because a replica is gone and no controller takes it out of sync.
    pub in_flight_bytes_max: usize,
    /// `offsets.commit.timeout.ms`: how long SyncGroup and JoinGroup wait for their record to be durable. For other requests
    /// the shell sees to it.
    pub offsets_commit_timeout_ms: u64,
    /// `group.initial.rebalance.delay.ms`: how long the first rebalance of an empty group waits for further
    /// members (KIP-134).
    pub initial_rebalance_delay_ms: u64,
    /// How long a member that joins for the first time may wait for its rebalance before it is dropped, because
    /// it cannot send heartbeats meanwhile (Kafka: five minutes, not configurable).
    pub new_member_join_timeout_ms: u64,
    /// `offset.metadata.max.bytes`: longest metadata text of a committed offset, counted as Kafka counts it (in
    /// UTF-16 units).
    pub offset_metadata_max: usize,
    /// `offsets.retention.minutes`, in milliseconds: how long offsets are kept once their group is empty (or,
    /// for consumers without a group, after the last commit; KIP-211).
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`: how often expired offsets are looked for.
    pub offsets_retention_check_interval_ms: u64,
}

impl Default for GroupSettings {
    fn default() -> GroupSettings {
        GroupSettings {
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 30 * 60_000,
            max_size: i32::MAX as usize,
            member_bytes_max: 64 << 20,
            in_flight_bytes_max: 64 << 20,
            offsets_commit_timeout_ms: 5_000,
            initial_rebalance_delay_ms: 3_000,
            new_member_join_timeout_ms: 5 * 60_000,
            offset_metadata_max: crate::base::limits::OFFSET_METADATA_BYTES_MAX,
            offsets_retention_ms: 7 * 24 * 3_600_000,
            offsets_retention_check_interval_ms: 600_000,
        }
    }
}

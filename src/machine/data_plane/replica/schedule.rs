//! The timing of a manager's periodic work.

/// The longest time between two calls of [`ReplicaManager::tick`](super::ReplicaManager::tick).
pub const TICK_INTERVAL_MS_MAX: u64 = 250;
/// Request timeouts fire up to this much late. Many requests may wait, and each has a deadline of its own.
pub const TIMEOUT_RESOLUTION_MS: u64 = 5;
pub(super) const SECOND_MS: u64 = 1_000;

/// When periodic work is due, in ms of the monotonic clock.
#[derive(Default)]
pub(super) struct Schedule {
    pub last_tick_ms: u64,
    pub each_second_ms: u64,
    pub isr_check_ms: u64,
    pub high_watermarks_ms: u64,
    pub retention_ms: u64,
    /// The offset of an image that lacks no end of a log without a leader.
    pub ends_reported: Option<i64>,
}

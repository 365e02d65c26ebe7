//! What the log says about each limit of a group coordinator. The error codes do not tell them apart.

use super::Coordinator;

pub(crate) const MEMBER_BYTES: &str =
    "ringlog.group.members.max.bytes: raise it, or use fewer members or smaller subscriptions.";
pub(super) const PENDING_MEMBERS: &str =
    "unused member ids of one group: stop the client that requests member ids without joining.";
pub(crate) const GROUPS: &str =
    "groups per partition of __consumer_offsets: delete groups, or lower offsets.retention.minutes.";
pub(super) const PENDING_OFFSETS: &str =
    "offsets in open transactions per partition of __consumer_offsets: end transactions.";
pub(crate) const IN_FLIGHT_BYTES: &str = "writes to __consumer_offsets that wait for replication: check its replicas with `ringlog cluster status`.";
pub(super) const COMMIT_BYTES: &str = "size of one offset commit: commit fewer partitions at a time.";
pub(super) const RECORD_BYTES: &str = "size of one group's subscriptions and assignments: split the group. It may have \
     32 MiB, or up to 100 MiB with four times its size per shard in ringlog.memory.total.bytes.";

impl Coordinator {
    pub(crate) fn set_member_bytes_max(&mut self, bytes: usize) {
        self.settings.member_bytes_max = bytes;
    }

    /// The last limit that a request has met, and its group.
    pub(crate) fn take_reached_limit(&mut self) -> Option<(&'static str, String)> {
        self.io.reached.take()
    }
}

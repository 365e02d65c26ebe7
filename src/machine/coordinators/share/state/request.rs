//! DescribeShareGroupOffsets, AlterShareGroupOffsets and DeleteShareGroupOffsets, for one group.

use crate::base::error::ErrorCode;
use uuid::Uuid;

/// A request about the start offsets of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetsRequest {
    /// The group.
    pub group: String,
    /// What to do.
    pub action: OffsetsAction,
}

/// What an [`OffsetsRequest`] does. Topics are given by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OffsetsAction {
    /// Returns these partitions, or all that have state. A partition without state has the start offset -1.
    Describe(Option<Vec<(String, Vec<i32>)>>),
    /// Resets partitions to these start offsets. The group must be empty, and is created if it does not exist.
    Alter(Vec<(String, Vec<(i32, i64)>)>),
    /// Deletes the state of these topics. The group must exist and be empty.
    Delete(Vec<String>),
}

/// The topics in the order of the request, or an error for the whole group.
pub type OffsetsReply = Result<Vec<TopicOffsets>, ErrorCode>;

/// The result for one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicOffsets {
    /// Its name.
    pub name: String,
    /// Its id, or nil if it does not exist.
    pub id: Uuid,
    /// Set only by a deletion: UNKNOWN_TOPIC_OR_PARTITION if the topic does not exist or has no state.
    pub error: ErrorCode,
    /// Empty for a deletion.
    pub partitions: Vec<PartitionOffsets>,
}

/// The result for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionOffsets {
    /// Its index.
    pub index: i32,
    /// Set only by a reset.
    pub error: ErrorCode,
    /// The start offset, or -1.
    pub start_offset: i64,
    /// The epoch of the last leader that has loaded the state, or 0.
    pub leader_epoch: i32,
    /// The number of finished offsets from the start offset on.
    pub finished: i64,
}

impl PartitionOffsets {
    /// The number of unfinished offsets below the partition's high watermark, or -1 if it is unknown.
    #[must_use]
    pub fn lag(&self, high_watermark: Option<i64>) -> i64 {
        let end = high_watermark.filter(|_| self.start_offset >= 0);
        end.map_or(-1, |end| end.saturating_sub(self.start_offset).saturating_sub(self.finished).max(0))
    }
}

//! The responses to the heartbeat and describe requests of consumer, share and streams groups, without their versions.

use super::streams::{StreamsMemberDescription, StreamsReply, Topology};
use super::{GroupType, Partitions};
use crate::base::error::ErrorCode;
use std::sync::Arc;

/// An error, with a message if the code alone does not explain it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupError {
    pub code: ErrorCode,
    pub message: Option<String>,
}

impl GroupError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> GroupError {
        GroupError { code, message: Some(message.into()) }
    }
}

impl From<ErrorCode> for GroupError {
    fn from(code: ErrorCode) -> GroupError {
        GroupError { code, message: None }
    }
}

/// The response to a successful [`Heartbeat`](super::Heartbeat).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatReply {
    pub member_id: String,
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    /// `None` means unchanged.
    pub assignment: Option<Partitions>,
    /// Replaces `assignment` in a streams group.
    pub streams: Option<Box<StreamsReply>>,
}

/// A group in ConsumerGroupDescribe, ShareGroupDescribe and StreamsGroupDescribe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    pub state: &'static str,
    pub group_epoch: i32,
    pub assignment_epoch: i32,
    pub assignor: &'static str,
    pub members: Vec<MemberDescription>,
    pub topology: Option<Arc<Topology>>,
}

/// A member in a [`Description`]. Its partitions may belong to topics that were just deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberDescription {
    pub member_id: String,
    pub member_epoch: i32,
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    /// Members with the same subscription share the list.
    pub topics: Arc<[String]>,
    pub pattern: Option<String>,
    pub assignment: Partitions,
    pub target: Partitions,
    /// Whether the member uses JoinGroup and SyncGroup.
    pub is_classic: bool,
    /// The partitions of a streams member are the inputs of its active tasks.
    pub streams: Option<StreamsMemberDescription>,
}

/// A group of any type, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// `None` for a classic group.
    pub group_type: Option<GroupType>,
    /// As in ListGroups.
    pub state: &'static str,
    pub members: usize,
    /// The group epoch, or a classic group's generation.
    pub epoch: i32,
}

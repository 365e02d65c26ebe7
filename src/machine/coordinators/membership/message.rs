//! The requests and replies of a [`GroupCoordinator`](super::GroupCoordinator), for all group types.

use super::{Description, FetchingMember, GroupError, GroupType, Heartbeat, HeartbeatReply};
use crate::base::error::ErrorCode;
use crate::coordinators::group::{CommitRequest, FetchRequest, Reply, Request};
use crate::coordinators::share::state::{OffsetsReply, OffsetsRequest};
use crate::data_plane::replica::InTransaction;
use ringlog_storage::transactions::Producer;

/// A request to a group coordinator.
#[derive(Clone, Debug)]
pub enum GroupRequest {
    /// A request of the classic APIs, outside of transactions.
    Plain(Request),
    /// TxnOffsetCommit. Its reply is that of a commit.
    CommitInTransaction(CommitRequest, Producer, InTransaction),
    /// OffsetFetch from a client that has set `require_stable`. Its reply marks the offsets of undecided transactions.
    StableFetch(FetchRequest),
    /// OffsetFetch that names members. Its reply is that of a fetch.
    MemberFetch {
        fetch: FetchRequest,
        /// One for each group of the fetch.
        members: Vec<Option<FetchingMember>>,
        /// Whether it is also a [`StableFetch`](Self::StableFetch).
        is_stable: bool,
    },
    /// ConsumerGroupHeartbeat, ShareGroupHeartbeat or StreamsGroupHeartbeat.
    Heartbeat(Box<Heartbeat>),
    /// ConsumerGroupDescribe, ShareGroupDescribe or StreamsGroupDescribe.
    Describe(GroupType, Vec<String>),
    /// DescribeShareGroupOffsets, AlterShareGroupOffsets or DeleteShareGroupOffsets.
    ShareOffsets(OffsetsRequest),
}

/// The reply to a [`GroupRequest`].
#[derive(Clone, Debug)]
pub enum GroupReply {
    Plain(Reply),
    Heartbeat(Result<HeartbeatReply, GroupError>),
    /// In the order of the request.
    Describe(Vec<(String, Result<Description, GroupError>)>),
    ShareOffsets(OffsetsReply),
}

impl GroupRequest {
    /// The reply that fails the whole request.
    pub fn refuse(&self, error: ErrorCode) -> GroupReply {
        match self {
            GroupRequest::Plain(request) => request.refuse(error).into(),
            GroupRequest::CommitInTransaction(commit, ..) => Reply::Commit(commit.refuse(error)).into(),
            GroupRequest::StableFetch(fetch) | GroupRequest::MemberFetch { fetch, .. } => {
                Request::Fetch(fetch.clone()).refuse(error).into()
            }
            GroupRequest::Heartbeat(_) => GroupReply::Heartbeat(Err(error.into())),
            GroupRequest::Describe(_, groups) => {
                GroupReply::Describe(groups.iter().map(|group| (group.clone(), Err(error.into()))).collect())
            }
            GroupRequest::ShareOffsets(_) => GroupReply::ShareOffsets(Err(error)),
        }
    }

    /// The reply after `offsets.commit.timeout.ms`. `None` if the coordinator itself limits the wait.
    pub fn late(&self) -> Option<GroupReply> {
        match self {
            GroupRequest::Plain(request) => request.late().map(GroupReply::Plain),
            GroupRequest::StableFetch(_) | GroupRequest::MemberFetch { .. } => {
                Some(self.refuse(ErrorCode::NOT_COORDINATOR))
            }
            _ => Some(self.refuse(ErrorCode::COORDINATOR_NOT_AVAILABLE)),
        }
    }
}

impl GroupReply {
    /// Turns a reply into a failure, because the records that it waited for were not committed.
    pub(crate) fn fail(self, error: ErrorCode) -> GroupReply {
        match self {
            GroupReply::Plain(reply) => reply.fail(error).into(),
            GroupReply::Heartbeat(_) => GroupReply::Heartbeat(Err(error.into())),
            GroupReply::Describe(groups) => GroupReply::Describe(
                groups.into_iter().map(|(group, _)| (group, Err(error.into()))).collect(),
            ),
            GroupReply::ShareOffsets(_) => GroupReply::ShareOffsets(Err(error)),
        }
    }
}

impl From<Request> for GroupRequest {
    fn from(request: Request) -> GroupRequest {
        GroupRequest::Plain(request)
    }
}

impl From<Heartbeat> for GroupRequest {
    fn from(heartbeat: Heartbeat) -> GroupRequest {
        GroupRequest::Heartbeat(Box::new(heartbeat))
    }
}

impl From<Reply> for GroupReply {
    fn from(reply: Reply) -> GroupReply {
        GroupReply::Plain(reply)
    }
}

impl From<OffsetsReply> for GroupReply {
    fn from(reply: OffsetsReply) -> GroupReply {
        GroupReply::ShareOffsets(reply)
    }
}

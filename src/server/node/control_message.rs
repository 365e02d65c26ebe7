//! Messages to the control executor. They are defined here so that shards do not depend on `control`.

use crate::runtime::oneshot;
use crate::transport::Detached;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, Command, Registration, Reply};
use ringlog_machine::control_plane::balance;
use ringlog_machine::control_plane::control::Instability;
use ringlog_machine::control_plane::control::{QuorumRequest, QuorumResponse};
use ringlog_machine::data_plane::partition::Leader;
use std::sync::mpsc;

/// A message to the control executor.
#[expect(clippy::large_enum_variant, reason = "only a few commands are queued")]
pub enum ControlMessage {
    /// Submit a metadata command. The result is sent once it is committed and every shard has applied it.
    Submit {
        /// The command.
        command: Command,
        /// When the proposal times out, in ms of the monotonic clock.
        deadline_ms: u64,
        /// Receives the result.
        tell: oneshot::Sender<Result<Reply, ErrorCode>>,
    },
    /// Send a request to the quorum's leader, and retry until it responds.
    Quorum {
        /// The request.
        ask: QuorumRequest,
        /// When the request times out, in ms of the monotonic clock.
        deadline_ms: u64,
        /// Receives the response.
        tell: oneshot::Sender<Result<QuorumResponse, ErrorCode>>,
    },
    /// Make one attempt to query the balancer.
    QueryBalance {
        /// The query.
        query: balance::Query,
        /// When the query times out, in ms of the monotonic clock.
        deadline_ms: u64,
        /// Receives the response.
        reply: oneshot::Sender<Result<balance::Response, ApiError>>,
    },
    /// Check whether another broker may stop, as far as this node's part in the control plane goes.
    CheckStability {
        /// Receives the reason if not.
        reply: mpsc::Sender<Option<Instability>>,
    },
    /// Log recovery has finished: register this process.
    Recovered(Box<Registration>),
    /// A shard has applied an image.
    Applied {
        /// The shard.
        shard: usize,
        /// The image's offset.
        offset: Option<i64>,
    },
    /// Connect to a shard of another broker, to follow partitions that it leads.
    Dial {
        /// The broker, its shard and the lane.
        leader: Leader,
        /// This broker's epoch in the shard's image.
        broker_epoch: i64,
        /// Receives the socket, or `None` if the connection failed.
        tell: oneshot::Sender<Option<Detached>>,
    },
    /// Begin a controlled shutdown.
    Leave {
        /// Notified when the broker has handed over its partitions.
        tell: oneshot::Sender<()>,
    },
    /// End the executor.
    Stop,
}

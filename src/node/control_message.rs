//! Messages to the control executor. They are defined here so that shards do not depend on `control`.

use crate::runtime::oneshot;
use ringlog_machine::balance;
use ringlog_machine::controller::{QuorumAsk, QuorumTold};
use ringlog_machine::error::ErrorCode;
use ringlog_machine::metadata::{ApiError, Command, Registration, Reply};
use ringlog_machine::partition::Leader;
use ringlog_machine::security::request as security;
use std::net::TcpStream;

/// A message to the control executor.
pub enum ControlMessage {
    /// Propose a metadata command. The result is sent once it is committed and every shard has applied it.
    Propose {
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
        ask: QuorumAsk,
        /// When the request times out, in ms of the monotonic clock.
        deadline_ms: u64,
        /// Receives the response.
        tell: oneshot::Sender<Result<QuorumTold, ErrorCode>>,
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
        tell: oneshot::Sender<Option<TcpStream>>,
    },
    /// Begin a controlled shutdown.
    Leave {
        /// Notified when the broker has handed over its partitions.
        tell: oneshot::Sender<()>,
    },
    /// End the executor.
    Stop,
}

/// A request for the active controller. It has a mailbox of its own, because the released [`ControlMessage`] cannot gain
/// variants.
pub(crate) enum ControllerCall {
    Balance(Forwarded<balance::Request, balance::Response>),
    Security(Forwarded<security::Request, security::Response>),
}

/// One attempt at a request of type `Q`, whose response is of type `R`.
pub(crate) struct Forwarded<Q, R> {
    pub request: Q,
    /// In ms of the monotonic clock.
    pub deadline_ms: u64,
    pub reply: oneshot::Sender<Result<R, ApiError>>,
}

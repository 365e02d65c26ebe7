//! Legacy: the released messages to the control executor. The broker itself sends [`node::ControlMessage`], which can grow.

use crate::node;
use crate::runtime::oneshot;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::compat::{Command, Registration, Reply};
use ringlog_machine::control_plane::control::{QuorumRequest, QuorumResponse};
use ringlog_machine::data_plane::partition::Leader;
use std::net::TcpStream;

/// Legacy: a message to the control executor.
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
        ask: QuorumRequest,
        /// When the request times out, in ms of the monotonic clock.
        deadline_ms: u64,
        /// Receives the response.
        tell: oneshot::Sender<Result<QuorumResponse, ErrorCode>>,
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

impl ControlMessage {
    /// Converts the message. It must run on an executor, because a task converts the reply to a proposal.
    pub(crate) fn into_current(self) -> node::ControlMessage {
        use node::ControlMessage as Current;
        match self {
            Self::Propose { command, deadline_ms, tell } => {
                let (sender, receiver) = oneshot::channel::<Result<_, ErrorCode>>();
                crate::runtime::task::begin_later(async move {
                    if let Ok(result) = receiver.await {
                        let _ = tell.send(result.map(Reply::view));
                    }
                });
                Current::Propose { command: command.into(), deadline_ms, tell: sender }
            }
            Self::Quorum { ask, deadline_ms, tell } => Current::Quorum { ask, deadline_ms, tell },
            Self::Recovered(registration) => Current::Recovered(Box::new((*registration).into())),
            Self::Applied { shard, offset } => Current::Applied { shard, offset },
            Self::Dial { leader, broker_epoch, tell } => Current::Dial { leader, broker_epoch, tell },
            Self::Leave { tell } => Current::Leave { tell },
            Self::Stop => Current::Stop,
        }
    }

    /// The reverse. A newer message or command is dropped, which fails its request.
    pub(crate) fn from_current(message: node::ControlMessage) -> Option<ControlMessage> {
        use node::ControlMessage as Current;
        Some(match message {
            Current::Propose { command, deadline_ms, tell } => {
                let command = command.try_into().ok()?;
                let (sender, receiver) = oneshot::channel::<Result<Reply, ErrorCode>>();
                crate::runtime::task::begin_later(async move {
                    if let Ok(result) = receiver.await {
                        let _ = tell.send(result.map(Into::into));
                    }
                });
                Self::Propose { command, deadline_ms, tell: sender }
            }
            Current::Quorum { ask, deadline_ms, tell } => Self::Quorum { ask, deadline_ms, tell },
            Current::Recovered(registration) => Self::Recovered(Box::new((*registration).into())),
            Current::Applied { shard, offset } => Self::Applied { shard, offset },
            Current::Dial { leader, broker_epoch, tell } => Self::Dial { leader, broker_epoch, tell },
            Current::Leave { tell } => Self::Leave { tell },
            Current::Stop => Self::Stop,
            Current::QueryBalance { .. } | Current::CheckStability { .. } => return None,
        })
    }
}

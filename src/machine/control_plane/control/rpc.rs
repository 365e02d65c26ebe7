//! Requests between nodes. Bodies are MessagePack, with structs as maps by field name so that fields can be added. Field
//! names are therefore part of the wire format.

use super::Token;
use crate::cluster::metadata::{Asked, Reply, from_msgpack};
use crate::control_plane::consensus::Peer;
use crate::control_plane::peer::discovery::Place;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// `()`, answered with `Option<formation::Answer>`, also before there is a cluster. A joining node that does not know
    /// its cluster yet answers `None`.
    Identify = 1,
    /// [`Asked`], answered with `CommandResponse`.
    Command = 2,
    /// `HeartbeatRequest`, answered with `Option<HeartbeatResponse>`: `None` from a node that is not the active controller.
    Heartbeat = 3,
    /// `JoinRequest`, answered with `JoinResponse`.
    Join = 4,
    /// `QuorumRequest`, answered with `QuorumResponse`.
    Quorum = 5,
    /// An index, answered by any node with the committed `Entries` after it.
    Fetch = 6,
    /// A `balance::Query`, answered with a `Result<balance::Response, ApiError>`.
    Balance = 7,
    /// A list of `LogSample`, answered with whether the receiver is the active controller.
    LoadReport = 8,
    // 9 is retired.
}

impl Code {
    /// `None` if this version does not know the code.
    pub fn of(number: u16) -> Option<Code> {
        use Code::*;
        let all = [Identify, Command, Heartbeat, Join, Quorum, Fetch, Balance, LoadReport];
        all.into_iter().find(|code| *code as u16 == number)
    }
}

/// A request from one node to another.
#[derive(Clone, Debug)]
pub struct Request {
    /// The kind of request.
    pub code: u16,
    /// How long the sender waits for the response.
    pub timeout_ms: u64,
    /// The encoded body.
    pub body: Bytes,
}

impl Request {
    /// The command that this request forwards to the controller, if it forwards one.
    #[must_use]
    pub fn command(&self) -> Option<Asked> {
        (self.code == Code::Command as u16).then(|| Asked::decode(&self.body).ok())?
    }
}

/// Identifies an outgoing request. It holds all that is needed to handle the response, so a node keeps no table of open
/// requests, and tolerates a response that is lost or duplicated.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    pub(super) to: i32,
    pub(super) purpose: Purpose,
}

impl Call {
    pub fn code(&self) -> Code {
        self.purpose.code()
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Command { sequence: u64 },
    Heartbeat { number: u64 },
    Join,
    Quorum { number: u64 },
    Fetch,
    Query(Token),
    LoadReport,
}

impl Purpose {
    pub(super) fn code(self) -> Code {
        match self {
            Purpose::Command { .. } => Code::Command,
            Purpose::Heartbeat { .. } => Code::Heartbeat,
            Purpose::Join => Code::Join,
            Purpose::Quorum { .. } => Code::Quorum,
            Purpose::Fetch => Code::Fetch,
            Purpose::Query(_) => Code::Balance,
            Purpose::LoadReport => Code::LoadReport,
        }
    }
}

/// Consecutive committed entries of the metadata log, each with its index.
pub(super) type Entries = Vec<(u64, Bytes)>;

/// Why a command was not decided. Its sender retries, except after `TooLarge`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Refused {
    /// The receiver is not the active controller. It names the leader, if it knows one.
    NotController {
        leader: Option<i32>,
    },
    Busy,
    /// The command's records do not fit into one entry.
    TooLarge,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CommandResponse {
    pub(super) result: Result<Reply, Refused>,
    /// The result follows from the entries up to this index.
    pub(super) index: u64,
}

/// The address of a node's peer listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Address {
    pub(super) node: i32,
    pub(super) host: String,
    pub(super) port: u16,
}

impl Address {
    pub(super) fn place(&self) -> Place {
        Place::of(self.node, &self.host, self.port)
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct JoinRequest {
    pub(super) peer: Peer,
    /// The sender's address, which is not registered yet.
    pub(super) at: Address,
    /// The sender was a member before, and checks that it still is.
    pub(super) was_member: bool,
}

/// The progress of a join. Only the leader sets the flags. The sender repeats its request until `is_done`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct JoinResponse {
    pub(super) is_done: bool,
    /// Another data directory of the sender's node is the member.
    pub(super) is_replaced: bool,
    /// The node has several data directories, and has registered with another identity. The sender must not rejoin.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_retired: bool,
    /// A learner needs the voters' addresses because it responds on connections that it opens itself.
    pub(super) voters: Vec<Address>,
}

pub fn encode(body: &impl Serialize) -> Bytes {
    rmp_serde::to_vec_named(body).expect("a message has only plain data").into()
}

/// `None` if the bytes are not exactly one `T`.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    from_msgpack(bytes)
}

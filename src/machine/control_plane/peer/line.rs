//! What a broker's log says about its peers: one warning when one goes, one line when it comes back, the attempts at
//! debug.

use super::admit::Refusal;
use core::net::SocketAddr;
use std::fmt;

/// How loud a line is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// For whoever looks closely.
    Debug,
    /// Worth knowing.
    Info,
    /// Somebody should look.
    Warn,
}

/// Why an attempt failed or a connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Nobody listens at the address: the host answered so.
    Refused,
    /// No connection, or no answer to the handshake, in time.
    TimedOut,
    /// Anything else that kept the connection from being made.
    Unreachable,
    /// The peer closed the connection.
    Closed,
    /// The connection was reset, or writing to it failed.
    Reset,
    /// Nothing came for too long.
    Silent,
    /// Something came that no broker sends.
    Malformed,
    /// The peer answered the handshake with a refusal, or ended the connection with one.
    Denied(Refusal),
    /// The peer accepted, but it is not what this broker looked for.
    Rejected(Refusal),
    /// The connection leads to a process that has been replaced since.
    Replaced,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Refused => f.write_str("connection refused"),
            Failure::TimedOut => f.write_str("timed out"),
            Failure::Unreachable => f.write_str("unreachable"),
            Failure::Closed => f.write_str("closed by the peer"),
            Failure::Reset => f.write_str("connection reset"),
            Failure::Silent => f.write_str("keepalive timed out"),
            Failure::Malformed => f.write_str("protocol violation"),
            Failure::Denied(refusal) => write!(f, "rejected by the peer: {refusal}"),
            Failure::Rejected(refusal) => write!(f, "handshake response rejected: {refusal}"),
            Failure::Replaced => f.write_str("peer restarted"),
        }
    }
}

/// A log event about one peer. It displays as a constant message; the caller logs the peer and the details as fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Line {
    /// Connected for the first time.
    Connected,
    /// Connected again.
    Back {
        /// How long it was away, in milliseconds.
        away_ms: u64,
        /// How many attempts that took.
        attempts: u32,
    },
    /// The connection that stood is gone.
    Gone(Failure),
    /// It was never there, and is not for a while now.
    NotReached(Failure),
    /// It is there, but one of the two does not want the other.
    Unwanted(Failure),
    /// An attempt begins.
    Trying(SocketAddr),
    /// It failed.
    Failed(SocketAddr, Failure),
    /// A connection ended, and the log knows already that the peer comes and goes.
    Ended(Failure),
}

impl Line {
    /// How loud it is.
    #[must_use]
    pub fn level(&self) -> Level {
        match self {
            Line::Connected | Line::Back { .. } => Level::Info,
            Line::Gone(_) | Line::NotReached(_) | Line::Unwanted(_) => Level::Warn,
            Line::Trying(_) | Line::Failed(..) | Line::Ended(_) => Level::Debug,
        }
    }

    /// The cause, if the event is a failure.
    pub fn failure(self) -> Option<Failure> {
        match self {
            Line::Gone(failure)
            | Line::NotReached(failure)
            | Line::Unwanted(failure)
            | Line::Failed(_, failure)
            | Line::Ended(failure) => Some(failure),
            Line::Connected | Line::Back { .. } | Line::Trying(_) => None,
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Line::Connected => "connected to peer",
            Line::Back { .. } => "reconnected to peer",
            Line::Gone(_) => "lost connection to peer; retrying",
            Line::NotReached(_) => "cannot reach peer; retrying",
            Line::Unwanted(_) => "peer handshake failed; retrying",
            Line::Trying(_) => "connecting to peer",
            Line::Failed(..) => "peer connection attempt failed",
            Line::Ended(_) => "outbound peer connection ended",
        })
    }
}

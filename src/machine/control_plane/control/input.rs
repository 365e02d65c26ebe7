//! Values that the host passes to a [`ControlNode`](super::ControlNode).

use super::{IdConflict, Usage};
use crate::base::io::DriveState;
use crate::cluster::config::{QuorumConfig, Settings};
use crate::control_plane::consensus::{Journal, Limits, Peer};
use std::collections::BTreeSet;
use uuid::Uuid;

/// Identifies an operation that the host has started. The host chooses it, and gets it back in exactly one effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// What is fixed for the life of a process.
#[derive(Clone)]
pub struct Config {
    /// The node id and the id of its data directory.
    pub me: Peer,
    /// Identifies the process. It must be random: topic ids are derived from it and from `seed`.
    pub incarnation: Uuid,
    /// Seeds election timeouts, retry jitter and topic ids.
    pub seed: u64,
    /// The number of shards that follow the image.
    pub shards: usize,
    /// The host and port at which peers reach this node. `None` for a single node without a peer listener.
    pub peer_address: Option<(String, u16)>,
    /// The nodes that `--voters` names.
    pub listed_voters: BTreeSet<i32>,
    /// The broker's static settings.
    pub settings: Settings,
    /// Timeouts and snapshot thresholds.
    pub quorum: QuorumConfig,
    /// The longest that a controlled shutdown waits for the controller.
    pub shutdown_timeout_ms: u64,
    /// Raft's size limits.
    pub limits: Limits,
    /// Receives the log messages of raft-rs.
    pub journal: Journal,
    /// A wait for the node id that began during cluster formation, if any.
    pub id_conflict: IdConflict,
    /// The operator allows a raise of the metadata level to the floor (`--upgrade`).
    pub upgrade: bool,
}

/// What the host measures for each tick.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sample<'a> {
    /// Milliseconds since 1970.
    pub wall_ms: i64,
    /// The nodes to which a request can be sent now.
    pub connected: &'a [i32],
    /// The size of the Raft log file.
    pub log_bytes: u64,
    /// Whether the Raft log has its reserved disk space.
    pub log_has_reserve: bool,
    /// The data directories [together](DriveState::of_broker).
    pub disk: DriveState,
    /// Disk usage and traffic.
    pub usage: Usage,
    /// The total time for which the process has been paused.
    pub paused_ms: u64,
    /// The online data directories, always in the same order.
    pub drives: &'a [DriveSample],
    /// The peers with which the shards have had a connection.
    pub links: &'a [LinkSample],
    /// Whether a shard has stopped making progress.
    pub has_stuck_shard: bool,
}

/// The totals of the shards' connections with one peer.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkSample {
    pub peer: i32,
    /// TCP segments with data.
    pub sent: u64,
    /// The retransmissions among them, without those that the peer has reported as duplicates.
    pub lost: u64,
    /// How often a connection was found with a segment that had timed out repeatedly.
    pub stuck: u64,
}

impl LinkSample {
    #[must_use]
    pub fn to(peer: i32) -> LinkSample {
        LinkSample { peer, ..LinkSample::default() }
    }
}

/// The drive of a data directory.
#[derive(Clone, Copy, Debug, Default)]
pub struct DriveSample {
    pub directory: Uuid,
    /// The total of its [stalls](crate::base::io::WriteWatch::stall_ms).
    pub stalled_ms: u64,
    /// The total of its commits and direct writes, which is its load. Background writes do not count: a slow drive does
    /// them later and for longer than its peers, and would seem busier.
    pub written_bytes: u64,
    /// See [`DriveState::is_hung`].
    pub hangs: bool,
}

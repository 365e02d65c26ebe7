//! What the leader of the metadata log tells people beside what Kafka's answers have fields for.

use crate::control_plane::balance::BrokerLoad;
use serde::{Deserialize, Serialize};

/// The tagged field of DescribeQuorum's answer that holds it, as JSON: [`LogFigures`] in the partition, [`MemberFigures`] in
/// each replica. Ringlog's own tags begin at 10,000.
pub const FIGURES_TAG: i32 = 10_000;

/// The metadata log, as its leader has it and has counted since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogFigures {
    /// Every entry before this offset is applied...
    pub applied_offset: u64,
    /// ... and is in the snapshot.
    pub snapshot_offset: u64,
    /// Bytes of the snapshot that was made last; 0 where none was made since the start.
    pub snapshot_bytes: u64,
    /// How long that took, microseconds.
    pub snapshot_us: u64,
    /// Elections in which it stood.
    pub elections: u64,
    /// Times that another leader became known.
    pub leader_changes: u64,
    /// Entries that it proposed and that were applied...
    pub proposals_applied: u64,
    /// ... that another leader's took the place of...
    pub proposals_lost: u64,
    /// ... and that could not be proposed.
    pub proposals_refused: u64,
    /// Half of the proposals were applied within this time, microseconds; none where there were none, or it is beyond all bounds.
    pub proposal_p50_us: Option<u64>,
    /// The same of 99 in a hundred.
    pub proposal_p99_us: Option<u64>,
}

/// A member of the quorum, as the leader has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberFigures {
    /// What its broker carries, as that said last.
    pub load: Option<BrokerLoad>,
    /// The leader's connection to it; none to itself.
    pub link: Option<LinkFigures>,
}

/// How the connection to a member stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkFigures {
    /// Whether the member is connected...
    pub is_up: bool,
    /// ... and for how long it is that or the opposite, ms.
    pub since_ms: u64,
    /// Whether the circuit breaker is open: it is tried only now and then.
    pub is_breaker_open: bool,
    /// Time to the next attempt, ms; none where none waits.
    pub next_attempt_ms: Option<u64>,
    /// Attempts to connect so far.
    pub attempts: u64,
    /// How long a ping took to be answered last, microseconds.
    pub round_trip_us: Option<u64>,
}

//! The control plane's machines above consensus, pure: who asks, who decides, who is alive.
//!
//! ```text
//!   caller -> Requester (every node) --asked--> Controller (where consensus leads) -> Propose -> consensus
//!                 ^                                  ^                                              |
//!                 +------------- answer -------------+------------------ applied -------------------+
//!   Life, with its Heart (every broker) --heartbeat--> Sessions (where consensus leads) -> commands -> Requester
//! ```
//!
//! A command is decided on the image that holds everything before it, by the one node that leads, and answered once it
//! is applied. Whoever asked asks again until it is answered or its time is up (what a controller wants itself ends with
//! its office); the image's memory of outcomes makes that safe.

pub mod compat;
pub mod decider;
mod figures;
mod heart;
mod heartbeat;
pub mod life;
mod quorum;
mod recently_fenced;
pub mod requester;
mod sessions;
mod voters;

use crate::cluster::metadata::mutant::{self, Mutant};
use serde::{Deserialize, Serialize};

pub use decider::Controller;
pub use figures::{FIGURES_TAG, LinkFigures, LogFigures, MemberFigures};
pub use heart::{Beat, Heard, Heart, Timing};
pub use heartbeat::{Beaten, BrokerLoad, Heartbeat, Wants};
pub use life::{Life, Stage};
pub use quorum::{Followers, QuorumAsk, QuorumReplica, QuorumState, QuorumTold};
pub use recently_fenced::RecentlyFenced;
pub use requester::{Requester, Ticket};
pub use sessions::{BEHIND_MAX, Failover, Sessions, is_awaited};
pub use voters::{VoterChange, WISHES_MAX, Wishes};

/// Why a command was not decided. The asker asks again, there or elsewhere, but for the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refused {
    /// This node does not lead, or not yet.
    NotController {
        /// Who does, as far as is known.
        leader: Option<i32>,
    },
    /// Too much waits.
    Busy,
    /// What the command would change is more than one entry of the log may hold.
    TooLarge,
}

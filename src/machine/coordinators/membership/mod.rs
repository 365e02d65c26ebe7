//! The membership of consumer (KIP-848), share (KIP-932) and streams groups (KIP-1071), and the coordinator of all group types.
//!
//! ```text
//! members, subscriptions or topics change -> the group epoch rises
//! a job computes the target assignment    -> the target epoch catches up
//! each member revokes, then acquires      -> its member epoch catches up
//! ```
//!
//! A share group skips revocation. Every change applies when its record is appended, and a reply waits for the commit.
//!
//! | file | what it does |
//! |---|---|
//! | `coordinator`, `context` | routes inputs; the journal and timers that groups share |
//! | `message`, `request`, `reply` | requests and replies |
//! | `groups`, `group`, `member`, `subscriptions`, `partitions` | the state |
//! | `validate`, `heartbeat` | joining, staying and leaving |
//! | `patterns`, `target` | the jobs that resolve patterns and compute target assignments |
//! | `reconcile` | moves one member towards its target |
//! | `streams/` | topologies and tasks |
//! | `bridge` | the classic APIs, for groups of any type |
//! | `migrate`, `classic`, `downgrade` | converts a classic group; serves its remaining classic members; converts it back |
//! | `fencing`, `describe` | validates offset commits and fetches; descriptions |
//! | `records`, `json`, `replay` | the records in `__consumer_offsets` |
//! | `limit`, `mutant` | limits; deliberate bugs for the simulator |

mod bridge;
mod classic;
mod context;
mod coordinator;
mod describe;
mod downgrade;
mod fencing;
mod group;
mod groups;
mod heartbeat;
mod json;
mod limit;
mod member;
mod message;
mod migrate;
pub mod mutant;
mod partitions;
mod patterns;
mod reconcile;
mod records;
mod replay;
mod reply;
mod request;
pub mod streams;
mod subscriptions;
mod target;
#[cfg(test)]
mod tests;
mod validate;

pub use coordinator::GroupCoordinator;
pub use json::record_to_json;
pub use message::{GroupReply, GroupRequest};
pub use partitions::{Partitions, TopicPartition};
pub use reply::{Description, GroupError, HeartbeatReply, MemberDescription, Summary};
pub use request::{FetchingMember, Heartbeat, JOIN_EPOCH, LEAVE_EPOCH, Rights, STATIC_LEAVE_EPOCH};

/// The type of a group whose assignment the coordinator computes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupType {
    #[default]
    Consumer,
    Share,
    Streams,
}

impl GroupType {
    /// The group type and the protocol type in ListGroups.
    pub fn name(self) -> &'static str {
        match self {
            GroupType::Consumer => "consumer",
            GroupType::Share => "share",
            GroupType::Streams => "streams",
        }
    }
}

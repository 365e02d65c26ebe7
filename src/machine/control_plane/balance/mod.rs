//! The balancer: it decides which replicas and leaderships move, and carries out the operator's commands. All of it is
//! pure. `control::controller::balancer` runs it on the active controller.
//!
//! ```text
//!   image, Observations --> Situation --plan()--> Plan --admitted steps--> reassignments
//! ```
//!
//! A plan has every step that is still needed, and counts the moves in progress as done. Only its first steps are started,
//! and the next plan is made from scratch. So no plan is stored, and a new controller continues where the last one stopped.
//!
//! | file | what it does |
//! |---|---|
//! | `plan` | the planner's input and output, the order of the goals, and which steps may start |
//! | `model` | the assignment that the goals change |
//! | `goals/` | one file for each goal |
//! | `directories/` | moves between the data directories of one broker |
//! | `shards` | moves between the shards of brokers |
//! | `observations` | what the active controller knows besides the image |
//! | `presence` | how long each broker has been up or down |
//! | `topology` | racks and capacities that are probably temporary |
//! | `loads` | the sizes and traffic of partitions |
//! | `moves` | the moves in progress, and those that have just ended |
//! | `request` | the operator's requests and their responses |
//! | `admin` | validates and decides the operator's changes |
//! | `status` | the brokers' status, and what would not survive the loss of one broker |
//! | `mutant` | deliberate bugs for the simulator |

use crate::cluster::metadata::balancing::PartitionId;
pub(crate) mod admin;
mod directories;
mod goals;
mod loads;
mod model;
mod moves;
pub mod mutant;
mod observations;
mod plan;
mod presence;
mod request;
mod shards;
pub(crate) mod status;
#[cfg(test)]
mod tests;
mod topology;

pub(crate) use directories::can_move_replicas;
pub use loads::{BrokerLoad, LogSample};
pub(crate) use observations::Observations;
pub(crate) use plan::Overloaded;
pub use plan::{Blocked, Plan, Situation, Step, plan};
pub(crate) use presence::Presence;
pub use request::{
    BrokerStatus, Change, DirectoryAction, DirectoryStatus, MoveStatus, PlanSummary, PlannedMoves, Query,
    Response, Status,
};

/// Something that the balancer has done, for logs and metrics.
#[derive(Clone, Debug)]
pub enum Event {
    /// An operator's change was applied.
    Changed(Change),
    /// A step was started.
    Started(Step),
    /// A reassignment has ended with its new replicas.
    Completed(PartitionId),
    /// A reassignment has ended with its original replicas.
    Cancelled(PartitionId),
    /// What keeps the balancer from its goals has changed. Empty if nothing does any more.
    Blocked(Vec<String>),
    /// The gauges have changed.
    Gauges(Gauges),
}

/// The balancer's gauges. They are zero where the controller is not active.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gauges {
    /// Reassignments in progress.
    pub moves: u64,
    /// Planned steps that have not started.
    pub queued_steps: u64,
    /// Bytes that both have yet to copy.
    pub bytes_left: u64,
    /// Partitions that need repair and cannot get it.
    pub blocked_partitions: u64,
    /// The largest distance of a broker from its share of the replicas.
    pub replica_imbalance: u64,
    /// The same for preferred leaders.
    pub leader_imbalance: u64,
    /// Whether too many brokers are down to replace any of them.
    pub is_repair_suspended: bool,
}

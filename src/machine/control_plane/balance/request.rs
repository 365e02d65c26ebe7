//! The operator's requests and their responses. They travel as JSON from clients and as MessagePack between brokers, so
//! field names are part of the protocol, and a field that is added later needs a default.

use super::Step;
use super::directories::DirectoryStep;
use crate::cluster::config::BalanceMode;
use crate::cluster::metadata::balancing::{BrokerMode, Reason};
use crate::cluster::metadata::policy::Violation;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A request to the balancer that changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Query {
    /// Gets a [`Status`].
    Describe,
    /// Gets the [`PlanSummary`] of a rebalance, without starting it.
    DryRun {
        /// Whether manual assignments may move too.
        include_manual: bool,
    },
}

/// The part of a plan that is carried out now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PlannedMoves {
    pub(crate) steps: Vec<Step>,
    pub(crate) directory_steps: Vec<DirectoryStep>,
    /// The topics that have reached their new replication factor.
    pub(crate) resized_topics: Vec<Uuid>,
    /// Whether a requested rebalance is over.
    pub(crate) ends_rebalance: bool,
}

/// What an operator can change. Each may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Change {
    /// Pursues all goals until the plan is empty, whatever the mode.
    Rebalance {
        /// Hands all manual assignments to the balancer, for good.
        include_manual: bool,
    },
    /// Empties a broker and removes it.
    Decommission {
        /// The broker.
        node: i32,
        /// Accepts that partitions end up on fewer racks.
        force: bool,
    },
    /// Moves a broker's leaderships away, so that it can be stopped.
    Maintenance {
        /// The broker.
        node: i32,
        /// Accepts that stopping it makes partitions or the quorum unavailable.
        force: bool,
    },
    /// Ends a decommission or maintenance.
    Recommission {
        /// The broker.
        node: i32,
    },
    /// Assigns a partition by hand.
    Move {
        /// The topic's name.
        topic: String,
        /// The partition's index.
        partition: i32,
        /// The new replicas, the preferred leader first.
        replicas: Vec<i32>,
        /// Accepts fewer racks than now.
        force: bool,
    },
    /// Changes the number of replicas of all partitions of a topic.
    SetReplicationFactor {
        /// The topic's name.
        topic: String,
        /// The new number.
        factor: usize,
    },
    /// Cancels moves in progress.
    Cancel {
        /// Only those of this topic.
        topic: Option<String>,
        /// Only that of this partition.
        partition: Option<i32>,
    },
    /// Changes a data directory.
    Directory {
        /// The broker.
        node: i32,
        /// The directory's id.
        id: Uuid,
        /// Its path, for the logs. It must match the id.
        path: String,
        /// The change.
        action: DirectoryAction,
    },
}

/// What an operator can do with a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DirectoryAction {
    /// Moves its replicas to the broker's other directories.
    Drain,
    /// Ends a drain, and cancels its moves.
    CancelDrain,
    /// Gives up the directory and its replicas.
    Drop {
        /// Accepts that one of them is the last complete copy.
        accept_data_loss: bool,
    },
    /// Readmits a failed directory at the broker's next start.
    Retry,
}

/// The controller's response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Response {
    /// To [`Query::Describe`].
    Status(Status),
    /// To [`Query::DryRun`].
    Plan(PlanSummary),
    /// To a [`Change`], once it is committed.
    Done,
}

/// The state of the balancer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Status {
    /// `ringlog.balance.mode` on the controller.
    pub mode: BalanceMode,
    /// The active controller.
    pub controller: i32,
    /// Whether an operator's rebalance is in progress.
    pub is_rebalancing: bool,
    /// Whether the plan for the operator's last change is still to come. The queue is then out of date.
    pub is_planning: bool,
    /// Whether the balancer waits for a broker that has just started, before it gives it its share.
    pub is_delayed: bool,
    /// Every registered broker.
    pub brokers: Vec<BrokerStatus>,
    /// The reassignments in progress.
    pub moves: Vec<MoveStatus>,
    /// Steps of the last plan that have not started.
    pub queued_steps: u64,
    /// The bytes that they will copy.
    pub queued_bytes: u64,
    /// The topics whose replication factor is changing.
    pub changing_factor: Vec<String>,
    /// What keeps the balancer from its goals.
    pub blocked: Vec<String>,
    /// What would not survive the loss of one broker.
    pub warnings: Vec<String>,
    /// The directories of the brokers that have, or have had, several.
    #[serde(default)]
    pub directories: Vec<DirectoryStatus>,
    /// The moves between directories that are in progress or about to start, as of the last plan.
    #[serde(default)]
    pub directory_moves: u64,
    /// The first violations of the topic policy.
    #[serde(default)]
    pub policy_violations: Vec<Violation>,
    /// The number of all.
    #[serde(default)]
    pub policy_violation_count: u64,
}

/// One data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DirectoryStatus {
    /// Its broker.
    pub node: i32,
    /// Its id.
    pub id: Uuid,
    /// Its last known path.
    pub path: String,
    /// `online`, `missing`, `failed` or `dropped`.
    pub state: String,
    /// Whether its id is the broker's identity. It then holds the metadata log, unless `metadata.log.dir` does.
    pub is_identity: bool,
    /// Whether an operator is emptying it.
    pub is_draining: bool,
    /// Whether it refuses writes for lack of space.
    pub is_full: bool,
    /// Whether its broker tries it again at the next start.
    pub is_retry_requested: bool,
    /// The replicas that are assigned to it.
    pub replicas: u64,
    /// The moves to it from the broker's other directories.
    pub moving_in: u64,
    /// The moves from it to them.
    pub moving_out: u64,
}

impl DirectoryStatus {
    /// Whether its broker uses it.
    #[must_use]
    pub fn is_online(&self) -> bool {
        self.state == "online"
    }

    /// Whether an operator has given it up.
    #[must_use]
    pub fn is_dropped(&self) -> bool {
        self.state == "dropped"
    }
}

/// One broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BrokerStatus {
    /// Its node id.
    pub node: i32,
    /// What the operator wants of it.
    pub mode: BrokerMode,
    /// Whether it is fenced.
    pub is_fenced: bool,
    /// Whether it votes in the metadata quorum.
    pub is_voter: bool,
    /// The replicas that it holds or is getting.
    pub replicas: u64,
    /// The partitions that it leads.
    pub leaders: u64,
    /// In maintenance: those of them that another broker could lead now.
    pub leaders_to_move: u64,
}

/// One reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MoveStatus {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// Why it moves.
    pub reason: Reason,
    /// The original replicas.
    pub from: Vec<i32>,
    /// The new replicas.
    pub to: Vec<i32>,
    /// The bytes to copy in all.
    pub bytes: u64,
    /// Those that are left.
    pub bytes_left: u64,
    /// The current rate.
    pub bytes_per_s: u64,
    /// Seconds until it ends. `None` while a copy does not gain on the producers.
    pub eta_s: Option<u64>,
}

/// What a rebalance would do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PlanSummary {
    /// The first steps, at most 10,000.
    pub steps: Vec<Step>,
    /// The number of all steps.
    pub step_count: u64,
    /// The replicas that they copy.
    pub replicas_moved: u64,
    /// The bytes that they copy.
    pub bytes: u64,
    /// Whether replicas also move between the directories of a broker. Those moves are not steps.
    #[serde(default)]
    pub has_directory_moves: bool,
    /// What keeps the balancer from its goals.
    pub blocked: Vec<String>,
}

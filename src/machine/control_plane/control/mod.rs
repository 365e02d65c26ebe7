//! One node of the control plane, as a pure machine: [`ControlNode`]. The broker's control executor and the simulators
//! run this same code.
//!
//! ```text
//!   submit ---> Proposals --(local call or RPC)--> Controller --propose--> Consensus --> Loader --> PublishImage
//!                ^     ^                            |    ^                                 |
//!      register  |     +--- sessions, Balancer -----+    |                                 +-----> Complete
//!          BrokerLifecycle --------- heartbeats ---------+
//! ```
//!
//! | file | what it does |
//! |---|---|
//! | `node` | `ControlNode`: the inputs, and the routing between the parts |
//! | `input`, `effect` | what the host passes in, and what it gets back |
//! | `context` | what every part uses: the time, consensus, the image, and the queues of messages and effects |
//! | `rpc` | requests between nodes, and their encoding |
//! | `ticks` | when the next tick is due |
//! | `proposals` | this node's commands: sent to the active controller, retried, completed |
//! | `reads` | linearizable reads (Raft's ReadIndex) |
//! | `controller/` | the active controller: decides commands, keeps broker sessions and runs the balancer |
//! | `broker/` | this broker's lifecycle, heartbeats and reports |
//! | `floor` | keeps the broker from starting below the lowest supported metadata level; `--upgrade` |
//! | `quorum`, `quorum/` | describing the quorum, changing its voters, and joining it |
//! | `loader`, `changes` | the image, and which image each shard has applied; what is reported when it changes |
//! | `lookahead` | fetches committed entries for the shards while the local disk is stalled or the controller is unreachable |
//! | `snapshots` | when to snapshot the image and start a new log file |
//! | `recovery` | offline: forms a new quorum from the survivors of a lost one |
//! | `fixture` | a node's context, for the tests |

mod broker;
mod changes;
mod context;
mod controller;
mod effect;
#[cfg(test)]
mod fixture;
mod floor;
mod input;
mod loader;
mod lookahead;
mod node;
mod proposals;
mod quorum;
mod reads;
pub mod recovery;
pub mod rpc;
mod snapshots;
mod ticks;

pub use broker::lifecycle::Stage;
pub use broker::load::Usage;
pub use broker::recently_fenced::RecentlyFenced;
pub use broker::rejections::{IdConflict, Rejection};
pub use controller::planning::{PlanJob, Planned};
pub use controller::sessions::Failover;
#[cfg(test)]
pub(crate) use controller::sessions::is_awaited;
pub use effect::{Effect, Event, Exit, Isolation, PeerView};
pub use floor::stated_levels;
pub use input::{Config, DriveSample, LinkSample, Sample, Token};
pub use loader::{committed_image, stored_image};
pub use loader::{encode_snapshot, founding_snapshot};
pub use node::ControlNode;
pub use quorum::figures::{FIGURES_TAG, LinkFigures, LogFigures, MemberFigures};
pub use quorum::stability::Instability;
pub use quorum::voters::VoterChange;
pub use quorum::{Description, QuorumReplica, QuorumRequest, QuorumResponse, QuorumState};
pub use rpc::{Call, Request};

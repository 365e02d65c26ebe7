//! One node of the control plane, as a pure machine: [`ControlNode`]. The broker's control executor and the simulators
//! run this same code.
//!
//! ```text
//!   propose ---> Proposals --(local call or RPC)--> ActiveController --> Consensus --> Loader --> PublishImage
//!                 ^     ^                            |    ^                              |
//!       register  |     +--- sessions, Balancer -----+    |                              +-----> Complete
//!              Lifecycle ----------- heartbeats ----------+
//! ```
//!
//! | file | what it does |
//! |---|---|
//! | `node` | `ControlNode`: the inputs, and the routing between the parts |
//! | `input`, `effect` | what the host passes in, and what it gets back |
//! | `context` | what every part uses: the time, consensus, the image and the effect queue |
//! | `rpc` | requests between nodes, and their encoding |
//! | `proposals` | this node's commands: sent to the active controller, retried, completed |
//! | `forwarding` | the request that carries a command to the controller at each metadata level |
//! | `controller`, `outage` | the active controller: decides commands and keeps broker sessions; its first decision after an outage |
//! | `balancer`, `planning`, `preferred` | on the active controller: runs the balancer; when it plans; preferred leader elections |
//! | `queries`, `load_reports` | on every node: read-only requests to the balancer; the reports of log sizes |
//! | `health`, `links` | the time that this broker loses to pauses and stalls; the packets that it loses |
//! | `outliers`, `demotions` | on the active controller: which brokers are much worse than their peers; which are demoted |
//! | `floor` | keeps the broker from starting below the lowest supported metadata level; `--upgrade` |
//! | `ticks` | when the next tick is due |
//! | `lifecycle`, `load` | this broker's registration, heartbeats and controlled shutdown; the load that it reports |
//! | `loader`, `changes` | the image, and which image each shard has applied; what is reported when it changes |
//! | `lookahead` | fetches committed entries for the shards while the local disk is stalled or the controller is unreachable |
//! | `snapshots` | when to snapshot the image and start a new log file |
//! | `reads` | linearizable reads (Raft's ReadIndex) |
//! | `membership` | joining the Raft group, and admitting nodes that join |
//! | `stability` | whether this node is ready for another broker to stop |
//! | `quorum` | the admin requests that describe the quorum and change its voters |
//! | `rejections` | what to do when a peer rejects this node's connection |
//! | `recovery` | offline: forms a new quorum from the survivors of a lost one |

mod broker;
mod changes;
mod context;
mod controller;
mod effect;
mod floor;
mod forwarding;
mod input;
mod loader;
mod lookahead;
mod node;
mod proposals;
mod quorum;
mod reads;
pub mod recovery;
mod requester;
pub mod rpc;
mod snapshots;
mod ticks;

pub use broker::heart::{Beat, Timing};
pub use broker::heartbeat::{Beaten, Heartbeat, Wants};
pub use broker::life::{Life, Stage};
pub use broker::load::Usage;
pub use broker::recently_fenced::RecentlyFenced;
pub use broker::rejections::{IdConflict, Rejection};
pub use controller::decider::Controller;
pub use controller::planning::{PlanJob, Planned};
pub use controller::sessions::{Failover, Sessions, is_awaited};
pub use effect::{Effect, Event, Exit, Isolation, PeerView};
pub use floor::stated_levels;
pub use input::{Config, DiskState, DriveSample, LinkSample, Sample, Token};
pub use loader::{committed_image, stored_image};
pub use loader::{encode_snapshot, founding_snapshot};
pub use node::ControlNode;
pub use quorum::Description;
pub use quorum::figures::{FIGURES_TAG, LinkFigures, LogFigures, MemberFigures};
pub use quorum::stability::Instability;
pub use quorum::state::{Followers, QuorumReplica, QuorumRequest, QuorumResponse, QuorumState};
pub use quorum::voters::{VoterChange, Wishes};
pub use requester::{Requester, Ticket};
pub use rpc::{Call, Refused, Request};

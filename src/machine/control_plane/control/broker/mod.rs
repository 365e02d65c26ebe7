//! The broker's side of the control plane: its lifecycle, and what it reports to the controller.
//!
//! | file | what it does |
//! |---|---|
//! | `lifecycle` | registration, fencing and controlled shutdown |
//! | `heartbeat` | the heartbeat and its response, and when the next one is due |
//! | `load`, `load_reports` | the load in a heartbeat; the reports of log sizes to the balancer |
//! | `health`, `links` | the time that this broker loses to pauses and stalls; the packets that it loses |
//! | `rejections` | what to do when a peer rejects this node's connection |
//! | `recently_fenced` | on each shard: the fenced brokers that Metadata still lists |

pub(super) mod health;
pub(super) mod heartbeat;
pub(super) mod lifecycle;
pub(super) mod links;
pub(super) mod load;
pub(super) mod load_reports;
pub(super) mod recently_fenced;
pub(super) mod rejections;

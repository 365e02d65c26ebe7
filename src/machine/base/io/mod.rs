//! Scheduling of a device's I/O. `src/server/device` is the shell.
//!
//! | File | Contents |
//! |---|---|
//! | `model` | the drive's latency, costs and limits |
//! | `cost`, `rates` | what the model learns from: the durations of pieces, and the rates of periods |
//! | `governor` | how producers' records are written, and how much room the drive has left |
//! | `estimate` | the rate of appends at which the drive saturates |
//! | `window`, `turns` | which shard has the next turn at a drive that is short of time; the turns that one volume holds |
//! | `health` | whether the drive is slow, stalled, hung or full |
//! | `pressure` | whether a shard's writes are a load or a trickle |
//! | `scheduler` | which request starts next, and with how many bytes |
//! | `gain` | how fast work that has to catch up with producers must be, and its debt |
//! | `bucket` | the token bucket of work that sets its own rate |
//! | `trash` | the steps that free a removed file, and their debt |

mod bucket;
mod cost;
mod estimate;
pub mod gain;
mod governor;
mod health;
mod model;
mod pressure;
mod rates;
mod scheduler;
pub mod trash;
mod turns;
mod window;

pub(crate) use bucket::{BURST_NS, Bucket};
pub use cost::Operation;
pub use governor::{Governor, Headroom, PERIOD_NS, Policy};
pub use health::{DriveCheck, DriveState, DriveTimeouts, RunningReads, WriteWatch, Writes, slow_ms};
pub use model::{Limit, Model};
pub use pressure::Pressure;
pub use rates::{Received, Totals, operations, queued_ns, shows_latency};
pub use scheduler::{
    Grant, IDLE_AFTER_NS, LOADED_PART, Load, PATIENCE_SLICES, Request, SLICE_NS_MIN, Scheduler,
};
pub use turns::{Exchange, Turns};
pub use window::Window;

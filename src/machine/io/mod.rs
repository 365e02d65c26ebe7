//! Scheduling of a device's background I/O. `src/server/device` is the shell.
//!
//! | File | Contents |
//! |---|---|
//! | `cost` | how long operations take, estimated from their completions |
//! | `pressure` | whether a shard's writes are a load or a trickle |
//! | `scheduler` | which request starts next, and with how many bytes |
//! | `trash` | the steps that free a removed file, and their debt |

mod cost;
mod pressure;
mod scheduler;
pub mod trash;

pub use cost::Operation;
pub use pressure::Pressure;
pub use ringlog_storage::background::{Class, ClassSet, Debt};
pub use scheduler::{
    DEBT_DOUBLINGS, Grant, IDLE_AFTER_NS, Load, PATIENCE_SLICES, Request, SLICE_NS_MIN, Scheduler,
};

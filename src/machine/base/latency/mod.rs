//! Where the time of a request goes: its stages, and the slowest requests, kept whole.
//!
//! A [`Trace`] travels with a request. Whoever has done something for it [marks](Trace::mark) what that was: all time since
//! the mark before belongs to that stage. So the stages add up to the whole, whatever way a request takes.

mod arrivals;
mod cause;
mod commits;
mod interval;
mod query;
mod slowest;
mod stall;
mod trace;

pub use arrivals::Arrivals;
pub use cause::Evidence;
pub use commits::{Appended, Commits, Done};
pub use interval::IntervalSlowest;
pub use query::Query;
pub use slowest::{KEPT_MINUTES, Slowest};
pub use stall::{StallCause, StallMeter, ThreadUsage};
pub use trace::{Stage, TICK_NS, Trace};

//! Where the time of a request goes: its stages, and the slowest requests, kept whole.
//!
//! A [`Trace`] travels with a request. Whoever has done something for it [marks](Trace::mark) what that was: all time since
//! the mark before belongs to that stage. So the stages add up to the whole, whatever way a request takes.

mod arrivals;
mod cause;
mod commits;
#[doc(hidden)]
pub mod compat;
mod interval;
mod query;
mod slowest;
mod trace;

#[doc(hidden)]
pub use arrivals::Arrivals;
#[doc(hidden)]
pub use cause::Evidence;
pub use commits::{Appended, Commits, Done};
#[doc(hidden)]
pub use interval::IntervalSlowest;
#[doc(hidden)]
pub use query::Query;
pub use slowest::{KEPT_MINUTES, Slowest};
pub use trace::{Stage, TICK_NS, Trace};

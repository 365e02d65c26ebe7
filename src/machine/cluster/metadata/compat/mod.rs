//! Legacy: the released metadata types, as frozen views of the types that the broker uses.
//!
//! `ringlog::machine::metadata` exports them under their released names. Production code does not use them.

mod command;
mod record;

pub use command::{
    Asked, Command, Decided, Decision, Reply, decide, decide_all, election_steps, restore_preferred_leaders,
};
pub use record::{Batch, Record, Registration};

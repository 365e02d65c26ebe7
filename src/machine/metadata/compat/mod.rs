//! Legacy: the released metadata types, as frozen views of the types that the broker uses.
//!
//! `ringlog::machine::metadata` exports them under their released names. Production code does not use them.

mod record;

pub use record::{Batch, Record, Registration};

//! Legacy: released types and methods that the broker no longer uses. They are frozen views of the working types, and are
//! re-exported at their released paths.

pub mod frame;
pub(crate) mod read;

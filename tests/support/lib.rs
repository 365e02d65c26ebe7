//! Test code that several crates share, and that needs no broker.

pub mod allocator;
pub mod meter;
#[cfg(feature = "requests")]
pub mod requests;
#[cfg(feature = "requests")]
pub mod source;

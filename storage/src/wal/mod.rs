//! The write-ahead log of one shard: its bytes ([`mod@format`], `frames`), the machine that fills commits and tracks what is
//! durable ([`writer`]) and what recovery decides from what it finds ([`scan`]). All of it pure.

pub(crate) mod files;
pub mod format;
pub mod frames;
pub mod mutant;
pub mod scan;
pub mod writer;

pub use frames::Frame;

/// The number of a frame in its generation's log. The first frame has 1; 0 means "before everything".
pub type Lsn = u64;

//! Basic types and small machines, which know nothing of the cluster.

pub mod awaited;
pub mod backoff;
pub mod budget;
pub(crate) mod capacity;
pub mod connection;
pub mod deadlines;
pub mod disk_space;
pub mod error;
pub mod escape;
pub mod io;
pub mod latency;
pub(crate) mod levels;
pub mod limits;
pub(crate) mod pattern;
pub mod rows;
pub(crate) mod time;
pub(crate) mod topics;
pub mod unsynced;

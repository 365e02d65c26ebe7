//! Basic types and small machines, which know nothing of the cluster.

pub mod awaited;
pub mod backoff;
pub mod budget;
pub mod capacity;
pub mod connection;
pub mod deadlines;
pub mod disk_space;
pub mod error;
pub mod escape;
pub mod io;
pub mod latency;
pub mod levels;
pub mod limits;
pub mod pattern;
pub mod pool;
pub mod rows;
pub mod time;
pub mod topics;
pub mod unsynced;
pub mod usage;

//! Pure state machines: inputs and a clock value in, outputs out. No sockets, files, timers, threads,
//! randomness or `async`; the simulator runs exactly this code.

#[doc(hidden)]
pub mod archive;
#[doc(hidden)]
pub mod assignor;
pub mod awaited;
#[doc(hidden)]
pub mod balance;
pub mod budget;
pub mod config;
pub mod connection;
pub mod consensus;
#[doc(hidden)]
pub mod control;
pub mod controller;
#[doc(hidden)]
pub mod coordinator;
pub mod deadlines;
#[doc(hidden)]
pub mod disk_space;
pub mod error;
#[doc(hidden)]
pub mod export;
pub mod fetch_session;
pub mod files;
pub mod group;
#[doc(hidden)]
pub mod import;
#[doc(hidden)]
pub mod io;
pub mod latency;
pub mod limits;
#[doc(hidden)]
pub mod membership;
pub mod metadata;
#[doc(hidden)]
pub mod objects;
pub mod partition;
pub mod peer;
pub mod placement;
#[doc(hidden)]
pub mod replica;
pub mod rows;
#[doc(hidden)]
pub mod search;
#[doc(hidden)]
pub mod security;
#[doc(hidden)]
pub mod shard;
#[doc(hidden)]
pub mod share;
#[doc(hidden)]
pub mod transaction;
pub mod unsynced;

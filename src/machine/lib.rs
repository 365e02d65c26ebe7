//! Pure state machines: inputs and a clock value in, outputs out. No sockets, files, timers, threads,
//! randomness or `async`; the simulator runs exactly this code.
//!
//! The modules are grouped in layers, lowest first. Imports point down: `tests/tidy/layers.rs` has the exact order.

// Basic types

#[doc(hidden)]
pub mod archive;
pub mod awaited;
#[doc(hidden)]
pub mod backoff;
pub mod budget;
mod capacity;
mod cold;
pub mod connection;
pub mod deadlines;
#[doc(hidden)]
pub mod disk_space;
pub mod error;
#[doc(hidden)]
pub mod io;
pub mod latency;
mod levels;
pub mod limits;
mod msgpack;
#[doc(hidden)]
pub mod objects;
mod pattern;
pub mod rows;
mod time;
mod topics;
pub mod unsynced;

// Configuration and metadata

pub mod config;
pub mod metadata;
pub mod placement;
#[doc(hidden)]
pub mod security;

// Consensus and control

#[doc(hidden)]
pub mod balance;
pub mod consensus;
#[doc(hidden)]
pub mod control;
pub mod controller;
pub mod files;
pub mod peer;

// Partitions and replicas

mod call;
#[doc(hidden)]
pub mod export;
#[doc(hidden)]
pub mod fetch;
pub mod fetch_session;
#[doc(hidden)]
pub mod import;
#[doc(hidden)]
pub mod key_index;
pub mod partition;
#[doc(hidden)]
pub mod replica;
#[doc(hidden)]
pub mod search;

// Coordinators

#[doc(hidden)]
pub mod assignor;
#[doc(hidden)]
pub mod coordinator;
pub mod group;
#[doc(hidden)]
pub mod membership;
#[doc(hidden)]
pub mod share;
#[doc(hidden)]
pub mod transaction;

// Shard

#[doc(hidden)]
pub mod shard;

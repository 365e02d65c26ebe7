//! Pure state machines: inputs and a clock value in, outputs out. No sockets, files, timers, threads,
//! randomness or `async`; the simulator runs exactly this code.
//!
//! Each directory is a layer, and they are listed here lowest first. Imports point down: `tests/tidy/layers.rs` has the
//! exact order.

pub mod base;

pub mod tiered;

pub mod cluster;

pub mod control_plane;

pub mod data_plane;

pub mod coordinators;

pub mod shard;

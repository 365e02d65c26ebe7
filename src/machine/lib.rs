//! Pure state machines: inputs and a clock value in, outputs out. No sockets, files, timers, threads,
//! randomness or `async`; the simulator runs exactly this code.
//!
//! Each directory is a layer, and they are listed here lowest first. Imports point down: `tests/tidy/layers.rs` has the
//! exact order. Paths leave the layer out, as in `crate::metadata`.

mod base;
pub use base::{awaited, budget, connection, deadlines, error, latency, limits, rows, unsynced};
#[doc(hidden)]
pub use base::{backoff, disk_space, escape, io};
use base::{capacity, cold, levels, msgpack, pattern, time, topics};

mod tiered;
#[doc(hidden)]
pub use tiered::{archive, objects};

mod cluster;
#[doc(hidden)]
pub use cluster::security;
pub use cluster::{config, metadata, placement};

mod control_plane;
#[doc(hidden)]
pub use control_plane::{balance, control};
pub use control_plane::{consensus, controller, files, peer};

mod data_plane;
use data_plane::call;
#[doc(hidden)]
pub use data_plane::{export, fetch, import, key_index, replica, search};
pub use data_plane::{fetch_session, partition};

mod coordinators;
pub use coordinators::group;
#[doc(hidden)]
pub use coordinators::{assignor, coordinator, membership, share, transaction};

#[doc(hidden)]
pub mod shard;

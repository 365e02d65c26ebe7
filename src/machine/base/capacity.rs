//! The resources of a broker's host.

use serde::{Deserialize, Serialize};

/// What a broker's host offers; zero where it is not known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    /// Cores that serve partitions, each with a shard of its own.
    pub cores: u32,
    /// Bytes of disk.
    pub disk_bytes: u64,
    /// Bytes per second of network.
    pub network_bytes_per_s: u64,
}

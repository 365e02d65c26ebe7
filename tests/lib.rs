//! Helpers shared by the tests across crates: a broker of one's own, a raw client, small tools.

#[path = "lib/broker.rs"]
pub mod broker;
#[path = "lib/cli.rs"]
pub mod cli;
#[path = "lib/client.rs"]
pub mod client;
#[path = "lib/cluster.rs"]
pub mod cluster;
#[path = "lib/confine.rs"]
pub mod confine;
#[path = "lib/files.rs"]
pub mod files;
#[path = "lib/loop_device.rs"]
pub mod loop_device;
#[path = "lib/old_metadata.rs"]
pub mod old_metadata;
#[path = "lib/released/mod.rs"]
pub mod released;
#[path = "lib/requests.rs"]
pub mod requests;
#[path = "lib/rng.rs"]
pub mod rng;
#[path = "lib/small_disk.rs"]
pub mod small_disk;
#[path = "lib/writer.rs"]
pub mod writer;

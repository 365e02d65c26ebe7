//! Helpers shared by the tests across crates: a broker of one's own, a raw client, small tools.

pub mod azurite;
pub mod broker;
pub mod cli;
pub mod client;
pub mod cluster;
pub mod confine;
pub mod directories;
pub mod drive;
pub mod files;
pub mod fuzz;
pub mod gcs;
pub mod loop_device;
pub mod ports;
pub mod process;
pub mod registry;
pub mod released;
pub mod requests;
pub mod rng;
pub mod runner;
pub mod s3;
pub mod sasl;
pub mod saved;
pub mod small_disk;
pub mod tls;
pub mod writer;

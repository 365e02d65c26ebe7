//! The broker: the shells that carry out the I/O of the machines, and what they need from the host.

// `eprintln!` panics where standard error cannot be written; `ringlog_platform::stderr` does not.
#![deny(clippy::print_stderr)]

pub mod broker;
pub mod config;
pub mod control;
mod device;
pub mod host;
pub mod http;
mod java_regex;
mod node;
pub mod remote;
mod runtime;
mod search;
pub mod security;
mod shard;
pub mod telemetry;
pub mod tls;
mod transport;

pub use shard::reencode_replication_frame;

use ringlog_platform::{clock, logging};

//! The Kafka client of the commands, and the commands that loop over the records of a cluster.
//!
//! This crate is optimized, and `ringlog-cli` is not. A generic function is compiled at its caller's level, so a loop over
//! records needs an entry point that is not generic.

// `eprintln!` panics where standard error cannot be written; `ringlog_platform::stderr` does not.
#![deny(clippy::print_stderr)]

pub mod bench;
mod connect;
pub mod consume;
pub mod failure;
pub mod hdr;
pub mod kafka;
pub mod output;
pub mod partition;
pub mod produce;
mod property;
pub mod record_json;
pub mod schema;
pub mod search;
pub mod secret;
pub mod security;
pub mod settings;
pub mod stop;
pub mod transfer;
pub mod units;

pub use connect::ConnectArgs;

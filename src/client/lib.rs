//! The Kafka client of the commands, and the commands that loop over the records of a cluster.
//!
//! This crate is optimized, and `ringlog-cli` is not. A generic function is compiled at its caller's level, so a loop over
//! records needs an entry point that is not generic.

// `eprintln!` panics where standard error cannot be written; `ringlog_platform::stderr` does not.
#![deny(clippy::print_stderr)]

#[doc(hidden)]
pub mod bench;
#[doc(hidden)]
pub mod client;
mod connect;
#[doc(hidden)]
pub mod consume;
#[doc(hidden)]
pub mod failure;
#[doc(hidden)]
pub mod hdr;
#[doc(hidden)]
pub mod output;
#[doc(hidden)]
pub mod partition;
#[doc(hidden)]
pub mod produce;
mod property;
#[doc(hidden)]
pub mod record_json;
#[doc(hidden)]
pub mod schema;
#[doc(hidden)]
pub mod search;
#[doc(hidden)]
pub mod secret;
#[doc(hidden)]
pub mod security;
#[doc(hidden)]
pub mod settings;
#[doc(hidden)]
pub mod stop;
#[doc(hidden)]
pub mod transfer;
pub mod units;

#[doc(hidden)]
pub use connect::ConnectArgs;

//! The broker: the shells that carry out the I/O of the machines, and what they need from the host.

// `eprintln!` panics where standard error cannot be written; `telemetry::stderr` does not.
#![deny(clippy::print_stderr)]

#[doc(hidden)]
pub mod address;
pub mod broker;
pub mod clock;
pub mod config;
pub mod control;
mod device;
#[doc(hidden)]
pub mod escape;
pub mod host;
#[doc(hidden)]
pub mod http;
mod java_regex;
#[doc(hidden)]
pub mod logging;
pub mod node;
#[doc(hidden)]
pub mod objects;
#[doc(hidden)]
pub mod remote;
mod runtime;
mod search;
#[doc(hidden)]
pub mod security;
pub mod shard;
pub mod telemetry;
#[doc(hidden)]
pub mod text;
#[doc(hidden)]
pub mod tls;
mod transport;
#[doc(hidden)]
pub mod units;
#[doc(hidden)]
pub mod version;

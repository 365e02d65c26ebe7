//! Ringlog: a durable message broker that speaks the Apache Kafka protocol.
//!
//! The library holds everything but `main`; `docs/internals/architecture.md` has the code map and the invariants.

// `eprintln!` panics where standard error cannot be written; `telemetry::stderr` does not.
#![deny(clippy::print_stderr)]

pub mod api;
pub mod broker;
pub mod cli;
pub mod clock;
mod compat;
pub mod config;
pub mod control;
mod device;
mod escape;
pub mod host;
mod http;
mod logging;
pub mod node;
mod objects;
mod remote;
mod runtime;
mod search;
mod security;
pub mod shard;
pub mod telemetry;
mod text;
mod tls;
mod transport;
mod units;

pub use compat::machine;
#[doc(hidden)]
pub use ringlog_machine::files::version_file;
pub use ringlog_machine::limits;
#[doc(hidden)]
pub use {objects::parse_s3_text, tls::parse_jks};

/// The version, and the commit if the build knew it: `0.4.0 (1a2b3c4)`.
const VERSION: &str = env!("BUILD_VERSION");

//! Ringlog: a durable message broker that speaks the Apache Kafka protocol.
//!
//! This crate exports the public items of Ringlog's internal crates. `docs/internals/architecture.md` has the code map and
//! the invariants.

mod compat;

pub use compat::machine;
#[doc(inline)]
pub use ringlog_api as api;
pub use ringlog_machine::base::limits;
pub use ringlog_machine::control_plane::files::version_file;
#[doc(inline)]
pub use ringlog_platform::clock;
pub use ringlog_platform::{objects::parse_s3_text, tls::parse_jks};
pub use ringlog_server::{broker, config, control, host, node, shard, telemetry};

/// The command line.
pub mod cli {
    pub use ringlog_cli::parse_declared;
    pub use ringlog_cli::start_args;
    pub use ringlog_client::schema::decode_with_schema;
    pub use ringlog_client::units;

    /// Runs the command line of this process and returns its exit status: 0 done, 1 failed, 2 wrong usage.
    pub fn run() -> std::process::ExitCode {
        ringlog_platform::version::set(env!("BUILD_VERSION"));
        ringlog_cli::run()
    }
}

//! The options that connect a command to a cluster.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::units::duration_ms;

use super::failure::Failure;
use super::security::{ClientSettings, SecurityArgs};
use super::units;
use crate::kafka::Client;

/// Options of every client command.
#[derive(Args, Debug, Clone)]
pub struct ConnectArgs {
    /// Brokers to connect to first, in place of bootstrap.servers; the port defaults to 9092 [default: 127.0.0.1:9092]
    #[arg(
        short,
        long,
        visible_alias = "bootstrap-server",
        aliases = ["bootstrap-servers", "broker-list", "brokers"],
        env = "RINGLOG_BOOTSTRAP",
        global = true,
        help_heading = COMMON,
        value_name = "HOST[:PORT],...",
        value_delimiter = ',',
        value_parser = units::broker_address
    )]
    pub bootstrap: Vec<String>,
    /// Print only JSON on standard output
    #[arg(long, global = true, help_heading = COMMON)]
    pub json: bool,
    /// Time limit for one operation, including retries
    #[arg(
        long,
        global = true,
        help_heading = COMMON,
        value_name = "DURATION",
        default_value = "30s",
        value_parser = duration_ms
    )]
    pub timeout: u64,
    /// Wait up to --timeout for a broker that is not reachable yet, instead of failing at once
    #[arg(long, global = true, help_heading = COMMON)]
    retry_connect: bool,
    #[command(flatten)]
    pub security: SecurityArgs,
    /// Resolved at the first use, so that a command prompts for a password once.
    #[arg(skip)]
    pub(crate) settings: OnceLock<ClientSettings>,
}

pub(crate) const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";

/// The pause between two attempts of `--retry-connect`.
const RECONNECT_MS: u64 = 250;

/// The heading of [`ConnectArgs`] in `--help`.
pub(crate) const COMMON: &str = "Client options";

impl ConnectArgs {
    /// A client with this isolation level, or else that of the properties.
    pub(crate) fn consumer(&self, isolation: Option<&str>) -> Result<Client, Failure> {
        let (settings, read_committed) = self.security.resolve_consumer(isolation)?;
        self.settings.get_or_init(|| settings);
        let mut client = self.client()?;
        client.read_committed = read_committed;
        Ok(client)
    }

    pub fn client(&self) -> Result<Client, Failure> {
        let settings = match self.settings.get() {
            Some(settings) => settings,
            None => {
                let resolved = self.security.resolve()?;
                self.settings.get_or_init(|| resolved)
            }
        };
        let (addresses, deadline_ms) = (self.addresses(settings), monotonic_ms() + self.timeout);
        let may_retry = || self.retry_connect && monotonic_ms() + RECONNECT_MS < deadline_ms;
        loop {
            match Client::connect_with(&addresses, self.timeout, Arc::clone(&settings.profile)) {
                Err(error) if error.is_retriable() && may_retry() => {
                    std::thread::sleep(Duration::from_millis(RECONNECT_MS));
                }
                result => return Ok(result?),
            }
        }
    }

    /// The bootstrap addresses in effect.
    pub fn addresses(&self, settings: &ClientSettings) -> Vec<String> {
        match (&self.bootstrap[..], &settings.bootstrap[..]) {
            ([], []) => vec![DEFAULT_BOOTSTRAP.to_owned()],
            ([], given) | (given, _) => given.to_vec(),
        }
    }
}

/// Parses one group of options.
#[cfg(test)]
pub(crate) fn parse<A: Args>(line: &str) -> A {
    let command = A::augment_args(clap::Command::new("ringlog").no_binary_name(true));
    A::from_arg_matches(&command.try_get_matches_from(line.split_whitespace()).unwrap()).unwrap()
}

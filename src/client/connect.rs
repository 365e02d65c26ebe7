//! The options that connect a command to a cluster.

use std::sync::{Arc, OnceLock};

use clap::Args;

use super::client::Client;
use super::failure::Failure;
use super::security::{ClientSettings, SecurityArgs};
use super::units;

/// Options of every client command.
#[derive(Args, Debug, Clone)]
#[doc(hidden)]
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
        value_parser = units::duration_ms
    )]
    pub timeout: u64,
    #[command(flatten)]
    pub security: SecurityArgs,
    /// Resolved at the first use, so that a command prompts for a password once.
    #[arg(skip)]
    pub(crate) settings: OnceLock<ClientSettings>,
}

pub(crate) const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";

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
        Ok(Client::connect_with(&self.addresses(settings), self.timeout, Arc::clone(&settings.profile))?)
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

//! `ringlog migrate`: the options of [`ringlog_transfer::migrate`].

mod report;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::permissions::{Visibility, visibility};
use ringlog_client::failure::Failure;
use ringlog_client::kafka::Client;
use ringlog_client::security::SecurityArgs;
use ringlog_client::transfer::{self, Endpoints, TopicArgs};
use ringlog_client::{ConnectArgs, units};
use ringlog_platform::units::duration_ms;
use ringlog_transfer::contract::Selection;
use ringlog_transfer::migrate::{Cutover, Mirror, Options, Status, Verify};

const EXAMPLES: &str = "\
Without a subcommand, it mirrors until the cutover. --bootstrap and the security options apply to the destination.

Examples:
  ringlog migrate --from kafka:9092 --bootstrap ringlog:9092
  ringlog migrate status --from kafka:9092 --bootstrap ringlog:9092
  ringlog migrate cutover --from kafka:9092 --bootstrap ringlog:9092 --topic 'orders.*'";

const REFRESH_MS_MIN: u64 = 100;
const DURATION_MS_MAX: u64 = 60 * 60 * 1_000;

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct MigrateArgs {
    #[command(subcommand)]
    command: Option<Command>,
    /// Brokers of the source cluster, which is only read [default: bootstrap.servers of --from-config]
    #[arg(long, global = true, value_name = "HOST[:PORT],...", value_delimiter = ',',
        value_parser = units::broker_address)]
    from: Vec<String>,
    /// Kafka client properties file for the source, with its TLS and SASL settings
    #[arg(long, global = true, value_name = "FILE")]
    from_config: Option<PathBuf>,
    #[command(flatten)]
    topics: TopicArgs,
    /// Continue although ACLs may hide selected topics or groups from the source's user
    #[arg(long, global = true)]
    allow_hidden: bool,
    /// Also copy all ACLs, roles and quotas
    #[arg(long)]
    acls: bool,
    /// Delete the copies of stopped topics, and copy them again
    #[arg(long)]
    recopy: bool,
    /// How often new topics, settings and group offsets are copied
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = up_to_an_hour)]
    refresh: u64,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Show each topic's state and lag; fails if a topic is stopped, records were left behind, or copied ACLs or roles differ
    Status,
    /// Compare the copied records with the source
    Verify,
    /// End the mirroring and open the topics for producers, once the source's clients have stopped
    Cutover {
        /// Open the topics as they are, without contacting the source; records and parts of transactions can be lost
        #[arg(long)]
        force: bool,
        /// Keep the offsets of groups that already have members in the destination, instead of failing
        #[arg(long)]
        skip_active_groups: bool,
        /// How long the source's records and group offsets must stay unchanged
        #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = up_to_an_hour)]
        quiet_period: u64,
        /// How long to wait for the lag, transactions and consumers to end
        #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration_ms)]
        wait: u64,
    },
}

fn up_to_an_hour(text: &str) -> Result<u64, String> {
    let ms = duration_ms(text)?;
    if ms <= DURATION_MS_MAX { Ok(ms) } else { Err("the maximum is 1h".to_owned()) }
}

pub(super) fn run(args: &MigrateArgs) -> Result<(), Failure> {
    let (acls, recopy, json) = (args.acls, args.recopy, args.connect.json);
    if args.command.is_some() && (acls || recopy) {
        return Err(Failure::usage("--acls and --recopy apply only without a subcommand"));
    }
    let (selection, refresh_ms) = (args.topics.selection()?, args.refresh.max(REFRESH_MS_MIN));
    let mut options = Options { selection, acls, recopy, refresh_ms, ..Options::default() };
    if let Some(Command::Cutover { force, skip_active_groups, quiet_period, wait }) = args.command {
        options.skip_active_groups = skip_active_groups;
        (options.force, options.quiet_ms, options.wait_ms) = (force, quiet_period, wait);
    }
    let mut source = (!options.force).then(|| args.source()).transpose()?;
    if let Some(source) = source.as_mut().filter(|_| !args.allow_hidden) {
        check_visibility(source, &options.selection)?;
    }
    let endpoints = Endpoints { source, destination: Some(args.connect.client()?), store: None };
    match args.command {
        None => report::mirror(transfer::run(&mut Mirror::new(options), endpoints)?, json),
        Some(Command::Status) => report::status(&transfer::run(&mut Status::new(options), endpoints)?, json),
        Some(Command::Verify) => report::verify(&transfer::run(&mut Verify::new(options), endpoints)?, json),
        Some(Command::Cutover { .. }) => {
            report::cutover(&transfer::run(&mut Cutover::new(options), endpoints)?, json)
        }
    }
}

/// A source omits what its user may not describe, so every command would take a part for the whole.
fn check_visibility(source: &mut Client, selection: &Selection) -> Result<(), Failure> {
    let problem = match visibility(source, &selection.wildcards(), &|name| selection.matches(name)) {
        Ok(Visibility::Complete) => return Ok(()),
        Ok(Visibility::Hidden(name)) => format!(
            "topics may be missing, because the source's user may not describe `{name}`; allow that, select other \
             topics with --topic"
        ),
        Ok(Visibility::Unknown) => {
            "topics and groups may be missing, because the source's user may not describe the cluster; allow that".to_owned()
        }
        Err(error) => format!("cannot check whether the source hides topics: {}; correct that", error.problem()),
    };
    Err(Failure::failed(format!("{problem}, or use --allow-hidden")))
}

impl MigrateArgs {
    fn source(&self) -> Result<Client, Failure> {
        let settings = SecurityArgs::for_source(self.from_config.clone()).resolve();
        let settings = settings.map_err(|failure| Failure::failed(format!("--from-config: {failure}")))?;
        let bootstrap = if self.from.is_empty() { &settings.bootstrap } else { &self.from };
        if bootstrap.is_empty() {
            return Err(Failure::usage("name the source cluster with --from HOST:PORT"));
        }
        Client::connect_with(bootstrap, self.connect.timeout, settings.profile).map_err(|error| {
            Failure::failed(format!("source: {} (check --from and --from-config)", error.problem()))
        })
    }
}

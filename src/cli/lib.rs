//! The command line and the web console, with one module per subcommand.
//!
//! This crate is never optimized. Commands that loop over records are in `ringlog-client` and `ringlog-inspect`.

// `eprintln!` panics where standard error cannot be written; `ringlog_platform::stderr` does not.
#![deny(clippy::print_stderr)]

mod acl;
mod backup;
mod bench;
mod cluster;
mod completions;
pub mod console;
mod debug;
mod declared;
mod disk;
mod doctor;
mod group;
mod latency;
mod man;
mod migrate;
mod move_progress;
#[cfg(test)]
mod options_doc;
mod panic;
mod permissions;
mod quota;
mod recover_quorum;
mod registry;
mod remote;
mod restore;
mod role;
mod schema;
mod serving;
mod start;
mod store;
mod tls;
mod top;
mod topic;
mod transaction;
mod tune;
mod user;

pub use declared::parse_declared;
pub use start::args::StartArgs;

use std::borrow::Cow;
use std::process::ExitCode;

use clap::error::{ContextKind, ErrorKind};
use clap::{Parser, Subcommand};
use ringlog_client::failure::Failure;
use ringlog_client::{consume, output, produce, search};
use ringlog_inspect::{check, dump};
use ringlog_platform::stderr;

const EXAMPLES: &str = "\
Examples:
  ringlog start --data-dir ./data --console
  ringlog topic create orders --partitions 6
  echo hello | ringlog produce orders
  ringlog consume orders --exit-at-end

Run `ringlog help COMMAND` for the options of a command.";

/// A durable message broker that speaks the Apache Kafka protocol.
#[derive(Parser, Debug)]
#[command(name = "ringlog", version = ringlog_platform::version::get(), propagate_version = true, after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run a broker
    Start(start::StartCommand),
    /// Serve the web console
    Console(console::ConsoleArgs),
    /// Serve the schema registry
    Registry(registry::Args),
    /// Create, list, describe, alter, trim or delete topics
    Topic(topic::TopicArgs),
    /// Write lines from standard input to a topic
    Produce(produce::ProduceArgs),
    /// Print the records of topics to standard output
    Consume(consume::ConsumeArgs),
    /// Find records by key, header, text, JSON field or time, inside the brokers
    Search(search::SearchArgs),
    /// List, get, register, check or delete the schemas of a registry
    Schema(schema::SchemaArgs),
    /// List, describe, configure, reset or delete consumer, share and streams groups
    Group(group::GroupArgs),
    /// List, describe or abort transactions
    Transaction(transaction::TransactionArgs),
    /// Show cluster status; manage voters, brokers, features and log levels
    Cluster(cluster::ClusterArgs),
    /// List, drain, drop or retry the data directories of brokers
    Disk(disk::DiskArgs),
    /// Back up a running cluster to a bucket or a directory; list, verify or prune the backup
    Backup(backup::BackupArgs),
    /// Restore topics, or a whole cluster, from a backup
    Restore(restore::RestoreArgs),
    /// Verify the tiered storage of a topic
    Remote(remote::RemoteArgs),
    /// Mirror topics from Kafka or another cluster with their offsets, and cut over
    Migrate(migrate::MigrateArgs),
    /// Create, list or delete SCRAM users, or change a password
    User(user::UserArgs),
    /// Add, list or remove ACLs; show or set whether they are enforced
    Acl(acl::AclArgs),
    /// Create, list or delete roles, or change their members
    Role(role::RoleArgs),
    /// Set, list or remove the quotas of users and client ids
    Quota(quota::QuotaArgs),
    /// Print topics, ACLs, roles, quotas and cluster settings as YAML
    Export(declared::ExportArgs),
    /// Change the cluster to match YAML files, after showing the plan
    Apply(declared::ApplyArgs),
    /// Create certificates and settings for a secured cluster
    Tls(tls::Args),
    /// Show the users, clients, topics and partitions that cost the cluster the most
    Top(top::TopArgs),
    /// Show, record or plot request latency by stage
    Latency(latency::LatencyArgs),
    /// Generate load and measure throughput and latency
    Bench(bench::BenchArgs),
    /// Verify or repair the data directory of a stopped broker
    Check(check::CheckArgs),
    /// Form a new quorum from stopped brokers, after most voters are lost for good
    RecoverQuorum(recover_quorum::RecoverQuorumArgs),
    /// Print a WAL, segment, index, checkpoint or metadata file
    Dump(dump::DumpArgs),
    /// Check that this host can run a broker
    Doctor(doctor::DoctorArgs),
    /// Collect diagnostics for a bug report
    Debug(debug::DebugArgs),
    /// Show, apply or undo the kernel settings for a broker on bare metal
    Tune(tune::TuneArgs),
    /// Print a shell completion script
    Completions(completions::CompletionsArgs),
    /// Generate man pages
    Man(man::ManArgs),
    /// Print the version and the commit
    Version,
}

/// Runs the command line of this process and returns its exit status: 0 done, 1 failed, 2 wrong usage, 3 drift.
pub fn run() -> ExitCode {
    panic::end_on_panic();
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version go to stdout with status 0, wrong usage to stderr with status 2. A closed
            // pipe is no reason for noise.
            let text = error.to_string();
            let quotes_input = error.get(ContextKind::InvalidValue).is_some()
                || matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand);
            match stderr::shortened(&text) {
                Cow::Owned(short) if quotes_input => short.lines().for_each(stderr::say),
                _ => drop(error.print()),
            }
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    // These write to data directories.
    if matches!(cli.command, Command::Start(_) | Command::Check(_) | Command::RecoverQuorum(_)) {
        ringlog_platform::owner::keep_new_files_private();
    }
    let result = match cli.command {
        Command::Start(args) => start::run(args),
        Command::Console(args) => console::run(&args),
        Command::Registry(args) => registry::run(&args),
        Command::Topic(args) => topic::run(args),
        Command::Produce(args) => produce::run(&args),
        Command::Consume(args) => consume::run(&args),
        Command::Search(args) => search::run(&args),
        Command::Schema(args) => schema::run(&args),
        Command::Group(args) => group::run(args),
        Command::Transaction(args) => transaction::run(&args),
        Command::Cluster(args) => cluster::run(args),
        Command::Disk(args) => disk::run(&args),
        Command::Backup(args) => backup::run(&args),
        Command::Remote(args) => remote::run(&args),
        Command::Restore(args) => restore::run(&args),
        Command::Migrate(args) => migrate::run(&args),
        Command::User(args) => user::run(&args),
        Command::Acl(args) => acl::run(&args),
        Command::Role(args) => role::run(&args),
        Command::Quota(args) => quota::run(&args),
        Command::Export(args) => declared::export(&args),
        Command::Apply(args) => declared::apply(&args),
        Command::Tls(args) => tls::run(&args),
        Command::Top(args) => top::run(&args),
        Command::Latency(args) => latency::run(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Check(args) => check::run(&args),
        Command::RecoverQuorum(args) => recover_quorum::run(&args),
        Command::Dump(args) => dump::run(&args),
        Command::Doctor(args) => doctor::run(&args),
        Command::Debug(args) => debug::run(&args),
        Command::Tune(args) => tune::run(&args),
        Command::Completions(args) => completions::run(&args),
        Command::Man(args) => man::run(&args),
        Command::Version => output::print_line(&format!("ringlog {}", ringlog_platform::version::get())),
    };
    let code = match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !matches!(failure, Failure::StdoutClosed) {
                stderr::last(&format!("ringlog: {failure}"));
            }
            failure.exit_code()
        }
    };
    stderr::flush();
    code
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_definitions_are_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn start_takes_everything_that_cli_md_names() {
        let line = "ringlog start --data-dir d --listen 127.0.0.1:0 --advertise h:1 --http off --node-id 7 \
            --peer-listen h:2 --voters 1@h:3,2@h:4 --join h:5,h:6 --rack r --shards 2 --cores 0-1 \
            --control-core 1 --config f.toml --set a.b=c --set d= --log debug --log-format json";
        let cli = Cli::try_parse_from(line.split_whitespace()).unwrap();
        let Command::Start(start::StartCommand { args, .. }) = cli.command else { panic!("start") };
        assert_eq!((args.voters.len(), args.join.len(), args.settings.len()), (2, 2, 2));
        assert_eq!((args.http.as_str(), args.node_id, args.cpu.shards), ("off", 7, Some(2)));
    }

    #[test]
    fn the_defaults_of_start_are_those_of_cli_md() {
        let cli = Cli::try_parse_from(["ringlog", "start"]).unwrap();
        let Command::Start(start::StartCommand { args, .. }) = cli.command else { panic!("start") };
        assert_eq!(args.data_dir[0].to_str(), Some("./ringlog-data"));
        assert_eq!((args.listen.as_str(), args.http.as_str()), ("127.0.0.1:9092", "127.0.0.1:9640"));
        assert_eq!((args.node_id, args.logging.log.as_str()), (1, "info"));
        assert!(args.voters.is_empty() && args.peer_listen.is_none());
    }

    #[test]
    fn common_options_stand_before_or_behind_the_subcommand() {
        for line in
            ["ringlog topic --json --bootstrap h:1,g:2 list", "ringlog topic list --bootstrap h:1,g:2 --json"]
        {
            let cli = Cli::try_parse_from(line.split_whitespace()).unwrap();
            let Command::Topic(args) = cli.command else { panic!("topic") };
            assert!(args.connect.json);
            assert_eq!(args.connect.bootstrap, ["h:1", "g:2"]);
        }
    }
}

//! `ringlog topic`: create, list, describe, delete, alter, trim.

mod catalog;
mod change;
mod compaction;
mod guard;
pub(super) mod import;
mod show;
mod tiers;

use clap::{Args, Subcommand};

pub(super) use catalog::Catalog;
pub(super) use change::{alter_topic, creatable, create_topic, delete_topic, trim_offsets, trim_once};
pub(super) use guard::{check as check_registry, check_settings, is_internal};
pub(super) use show::{describe_document, list_document, partitions_document, summaries};

use ringlog_client::failure::Failure;
use ringlog_client::partition::{self, Partition};
use ringlog_client::{ConnectArgs, units};

/// Options of `ringlog topic`.
#[derive(Args, Debug)]
pub struct TopicArgs {
    #[command(flatten)]
    pub(super) connect: ConnectArgs,
    #[command(subcommand)]
    command: TopicCommand,
}

#[derive(Subcommand, Debug)]
enum TopicCommand {
    /// Create topics
    Create(CreateArgs),
    /// List topics
    List(ListArgs),
    /// Show the leaders, replicas, offsets and settings of topics
    Describe(DescribeArgs),
    /// Delete topics and all their data
    Delete(DeleteArgs),
    /// Add partitions, or change settings or the replication factor; each topic gets all changes or none
    Alter(AlterArgs),
    /// Delete the oldest records of partitions
    Trim(TrimArgs),
}

/// Options of `ringlog topic create`.
#[derive(Args, Debug, Default)]
pub(super) struct CreateArgs {
    /// Topics to create
    #[arg(required = true, value_name = "TOPIC")]
    pub topics: Vec<String>,
    /// Number of partitions [default: the broker's num.partitions]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    pub partitions: Option<i32>,
    /// Number of replicas per partition [default: default.replication.factor, or 3 on three or more brokers]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    pub replication_factor: Option<i16>,
    /// Topic setting, such as retention.ms=86400000; repeatable
    #[arg(long = "config", value_name = "NAME=VALUE", value_parser = units::name_value)]
    pub configs: Vec<(String, String)>,
    /// Succeed if a topic already exists
    #[arg(long)]
    pub if_not_exists: bool,
    /// Validate the request without creating anything
    #[arg(long)]
    pub validate_only: bool,
}

/// Options of `ringlog topic list`.
#[derive(Args, Debug)]
struct ListArgs {
    /// Include internal topics, such as __consumer_offsets and _schemas
    #[arg(long)]
    internal: bool,
}

/// Options of `ringlog topic describe`.
#[derive(Args, Debug)]
struct DescribeArgs {
    /// Topics to describe
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Show all settings, including defaults
    #[arg(long)]
    all_configs: bool,
}

/// Options of `ringlog topic delete`.
#[derive(Args, Debug)]
struct DeleteArgs {
    /// Topics to delete
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Succeed if a topic does not exist
    #[arg(long)]
    if_exists: bool,
    /// Delete a schema registry's topic too, although its ids are then assigned again; protected topics still refuse
    #[arg(long)]
    force: bool,
}

/// Options of `ringlog topic alter`.
#[derive(Args, Debug, Default)]
pub(super) struct AlterArgs {
    /// Topics to change
    #[arg(required = true, value_name = "TOPIC")]
    pub topics: Vec<String>,
    /// New total number of partitions; it can only increase
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    pub partitions: Option<i32>,
    /// Topic setting to change, such as retention.ms=86400000; repeatable
    #[arg(long = "config", value_name = "NAME=VALUE", value_parser = units::name_value)]
    pub configs: Vec<(String, String)>,
    /// Topic setting to reset to its default; repeatable
    #[arg(long = "delete-config", value_name = "NAME")]
    pub delete_configs: Vec<String>,
    /// New number of replicas per partition; the command waits until they are in sync
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    pub replication_factor: Option<i16>,
    /// Return once the change of the replication factor has started
    #[arg(long, requires = "replication_factor")]
    pub no_wait: bool,
    /// Allow a change with which a schema registry's topic can lose ids; protected topics still refuse
    #[arg(long)]
    pub force: bool,
}

/// Options of `ringlog topic trim`.
#[derive(Args, Debug)]
struct TrimArgs {
    /// Topic to trim
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Partition to trim (N, TOPIC-N or TOPIC/N); repeatable [default: all]
    #[arg(long = "partition", value_name = "PARTITION", value_parser = partition::parse)]
    partitions: Vec<Partition>,
    /// Delete the records before this position: an offset, end (delete all), -N (keep the last N), or a time
    /// (@MILLISECONDS, @2026-01-31T12:00:00Z, @-1h). A time keeps everything from the first record with that timestamp
    /// or a later one; if there is no such record, all are deleted
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = units::position)]
    before: units::Position,
    /// Trim a schema registry's topic, although it loses ids; protected topics still refuse
    #[arg(long)]
    force: bool,
}

/// Runs one of the subcommands.
pub fn run(args: TopicArgs) -> Result<(), Failure> {
    let connect = &args.connect;
    match args.command {
        TopicCommand::Create(args) => change::create(connect, &args),
        TopicCommand::List(args) => show::list(connect, &args),
        TopicCommand::Describe(args) => show::describe(connect, &args),
        TopicCommand::Delete(args) => change::delete(connect, &args),
        TopicCommand::Alter(args) => change::alter(connect, &args),
        TopicCommand::Trim(args) => change::trim(connect, &args),
    }
}

//! `ringlog group`: list, describe, config, reset, delete.

mod config;
pub(super) mod delete;
mod lag;
pub(super) mod listing;
pub(super) mod reset;
mod show;

use clap::{Args, Subcommand};

pub(super) use lag::lags_before;
pub(super) use listing::list_document;
pub(super) use show::describe_document;

use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::groups::GroupType;
use ringlog_client::partition::{self, Partition};

/// Options of `ringlog group`.
#[derive(Args, Debug)]
pub struct GroupArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: GroupCommand,
}

#[derive(Subcommand, Debug)]
enum GroupCommand {
    /// List classic, consumer, share and streams groups
    List(ListArgs),
    /// Show the members, committed offsets and lag of groups
    ///
    /// Lag is the end offset minus the committed offset. In a partition without a commit, every record counts as lag.
    /// A share group has finished all records below its committed offset, and its lag counts the unfinished ones.
    Describe(DescribeArgs),
    /// Show or change the settings of a consumer, share or streams group, which need not exist yet
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Reset the committed offsets of a group without active members
    Reset(ResetArgs),
    /// Delete groups without active members, and their committed offsets
    Delete(DeleteArgs),
}

/// Options of `ringlog group list`.
#[derive(Args, Debug)]
struct ListArgs {
    /// List only groups in this state (Empty, Stable, PreparingRebalance, ...); repeatable
    #[arg(long = "state", value_name = "STATE")]
    states: Vec<String>,
    /// List only groups of this type; repeatable
    #[arg(long = "type", value_name = "TYPE", ignore_case = true)]
    types: Vec<GroupType>,
}

/// Options of `ringlog group describe`.
#[derive(Args, Debug)]
struct DescribeArgs {
    /// Groups to describe
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Show one row per member instead of one per partition; JSON always has both
    #[arg(long)]
    members: bool,
}

/// Options of `ringlog group reset`.
#[derive(Args, Debug)]
pub(super) struct ResetArgs {
    /// Group to reset
    #[arg(value_name = "GROUP")]
    pub group: String,
    /// Topic to reset; repeatable
    #[arg(long = "topic", value_name = "TOPIC", required_unless_present = "all_topics")]
    pub topics: Vec<String>,
    /// Reset every partition for which the group has a committed offset
    #[arg(long, conflicts_with = "topics")]
    pub all_topics: bool,
    /// Reset only this partition (N, TOPIC-N or TOPIC/N); repeatable
    #[arg(long = "partition", value_name = "PARTITION", value_parser = partition::parse)]
    pub partitions: Vec<Partition>,
    /// New position: earliest, latest, an offset, +N (N after the committed offset), -N (N before the end),
    /// @MILLISECONDS, @2026-01-31T12:00:00Z or @-1h
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = reset::target,
        required_unless_present = "shift_by")]
    pub to: Option<reset::Target>,
    /// Move the committed offsets by N; a negative N moves them back
    #[arg(long, value_name = "N", allow_negative_numbers = true, conflicts_with = "to")]
    pub shift_by: Option<i64>,
    /// Show the new offsets without committing them
    #[arg(long)]
    pub dry_run: bool,
    /// If the group does not exist, create it as a share group
    #[arg(long)]
    pub share: bool,
}

/// Options of `ringlog group delete`.
#[derive(Args, Debug)]
struct DeleteArgs {
    /// Groups to delete
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Keep the groups, and delete only their offsets in this topic; repeatable
    #[arg(long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
}

/// Runs one of the subcommands.
pub fn run(args: GroupArgs) -> Result<(), Failure> {
    let connect = &args.connect;
    match args.command {
        GroupCommand::List(args) => show::list(connect, &args),
        GroupCommand::Describe(args) => show::describe(connect, &args),
        GroupCommand::Config(command) => config::run(connect, &command),
        GroupCommand::Reset(args) => reset::run(connect, &args),
        GroupCommand::Delete(args) => delete::run(connect, &args),
    }
}

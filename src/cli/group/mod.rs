//! `ringlog group`: list, describe, reset, delete.

mod lag;
mod reset;
mod show;

use clap::{Args, Subcommand};
use kafka_protocol::messages::{DeleteGroupsRequest, GroupId};
use kafka_protocol::protocol::StrBytes;
use serde_json::json;

use super::client::{self, Client, caps, check};
use super::failure::Failure;
use super::output::{print_escaped, print_json, warn};
use super::partition::{self, Partition};
use super::{ConnectArgs, units};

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
    /// List consumer groups
    List(ListArgs),
    /// Show the members, committed offsets and lag of groups
    ///
    /// Lag is the end offset minus the committed offset. In a partition without a commit, every record counts as lag.
    Describe(DescribeArgs),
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
}

/// Options of `ringlog group describe`.
#[derive(Args, Debug)]
struct DescribeArgs {
    /// Groups to describe
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
}

/// Options of `ringlog group reset`.
#[derive(Args, Debug)]
struct ResetArgs {
    /// Group to reset
    #[arg(value_name = "GROUP")]
    group: String,
    /// Topic to reset; repeatable
    #[arg(long = "topic", value_name = "TOPIC", required_unless_present = "all_topics")]
    topics: Vec<String>,
    /// Reset every partition for which the group has a committed offset
    #[arg(long, conflicts_with = "topics")]
    all_topics: bool,
    /// Reset only this partition (N, TOPIC-N or TOPIC/N); repeatable
    #[arg(long = "partition", value_name = "PARTITION", value_parser = partition::parse)]
    partitions: Vec<Partition>,
    /// New position: earliest, latest, an offset, -N (N before the end), @MILLISECONDS,
    /// @2026-01-31T12:00:00Z or @-1h
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = units::position)]
    to: units::Position,
    /// Show the new offsets without committing them
    #[arg(long)]
    dry_run: bool,
}

/// Options of `ringlog group delete`.
#[derive(Args, Debug)]
struct DeleteArgs {
    /// Groups to delete
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
}

/// Runs one of the subcommands.
pub fn run(args: GroupArgs) -> Result<(), Failure> {
    let connect = &args.connect;
    match args.command {
        GroupCommand::List(args) => show::list(connect, &args),
        GroupCommand::Describe(args) => show::describe(connect, &args),
        GroupCommand::Reset(args) => reset::run(connect, &args),
        GroupCommand::Delete(args) => delete(connect, &args),
    }
}

/// Deletes each group that can be deleted and prints which were; the first error is the command's own.
fn delete(connect: &ConnectArgs, args: &DeleteArgs) -> Result<(), Failure> {
    let mut client = connect.client()?;
    let (mut deleted, mut failed, mut first) = (Vec::new(), Vec::new(), None);
    // Whoever goes away while it is told does not stop the rest.
    let mut printed = Ok(());
    for group in &args.groups {
        match client.retry(|client| delete_one(client, group)) {
            Ok(()) => {
                deleted.push(group);
                if !connect.json {
                    printed = printed.and(print_escaped(&format!("deleted {group}")));
                }
            }
            Err(error) => {
                let code = error.code().map_or("FAILED", |code| code.name());
                failed.push(json!({ "group": group, "error": code }));
                match first {
                    None => first = Some(error),
                    Some(_) => warn(&error),
                }
            }
        }
    }
    if connect.json {
        printed = print_json(&json!({ "deleted": deleted, "failed": failed }));
    }
    first.map_or(printed, |error| Err(error.into()))
}

fn delete_one(client: &mut Client, group: &str) -> client::error::Result<()> {
    let names = vec![GroupId(StrBytes::from_string(group.to_owned()))];
    let request = DeleteGroupsRequest::default().with_groups_names(names);
    for result in client.call_coordinator(group, &request, caps::ANY)?.results {
        check(result.error_code, || format!("group `{group}`"), None)?;
    }
    Ok(())
}

//! `ringlog disk`: lists, scrubs, drains, drops and retries the data directories of brokers.

mod list;
mod scrub;

pub(super) use list::{list_document, space_document};

use super::move_progress::wait_with;
use clap::{Args, Subcommand};
use indicatif::DecimalBytes;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::{Client, shown_id};
use ringlog_client::output::{counted, print_json, print_line};
use ringlog_machine::base::escape::CommandLine;
use ringlog_machine::control_plane::balance::{Change, DirectoryAction, DirectoryStatus, Status};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;

#[derive(Args, Debug)]
pub(super) struct DiskArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: DiskCommand,
}

#[derive(Subcommand, Debug)]
enum DiskCommand {
    /// Show the state, replicas and space of each data directory
    List {
        /// Only the directories of this broker
        #[arg(value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
        node: Option<i32>,
    },
    /// Move all replicas of a directory to its broker's other directories, and keep new ones out
    Drain {
        #[command(flatten)]
        directory: DirectoryArgs,
        /// End the drain and cancel its moves, so that the directory gets replicas again
        #[arg(long)]
        cancel: bool,
        /// Return once the work has started
        #[arg(long, conflicts_with = "cancel")]
        no_wait: bool,
    },
    /// Give up an offline or empty directory for good; its replicas are copied again from other brokers
    Drop {
        #[command(flatten)]
        directory: DirectoryArgs,
        /// Drop it even if it holds the last complete copy of a partition
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Use a failed directory again at its broker's next start
    Retry(DirectoryArgs),
    /// Read and verify all local records now; corrupt replicas are copied again from other brokers
    Scrub {
        /// Only the replicas of this broker
        #[arg(value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
        node: Option<i32>,
        /// Return once the work has started
        #[arg(long)]
        no_wait: bool,
    },
}

#[derive(Args, Debug)]
struct DirectoryArgs {
    /// Node id of the broker
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    node: i32,
    /// Path or id of the directory, as `disk list` shows it
    #[arg(value_name = "PATH")]
    path: String,
}

pub(super) fn run(DiskArgs { connect, command }: &DiskArgs) -> Result<(), Failure> {
    let (args, action, verb) = match *command {
        DiskCommand::List { node } => return list::run(connect, node),
        DiskCommand::Scrub { node, no_wait } => return scrub::run(connect, node, no_wait),
        DiskCommand::Drain { ref directory, cancel: false, .. } => {
            (directory, DirectoryAction::Drain, "draining")
        }
        DiskCommand::Drain { ref directory, .. } => {
            (directory, DirectoryAction::CancelDrain, "ending the drain of")
        }
        DiskCommand::Drop { ref directory, accept_data_loss } => {
            (directory, DirectoryAction::Drop { accept_data_loss }, "dropping")
        }
        DiskCommand::Retry(ref directory) => (directory, DirectoryAction::Retry, "retrying"),
    };
    let mut client = connect.client()?;
    let status = client.retry(Client::balance_status)?;
    let directory = find(&status, args)?;
    let &DirectoryStatus { node, id, ref path, .. } = directory;
    let name = format!("{path} of broker {node}");
    client.change_balance(
        Change::Directory { node, id, path: path.clone(), action },
        &format!("{verb} {name}"),
    )?;
    let (state, text) = match action {
        DirectoryAction::Drain if matches!(command, DiskCommand::Drain { no_wait: true, .. }) => {
            ("draining", format!("{name} is draining"))
        }
        DirectoryAction::Drain => {
            await_drain(&mut client, directory, &name)?;
            let drop = CommandLine::new("ringlog disk drop").operand(node).operand(path);
            ("empty", format!("{name} is empty: to stop using it, run `{drop}`"))
        }
        DirectoryAction::CancelDrain => (directory.state.as_str(), format!("{name} is not draining")),
        DirectoryAction::Drop { .. } if directory.is_identity => (
            "dropped",
            format!(
                "dropped {name}: unless metadata.log.dir is set, keep it, because it holds the metadata log"
            ),
        ),
        DirectoryAction::Drop { .. } => (
            "dropped",
            format!("dropped {name}: remove it from log.dirs, or replace it with an empty directory"),
        ),
        DirectoryAction::Retry => ("retry_requested", format!("restart broker {node} to use {path} again")),
    };
    if connect.json {
        return print_json(&json!({ "node": node, "id": shown_id(&id), "path": path, "state": state }));
    }
    print_line(&text)
}

fn check_registered(status: &Status, node: i32) -> Result<(), Failure> {
    if status.brokers.iter().any(|broker| broker.node == node) {
        return Ok(());
    }
    Err(Failure::failed(format!("broker {node} is not registered; see `ringlog cluster status`")))
}

/// Resolves a path to an id, so that a retried request cannot affect another drive at the same path.
fn find<'a>(
    status: &'a Status,
    DirectoryArgs { node, path }: &DirectoryArgs,
) -> Result<&'a DirectoryStatus, Failure> {
    check_registered(status, *node)?;
    let all = status.directories.iter().filter(|it| it.node == *node);
    let named = all.clone().filter(|it| Path::new(&it.path) == Path::new(path) || shown_id(&it.id) == *path);
    let (dropped, in_use): (Vec<&DirectoryStatus>, Vec<_>) = named.partition(|it| it.is_dropped());
    let paths: Vec<&str> = all.filter(|it| !it.is_dropped()).map(|it| it.path.as_str()).collect();
    Err(Failure::failed(match (&in_use[..], &dropped[..]) {
        (&[found], _) | ([], &[.., found]) => return Ok(found),
        ([], []) if paths.is_empty() => format!(
            "broker {node} has only one data directory; to empty it, run `ringlog cluster decommission {node}`"
        ),
        ([], []) => format!("broker {node} has no directory {path}; use one of {}", paths.join(", ")),
        _ => format!("broker {node} has several directories at {path}; use an id from `ringlog disk list`"),
    }))
}

fn await_drain(client: &mut Client, directory: &DirectoryStatus, name: &str) -> Result<(), Failure> {
    let current = |status: &Status| {
        status.directories.iter().find(|it| (it.node, it.id) == (directory.node, directory.id)).cloned()
    };
    let is_done = |status: &Status| match current(status) {
        Some(it) if !it.is_online() => Err(Failure::failed(format!(
            "the drain has stopped: the state of {name} is {}; see `ringlog disk list`",
            it.state
        ))),
        Some(it) if it.is_draining => Ok(it.replicas + it.moving_in == 0),
        _ => Err(Failure::failed(format!("another command has ended the drain of {name}"))),
    };
    let mut bytes = 0;
    let progress = |client: &mut Client, status: &Status| {
        bytes = bytes_to_copy(client, directory).unwrap_or(bytes);
        let (replicas, moves) = current(status).map_or((0, 0), |it| (it.replicas, it.moving_out));
        (
            bytes,
            format!(
                "{} in progress, {} and {} left",
                counted(moves, "move"),
                counted(replicas, "replica"),
                DecimalBytes(bytes)
            ),
        )
    };
    wait_with(client, "disk list", is_done, progress).map(drop)
}

/// The size of a directory's logs, less what their future replicas have. `None` if the broker does not respond.
fn bytes_to_copy(client: &mut Client, directory: &DirectoryStatus) -> Option<u64> {
    let (log_dirs, mut left) = (list::log_dirs(client, directory.node).ok()?, BTreeMap::<_, i64>::new());
    for log_dir in &log_dirs {
        let is_source = log_dir.log_dir.as_str() == directory.path;
        for topic in &log_dir.topics {
            for log in topic.partitions.iter().filter(|log| log.is_future_key != is_source) {
                let bytes = left.entry((topic.name.as_str(), log.partition_index)).or_default();
                *bytes += if is_source { log.partition_size } else { -log.partition_size };
            }
        }
    }
    Some(left.into_values().filter_map(|bytes| u64::try_from(bytes).ok()).sum())
}

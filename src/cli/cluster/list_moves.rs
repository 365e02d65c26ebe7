//! `cluster moves`: shows, awaits or cancels the moves in progress.

use crate::move_progress::{summary, wait};
use clap::Args;
use indicatif::{DecimalBytes, FormattedDuration};
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::Client;
use ringlog_client::output::{Table, print_json, print_line};
use ringlog_machine::control_plane::balance::{Change, Status};
use serde_json::json;
use std::time::Duration;

#[derive(Args, Debug)]
pub(super) struct MovesArgs {
    /// Wait until nothing is moving, queued, or due for a broker that has just started
    #[arg(long)]
    wait: bool,
    /// Cancel the moves in progress; the balancer then leaves their partitions alone for ringlog.balance.rest.ms
    #[arg(long)]
    cancel: bool,
    /// Cancel only the moves of this topic
    #[arg(long, value_name = "TOPIC", requires = "cancel")]
    topic: Option<String>,
    /// Cancel only the move of this partition
    #[arg(long, value_name = "N", requires = "topic", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
}

/// Node ids, separated by commas.
pub(super) fn nodes(ids: &[i32]) -> String {
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(",")
}

fn is_idle(status: &Status) -> bool {
    let has_request = status.is_rebalancing || status.is_planning || !status.changing_factor.is_empty();
    status.moves.is_empty()
        && status.queued_steps == 0
        && status.directory_moves == 0
        && !has_request
        && !status.is_delayed
}

pub(super) fn moves(connect: &ConnectArgs, args: &MovesArgs) -> Result<(), Failure> {
    let mut client = connect.client()?;
    if args.cancel {
        let change = Change::Cancel { topic: args.topic.clone(), partition: args.partition };
        client.change_balance(change, "cancelling moves")?;
    }
    let status = if args.wait {
        wait(&mut client, |status| Ok(is_idle(status)))?
    } else if args.cancel {
        wait(&mut client, |status| Ok(!status.is_planning))?
    } else {
        client.retry(Client::balance_status)?
    };
    if connect.json {
        return print_json(&json!(status));
    }
    print_brokers(&status)?;
    if !status.moves.is_empty() {
        print_line("")?;
        table(&status).print()?;
    }
    print_line(&format!(
        "balancer mode {}: {}",
        json!(status.mode).as_str().unwrap_or_default(),
        summary(&status)
    ))?;
    status.blocked.iter().try_for_each(|cause| print_line(&format!("blocked: {cause}")))
}

fn table(status: &Status) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITION", "REASON", "FROM", "TO", "LEFT", "RATE", "ETA"]);
    for it in &status.moves {
        table.row(vec![
            it.topic.clone(),
            it.partition.to_string(),
            it.reason.name().to_owned(),
            nodes(&it.from),
            nodes(&it.to),
            DecimalBytes(it.bytes_left).to_string(),
            format!("{}/s", DecimalBytes(it.bytes_per_s)),
            it.eta_s.map_or("-".to_owned(), |seconds| {
                FormattedDuration(Duration::from_secs(seconds)).to_string()
            }),
        ]);
    }
    table
}

pub(super) fn print_brokers(status: &Status) -> Result<(), Failure> {
    let mut table = Table::new(&["NODE", "MODE", "STATE", "REPLICAS", "LEADERS"]);
    for broker in &status.brokers {
        table.row(vec![
            broker.node.to_string(),
            broker.mode.name().to_owned(),
            if broker.is_fenced { "fenced" } else { "serving" }.to_owned(),
            broker.replicas.to_string(),
            broker.leaders.to_string(),
        ]);
    }
    table.print()
}

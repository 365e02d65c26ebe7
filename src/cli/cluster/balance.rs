//! The commands that give the balancer work: `rebalance`, `decommission`, `recommission`, `maintenance` and `move`.

use super::list_moves::{nodes, print_brokers};
use crate::move_progress::wait;
use clap::Args;
use indicatif::DecimalBytes;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::output::{Table, counted, print_json, print_line, warn};
use ringlog_machine::cluster::metadata::balancing::BrokerMode;
use ringlog_machine::control_plane::balance::{BrokerStatus, Change, PlanSummary, Status};
use serde_json::{Value, json};

/// The most steps of a dry run that are shown without `--json`.
const SHOWN_STEPS_MAX: usize = 100;

#[derive(Args, Debug)]
pub(super) struct RebalanceArgs {
    /// Show the plan without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Also move partitions that were assigned by hand, and hand them to the balancer for good
    #[arg(long)]
    include_manual: bool,
    /// Return once the work has started
    #[arg(long)]
    no_wait: bool,
}

#[derive(Args, Debug)]
pub(super) struct DecommissionArgs {
    /// Node id of the broker
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    node: i32,
    /// Accept that partitions end up on fewer racks
    #[arg(long)]
    force: bool,
    /// Return once the work has started
    #[arg(long)]
    no_wait: bool,
}

#[derive(Args, Debug)]
pub(super) struct MaintenanceArgs {
    /// Node id of the broker
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    node: i32,
    /// Accept that stopping the broker takes partitions below min.insync.replicas, or the quorum below its majority
    #[arg(long)]
    force: bool,
    /// End the maintenance, like `recommission`
    #[arg(long, conflicts_with = "force")]
    end: bool,
    /// Return once the work has started
    #[arg(long)]
    no_wait: bool,
}

#[derive(Args, Debug)]
pub(super) struct MoveArgs {
    /// Topic of the partition
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Number of the partition
    #[arg(value_name = "PARTITION", value_parser = clap::value_parser!(i32).range(0..))]
    partition: i32,
    /// Its new replicas, the preferred leader first
    #[arg(long, value_name = "NODES", value_delimiter = ',', required = true)]
    to: Vec<i32>,
    /// Accept that the partition ends up on fewer racks
    #[arg(long)]
    force: bool,
    /// Return once the work has started
    #[arg(long)]
    no_wait: bool,
}

fn report(connect: &ConnectArgs, document: &Value, text: &str) -> Result<(), Failure> {
    if connect.json { print_json(document) } else { print_line(text) }
}

pub(super) fn rebalance(connect: &ConnectArgs, args: &RebalanceArgs) -> Result<(), Failure> {
    let mut client = connect.client()?;
    if args.dry_run {
        return print_plan(connect, &client.plan_rebalance(args.include_manual)?);
    }
    client.change_balance(Change::Rebalance { include_manual: args.include_manual }, "rebalancing")?;
    if args.no_wait {
        return report(connect, &json!({ "is_done": false }), "started a rebalance");
    }
    let status = wait(&mut client, |status| Ok(!status.is_rebalancing))?;
    if connect.json {
        return print_json(&json!({ "is_done": true, "brokers": status.brokers, "blocked": status.blocked }));
    }
    print_line("the rebalance has ended")?;
    print_brokers(&status)
}

fn print_plan(connect: &ConnectArgs, plan: &PlanSummary) -> Result<(), Failure> {
    if connect.json {
        return print_json(&json!(plan));
    }
    let mut table = Table::new(&["TOPIC", "PARTITION", "REASON", "FROM", "TO", "LEADER", "SIZE"]);
    for step in plan.steps.iter().take(SHOWN_STEPS_MAX) {
        table.row(vec![
            step.topic.clone(),
            step.partition.to_string(),
            step.reason.name().to_owned(),
            nodes(&step.from),
            nodes(&step.to),
            step.leader.map_or("-".to_owned(), |leader| leader.to_string()),
            DecimalBytes(step.bytes).to_string(),
        ]);
    }
    plan.blocked.iter().for_each(warn);
    if plan.has_directory_moves {
        print_line("replicas would move between the directories of a broker")?;
    }
    if plan.steps.is_empty() {
        return if plan.has_directory_moves { Ok(()) } else { print_line("nothing to move") };
    }
    table.print()?;
    let hidden = if plan.steps.len() > SHOWN_STEPS_MAX {
        format!("; the first {SHOWN_STEPS_MAX} are shown")
    } else {
        String::new()
    };
    let (steps, replicas) = (counted(plan.step_count, "step"), counted(plan.replicas_moved, "replica"));
    print_line(&format!("{steps} would copy {replicas}, {}{hidden}", DecimalBytes(plan.bytes)))
}

/// A broker that must still be in this mode. `None` if it is not registered.
fn broker_in(status: &Status, node: i32, mode: BrokerMode) -> Result<Option<&BrokerStatus>, Failure> {
    match status.brokers.iter().find(|broker| broker.node == node) {
        Some(broker) if broker.mode != mode => {
            Err(Failure::failed(format!("another command has made broker {node} {}", broker.mode.name())))
        }
        broker => Ok(broker),
    }
}

/// Whether a broker has given up all that its maintenance or decommission moves away, so that it can be stopped.
pub fn is_vacated(status: &Status, broker: &BrokerStatus) -> bool {
    let can_control = |it: &BrokerStatus| it.is_voter && !it.is_fenced && it.mode == BrokerMode::Active;
    let must_hand_over = status.controller == broker.node && status.brokers.iter().any(can_control);
    match broker.mode {
        BrokerMode::Maintenance => !must_hand_over && broker.leaders_to_move == 0,
        // A broker that is stopped already is unregistered next.
        BrokerMode::Draining => broker.replicas == 0 && !broker.is_voter && !broker.is_fenced,
        _ => false,
    }
}

pub(super) fn decommission(connect: &ConnectArgs, args: &DecommissionArgs) -> Result<(), Failure> {
    let (mut client, &DecommissionArgs { node, force, no_wait }) = (connect.client()?, args);
    client.change_balance(Change::Decommission { node, force }, &format!("decommissioning broker {node}"))?;
    if no_wait {
        return report(
            connect,
            &json!({ "node": node, "state": "draining" }),
            &format!("broker {node} is draining"),
        );
    }
    let status = wait(&mut client, |status| {
        Ok(broker_in(status, node, BrokerMode::Draining)?.is_none_or(|broker| is_vacated(status, broker)))
    })?;
    let (state, text) = match broker_in(&status, node, BrokerMode::Draining)? {
        Some(_) => ("empty", format!("broker {node} is empty: stop it, and the cluster unregisters it")),
        None => ("removed", format!("broker {node} is removed")),
    };
    report(connect, &json!({ "node": node, "state": state }), &text)
}

pub(super) fn recommission(connect: &ConnectArgs, node: i32) -> Result<(), Failure> {
    let mut client = connect.client()?;
    client.change_balance(Change::Recommission { node }, &format!("recommissioning broker {node}"))?;
    // A decommission may have taken the broker's vote already.
    client.balance_status().iter().flat_map(|status| &status.warnings).for_each(warn);
    report(connect, &json!({ "node": node, "mode": "active" }), &format!("broker {node} is active"))
}

pub(super) fn maintenance(connect: &ConnectArgs, args: &MaintenanceArgs) -> Result<(), Failure> {
    let &MaintenanceArgs { node, force, end, no_wait } = args;
    if end {
        return recommission(connect, node);
    }
    let mut client = connect.client()?;
    client.change_balance(Change::Maintenance { node, force }, &format!("maintenance of broker {node}"))?;
    let is_done = |status: &Status| {
        let broker = broker_in(status, node, BrokerMode::Maintenance)?;
        Ok(no_wait || broker.is_none_or(|broker| is_vacated(status, broker)))
    };
    let status = wait(&mut client, is_done)?;
    let leaders = broker_in(&status, node, BrokerMode::Maintenance)?.map_or(0, |broker| broker.leaders);
    let text = format!("broker {node} is in maintenance and leads {}", counted(leaders, "partition"));
    report(connect, &json!({ "node": node, "mode": "maintenance", "leaders": leaders }), &text)
}

pub(super) fn move_partition(connect: &ConnectArgs, args: &MoveArgs) -> Result<(), Failure> {
    let (mut client, MoveArgs { topic, partition, to, .. }) = (connect.client()?, args);
    let change =
        Change::Move { topic: topic.clone(), partition: *partition, replicas: to.clone(), force: args.force };
    client.change_balance(change, &format!("moving {topic}-{partition}"))?;
    if !args.no_wait {
        wait(&mut client, |status| {
            Ok(!status.moves.iter().any(|it| (&it.topic, &it.partition) == (topic, partition)))
        })?;
        let replicas = client
            .retry(|client| client.replicas_at_controller(topic))?
            .remove(partition)
            .unwrap_or_default();
        if replicas != *to {
            let message =
                format!("the move was cancelled or changed: {topic}-{partition} is on {}", nodes(&replicas));
            return Err(Failure::failed(message));
        }
    }
    let document =
        json!({ "topic": topic, "partition": partition, "replicas": to, "is_done": !args.no_wait });
    let verb = if args.no_wait { "moving" } else { "moved" };
    report(connect, &document, &format!("{verb} {topic}-{partition} to {}", nodes(to)))
}

//! `cluster can-stop`: whether all other brokers are stable, so that one may stop.

use std::collections::BTreeMap;

use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::health::describe_broker;
use super::moves::{adding, moves};
use super::voters::quorum;
use crate::move_progress::Wait;
use crate::topic::Catalog;
use ringlog_api::describe_latency::DescribeLatencyRequest;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::{ClientError, Result as ClientResult};
use ringlog_client::kafka::{Client, TopicPartition};
use ringlog_client::output::{counted, print_json, print_line};

#[derive(Args, Debug)]
pub(super) struct CanStopArgs {
    /// Node id of the broker to stop, which need not be stable itself [default: any one broker]
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    node: Option<i32>,
    /// Wait until it may stop
    #[arg(long)]
    wait: bool,
    /// Accept that partitions or the metadata quorum have too few replicas to be available without the broker
    #[arg(long)]
    force: bool,
}

#[derive(Serialize)]
struct Broker {
    node: i32,
    is_stable: bool,
    reason: Option<String>,
    /// What is unavailable without this broker, even if all others are stable.
    needed_for: Option<String>,
}

/// The part of a latency sample that is needed here. Kafka and earlier releases report none of it.
#[derive(Default, Deserialize)]
struct Sample {
    stability: Option<Result<(), String>>,
    redundancy: Option<Result<(), String>>,
}

pub(super) fn can_stop(connect: &ConnectArgs, args: &CanStopArgs) -> Result<(), Failure> {
    let (mut client, mut wait) = (connect.client()?, Wait::new("cluster can-stop")?);
    loop {
        let brokers = match survey(&mut client) {
            Err(error) if args.wait && error.is_retriable() => {
                wait.pause(0, error.problem())?;
                continue;
            }
            brokers => brokers?,
        };
        if let Some(node) = args.node.filter(|node| brokers.iter().all(|broker| broker.node != *node)) {
            return Err(Failure::failed(format!(
                "the cluster has no broker {node}: see `ringlog cluster status`"
            )));
        }
        let others = brokers.iter().filter(|broker| Some(broker.node) != args.node);
        let mut reasons: Vec<String> =
            others.filter_map(|it| Some(format!("broker {}: {}", it.node, it.reason.as_ref()?))).collect();
        if args.wait && !reasons.is_empty() {
            wait.pause(0, reasons.join("; "))?;
            continue;
        }
        let mut stopping =
            brokers.iter().filter(|it| !args.force && args.node.is_none_or(|node| node == it.node));
        reasons.extend(stopping.find_map(|it| {
            Some(format!(
                "broker {}: {}; add replicas or voters, or use --force",
                it.node,
                it.needed_for.as_ref()?
            ))
        }));
        drop(wait);
        let subject = args.node.map_or("a broker".to_owned(), |node| format!("broker {node}"));
        if connect.json {
            print_json(&json!({ "can_stop": reasons.is_empty(), "brokers": brokers }))?;
        } else if reasons.is_empty() {
            print_line(&format!("{subject} may stop"))?;
        }
        return match reasons.is_empty() {
            true => Ok(()),
            false => Err(Failure::failed(format!("{subject} must not stop now: {}", reasons.join("; ")))),
        };
    }
}

/// Every broker and voter, by node id.
fn survey(client: &mut Client) -> ClientResult<Vec<Broker>> {
    // The quorum comes first: it may wait for an election, which would outdate the other responses.
    let voters: Vec<i32> = client.retry(quorum)?.current_voters.iter().map(|it| it.replica_id.0).collect();
    let (registered, out_of_sync) = (client.retry(Client::registered_brokers)?.brokers, out_of_sync(client)?);
    let unstable = |node: i32, reason: &str| {
        let is_needed = voters.contains(&node) && voters.len() - 1 <= voters.len() / 2;
        let needed_for = is_needed
            .then(|| format!("the metadata quorum needs it, with {}", counted(voters.len(), "voter")));
        (node, Broker { node, is_stable: false, reason: Some(reason.to_owned()), needed_for })
    };
    let mut all: BTreeMap<i32, Broker> =
        voters.iter().map(|node| unstable(*node, "it is a voter, but not a registered broker")).collect();
    all.extend(registered.iter().map(|it| unstable(it.broker_id.0, "it is stopped, starting or cut off")));
    let serving: Vec<i32> = registered.iter().filter(|it| !it.is_fenced).map(|it| it.broker_id.0).collect();
    for (node, response) in client.on_each(&serving, sample) {
        let Sample { stability, redundancy } = match response {
            Ok(sample) => sample,
            Err(ClientError::Unsupported { .. }) => Sample::default(),
            Err(error) if error.is_retriable() => {
                Sample { stability: Some(Err(error.problem())), redundancy: None }
            }
            Err(error) => return Err(error),
        };
        let broker = all.get_mut(&node).expect("it is registered");
        let by_metadata = || out_of_sync.get(&node).map(|count| format!("replicas out of sync: {count}"));
        broker.reason = stability.map_or_else(by_metadata, Result::err);
        broker.is_stable = broker.reason.is_none();
        broker.needed_for = broker.needed_for.take().or(redundancy.and_then(Result::err));
    }
    Ok(all.into_values().collect())
}

fn sample(client: &mut Client, node: i32) -> ClientResult<Sample> {
    describe_broker(
        client,
        node,
        DescribeLatencyRequest { with_stability: true, ..DescribeLatencyRequest::default() },
    )
}

/// The number of each broker's replicas that should be in an ISR, and are not.
fn out_of_sync(client: &mut Client) -> ClientResult<BTreeMap<i32, usize>> {
    let (moving, catalog, mut counts) = (client.retry(moves)?, Catalog::fetch(client)?, BTreeMap::new());
    for topic in &catalog.topics {
        for partition in topic.partitions.iter().filter(|partition| partition.leader >= 0) {
            let adding = adding(&moving, &TopicPartition::new(&topic.name, partition.index));
            for node in
                partition.replicas.iter().filter(|it| !partition.isr.contains(it) && !adding.contains(it))
            {
                *counts.entry(*node).or_default() += 1;
            }
        }
    }
    Ok(counts)
}

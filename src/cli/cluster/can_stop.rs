//! `cluster can-stop`: whether all other brokers are stable, so that one may stop.

use std::collections::BTreeMap;

use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::brokers::brokers;
use super::health::describe_broker;
use super::moves::{adding, moves};
use super::voters::quorum;
use crate::move_progress::Wait;
use crate::topic::Catalog;
use ringlog_api::describe_latency::DescribeLatencyRequest;
use ringlog_client::ConnectArgs;
use ringlog_client::client::error::{ClientError, Result as ClientResult};
use ringlog_client::client::{Client, TopicPartition};
use ringlog_client::failure::Failure;
use ringlog_client::output::{print_json, print_line};

#[derive(Args, Debug)]
pub(super) struct CanStopArgs {
    /// Node id of the broker to stop, which need not be stable itself [default: any one broker]
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    node: Option<i32>,
    /// Wait until it may stop
    #[arg(long)]
    wait: bool,
}

#[derive(Serialize)]
struct Broker {
    node: i32,
    is_stable: bool,
    reason: Option<String>,
}

/// The part of a latency sample that is needed here.
#[derive(Deserialize)]
struct Sample {
    stability: Option<Result<(), String>>,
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
        let reasons: Vec<String> =
            others.filter_map(|it| Some(format!("broker {}: {}", it.node, it.reason.as_ref()?))).collect();
        if args.wait && !reasons.is_empty() {
            wait.pause(0, reasons.join("; "))?;
            continue;
        }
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
    let (registered, out_of_sync) = (client.retry(brokers)?.brokers, out_of_sync(client)?);
    let mut reasons: BTreeMap<i32, Option<String>> = voters
        .iter()
        .map(|node| (*node, Some("it is a voter, but not a registered broker".to_owned())))
        .collect();
    let mut serving = Vec::new();
    for broker in registered {
        let node = broker.broker_id.0;
        if !broker.is_fenced {
            serving.push(node);
        }
        reasons.insert(node, Some("it is stopped, starting or cut off".to_owned()));
    }
    for (node, response) in client.on_each(&serving, stability) {
        let reason = match response {
            Ok(Some(stability)) => stability.err(),
            // Kafka and earlier releases do not report it.
            Ok(None) | Err(ClientError::Unsupported { .. }) => {
                out_of_sync.get(&node).map(|count| format!("replicas out of sync: {count}"))
            }
            Err(error) if error.is_retriable() => Some(error.problem()),
            Err(error) => return Err(error),
        };
        reasons.insert(node, reason);
    }
    Ok(reasons
        .into_iter()
        .map(|(node, reason)| Broker { node, is_stable: reason.is_none(), reason })
        .collect())
}

fn stability(client: &mut Client, node: i32) -> ClientResult<Option<Result<(), String>>> {
    let request = DescribeLatencyRequest { with_stability: true, ..DescribeLatencyRequest::default() };
    describe_broker(client, node, request).map(|sample: Sample| sample.stability)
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

//! Collects the brokers' usage into the document that `top --json` prints, and that the table and the console draw.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::findings::{self, Finding};
use crate::latency::describe::{call_once, malformed, selected_nodes};
use ringlog_api::describe_usage::DescribeUsageRequest;
use ringlog_client::consume::keys::{FrequentKeys, frequent_keys};
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::{ClientError, Result};
use ringlog_client::kafka::metadata::partitions_of;
use ringlog_client::kafka::{Client, TopicPartition};
use ringlog_machine::base::usage::{Grouping, Labels, ROWS_MAX, UsageQuery};
use ringlog_platform::clock::monotonic_ms;
use ringlog_server::telemetry::usage::{Amounts, Report, Row};

/// Each broker returns this many times the rows that are shown. A client can be cheap on each broker, and costly on all.
const ROWS_FACTOR: usize = 5;
/// Reading keys costs a fetch, and a denial is audited.
const KEYS_KEPT_MS: u64 = 15_000;
const KEYS_WAIT_MS: u64 = 4_000;

/// What a caller wants to see.
pub(crate) struct Selection {
    request: UsageQuery,
    node: Option<i32>,
}

impl Selection {
    pub fn new(request: UsageQuery, node: Option<i32>) -> std::result::Result<Selection, String> {
        let UsageQuery { by, filter, .. } = &request;
        let has_clients = matches!(by, Grouping::Client | Grouping::Connection)
            || filter.client.is_some()
            || filter.connection.is_some();
        if has_clients && (*by == Grouping::Partition || filter.partition.is_some()) {
            return Err("partitions are counted by user, and not by client id or connection".to_owned());
        }
        Ok(Selection { request, node })
    }

    /// Fails if its topic or partition does not exist, which would look like one without traffic.
    pub fn check(&self, client: &mut Client) -> std::result::Result<(), Failure> {
        let Labels { topic: Some(topic), partition, .. } = &self.request.filter else { return Ok(()) };
        partitions_of(client, topic, partition.as_slice())?;
        Ok(())
    }
}

/// The grouping that a row with these labels opens to.
pub(crate) fn opened_by(filter: &Labels) -> Grouping {
    match filter {
        Labels { partition: Some(_), .. } => Grouping::User,
        Labels { topic: Some(_), .. } | Labels { user: None, client: None, connection: None, .. } => {
            Grouping::Client
        }
        _ => Grouping::Topic,
    }
}

/// The keys that were read lately, or why they could not be read.
#[derive(Default)]
pub(crate) struct KeyCache(BTreeMap<TopicPartition, (u64, std::result::Result<FrequentKeys, String>)>);

impl KeyCache {
    fn get(&mut self, client: &Client, at: &TopicPartition) -> std::result::Result<FrequentKeys, String> {
        let now_ms = monotonic_ms();
        self.0.retain(|_, (read_ms, _)| now_ms < *read_ms + KEYS_KEPT_MS);
        let read = || {
            let mut client = client.fork().with_timeout(KEYS_WAIT_MS.min(client.timeout_ms()));
            (now_ms, frequent_keys(&mut client, at).map_err(|error| error.problem()))
        };
        self.0.entry(at.clone()).or_insert_with(read).1.clone()
    }
}

/// Fails only if no broker responds.
pub(crate) fn take(client: &mut Client, selection: &Selection, keys: &mut KeyCache) -> Result<Value> {
    let (nodes, UsageQuery { by, filter, rows_max }) =
        (selected_nodes(client, selection.node)?, &selection.request);
    let request = DescribeUsageRequest(UsageQuery {
        rows_max: ROWS_MAX.min(ROWS_FACTOR * rows_max),
        ..selection.request.clone()
    });
    let (mut brokers, mut errors) = (Vec::new(), Vec::new());
    for (node, result) in client.on_each(&nodes, |client, node| describe(client, node, &request)) {
        match result {
            Ok(report) => brokers.push((node, report)),
            Err(error) => errors.push((node, error)),
        }
    }
    if brokers.is_empty()
        && let Some((_, error)) = errors.pop()
    {
        return Err(error);
    }
    let all = Report::merge(&brokers.iter().map(|(_, report)| report).collect::<Vec<_>>(), *rows_max);
    // Shares of a part of the cluster would mislead.
    let is_whole = selection.node.is_none() && errors.is_empty();
    let findings = findings::find(is_whole.then_some(&all), &brokers, &mut |at| keys.get(client, at).ok());
    let opened =
        filter.topic.as_deref().zip(filter.partition).map(|(topic, index)| TopicPartition::new(topic, index));
    Ok(json!({
        "by": by,
        "window_ms": all.window_ms,
        "brokers": brokers.iter().map(|(node, _)| node).collect::<Vec<_>>(),
        "own_clients_only": all.is_own_only,
        "findings": findings.iter().map(finding_json).collect::<Value>(),
        "rows": all.rows.iter().map(|row| row_json(row, &all.total)).collect::<Value>(),
        "keys": opened.map(|at| keys_json(keys.get(client, &at))),
        "warnings": errors.iter().map(|(node, it)| format!("broker {node} is missing: {}", it.problem())).collect::<Value>(),
    }))
}

fn describe(
    client: &mut Client,
    node: i32,
    request: &DescribeUsageRequest,
) -> std::result::Result<Report, ClientError> {
    Report::parse(call_once(client, node, request, "DescribeUsage")?.0.get())
        .map_err(|error| malformed(node, &error))
}

fn finding_json(Finding { kind, labels, text }: &Finding) -> Value {
    let mut document = json!(labels);
    (document["kind"], document["text"]) = (json!(kind), json!(text));
    document
}

fn row_json(row: &Row, total: &Amounts) -> Value {
    let (mut document, rates) = (json!(row.labels), &row.rates);
    for (name, _, value) in Amounts::FIELDS {
        document[format!("{name}_per_s")] = json!(value(rates));
    }
    [document["shard_share"], document["drive_share"]] = rates.shares(total).map(Value::from);
    [document["p50_us"], document["p99_us"]] = [0.5, 0.99].map(|quantile| json!(row.latency_us(quantile)));
    document["records_per_batch"] =
        json!((rates.produce_batches > 0.0).then(|| rates.produce_records / rates.produce_batches));
    [document["acks"], document["codecs"]] = [row.acks(), row.codecs()].map(Value::from);
    document["software"] = json!(row.software);
    document
}

fn keys_json(keys: std::result::Result<FrequentKeys, String>) -> Value {
    let (FrequentKeys { records, keys }, error) = (keys.clone().unwrap_or_default(), keys.err());
    let frequent =
        keys.iter().map(|(key, count)| json!({"key": key, "share": *count as f64 / records as f64}));
    json!({"records": records, "frequent": frequent.collect::<Value>(), "error": error})
}

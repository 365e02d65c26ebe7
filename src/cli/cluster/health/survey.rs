//! Requests the metrics of the health checks from a broker.

use kafka_protocol::messages::ApiVersionsRequest;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::Survey;
use super::checks::{CHECKS, CONSUMER_LAG};
use crate::latency::describe::{call_once, malformed};
use ringlog_api::describe_latency::DescribeLatencyRequest;
use ringlog_client::kafka::Client;
use ringlog_client::kafka::error::{ClientError, Result};
use ringlog_machine::base::latency::Query;
use ringlog_platform::clock::wall_ms;
use ringlog_server::telemetry::readings::Readings;

/// A frozen broker must not cost the whole `--timeout`. A scrape itself waits up to 2 s for other brokers.
const WAIT_MS: u64 = 4_000;

/// The part of a latency sample that is needed here.
#[derive(Deserialize)]
struct Sample {
    #[serde(default)]
    readings: Readings,
}

impl Survey {
    /// Tries each broker once, all at the same time. A broker that does not respond is what a failed scrape is to Prometheus.
    pub fn add_brokers(&mut self, client: &mut Client, nodes: &[i32]) {
        self.scrapes.now_s = wall_ms() as f64 / 1e3;
        for (node, fetched) in client.on_each(nodes, fetch) {
            match fetched {
                Ok(readings) => drop(self.scrapes.brokers.insert(node, readings)),
                Err(ClientError::Unsupported { .. }) => {
                    drop(self.scrapes.brokers.insert(node, Readings::default()))
                }
                Err(error) if error.is_retriable() => self.add_down_broker(node, &error.problem()),
                Err(error) => self.unchecked.push(error.problem()),
            }
        }
        self.date_new_lags(client);
    }

    /// Only finds the brokers that are down, which needs no permission.
    pub fn probe_brokers(&mut self, client: &mut Client, nodes: &[i32]) {
        let connect = |client: &mut Client, node| -> Result<()> {
            let peer = client.peer_of(node)?;
            let request = ApiVersionsRequest::default();
            let response = client.open(&peer, WAIT_MS)?.call(&request, 0, WAIT_MS);
            response.map(drop).inspect_err(|error| client.drop_if_broken(&peer, error))
        };
        for (node, result) in client.on_each(nodes, connect) {
            if let Some(error) = result.err().filter(ClientError::is_retriable) {
                self.add_down_broker(node, &error.problem());
            }
        }
    }

    pub fn add_down_broker(&mut self, node: i32, cause: &str) {
        self.down.insert(node);
        self.observe("RinglogBrokerDown", [format!("broker {node}: {cause}")]);
        self.unchecked.push(format!("broker {node} has not reported its metrics"));
    }
}

/// The groups that the health report calls behind, each with the topic. It is empty without Describe on the cluster.
pub(crate) fn lagging_groups(client: &mut Client) -> Result<Vec<(String, String)>> {
    let (nodes, mut survey) = (client.nodes()?, Survey::default());
    survey.add_brokers(client, &nodes);
    let check = CHECKS.iter().find(|check| check.alert == CONSUMER_LAG).expect("it is a check");
    let found = survey.scrapes.evaluate(check.expression, 0).into_keys();
    Ok(found.filter_map(|mut labels| labels.remove("group").zip(labels.remove("topic"))).collect())
}

fn fetch(client: &mut Client, node: i32) -> Result<Readings> {
    let request = DescribeLatencyRequest { with_readings: true, ..DescribeLatencyRequest::default() };
    describe_broker(client, node, request).map(|sample: Sample| sample.readings)
}

/// Makes one attempt to get the parts of a broker's sample that `request` selects, without any latencies.
pub(crate) fn describe_broker<T: DeserializeOwned>(
    client: &mut Client,
    node: i32,
    mut request: DescribeLatencyRequest,
) -> Result<T> {
    request.query = Query { api: Some(String::new()), since_ms: Some(u64::MAX), ..Query::default() };
    let response = call_once(client, node, &request, "DescribeLatency")?;
    let sample =
        response.0.map_err(|error| ClientError::kafka(error.code.0, format!("metrics of broker {node}")))?;
    serde_json::from_str(sample.get()).map_err(|error| malformed(node, &error))
}

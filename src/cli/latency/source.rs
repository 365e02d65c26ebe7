//! Where `ringlog latency` gets its reports: from the HTTP port of one broker, or from the client ports of a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::describe::{describe, selected_nodes};
use ringlog_api::describe_latency::DescribeLatencyRequest;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::Client;
use ringlog_client::output::warn;
use ringlog_machine::base::latency::Query;
use ringlog_machine::cluster::security::Secret;
use ringlog_server::telemetry::get::get;
use ringlog_server::telemetry::history::Difference;
use ringlog_server::telemetry::io::LatencyReport;

/// How long the HTTP port may take to respond.
const HTTP_WAIT_MS: u64 = 5_000;

pub(super) enum Port {
    Http { address: String, tls: Option<Arc<rustls::ClientConfig>>, token: Option<Secret> },
    Client { client: Box<Client>, node: Option<i32> },
}

pub(super) struct Source {
    port: Port,
    query: Query,
    /// The last report of each broker.
    previous: BTreeMap<i32, LatencyReport>,
    round: i64,
}

/// A report, and the time that its latencies are of if they are no totals.
type Polled = (LatencyReport, Option<u64>);

impl Source {
    /// The HTTP port selects only by `query.api`.
    pub fn new(port: Port, query: Query) -> Source {
        Source { port, query, previous: BTreeMap::new(), round: 0 }
    }

    /// The latencies since each broker's start, and its slowest requests and stalls of the last minutes.
    pub fn totals(&mut self) -> Result<Vec<LatencyReport>, Failure> {
        Ok(self.poll(false)?.into_iter().map(|(report, _)| report).collect())
    }

    /// What each broker has done since the previous call. A broker has no difference in the first call that it answers.
    pub fn differences(&mut self) -> Result<Vec<Difference>, Failure> {
        self.round += 1;
        let (polled, mut differences) = (self.poll(true)?, Vec::new());
        // Drop the baseline of a broker that has missed a poll: its next difference would be longer than the others'.
        let previous = std::mem::take(&mut self.previous);
        for (mut now, filtered_ms) in polled {
            let (node, uptime_ms) = (now.requests.node_id, now.requests.uptime_ms);
            if let Some(before) = previous.get(&node) {
                let elapsed_ms = uptime_ms.checked_sub(before.requests.uptime_ms).unwrap_or(uptime_ms);
                let duration_ms = filtered_ms.unwrap_or(elapsed_ms);
                differences.push(Difference { round: self.round, duration_ms, report: now.since(before) });
            }
            if filtered_ms.is_some() {
                now.requests.executors.iter_mut().for_each(|executor| executor.apis.clear());
            }
            self.previous.insert(node, now);
        }
        Ok(differences)
    }

    /// The brokers that have responded so far.
    pub fn nodes(&self) -> Vec<i32> {
        self.previous.keys().copied().collect()
    }

    /// Fails only if no broker responds.
    fn poll(&mut self, continues: bool) -> Result<Vec<Polled>, Failure> {
        let (client, node) = match &mut self.port {
            Port::Http { address, tls, token } => {
                let report = read_http(address, tls.clone(), token.as_ref())?;
                return Ok(vec![(select_api(report, self.query.api.as_deref()), None)]);
            }
            Port::Client { client, node } => (client, *node),
        };
        let (nodes, query, previous) = (selected_nodes(client, node)?, &self.query, &self.previous);
        let results = client.on_each(&nodes, |client, node| {
            let since_ms =
                continues.then(|| previous.get(&node).map_or(0, |report| report.requests.uptime_ms));
            let query = Query { since_ms, with_stages: true, ..query.clone() };
            describe(client, node, &DescribeLatencyRequest { query, ..DescribeLatencyRequest::default() })
        });
        let (has_responses, mut polled) = (results.iter().any(|(_, result)| result.is_ok()), Vec::new());
        for (node, result) in results {
            match result {
                Ok(sample) if query.is_filtered() && sample.filtered_ms.is_none() => {
                    return Err(Failure::failed(format!(
                        "broker {node} must be upgraded for --topic and --user"
                    )));
                }
                Ok(sample) => {
                    let filtered_ms = sample.filtered_ms;
                    if !previous.contains_key(&node)
                        && sample.apis.iter().any(|api| api.stages.is_empty() && api.total.sum > 0)
                    {
                        warn(format_args!("broker {node} must be upgraded to report stages here"));
                    }
                    polled.push((sample.into_report(), filtered_ms));
                }
                Err(error) if has_responses => {
                    warn(format_args!("broker {node} is missing: {}", error.problem()))
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(polled)
    }
}

fn read_http(
    address: &str,
    tls: Option<Arc<rustls::ClientConfig>>,
    token: Option<&Secret>,
) -> Result<LatencyReport, Failure> {
    let body = get(address, "/latency", HTTP_WAIT_MS, tls, token).map_err(|why| {
        Failure::failed(format!(
            "{why}; check that the broker is running and that --http is the address of its HTTP server, with https:// if it uses TLS, or use --bootstrap"
        ))
    })?;
    serde_json::from_slice(&body).map_err(|error| {
        Failure::failed(format!("cannot parse the /latency response of {address}: {error}; check that --http is a Ringlog broker of this version"))
    })
}

fn select_api(mut report: LatencyReport, api: Option<&str>) -> LatencyReport {
    if let Some(api) = api {
        report.retain_slowest(|request| request.api == api);
        report.requests.executors.iter_mut().for_each(|executor| executor.apis.retain(|it| it.api == api));
    }
    report
}

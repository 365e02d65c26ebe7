//! The sum of what brokers have done in one interval.

use std::collections::BTreeMap;

use serde_json::Value;

use ringlog_server::telemetry::history::{Difference, likely_cause};
use ringlog_server::telemetry::io::ClassReport;
use ringlog_server::telemetry::report::{ExecutorReport, Report};

/// The APIs whose stages are shown by default. A cause is that of the first one with requests.
pub(super) const MAIN_APIS: [&str; 2] = ["Produce", "Fetch"];

pub(super) struct Interval {
    /// By broker: the time in which its process did not run, if it reports that.
    pub paused_ms: BTreeMap<i32, Option<u64>>,
    /// The longest of the brokers' durations.
    pub duration_ms: u64,
    /// The executors of all brokers.
    pub requests: Report,
    pub io: Vec<ClassReport>,
    /// The `api`, the `text` and the `check` of a slow p99, or null.
    pub cause: Value,
}

impl Interval {
    pub fn sum(differences: &[Difference]) -> Interval {
        let (mut paused_ms, mut durations_ms) = (BTreeMap::new(), BTreeMap::<i32, u64>::new());
        let (mut executors, mut io) = (Vec::<ExecutorReport>::new(), Vec::<ClassReport>::new());
        for Difference { duration_ms, report, .. } in differences {
            let node = report.requests.node_id;
            *durations_ms.entry(node).or_default() += duration_ms;
            let paused: &mut Option<u64> = paused_ms.entry(node).or_default();
            *paused = report.paused_ms.map(|ms| ms + paused.unwrap_or(0));
            executors.extend(report.requests.executors.iter().cloned());
            for class in &report.io {
                match io.iter_mut().find(|sum| sum.class == class.class) {
                    Some(sum) => sum.add(class),
                    None => io.push(class.clone()),
                }
            }
        }
        let duration_ms = durations_ms.into_values().max().unwrap_or(0).max(1);
        let requests = Report { executors, ..Report::default() };
        Interval { paused_ms, duration_ms, requests, io, cause: Value::Null }
    }

    /// Also finds the cause for `api`, or for the first of [`MAIN_APIS`] with requests.
    pub fn explained(differences: &[Difference], api: Option<&str>) -> Interval {
        let mut interval = Interval::sum(differences);
        let has_requests = |name: &&str| {
            interval.requests.executors.iter().flat_map(|it| &it.apis).any(|it| it.api == *name)
        };
        if let Some(api) = api.or(MAIN_APIS.into_iter().find(has_requests)) {
            interval.cause = likely_cause(api, differences);
            if interval.cause.is_object() {
                interval.cause["api"] = api.into();
            }
        }
        interval
    }
}

/// Such as `broker 1` or `brokers 1, 2, 3`.
pub(super) fn brokers_text(nodes: impl Iterator<Item = i32>) -> String {
    let ids: Vec<String> = nodes.map(|node| node.to_string()).collect();
    format!("broker{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
}

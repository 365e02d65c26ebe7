//! The health of a cluster, for `cluster status` and the console: the alert rules, evaluated on the brokers' metrics.

mod checks;
pub(super) mod drives;
mod new_lags;
mod query;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use indicatif::HumanDuration;
use serde::Serialize;

pub(crate) use checks::HARMLESS_LAG_MAX;
use checks::{CHECKS, Check};
use query::Scrapes;
use ringlog_client::output::counted;
use ringlog_server::telemetry::readings::Labels;
pub(crate) use survey::{describe_broker, lagging_groups};

/// Further details of a problem are only counted.
const DETAILS_MAX: usize = 10;
pub(super) const NO_CONTROLLER: &str = "RinglogNoActiveController";

/// From the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "&str")]
pub(super) enum State {
    Healthy,
    /// No problem was found, but not everything could be checked.
    Unknown,
    Warning,
    Critical,
}

impl From<State> for &str {
    fn from(state: State) -> Self {
        ["healthy", "unknown", "warning", "critical"][state as usize]
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Report {
    state: State,
    /// The most severe first.
    problems: Vec<Problem>,
    /// What could not be checked, and why.
    unchecked: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Problem {
    alert: &'static str,
    severity: State,
    title: &'static str,
    details: Vec<String>,
    runbook: &'static str,
}

/// What is known about a cluster.
#[derive(Default)]
pub(super) struct Survey {
    scrapes: Scrapes,
    observed: BTreeMap<&'static str, Vec<String>>,
    /// Whether a controller has responded. It may be a broker that reports no metrics.
    pub has_controller: bool,
    /// The brokers that are fenced or do not respond.
    pub down: BTreeSet<i32>,
    pub unchecked: Vec<String>,
}

impl Survey {
    /// Adds cases of an alert's condition that another response shows. They have names and causes, which metrics lack,
    /// and count even where the metrics are unavailable.
    pub fn observe(&mut self, alert: &'static str, details: impl IntoIterator<Item = String>) {
        assert!(CHECKS.iter().any(|check| check.alert == alert), "{alert} is not a check");
        self.observed.entry(alert).or_default().extend(details);
    }

    pub fn report(mut self) -> Report {
        let mut problems: Vec<Problem> = CHECKS.iter().filter_map(|check| self.problem(check)).collect();
        problems.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
        for (broker, readings) in &self.scrapes.brokers {
            if readings.late_shards > 0 {
                self.unchecked.push(format!(
                    "broker {broker}: {} did not respond",
                    counted(readings.late_shards, "shard")
                ));
            }
            let mut needed = CHECKS.iter().flat_map(|check| query::metrics(check.expression));
            if !needed.all(|name| readings.metrics.contains_key(name)) {
                self.unchecked.push(format!(
                    "broker {broker} lacks health metrics: it is not Ringlog, or must be upgraded"
                ));
            }
        }
        let is_complete = self.unchecked.is_empty() && !self.scrapes.brokers.is_empty();
        let at_best = if is_complete { State::Healthy } else { State::Unknown };
        Report {
            state: problems.first().map_or(at_best, |it| it.severity),
            problems,
            unchecked: self.unchecked,
        }
    }

    fn problem(&self, check: &Check) -> Option<Problem> {
        let &Check { alert, severity, title, runbook, .. } = check;
        let mut details = self.observed.get(alert).cloned().unwrap_or_default();
        if details.is_empty() && !(alert == NO_CONTROLLER && self.has_controller) {
            details = self.evaluate(check);
        }
        if details.len() > DETAILS_MAX {
            let rest = details.split_off(DETAILS_MAX);
            details.push(format!("and {} more", rest.len()));
        }
        (!details.is_empty()).then_some(Problem { alert, severity, title, details, runbook })
    }

    fn evaluate(&self, check: &Check) -> Vec<String> {
        let mut found = self.scrapes.evaluate(check.expression, 0);
        for minutes_ago in 1..=check.lasts_minutes {
            if !found.is_empty() {
                let earlier = self.scrapes.evaluate(check.expression, minutes_ago);
                found.retain(|labels, _| earlier.contains_key(labels));
            }
        }
        found.iter().map(|(labels, value)| describe(check.detail, labels, *value)).collect()
    }
}

fn describe(template: &str, labels: &Labels, value: f64) -> String {
    let parts = template.split(['{', '}']).enumerate().map(|(index, part)| match part {
        _ if index % 2 == 0 => part.to_owned(),
        "number" => format!("{value:.0}"),
        "percent" => format!("{:.0}%", value * 100.0),
        "duration" if value < 10.0 => format!("{:.0} ms", value * 1e3),
        "duration" => HumanDuration(Duration::from_secs(value as u64)).to_string(),
        _ => match part.strip_prefix("count:") {
            Some(noun) => counted(value as u64, noun),
            None => labels.get(part).map_or("?", String::as_str).to_owned(),
        },
    });
    parts.collect()
}

impl Report {
    /// The lines of `cluster status`, without the details that it has already `shown`.
    pub fn lines(&self, shown: &[String]) -> Vec<String> {
        let mut lines = vec![format!("health: {}", <&str>::from(self.state))];
        for Problem { alert, severity, title, details, .. } in &self.problems {
            lines.push(format!("  {title} ({}, {alert})", <&str>::from(*severity)));
            lines.extend(details.iter().filter(|it| !shown.contains(it)).map(|it| format!("    {it}")));
        }
        lines.extend(self.unchecked.iter().map(|reason| format!("  not checked: {reason}")));
        lines
    }
}

//! The metrics that the alert rules use, with an hour of history. `ringlog cluster status` and the console evaluate the
//! rules on them, without Prometheus. It does no I/O and reads no clock.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// The time between two past readings.
pub const STEP_MS: u64 = 60_000;
/// Covers the longest range in a rule, which is an hour.
const PAST_MAX: usize = 61;
/// Consumer lag can have very many series, and its rule needs only five minutes.
const LAG_PAST_MAX: usize = 6;
pub const CONSUMER_LAG: &str = "ringlog_consumer_lag_records";
pub const CONSUMER_LAG_AGE: &str = "ringlog_consumer_lag_seconds";
const REQUEST_BUCKETS: &str = "ringlog_request_seconds_bucket";

/// The metrics of which the rules need only the current value.
pub const CURRENT: &[&str] = &[
    "process_max_fds",
    "process_open_fds",
    "ringlog_backup_last_success_timestamp_seconds",
    "ringlog_balance_blocked_partitions",
    "ringlog_balance_repair_suspended",
    "ringlog_brokers_registered",
    "ringlog_brokers_unfenced",
    "ringlog_child_up",
    "ringlog_compaction_uncleanable_partitions",
    "ringlog_compaction_undecodable_batches",
    CONSUMER_LAG_AGE,
    "ringlog_consumer_lag_unknown_partitions",
    "ringlog_corrupt_replicas",
    "ringlog_degraded",
    "ringlog_directory_bytes",
    "ringlog_directory_free_bytes",
    "ringlog_directory_full",
    "ringlog_directory_online",
    "ringlog_disk_bytes",
    "ringlog_disk_full",
    "ringlog_disk_stalled",
    "ringlog_partitions_leaderless",
    "ringlog_partitions_offline",
    "ringlog_partitions_under_min_isr",
    "ringlog_partitions_under_replicated",
    "ringlog_raft_has_leader",
    "ringlog_raft_state",
    "ringlog_remote_failing_partitions",
    "ringlog_remote_store_failing",
    "ringlog_remote_upload_lag_seconds",
    "ringlog_scrub_lag_seconds",
    "ringlog_share_dead_letters_pending",
    "ringlog_tls_certificate_expiry_seconds",
    "ringlog_transaction_max_age_seconds",
];

/// The metrics whose past values are kept too.
pub const WITH_HISTORY: &[&str] = &[
    "ringlog_audit_dropped_lines_total",
    "ringlog_child_restarts_total",
    "ringlog_compaction_due_partitions",
    "ringlog_compaction_read_bytes_total",
    CONSUMER_LAG,
    "ringlog_disk_free_bytes",
    "ringlog_drive_produce_bytes_per_second",
    "ringlog_drive_produce_bytes_per_second_max",
    "ringlog_groups",
    "ringlog_isr_shrinks_total",
    REQUEST_BUCKETS,
    "ringlog_response_errors_total",
    "ringlog_scrub_failures_total",
    "ringlog_share_dead_letter_failures_total",
    "ringlog_share_records_total",
];

/// The metrics that no rule uses, and that `cluster status` shows.
const SHOWN: &[&str] = &[
    "ringlog_drive_gathering",
    "ringlog_drive_operations_limited",
    "ringlog_drive_used_ratio",
    "ringlog_drive_write_amplification",
];

pub type Labels = BTreeMap<String, String>;

/// One broker's part of a DescribeLatency response.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Readings {
    /// The age of each reading: first the current one, and then one for each [`STEP_MS`].
    pub ages_ms: Vec<u64>,
    /// Has a key for each metric that the broker reads, even if it has no series.
    pub metrics: BTreeMap<String, Vec<Series>>,
    /// The shards that did not respond, and whose part of the current reading is old or missing.
    pub late_shards: usize,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Series {
    pub labels: Labels,
    /// By reading. Only the first for a metric without history.
    pub values: Vec<Option<f64>>,
}

/// The values at one time, by metric and the text of the labels.
#[derive(Debug, Default)]
pub(super) struct Reading {
    pub uptime_ms: u64,
    values: BTreeMap<(&'static str, String), f64>,
}

/// The newest first.
pub(super) struct PastReadings(VecDeque<Reading>);

impl Reading {
    /// Selects from the text of `/metrics`, so that the values are those that Prometheus gets.
    pub fn parse(uptime_ms: u64, text: &str) -> Reading {
        let values = text.lines().filter_map(|line| {
            let (series, value) = line.rsplit_once(' ')?;
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            let name = *CURRENT.iter().chain(WITH_HISTORY).chain(SHOWN).find(|wanted| **wanted == name)?;
            let is_used = name != REQUEST_BUCKETS || labels.contains(r#"api="Produce""#);
            Some(((name, labels.to_owned()), value.parse().ok().filter(|_| is_used)?))
        });
        Reading { uptime_ms, values: values.collect() }
    }
}

impl Default for PastReadings {
    /// At the start of the process nothing has been counted.
    fn default() -> PastReadings {
        PastReadings([Reading::default()].into())
    }
}

impl PastReadings {
    pub fn push(&mut self, mut reading: Reading) {
        reading.values.retain(|(name, _), _| WITH_HISTORY.contains(name));
        self.0.push_front(reading);
        self.0.truncate(PAST_MAX);
        if let Some(older) = self.0.get_mut(LAG_PAST_MAX) {
            older.values.retain(|(name, _), _| *name != CONSUMER_LAG);
        }
    }

    /// The series that exist now.
    pub fn with_current(&self, current: &Reading) -> Readings {
        let all = || std::iter::once(current).chain(&self.0);
        let mut metrics: BTreeMap<String, Vec<Series>> =
            CURRENT.iter().chain(WITH_HISTORY).map(|name| ((*name).to_owned(), Vec::new())).collect();
        for key @ (name, labels) in current.values.keys() {
            let count = match *name {
                CONSUMER_LAG => 1 + LAG_PAST_MAX,
                _ if WITH_HISTORY.contains(name) => usize::MAX,
                _ => 1,
            };
            let values = all().take(count).map(|reading| reading.values.get(key).copied()).collect();
            metrics
                .entry((*name).to_owned())
                .or_default()
                .push(Series { labels: parse_labels(labels), values });
        }
        Readings {
            late_shards: 0,
            ages_ms: all().map(|it| current.uptime_ms.saturating_sub(it.uptime_ms)).collect(),
            metrics,
        }
    }
}

impl Readings {
    /// The readings in one text of `/metrics`, for fuzzing.
    pub fn parse(text: &str) -> Readings {
        PastReadings::default().with_current(&Reading::parse(0, text))
    }

    /// Replaces the names in the lags for which `is_visible(group, topic)` is false. The label `index` keeps those series
    /// apart, because the rule matches the records of each with its age.
    pub(crate) fn hide_lags(&mut self, is_visible: impl Fn(&str, &str) -> bool) {
        let mut indexes = BTreeMap::new();
        let lags = self
            .metrics
            .iter_mut()
            .filter(|(name, _)| [CONSUMER_LAG, CONSUMER_LAG_AGE].contains(&name.as_str()));
        for Series { labels, .. } in lags.flat_map(|(_, series)| series) {
            // A shortened group id ends in a checksum, and would not match the group's ACLs.
            let group =
                labels.get("group").filter(|id| id.rsplit_once('#').is_none_or(|(_, end)| end.len() != 8));
            if !group.zip(labels.get("topic")).is_some_and(|(group, topic)| is_visible(group, topic)) {
                let next = indexes.len();
                let index = indexes.entry(std::mem::take(labels)).or_insert(next).to_string();
                let hidden = [("group", "(hidden)"), ("topic", "(hidden)"), ("index", &index)];
                labels.extend(hidden.map(|(name, value)| (name.to_owned(), value.to_owned())));
            }
        }
    }
}

/// Reads `a="1",b="2"`, with the escapes of Prometheus' text format.
pub fn parse_labels(mut text: &str) -> Labels {
    let mut labels = Labels::new();
    while let Some((name, rest)) = text.split_once("=\"") {
        let (mut value, mut rest) = (String::new(), rest.chars());
        while let Some(character) = rest.next().filter(|character| *character != '"') {
            match character {
                '\\' => value.extend(rest.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped })),
                _ => value.push(character),
            }
        }
        labels.insert(name.trim_start_matches([',', ' ']).to_owned(), value);
        text = rest.as_str();
    }
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_is_kept_of_the_metrics_that_need_it() {
        let reading = |minute: u64| {
            let text =
                format!("# TYPE x gauge\nx 1\nringlog_disk_bytes 9\nringlog_disk_free_bytes {minute}\n");
            Reading::parse(minute * STEP_MS, &text)
        };
        let mut past = PastReadings::default();
        (1..100).for_each(|minute| past.push(reading(minute)));
        let Readings { ages_ms, metrics, .. } = past.with_current(&reading(100));
        assert_eq!(ages_ms.last(), Some(&(61 * STEP_MS)));
        assert_eq!(metrics["ringlog_disk_free_bytes"][0].values[60..], [Some(40.0), Some(39.0)]);
        assert_eq!(metrics["ringlog_disk_bytes"][0].values, [Some(9.0)]);
        assert!(!metrics.contains_key("x") && metrics["ringlog_degraded"].is_empty());
    }

    #[test]
    fn only_the_last_minutes_of_consumer_lag_are_kept() {
        let reading = |minute: u64| Reading::parse(minute * STEP_MS, &format!("{CONSUMER_LAG} {minute}\n"));
        let mut past = PastReadings::default();
        (1..20).for_each(|minute| past.push(reading(minute)));
        assert_eq!(past.0.iter().map(|it| it.values.len()).sum::<usize>(), LAG_PAST_MAX);
        let values = past.with_current(&reading(20)).metrics[CONSUMER_LAG][0].values.clone();
        assert_eq!(values, [20.0, 19.0, 18.0, 17.0, 16.0, 15.0, 14.0].map(Some));
    }

    #[test]
    fn hidden_groups_lose_their_names_and_keep_their_series_apart() {
        let lines = [CONSUMER_LAG, CONSUMER_LAG_AGE].map(|name| {
            [(r#"a \"{=\"\\\n"#, 1), ("secret", 7), ("secret?#0123abcd", 5)]
                .map(|(group, lag)| format!("{name}{{group=\"{group}\",topic=\"t\"}} {lag}\n"))
                .concat()
        });
        let mut readings = PastReadings::default().with_current(&Reading::parse(1, &lines.concat()));
        readings.hide_lags(|group, _| group != "secret");
        for name in [CONSUMER_LAG, CONSUMER_LAG_AGE] {
            let lags = readings.metrics[name]
                .iter()
                .map(|it| (Vec::from_iter(it.labels.values().cloned()).join(" "), it.values[0]));
            let expected =
                [("a \"{=\"\\\n t", 1.0), ("(hidden) 0 (hidden)", 7.0), ("(hidden) 1 (hidden)", 5.0)];
            assert_eq!(
                lags.collect::<Vec<_>>(),
                expected.map(|(labels, lag)| (labels.to_owned(), Some(lag)))
            );
        }
    }
}

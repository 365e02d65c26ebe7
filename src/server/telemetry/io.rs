//! Background I/O by class, and the slow requests that it coincided with, for `/metrics` and `/latency`.

use super::counters::ShardCounters;
use super::metrics::Counter;
use super::report::{Report, SlowRequest};
use crate::device::Device;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use ringlog_storage::background::{Class, ClassSet};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

/// Requests that take at least this long are counted by class.
pub const SLOW_REQUEST_MS: u64 = 5;
/// Takes the place of a class name where no background I/O was at the device.
pub const NO_CLASS: &str = "none";

/// One shard's slow requests, by the classes that were at the device meanwhile.
#[derive(Debug, Default)]
pub(crate) struct SlowCounts {
    by_class: [Counter; Class::ALL.len()],
    without_class: Counter,
}

impl SlowCounts {
    /// Counts requests once for each class. Only the owning shard may call this.
    pub(crate) fn record(&self, classes: ClassSet, count: u64) {
        if classes == ClassSet::default() {
            self.without_class.add(count);
        }
        classes.iter().for_each(|class| self.by_class[class as usize].add(count));
    }
}

/// The totals of one class. [`NO_CLASS`] has only slow requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClassReport {
    pub class: String,
    pub bytes: u64,
    pub busy_ns: u64,
    pub wait_ns: u64,
    /// The current debt, from 0 to 1.
    pub debt: f64,
    pub slow_requests: u64,
}

impl ClassReport {
    /// The difference of the totals, with the current debt.
    pub(super) fn since(&self, before: &ClassReport) -> ClassReport {
        ClassReport {
            bytes: self.bytes.saturating_sub(before.bytes),
            busy_ns: self.busy_ns.saturating_sub(before.busy_ns),
            wait_ns: self.wait_ns.saturating_sub(before.wait_ns),
            slow_requests: self.slow_requests.saturating_sub(before.slow_requests),
            ..self.clone()
        }
    }

    /// Adds the totals, and keeps the higher debt.
    pub fn add(&mut self, other: &ClassReport) {
        self.bytes += other.bytes;
        self.busy_ns += other.busy_ns;
        self.wait_ns += other.wait_ns;
        self.slow_requests += other.slow_requests;
        self.debt = self.debt.max(other.debt);
    }

    pub fn was_at_device(&self) -> bool {
        self.bytes > 0 || self.busy_ns > 0
    }

    /// Whether all figures are zero.
    pub fn is_empty(&self) -> bool {
        !self.was_at_device() && self.wait_ns == 0 && self.debt == 0.0 && self.slow_requests == 0
    }
}

/// The body of `/latency`: the released [`Report`], which cannot grow, and background I/O, which older brokers omit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LatencyReport {
    #[serde(flatten)]
    pub requests: Report,
    /// Every class, and then [`NO_CLASS`].
    #[serde(default)]
    pub io: Vec<ClassReport>,
    /// The classes at the device during each of the executors' slowest requests, in the same order.
    #[serde(default)]
    pub slowest_background: Vec<Vec<String>>,
    /// The time in which the whole process did not run. Older brokers omit it.
    pub paused_ms: Option<u64>,
    /// The times that a connection has waited for memory.
    #[serde(default)]
    pub budget_waits: u64,
}

impl LatencyReport {
    /// The difference to an earlier report, or everything if the broker has restarted.
    pub fn since(&self, before: &LatencyReport) -> LatencyReport {
        let mut new = LatencyReport { requests: self.requests.since(&before.requests), ..self.clone() };
        if self.requests.uptime_ms < before.requests.uptime_ms {
            return new;
        }
        new.paused_ms = new.paused_ms.map(|ms| ms.saturating_sub(before.paused_ms.unwrap_or(0)));
        new.budget_waits = new.budget_waits.saturating_sub(before.budget_waits);
        new.io.iter_mut().zip(&before.io).for_each(|(new, old)| *new = new.since(old));
        let old: HashSet<_> = before.slowest().map(|(it, _)| (it.at_ms, it.total_us.to_bits())).collect();
        new.retain_slowest(|request| !old.contains(&(request.at_ms, request.total_us.to_bits())));
        new
    }

    pub fn retain_slowest(&mut self, keeps: impl Fn(&SlowRequest) -> bool) {
        self.slowest_background =
            self.slowest().filter(|(it, _)| keeps(it)).filter_map(|(_, classes)| classes.cloned()).collect();
        self.requests.executors.iter_mut().for_each(|executor| executor.slowest.retain(&keeps));
    }

    /// The slowest requests, each with the classes that were at the device meanwhile.
    pub fn slowest(&self) -> impl Iterator<Item = (&SlowRequest, Option<&Vec<String>>)> {
        let requests = self.requests.executors.iter().flat_map(|executor| &executor.slowest);
        requests.enumerate().map(|(index, request)| (request, self.slowest_background.get(index)))
    }
}

/// Reads the devices' statistics and the shards' slow requests.
pub struct IoMetrics {
    /// Lists the devices, which are not all known when the HTTP server starts.
    pub devices: Box<dyn Fn() -> Vec<Arc<Device>> + Send + Sync>,
    pub shards: Vec<Arc<ShardCounters>>,
}

impl IoMetrics {
    /// Every class, and then [`NO_CLASS`].
    pub(crate) fn report(&self) -> Vec<ClassReport> {
        let slow = || self.shards.iter().map(|shard| &shard.times.slow);
        let devices = (self.devices)();
        let classes = Class::ALL.iter().map(|&class| {
            let stats: Vec<_> = devices.iter().map(|device| device.stats(class)).collect();
            ClassReport {
                class: class.name().to_owned(),
                bytes: stats.iter().map(|stats| stats.bytes).sum(),
                busy_ns: stats.iter().map(|stats| stats.busy_ns).sum(),
                wait_ns: stats.iter().map(|stats| stats.wait_ns).sum(),
                debt: stats.iter().map(|stats| stats.debt).max().unwrap_or_default().ratio(),
                slow_requests: slow().map(|counts| counts.by_class[class as usize].get()).sum(),
            }
        });
        let slow_requests = slow().map(|counts| counts.without_class.get()).sum();
        classes
            .chain([ClassReport { class: NO_CLASS.to_owned(), slow_requests, ..ClassReport::default() }])
            .collect()
    }
}

impl fmt::Debug for IoMetrics {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.report()).finish()
    }
}

impl Collector for IoMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let all = self.report();
        let classes = &all[..Class::ALL.len()];
        let mut counter = |name: &str, help: &str, rows: &[ClassReport], value: fn(&ClassReport) -> f64| {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            rows.iter().try_for_each(|row| {
                let labels = [("class", row.class.as_str())];
                family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&value(row), None)
            })
        };
        let help = "Bytes that background I/O has read, written or freed.";
        counter("io_bytes", help, classes, |row| row.bytes as f64)?;
        let help = "Time that background I/O has spent at the device, summed over threads.";
        counter("io_busy_seconds", help, classes, |row| row.busy_ns as f64 / 1e9)?;
        let help = "Time that background I/O has waited for the scheduler, summed over threads.";
        counter("io_wait_seconds", help, classes, |row| row.wait_ns as f64 / 1e9)?;
        let help = format!(
            "Requests of {SLOW_REQUEST_MS} ms or more, counted for each class of background I/O that was at the device meanwhile."
        );
        counter("slow_requests", &help, &all, |row| row.slow_requests as f64)?;
        let help = "How far background I/O is behind, from 0 to 1. Debt raises its share of the device.";
        let mut family = encoder.encode_descriptor("io_debt_ratio", help, None, MetricType::Gauge)?;
        for row in classes {
            family.encode_family(&[("class", row.class.as_str())])?.encode_gauge(&row.debt)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(uptime_ms: u64, total: u64, debt: f64) -> LatencyReport {
        let flush = ClassReport {
            class: "flush".into(),
            bytes: total,
            busy_ns: 2 * total,
            wait_ns: 3 * total,
            debt,
            slow_requests: 4 * total,
        };
        let requests = Report { uptime_ms, ..Report::default() };
        LatencyReport { requests, io: vec![flush], paused_ms: Some(total), ..LatencyReport::default() }
    }

    #[test]
    fn an_interval_has_the_difference_of_totals_and_the_latest_debt() {
        assert_eq!(report(20, 7, 0.25).since(&report(10, 5, 0.5)), report(20, 2, 0.25));
        assert_eq!(report(5, 7, 0.25).since(&report(10, 5, 0.5)), report(5, 7, 0.25), "after a restart");
    }

    #[test]
    fn old_and_new_versions_parse_each_others_reports() {
        let new = report(20, 7, 0.25);
        let old: Report = serde_json::from_str(&serde_json::to_string(&new).unwrap()).unwrap();
        let parsed: LatencyReport = serde_json::from_str(&serde_json::to_string(&old).unwrap()).unwrap();
        assert_eq!(parsed, LatencyReport { io: Vec::new(), paused_ms: None, ..new });
    }
}

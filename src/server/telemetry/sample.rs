//! The response of DescribeLatency: one reading of a broker's counters.

use super::cluster::ClusterCounters;
use super::counters::ShardCounters;
use super::history::Past;
use super::io::{ClassReport, IoMetrics, LatencyReport};
use super::metrics::Counter;
use super::readings::Readings;
use super::report::{ApiReport, ExecutorReport, Report, SlowRequest, Stall};
use crate::clock::{monotonic_ms, wall_ms};
use crate::runtime::stalls::PAUSES;
use ringlog_machine::base::latency::Query;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The most slow requests, and the most stalls, in a sample. The longest are kept.
const LISTED_MAX: usize = 256;

/// Counts are totals since the start of the process.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Sample {
    pub node_id: i32,
    /// Identifies the process. Only samples of one process can be subtracted.
    pub incarnation: Uuid,
    pub uptime_ms: u64,
    pub wall_ms: i64,
    /// The time in which the whole process did not run.
    pub paused_ms: u64,
    pub shards: usize,
    /// Every API that has had a request, whichever the query selects.
    pub api_names: Vec<String>,
    pub apis: Vec<ApiReport>,
    /// Set if the query selects a user or a topic. `apis` are then no totals, but the requests of this much time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filtered_ms: Option<u64>,
    /// The slowest first.
    pub slowest: Vec<SampledRequest>,
    /// The longest first.
    pub stalls: Vec<SampledStall>,
    /// Of the whole broker, because shards share the devices.
    pub io: Vec<ClassReport>,
    /// Other events that can delay requests, by the names of their metrics.
    pub events: BTreeMap<String, u64>,
    /// The minutes before this sample, if they were requested and the broker has recorded them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub past: Option<Past>,
    /// Set if they were requested, except by brokers of earlier releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub readings: Option<Readings>,
    /// The result of `/health/stable`, on the same condition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stability: Option<Result<(), String>>,
    /// Comes with it: whether the broker's partitions can meet their min ISR without it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redundancy: Option<Result<(), String>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SampledRequest {
    pub shard: usize,
    pub request: SlowRequest,
    /// The classes of background I/O that were at a device meanwhile.
    pub background: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SampledStall {
    pub shard: usize,
    pub stall: Stall,
}

/// The key in [`Sample::events`] of the waits for memory.
pub(super) const BUDGET_WAITS: &str = "budget_waits";

impl Sample {
    /// Reads everything but the broker's identity. `name` returns the API of a slot. A shard that does not exist has no
    /// requests, because the brokers of a cluster can differ in size.
    pub fn collect(
        query: &Query,
        io: &IoMetrics,
        control: &ClusterCounters,
        name: fn(usize) -> &'static str,
    ) -> Sample {
        let (uptime_ms, wall_ms) = (monotonic_ms(), wall_ms());
        let selects = |api: &str| query.api.as_deref().is_none_or(|selected| selected == api);
        let shards = io.shards.iter().map(|shard| &**shard).enumerate();
        let shards: Vec<_> = shards.filter(|(id, _)| query.shard.is_none_or(|shard| shard == *id)).collect();

        let times = shards.iter().map(|(_, shard)| &shard.times);
        let executors = times.chain(query.shard.is_none().then_some(&control.times)).map(|times| {
            let with_stages = query.with_stages || query.since_ms.is_none();
            let apis = times.apis(&|slot| Some(name(slot)).filter(|api| selects(api)), with_stages);
            ExecutorReport { apis, ..ExecutorReport::default() }
        });
        let apis = Report { executors: executors.collect(), ..Report::default() }.merged();
        let all_times = io.shards.iter().map(|shard| &shard.times).chain([&control.times]);
        let slots: BTreeSet<usize> = all_times.flat_map(|times| times.used_slots()).collect();

        let is_selected = |request: &SlowRequest| {
            selects(&request.api)
                && (query.user.is_none() || query.user == request.user)
                && (query.topic.is_none() || query.topic.as_deref() == request.topic())
        };
        let (mut slowest, mut stalls) = (Vec::new(), Vec::new());
        for &(shard, counters) in &shards {
            for recent in counters.times.published(query.since_ms.map(|since_ms| since_ms..uptime_ms)) {
                for (request, classes) in recent.slowest.iter().filter(|(request, _)| is_selected(request)) {
                    let background = classes.iter().map(|class| class.name().to_owned()).collect();
                    slowest.push(SampledRequest { shard, request: request.clone(), background });
                }
                stalls.extend(recent.stalls.iter().map(|stall| SampledStall { shard, stall: stall.clone() }));
            }
        }
        slowest.sort_by(|a, b| b.request.total_us.total_cmp(&a.request.total_us));
        slowest.truncate(LISTED_MAX);
        stalls.sort_by_key(|sampled| Reverse(sampled.stall.us));
        stalls.truncate(LISTED_MAX);
        Sample {
            uptime_ms,
            wall_ms,
            paused_ms: PAUSES.total_ms(),
            shards: io.shards.len(),
            api_names: slots.into_iter().map(|slot| name(slot).to_owned()).collect(),
            apis,
            slowest,
            stalls,
            io: io.report(),
            events: events(&shards, control),
            ..Sample::default()
        }
    }

    /// Removes the partitions of the topics that `is_visible` refuses.
    pub(crate) fn hide_topics(&mut self, is_visible: impl Fn(&str) -> bool) {
        for sampled in self.slowest.iter_mut().chain(self.past.iter_mut().flat_map(Past::requests)) {
            if !sampled.request.topic().is_some_and(&is_visible) {
                sampled.request.partition = None;
            }
        }
    }

    /// The same as `/latency` would report it. The first executor has the latencies of all.
    #[must_use]
    pub fn into_report(self) -> LatencyReport {
        let shard = |id| ExecutorReport { name: format!("shard {id}"), ..ExecutorReport::default() };
        let mut shards = BTreeMap::from([(0, ExecutorReport { apis: self.apis, ..shard(0) })]);
        let (mut slowest, mut slowest_background) = (self.slowest, Vec::new());
        slowest.sort_by_key(|sampled| sampled.shard);
        for SampledRequest { shard: id, request, background } in slowest {
            shards.entry(id).or_insert_with(|| shard(id)).slowest.push(request);
            slowest_background.push(background);
        }
        for SampledStall { shard: id, stall } in self.stalls {
            shards.entry(id).or_insert_with(|| shard(id)).stalls.push(stall);
        }
        let executors = shards.into_values().collect();
        LatencyReport {
            requests: Report { node_id: self.node_id, uptime_ms: self.uptime_ms, executors },
            io: self.io,
            slowest_background,
            paused_ms: Some(self.paused_ms),
            budget_waits: self.events.get(BUDGET_WAITS).copied().unwrap_or(0),
        }
    }
}

fn events(shards: &[(usize, &ShardCounters)], control: &ClusterCounters) -> BTreeMap<String, u64> {
    let sum = |counter: fn(&ShardCounters) -> &Counter| -> u64 {
        shards.iter().map(|(_, shard)| counter(shard).get()).sum()
    };
    let events = [
        (BUDGET_WAITS, sum(|shard| &shard.budget_waits)),
        ("isr_expansions", sum(|shard| &shard.isr_expansions)),
        ("isr_shrinks", sum(|shard| &shard.isr_shrinks)),
        ("leaderships_taken", sum(|shard| &shard.leaderships_taken)),
        ("major_faults", sum(|shard| &shard.major_faults)),
        ("raft_leader_changes", control.raft_leader_changes.get()),
        ("raft_snapshots", control.raft_snapshots.get()),
    ];
    events.into_iter().map(|(name, count)| (name.to_owned(), count)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_machine::base::latency::{Stage, Trace};
    use std::sync::Arc;

    #[test]
    fn shards_are_summed_unless_one_is_selected() {
        let io = IoMetrics { devices: Box::new(Vec::new), shards: vec![Arc::default(), Arc::default()] };
        let mut trace = Trace::new(0);
        trace.mark(Stage::Sync, 64_000);
        for (shard, slot) in [(0, 0), (1, 0), (1, 0), (1, 1)] {
            io.shards[shard].times.record(slot, &trace);
        }
        let counts = |api: Option<&str>, shard| {
            let query = Query { api: api.map(String::from), shard, ..Query::default() };
            let sample =
                Sample::collect(&query, &io, &ClusterCounters::default(), |slot| ["Produce", "Fetch"][slot]);
            assert_eq!(sample.api_names, ["Produce", "Fetch"]);
            sample.apis.iter().map(|api| api.total.count()).collect::<Vec<_>>()
        };
        assert_eq!(counts(None, None), [3, 1]);
        assert_eq!(counts(Some("Produce"), None), [3]);
        assert_eq!(counts(Some("Produce"), Some(1)), [2]);
        assert!(counts(Some("Unknown"), None).is_empty());
        assert!(counts(None, Some(usize::MAX)).is_empty());
    }
}

//! A fourth broker joins three that run at half of their maximum rate, and the balancer gives it its share.

use std::collections::{BTreeMap, BTreeSet};

use hdrhistogram::Histogram;
use ringlog_platform::clock::monotonic_ns;
use ringlog_tests::broker::get;
use serde_json::Value;

use super::{connect, partitions};
use crate::generator::{Topic, number};
use crate::process::{seconds_since, wait_until};
use crate::run::Turn;
use crate::scale::Scale;
use crate::server::{Layout, Server};
use crate::{Outcome, timeline};

pub const ROW: &str = "rebalance";
pub const PARTITIONS: usize = 24;
const REPLICAS: usize = 3 * PARTITIONS;
const BROKERS: usize = 4;
/// Written before the measurement. The balancer moves only four partitions at a time if they are over 64 MiB.
pub const FILL_MB: f64 = 1_600.0;
const TOPIC: &str = "load";
/// The error of a request to a broker that has handed its leadership over.
const REDIRECTED: &str = "NOT_LEADER_OR_FOLLOWER";

/// The seconds of load before the rebalance, at most during it, and after it.
pub fn seconds(scale: &Scale) -> [usize; 3] {
    if scale.is_full { [10, 25, 3] } else { [1, 5, 1] }
}

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let scale = &turn.setup.scale;
    let [before_s, during_s, after_s] = seconds(scale);
    let mut server = Server::start(turn.setup, turn.peer, Layout::Three)?;
    server.cli(
        "cluster config set ringlog.balance.mode=off ringlog.balance.delay.ms=1000 ringlog.balance.disk.max.percent=100",
    )?;
    let rate = half_load(&server, scale)?;
    let joined = server.add_broker(turn.setup)?;
    server.await_idle()?;
    let mut cluster = Cluster { server: &server, joined, placements: BTreeSet::new() };
    cluster.is_rebalanced()?;

    let before = Phase::run(&server, rate, before_s, || Ok(false))?;
    server.cli("cluster config set ringlog.balance.mode=full")?;
    let during = Phase::run(&server, rate, during_s, || cluster.is_rebalanced())?;
    let is_complete = cluster.is_rebalanced()?;
    wait_until("the cluster is rebalanced", || cluster.is_rebalanced())?;
    server.await_idle()?;
    let after = Phase::run(&server, rate, after_s, || cluster.is_rebalanced().map(|_| false))?;
    wait_until("the cluster is rebalanced", || cluster.is_rebalanced())?;

    let [replica_spread, leader_spread] = cluster.spreads();
    let figures = [
        ("load_mb_per_s", rate),
        ("p99_before_ms", before.quantile_ms(0.99)),
        ("p99_during_ms", during.quantile_ms(0.99)),
        ("p99_after_ms", after.quantile_ms(0.99)),
        ("p50_before_ms", before.quantile_ms(0.5)),
        ("p50_during_ms", during.quantile_ms(0.5)),
        ("lag_before_ms", before.lag_ms),
        ("lag_during_ms", during.lag_ms),
        ("seconds", during.seconds),
        ("complete", f64::from(is_complete)),
        ("copy_mb_per_s", during.copied_bytes / 1e6 / during.seconds),
        (
            "redirected_percent",
            100.0 * during.redirected / (during.redirected + during.latencies.len() as f64),
        ),
        ("replica_spread", replica_spread as f64),
        ("leader_spread", leader_spread as f64),
        ("moved", (cluster.placements.len() - REPLICAS) as f64),
        ("moved_least", (REPLICAS / BROKERS) as f64),
    ];
    figures.into_iter().for_each(|(metric, value)| turn.record(ROW, metric, value));
    Ok(())
}

fn load(rate: &str) -> String {
    format!("produce --partitions {PARTITIONS} --connections 3 --batch-bytes 64KiB --rate {rate}")
}

/// Fills the topic in a closed loop, and returns half of the rate of the last run, in MB/s.
fn half_load(server: &Server, scale: &Scale) -> Outcome<f64> {
    let options = format!("{} --warmup 0s --duration {}s", load("max"), if scale.is_full { 3 } else { 1 });
    let mut written_mb = 0.0;
    loop {
        let report = Topic::existing(server, TOPIC).run(&options)?;
        written_mb += number(&report, "bytes")? / 1e6;
        if written_mb >= FILL_MB || !scale.is_full {
            return Ok((number(&report, "mb_per_s")? / 2.0).ceil());
        }
    }
}

/// Watches where the topic's replicas are.
struct Cluster<'a> {
    server: &'a Server,
    joined: i32,
    /// Every pair of partition and broker that was seen.
    placements: BTreeSet<(i32, i32)>,
}

impl Cluster<'_> {
    /// Whether the new broker has got replicas, and the balancer has nothing left to do.
    fn is_rebalanced(&mut self) -> Outcome<bool> {
        let found = partitions(&mut connect(self.server), TOPIC);
        for partition in &found {
            self.placements
                .extend(partition.replica_nodes.iter().map(|node| (partition.partition_index, node.0)));
        }
        let is_moving = found.iter().map(|partition| partition.replica_nodes.len()).sum::<usize>() > REPLICAS;
        if is_moving || self.placements.iter().all(|(_, broker)| *broker != self.joined) {
            return Ok(false);
        }
        let status: Value = serde_json::from_str(&self.server.cli("cluster moves --json")?)?;
        Ok(status["moves"].as_array().is_some_and(Vec::is_empty) && number(&status, "queued_steps")? == 0.0)
    }

    /// The most minus the fewest replicas of a broker, and the same for leaders.
    fn spreads(&self) -> [usize; 2] {
        let found = partitions(&mut connect(self.server), TOPIC);
        let replicas: Vec<i32> =
            found.iter().flat_map(|found| &found.replica_nodes).map(|node| node.0).collect();
        let leaders: Vec<i32> = found.iter().map(|found| found.leader_id.0).collect();
        [replicas, leaders].map(|all| {
            let counts = || (1..=self.joined).map(|broker| all.iter().filter(|id| **id == broker).count());
            counts().max().unwrap_or(0) - counts().min().unwrap_or(0)
        })
    }
}

/// What some seconds of load have shown.
struct Phase {
    /// In nanoseconds.
    latencies: Histogram<u64>,
    redirected: f64,
    seconds: f64,
    /// The upper bound of the bucket that holds the p99.9 of the replication delay.
    lag_ms: f64,
    copied_bytes: f64,
}

impl Phase {
    /// Runs the load for one second at a time, because the generator does not follow a leader that moves.
    fn run(
        server: &Server,
        rate: f64,
        seconds: usize,
        mut is_over: impl FnMut() -> Outcome<bool>,
    ) -> Outcome<Phase> {
        let (options, log) =
            (load(&format!("{rate}MB/s")) + " --warmup 0s --duration 1s", server.dir.join("load.hlog"));
        let (mut latencies, mut redirected) = (Histogram::new(3)?, 0.0);
        let (before, began_ns) = (Metrics::read(server), monotonic_ns());
        for _ in 0..seconds {
            let report = Topic::existing(server, TOPIC).spawn_logged(&options, &log)?.finish()?;
            let expected = report["errors_by_cause"][REDIRECTED].as_f64().unwrap_or(0.0);
            if number(&report, "errors")? > expected {
                return Err(format!("the load had errors: {}", report["errors_by_cause"]).into());
            }
            redirected += expected;
            latencies.add(timeline::merge(&timeline::read(&log)?)?)?;
            if is_over()? {
                break;
            }
        }
        let (seconds, after) = (seconds_since(began_ns), Metrics::read(server));
        let copied_bytes = after.copied_bytes - before.copied_bytes;
        Ok(Phase { latencies, redirected, seconds, lag_ms: after.lag_ms_since(&before), copied_bytes })
    }

    fn quantile_ms(&self, quantile: f64) -> f64 {
        self.latencies.value_at_quantile(quantile) as f64 / 1e6
    }
}

/// Sums over all brokers.
#[derive(Default)]
struct Metrics {
    /// By a bucket's upper bound in microseconds, the replication delays up to that bound.
    delays: BTreeMap<u64, f64>,
    /// Sent to followers beyond what two in-sync followers get.
    copied_bytes: f64,
}

impl Metrics {
    fn read(server: &Server) -> Metrics {
        let mut metrics = Metrics::default();
        for (_, text) in server.all_http.iter().map(|address| get(address, "/metrics")) {
            for (name, value) in text.lines().filter_map(|line| line.rsplit_once(' ')) {
                let value: f64 = value.parse().unwrap_or(0.0);
                let bound = name.strip_prefix("ringlog_replication_delay_seconds_bucket{le=\"");
                if let Some(bound) = bound.and_then(|rest| rest.split('"').next()?.parse::<f64>().ok()) {
                    *metrics.delays.entry((bound * 1e6).round() as u64).or_default() += value;
                } else if name.starts_with("ringlog_replicated_bytes_total") {
                    metrics.copied_bytes += value;
                } else if name.starts_with("ringlog_produce_bytes_total") {
                    metrics.copied_bytes -= 2.0 * value;
                }
            }
        }
        metrics
    }

    /// The upper bound of the bucket that holds the p99.9 of the delays since an earlier reading.
    fn lag_ms_since(&self, earlier: &Metrics) -> f64 {
        let count = |bound: &u64| self.delays[bound] - earlier.delays.get(bound).unwrap_or(&0.0);
        let all = self.delays.keys().last().map_or(0.0, count);
        let bound = self.delays.keys().find(|bound| all > 0.0 && count(bound) >= 0.999 * all);
        bound.map_or(f64::NAN, |us| *us as f64 / 1e3)
    }
}

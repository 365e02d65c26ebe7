//! How far followers trail at half of the highest rate, and what clients notice of one that missed much and returns.

use super::nodes::SHARDS;
use super::until;
use ringlog::clock::monotonic_ms;
use ringlog_tests::cli::run as ringlog;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::Resource;
use serde_json::Value;
use std::sync::atomic::{AtomicBool, Ordering};

/// The broker that is away. Nobody asks it for anything.
const AWAY: i32 = 3;
/// Seconds of one measurement of the tail; there are several, and their worst counts as well.
const WINDOW_S: u64 = 3;
/// Seconds at full speed from which the highest rate is taken.
const HIGHEST_S: u64 = 10;

/// Writes at a rate for so many seconds, as three connections do that never wait for one another.
fn produce(cluster: &Cluster, rate: &str, seconds: u64) -> Value {
    let load = "--topic load --partitions 6 --connections 3 --batch-bytes 64KiB --warmup 0s --json";
    let (rate, seconds) = (format!("--rate={rate}"), format!("--duration={seconds}s"));
    let mut args = vec!["bench", "produce", "--bootstrap", &cluster.broker(1).address, &rate, &seconds];
    args.extend(load.split(' '));
    // Requests that fail because a leadership moves make the exit status 1. The report covers the others.
    let ran = ringlog(&args);
    let report = ran.json();
    assert!(report["requests"].as_u64() > Some(0), "{ran:?}");
    eprint!("{}", ran.err);
    report
}

fn number(found: &Value, name: &str) -> f64 {
    found[name].as_f64().expect("the generator says it")
}

/// How many delays of followers in sync were within each bound, over all brokers and shards.
fn delays(cluster: &Cluster) -> Vec<(f64, f64)> {
    let mut all: Vec<(f64, f64)> = Vec::new();
    for id in cluster.ids() {
        let (_, text) = cluster.broker(id).get("/metrics");
        let buckets = text.lines().filter_map(|line| {
            let rest = line.strip_prefix("ringlog_replication_delay_seconds_bucket{le=\"")?;
            let bound = rest.split('"').next()?.parse::<f64>().ok()?;
            Some((bound, rest.rsplit(' ').next()?.parse::<f64>().ok()?))
        });
        for (bound, count) in buckets {
            match all.iter_mut().find(|(other, _)| *other == bound) {
                Some((_, sum)) => *sum += count,
                None => all.push((bound, count)),
            }
        }
    }
    all
}

/// The bound within which so many of those delays were that came between two looks, ms.
fn quantile_ms(before: &[(f64, f64)], after: &[(f64, f64)], part: f64) -> f64 {
    let count = |at: usize| after[at].1 - before.get(at).map_or(0.0, |(_, count)| *count);
    let all = count(after.len() - 1);
    let at = (0..after.len()).find(|at| count(*at) >= all * part).expect("the last one holds all");
    after[at].0 * 1000.0
}

/// The median and the worst p99 of several measurements, ms.
fn tail(mut windows: Vec<f64>) -> (f64, f64) {
    windows.sort_by(f64::total_cmp);
    (windows[windows.len() / 2], *windows.last().expect("there is one"))
}

/// Loads three brokers, takes one away for so many seconds and measures the others' clients while it catches up: as fast as it
/// can, and with a limit.
pub fn run(away_s: u64) {
    let mut cluster = Cluster::start_sharded(&SHARDS);
    let address = cluster.broker(1).address.clone();
    let create = ["topic", "create", "load", "--partitions", "6", "--replication-factor", "3"];
    let _ = ringlog(&[&create[..], &["--bootstrap", &address]].concat()).done();
    let highest = number(&produce(&cluster, "max", HIGHEST_S), "mb_per_s");
    let rate_mb = (highest / 2.0).max(1.0) as u64;
    println!(
        "maximum rate {highest:.0} MB/s; measuring at {rate_mb} MB/s, 64 KiB requests, acks=all, replication factor 3"
    );

    let before = delays(&cluster);
    let calm = (0..away_s.div_ceil(WINDOW_S).max(3)).map(|_| p99_ms(&cluster, rate_mb)).collect();
    let after = delays(&cluster);
    let [median, most] = [0.5, 0.999].map(|part| quantile_ms(&before, &after, part));
    println!("replication lag: p50 {median} ms, p99.9 {most} ms (upper bounds of histogram buckets)");
    let (calm, calm_worst) = tail(calm);
    println!("produce p99 per {WINDOW_S} s window: median {calm:.1} ms, worst {calm_worst:.1} ms");

    for limit in [None, Some(2 * rate_mb)] {
        let name = limit.map_or("unthrottled".into(), |limit| format!("throttled to {limit} MB/s"));
        if let Some(limit) = limit {
            let rate = (limit * 1_000_000).to_string();
            let settings = [("follower.replication.throttled.rate", Some(rate.as_str()))];
            assert_eq!(cluster.client(1).alter(Resource::Broker, "", &settings), 0);
            let listed = [("follower.replication.throttled.replicas", Some("*"))];
            assert_eq!(cluster.client(1).alter(Resource::Topic, "load", &listed), 0);
        }
        let (missed_mb, took_ms, busy) = come_back(&mut cluster, rate_mb, away_s);
        let (busy, busy_worst) = tail(busy);
        println!(
            "catch-up of {missed_mb} MB in {:.1} s, {name}: produce p99 median {busy:.1} ms, worst {busy_worst:.1} ms, \
             {:.1} times the median before",
            took_ms as f64 / 1000.0,
            busy / calm
        );
    }
}

fn p99_ms(cluster: &Cluster, rate_mb: u64) -> f64 {
    number(&produce(cluster, &format!("{rate_mb}MB/s"), WINDOW_S), "p99_us") / 1000.0
}

/// Takes one away for so many seconds and starts it again. The MB that it missed, the time until it was in sync, and the tail
/// meanwhile.
fn come_back(cluster: &mut Cluster, rate_mb: u64, away_s: u64) -> (u64, u64, Vec<f64>) {
    cluster.take(AWAY).kill();
    until(|| cluster.leaders(1, "load").iter().all(|(leader, _)| *leader != AWAY));
    let written = produce(cluster, &format!("{rate_mb}MB/s"), away_s);
    let missed_mb = (number(&written, "mb_per_s") * away_s as f64) as u64;
    cluster.start_again(&[AWAY]);
    let (cluster, begun, is_back) = (&*cluster, monotonic_ms(), AtomicBool::new(false));
    let behind = |id: i32| cluster.broker(id).metric("ringlog_partitions_under_replicated");
    std::thread::scope(|scope| {
        let windows = scope.spawn(|| {
            let mut windows = vec![p99_ms(cluster, rate_mb)];
            while !is_back.load(Ordering::Acquire) {
                windows.push(p99_ms(cluster, rate_mb));
            }
            windows
        });
        until(|| cluster.ids().into_iter().map(behind).sum::<f64>() == 0.0);
        let took_ms = monotonic_ms() - begun;
        is_back.store(true, Ordering::Release);
        (missed_mb, took_ms, windows.join().expect("it asserts"))
    })
}

//! The steps that vary Ringlog's shard count.

use ringlog_tests::broker::get;

use super::generator::{Topic, number};
use super::run::Turn;
use super::server::{Layout, Server};
use super::{Outcome, warm};

/// Shards and partitions of the row `shards-used`.
const SPREAD: usize = 8;

/// Counts the shards that append when each partition of a topic is written.
pub fn used(turn: &mut Turn) -> Outcome<()> {
    let server = Server::start(turn.setup, turn.peer, Layout::Shards(SPREAD))?;
    let load = format!(
        "produce --partitions {SPREAD} --records-per-request 1 --rate 200/s --duration 500ms --warmup 0s"
    );
    Topic::new(&server, "spread").run(&load)?;
    let (_, metrics) = get(&server.all_http[0], "/metrics");
    let series: Vec<&str> =
        metrics.lines().filter(|line| line.starts_with("ringlog_produce_bytes_total{")).collect();
    if series.len() != SPREAD {
        return Err(format!("/metrics has ringlog_produce_bytes_total for {} shards", series.len()).into());
    }
    turn.record("shards-used", "shards", series.iter().filter(|line| !line.ends_with(" 0")).count() as f64);
    Ok(())
}

/// Full load at every shard count, and the cross-shard load on one and two shards.
pub fn scaling(turn: &mut Turn) -> Outcome<()> {
    for shards in turn.setup.scale.shard_counts() {
        let server = start(turn, shards)?;
        full_load(turn, &server)?;
        if shards <= 2 {
            cross_shard_load(turn, &server)?;
        }
    }
    Ok(())
}

/// The part of [`scaling`] that is compared with the baseline in the rounds.
pub fn two(turn: &mut Turn) -> Outcome<()> {
    let server = start(turn, 2)?;
    full_load(turn, &server)
}

/// Only the cross-shard loads of [`scaling`].
pub fn crossing(turn: &mut Turn) -> Outcome<()> {
    for shards in [1, 2] {
        let server = start(turn, shards)?;
        cross_shard_load(turn, &server)?;
    }
    Ok(())
}

/// The row of the full load on this many shards.
pub fn scaling_row(shards: usize) -> String {
    format!("scaling-{shards}")
}

fn start(turn: &Turn, shards: usize) -> Outcome<Server> {
    let server = Server::start(turn.setup, turn.peer, Layout::Shards(shards))?;
    warm::up(&server, &turn.setup.scale)?;
    Ok(server)
}

/// The generator deals partitions to connections in turn. With a connection count that is coprime to the shard count,
/// each connection's partitions are on different shards.
fn spread_over(shards: usize) -> String {
    format!("--connections {} --partitions {}", 2 * shards + 1, partitions(shards))
}

/// Four for each connection.
fn partitions(shards: usize) -> i32 {
    4 * (2 * shards as i32 + 1)
}

fn full_load(turn: &mut Turn, server: &Server) -> Outcome<()> {
    let (spread, timing) = (spread_over(server.shards), turn.setup.scale.timing());
    let topic = Topic::new(server, "scaling");
    warm::fill_memory(server, &topic, partitions(server.shards), &turn.setup.scale)?;
    let report = topic.run(&format!("produce {spread} --batch-bytes 64KiB --in-flight 4 {timing}"))?;
    let row = scaling_row(server.shards);
    for metric in ["mb_per_s", "broker_cpu_s_per_gb", "p99_us"] {
        turn.record(&row, metric, number(&report, metric)?);
    }
    turn.record(&row, "cores_used", number(&report, "broker_cpu_s")? / number(&report, "duration_s")?);
    topic.delete()?;
    server.settle()
}

/// The same load for one shard and for two.
fn cross_shard_load(turn: &mut Turn, server: &Server) -> Outcome<()> {
    let scale = &turn.setup.scale;
    let topic = Topic::new(server, "crossing");
    warm::fill_memory(server, &topic, partitions(1), scale)?;
    let report = topic.run(&format!(
        "produce {} --partitions-per-request 4 --batch-bytes 16KiB --rate {} {}",
        spread_over(1),
        scale.cross_shard_rate,
        scale.timing()
    ))?;
    let metric = format!("cpu_s_per_gb_on_{}", server.shards);
    turn.record("cross-shard", &metric, number(&report, "broker_cpu_s_per_gb")?);
    Ok(())
}

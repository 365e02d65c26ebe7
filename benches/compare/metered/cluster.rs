//! Three brokers with three replicas, each on a drive of its own.

use std::thread::sleep;
use std::time::Duration;

use ringlog_platform::clock::monotonic_ns;
use ringlog_test_support::meter::Limits;
use serde_json::Value;

use super::{PARTITIONS, durations, limit, load_at, measure_client, start, topic};
use crate::Outcome;
use crate::failover::other_than_controller;
use crate::generator::{Topic, number};
use crate::peers::Peer;
use crate::process::{poll_until, seconds_since, signal};
use crate::run::Turn;
use crate::server::Server;
use crate::steady::clients::librdkafka_producer;
use crate::timeline::{Recording, timing};

/// Three of the profiles' drives would need more CPU than a small machine has.
const LIMITS: Limits = Limits { bytes_per_s: 40_000_000, operations_per_s: 1_000, ..Limits::CLOUD };
const AWAY: Duration = Duration::from_secs(15);
const STALL: Duration = Duration::from_millis(300);
const STALL_PERIOD: Duration = Duration::from_secs(3);
const STALLS: u32 = 3;
const LIGHT_LOAD: &str =
    "e2e --partitions 6 --connections 3 --records-per-request 1 --record-size 100 --rate 200/s";

/// librdkafka at full speed, with batches of 16 KiB.
pub fn saturated(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    saturate(turn, server, &["batch.size=16384"])
}

/// The same with idempotence, which allows five batches in flight to each broker.
pub fn saturated_idempotent(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    saturate(turn, server, &["batch.size=16384", "enable.idempotence=true"])
}

fn saturate(turn: &mut Turn, server: &Server, settings: &[&str]) -> Outcome<()> {
    let topic = topic(server, PARTITIONS, &[])?;
    let Some(producer) = librdkafka_producer(turn, &topic, settings) else { return Ok(()) };
    limit(&server.mounts, LIMITS);
    let measured = measure_client(turn, &topic, producer, LIMITS);
    limit(&server.mounts, turn.setup.args.drive.limits());
    if turn.peer != Peer::Kafka {
        let [shrinks, degraded, estimates] = server.metrics([
            "ringlog_isr_shrinks_total",
            "ringlog_degraded",
            "ringlog_drive_produce_bytes_per_second_max",
        ]);
        turn.record_own("estimated_mb_per_s", estimates / 1e6 / server.pids.len() as f64);
        turn.record_own("isr_shrinks", shrinks);
        turn.record_own("degraded", degraded);
    }
    measured
}

/// End-to-end latency of a light load, while the drive of a broker that leads and follows stalls periodically.
pub fn stall(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    let (scale, topic) = (&turn.setup.scale, topic(server, 6, &[])?);
    let drive = &server.mounts[other_than_controller(server)? as usize - 1];
    let stalls = if scale.is_full { STALLS } else { 1 };
    topic.run(&format!("{LIGHT_LOAD} {}", timing(0.0, durations(turn.setup, turn.peer).0 / 2.0)))?;
    turn.repeat(&server.pids, |turn| {
        let seconds = (STALL_PERIOD * stalls).as_secs_f64();
        let load = Recording::start(&topic, LIGHT_LOAD, scale.brief(1.0), seconds)?;
        for _ in 0..stalls {
            sleep(STALL_PERIOD / 2);
            drive.stall(STALL);
            sleep(STALL_PERIOD / 2);
        }
        let report = load.finish()?.0;
        for metric in ["p50_us", "p99_us"] {
            turn.record_own(metric, number(&report, metric)?);
        }
        Ok(())
    })
}

/// A broker stands still under a load of 0.4 of its drive, and then catches up beside that load.
pub fn catch_up(turn: &mut Turn) -> Outcome<()> {
    let server = start(turn.setup, turn.peer, 3, 1)?;
    limit(&server.mounts, LIMITS);
    let topic = Topic::new(&server, "metered");
    // The generator does not follow leaders, so the broker that stops has none.
    topic.create_with_replicas(PARTITIONS, &[1, 2, 3], &[])?;
    let _load = topic.spawn(&format!("{} {}", load_at(LIMITS, 0.4), timing(0.0, 600.0)))?;
    sleep(Duration::from_secs_f64(durations(turn.setup, turn.peer).0));
    signal(&server.pids[2..], "STOP")?;
    sleep(AWAY);
    signal(&server.pids[2..], "CONT")?;
    let began_ns = monotonic_ns();
    poll_until("the broker is in sync", Duration::from_millis(500), || {
        let status: Value = serde_json::from_str(&server.cli("cluster status --json")?)?;
        Ok(status["under_replicated_partitions"].as_array().is_some_and(Vec::is_empty))
    })?;
    turn.record_own("catch_up_s", seconds_since(began_ns));
    Ok(())
}

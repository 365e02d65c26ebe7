//! The steps that read stored records, or restart over them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use super::generator::{Topic, number};
use super::run::Turn;
use super::scale::Scale;
use super::server::Server;
use super::{Outcome, disk, warm};

/// How often the page cache is dropped while the backlog is read from the disk.
const EVICTION_INTERVAL: Duration = Duration::from_millis(250);
/// The tail's latency is measured this many times as long as other loads, so that one stall does not set its p99.
const TAIL_DURATION_FACTOR: u64 = 2;
/// CPU time has a resolution of 10 ms, so a small topic is read many times.
const IN_MEMORY_PASSES: usize = 16;

/// Reads a second's worth of records repeatedly.
pub fn in_memory(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    let topic = Topic::new(server, "recent");
    topic.run(&format!("produce --rate {} --duration 1s --warmup 0s", turn.setup.scale.rate))?;
    let report = topic.run(&format!("consume --passes {IN_MEMORY_PASSES}"))?;
    for metric in ["broker_cpu_s_per_gb", "mb_per_s"] {
        let later = (1..IN_MEMORY_PASSES).map(|pass| number(&report["passes"][pass], metric));
        turn.record(
            "consume-in-memory",
            metric,
            later.sum::<Outcome<f64>>()? / (IN_MEMORY_PASSES - 1) as f64,
        );
    }
    topic.delete()
}

/// Writes a new backlog and reads it twice.
pub fn consume(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    if let Some(earlier) = server.backlog.take() {
        Topic::existing(server, &earlier).delete()?;
    }
    let name = backlog(server, &turn.setup.scale)?;
    let topic = Topic::existing(server, &name);
    let report = topic.run("consume --passes 2")?;
    for (pass, prefix) in [(1, ""), (0, "first_pass_")] {
        for metric in ["broker_cpu_s_per_gb", "mb_per_s"] {
            turn.record(
                "consume-backlog",
                &format!("{prefix}{metric}"),
                number(&report["passes"][pass], metric)?,
            );
        }
    }
    Ok(())
}

/// Kills the broker directly after a second of full load on the backlog, and measures the time until it is ready.
pub fn restart(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    let name = backlog(server, &turn.setup.scale)?;
    Topic::existing(server, &name).run("produce --duration 1s --warmup 0s")?;
    server.restart_killed()?;
    turn.record("restart", "ready_ms", server.start_ms);
    Ok(())
}

/// End-to-end latency at the tail: alone, and while a consumer reads the backlog from the disk as fast as it can.
pub fn cold_reader(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    let scale = &turn.setup.scale;
    let name = backlog(server, scale)?;
    // The restart before this step began a new WAL.
    if !server.peer.is_kafka() {
        warm::up(server, scale)?;
        server.await_idle()?;
    }
    // The first eviction frees gigabytes, which must not fall into a measurement.
    let segments = disk::segments(&server.dir);
    disk::evict(&segments);
    let tail = Topic::new(server, "tail");
    warm::fill_memory(server, &tail, 4, scale)?;
    let seconds = if scale.is_full { TAIL_DURATION_FACTOR * scale.seconds } else { scale.seconds };
    let load = format!("e2e --rate {} --duration {seconds}s --warmup {}ms", scale.low_rate, scale.warmup_ms);
    let p99 = || number(&tail.run(&load)?, "p99_us");
    let alone = p99()?;
    let is_over = AtomicBool::new(false);
    let mut reader = Topic::existing(server, &name).spawn("consume --passes 1000")?;
    let beside = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                disk::evict(&segments);
                thread::sleep(EVICTION_INTERVAL);
            }
        });
        let beside = p99();
        is_over.store(true, Ordering::Relaxed);
        beside
    })?;
    if !reader.is_running()? {
        return Err("the backlog reader ended early".into());
    }
    drop(reader);
    turn.record("cold-reader", "p99_us", alone);
    turn.record("cold-reader", "p99_beside_us", beside);
    tail.delete()
}

/// The name of the server's backlog topic, which is written first if no earlier step has left one.
fn backlog(server: &mut Server, scale: &Scale) -> Outcome<String> {
    if let Some(name) = &server.backlog {
        return Ok(name.clone());
    }
    let topic = Topic::new(server, "backlog");
    let (mut written, mut duration_ms) = (0.0, 1000.0_f64);
    while written < scale.backlog_bytes {
        let report =
            topic.run(&format!("produce --in-flight 16 --duration {duration_ms:.0}ms --warmup 0s"))?;
        written += number(&report, "bytes")?;
        // Aim at the size, so that all peers read about the same amount.
        duration_ms =
            ((scale.backlog_bytes - written) / 1e3 / number(&report, "mb_per_s")?).clamp(300.0, 2000.0);
    }
    let name = topic.name;
    server.await_idle()?;
    Ok(server.backlog.insert(name).clone())
}

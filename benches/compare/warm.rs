//! Unmeasured load, until a broker is in its steady state.

use super::generator::{Topic, number};
use super::peers::Peer;
use super::scale::Scale;
use super::server::Server;
use super::{Outcome, disk};

/// Ringlog's WAL is at its working size long before this many passes.
const WAL_PASSES_MAX: usize = 20;
/// A shard's memory for recent records, at its largest default.
pub const RECENT_BYTES: f64 = (256 << 20) as f64;
/// Passes per JVM.
const JVM_PASSES_MAX: usize = 10;
/// A JVM is warm after this many passes in a row that are not cheaper than [`STEADY_RATIO`] of the cheapest before.
const STEADY_PASSES: usize = 2;
const STEADY_RATIO: f64 = 0.95;

/// Warms a broker up, and waits for the disk.
pub fn up(server: &Server, scale: &Scale) -> Outcome<()> {
    // The bare path writes its whole log before it is ready.
    if !scale.is_full || server.peer == Peer::Bare {
        return Ok(());
    }
    if server.peer.is_kafka() {
        compile(server)?
    } else {
        grow_wal(server)?
    }
    server.settle()
}

/// Writes to a new topic until Ringlog's memory for recent records is full, as it is on a broker in use. A deleted
/// topic frees that memory, and a short load would mostly measure the page faults of allocating it again.
pub fn fill_memory(server: &Server, topic: &Topic, partitions: i32, scale: &Scale) -> Outcome<()> {
    if !scale.is_full || !matches!(server.peer, Peer::Ringlog | Peer::Baseline) {
        return Ok(());
    }
    let load = format!("produce --partitions {partitions} --batch-bytes 64KiB --warmup 0s --duration 400ms");
    let mut written = 0.0;
    while written < RECENT_BYTES * server.shards as f64 {
        written += number(&topic.run(&load)?, "bytes")?;
    }
    server.await_idle()
}

/// Ringlog fills each new WAL file with zeros and recycles it afterwards, so it is warm once the WAL stops growing.
fn grow_wal(server: &Server) -> Outcome<()> {
    let topic = Topic::new(server, "warm");
    let wal = server.dir.join("node0/wal");
    // Few bytes wait per partition, so that all of them go through the WAL.
    let connections = 2 * server.shards;
    let load = format!(
        "produce --partitions {} --connections {connections} --batch-bytes 32KiB --in-flight 16 --warmup 0s --duration 600ms",
        8 * connections
    );
    let mut size = 0;
    for _ in 0..WAL_PASSES_MAX {
        topic.run(&load)?;
        let grown = disk::used_bytes(&wal);
        if grown <= size {
            break;
        }
        size = grown;
    }
    topic.delete()
}

/// Runs each kind of request until the JIT compiler no longer makes one-record requests cheaper.
fn compile(server: &Server) -> Outcome<()> {
    let (mut least, mut steady) = (f64::MAX, 0);
    for pass in 1..=JVM_PASSES_MAX * server.pids.len() {
        let topic = Topic::new(server, "warm");
        let small = topic.run("produce --records-per-request 1 --in-flight 64 --warmup 0s --duration 3s")?;
        topic.run("produce --batch-bytes 64KiB --warmup 0s --duration 1s")?;
        topic.run("e2e --records-per-request 4 --rate 10MB/s --warmup 0s --duration 2s")?;
        topic.run("consume --passes 1")?;
        topic.delete()?;
        let cost = number(&small, "broker_cpu_us_per_request")?;
        eprintln!("  warm-up pass {pass}: {cost:.0} µs of CPU per request");
        steady = if cost < least * STEADY_RATIO { 0 } else { steady + 1 };
        least = least.min(cost);
        if steady == STEADY_PASSES {
            break;
        }
    }
    Ok(())
}

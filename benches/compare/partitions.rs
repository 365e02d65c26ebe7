//! The steps that measure what idle brokers and partitions cost. Each starts brokers of its own.

use std::thread;
use std::time::Duration;

use ringlog_platform::clock::monotonic_ns;
use ringlog_tests::client::Client;
use ringlog_tests::requests::{produce, produced, record};

use super::Outcome;
use super::generator::Topic;
use super::process::{cpu_percent, memory_mib, seconds_since, wait_until};
use super::run::Turn;
use super::scale::Scale;
use super::server::{Layout, Server};

/// Partitions per request of the first writes.
const PARTITIONS_PER_REQUEST: usize = 500;
const PRODUCE_VERSION: i16 = 8;
const LATEST_OFFSET: i64 = -1;
/// The wait for a broker to finish what a start or a new topic has set off.
const CALM_DOWN: Duration = Duration::from_millis(700);
/// A JVM keeps compiling for longer. Its CPU use is measured until it stops falling, at most this often.
const JVM_WINDOWS_MAX: usize = 10;
/// Partitions of the idle cluster: each broker leads two and follows four.
pub const IDLE_CLUSTER_PARTITIONS: i32 = 6;

/// One broker: without topics, with idle partitions, and during the first writes to many more.
pub fn idle(turn: &mut Turn) -> Outcome<()> {
    let scale = &turn.setup.scale;
    let server = Server::start(turn.setup, turn.peer, Layout::Default)?;
    turn.record("idle", "start_ms", server.start_ms);
    let cpu = idle_percent(&server, scale)?;
    let empty_mib = memory_mib(&server.pids, "VmRSS:")?;
    turn.record("idle", "memory_mib", empty_mib);
    turn.record("idle", "memory_peak_mib", memory_mib(&server.pids, "VmHWM:")?);
    turn.record("idle", "idle_cpu_percent_of_core", cpu);

    let unused = Topic::new(&server, "unused");
    unused.create(scale.idle_partitions, &[])?;
    // Kafka creates the partitions after it has responded.
    let mut client = Client::connect(&server.bootstrap);
    for partition in 0..scale.idle_partitions {
        let has_leader = || Ok(client.list_offset(&unused.name, partition, LATEST_OFFSET).0 == 0);
        wait_until("every partition has a leader", has_leader)?;
    }
    drop(client);
    let cpu = idle_percent(&server, scale)?;
    let grown_kib = (memory_mib(&server.pids, "VmRSS:")? - empty_mib) * 1024.0;
    turn.record("partitions", "memory_kib_each", grown_kib / f64::from(scale.idle_partitions));
    turn.record("partitions", "idle_cpu_percent_of_core", cpu);

    // Kafka would need minutes.
    if !server.peer.is_kafka() {
        turn.record("first-writes", "seconds", first_writes(&server, scale.active_partitions)?);
    }
    Ok(())
}

/// From the launch of a new broker until it has acknowledged a record in a new topic.
pub fn first_record(turn: &mut Turn) -> Outcome<()> {
    let began_ns = monotonic_ns();
    let server = Server::start(turn.setup, turn.peer, Layout::Default)?;
    let mut client = Client::connect(&server.bootstrap);
    client.create_topic("first", 1, &[]);
    wait_until("a record is acknowledged", || Ok(client.produce("first", 0, record(b"x")).0 == 0))?;
    let ms = if turn.peer.is_kafka() {
        super::kafka::ms_since_launch(&server.dir)?
    } else {
        seconds_since(began_ns) * 1e3
    };
    turn.record("idle", "first_record_ms", ms);
    Ok(())
}

/// Three brokers with a replicated topic and no clients.
pub fn idle_cluster(turn: &mut Turn) -> Outcome<()> {
    let server = Server::start(turn.setup, turn.peer, Layout::Three)?;
    let load =
        format!("produce --partitions {IDLE_CLUSTER_PARTITIONS} --rate 1MB/s --duration 500ms --warmup 0s");
    Topic::new(&server, "idle").spawn(&load)?.finish()?;
    turn.record("idle-three", "idle_cpu_percent_of_core", idle_percent(&server, &turn.setup.scale)?);
    Ok(())
}

fn idle_percent(server: &Server, scale: &Scale) -> Outcome<f64> {
    if scale.is_full {
        thread::sleep(CALM_DOWN);
    }
    let mut least = cpu_percent(&server.pids, Duration::from_millis(scale.load_ms()))?;
    for _ in 1..if server.peer.is_kafka() { JVM_WINDOWS_MAX } else { 0 } {
        let next = cpu_percent(&server.pids, Duration::from_millis(scale.load_ms()))?;
        if next > least * 0.8 {
            return Ok(least.min(next));
        }
        least = next;
    }
    Ok(least)
}

/// Seconds to create a topic and have a record acknowledged on each partition.
fn first_writes(server: &Server, partitions: i32) -> Outcome<f64> {
    let began_ns = monotonic_ns();
    let topic = Topic::new(server, "fresh");
    topic.create(partitions, &[])?;
    let mut client = Client::connect(&server.bootstrap);
    let mut missing: Vec<i32> = (0..partitions).collect();
    wait_until("every partition has a record", || {
        let mut refused = Vec::new();
        for some in missing.chunks(PARTITIONS_PER_REQUEST) {
            let parts: Vec<_> = some.iter().map(|at| (topic.name.as_str(), *at, record(b"first"))).collect();
            let results = produced(&client.call(&produce(-1, &parts), PRODUCE_VERSION));
            refused.extend(some.iter().zip(results).filter(|(_, (error, _))| *error != 0).map(|(at, _)| *at));
        }
        missing = refused;
        Ok(missing.is_empty())
    })?;
    Ok(seconds_since(began_ns))
}

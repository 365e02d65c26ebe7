//! The cleaner of one broker: its speed, and how it scales with the number of keys.

use ringlog_platform::clock::monotonic_ns;
use ringlog_tests::requests::Resource;

use super::dirty_log::{DirtyLog, Shape};
use super::{set, start};
use crate::generator::Topic;
use crate::process::{cpu_during, memory_mib, seconds_since};
use crate::run::Turn;
use crate::scale::Scale;
use crate::server::{Layout, Server};
use crate::{Outcome, warm};

pub const SPEED: &str = "cleaning";
pub const KEYS: &str = "keys";
/// `log.cleaner.dedupe.buffer.size`: Kafka's default, and Ringlog's on a machine with enough memory.
pub const MAP_MIB: usize = 128;
pub const LOAD: &str = "produce --partitions 4 --batch-bytes 16KiB";

/// The log of the row [`SPEED`].
pub fn changelog(scale: &Scale) -> Shape {
    let records = if scale.is_full { 2_000_000 } else { 50_000 };
    Shape { keys: records / 4, records, value_bytes: 200 }
}

/// The two logs of the row [`KEYS`].
pub fn key_logs(scale: &Scale) -> [Shape; 2] {
    let few = if scale.is_full { 1_000_000 } else { 10_000 };
    [few, 10 * few].map(|keys| Shape { keys, records: keys + keys / 10, value_bytes: 16 })
}

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let setup = turn.setup;
    let mut servers = Vec::new();
    for peer in setup.brokers() {
        let server = start(setup, peer, Layout::Default)?;
        set(&server, Resource::Broker, "", "log.cleaner.dedupe.buffer.size", &(MAP_MIB << 20).to_string())?;
        warm_up(&server, &setup.scale)?;
        server.pause()?;
        servers.push(server);
    }
    for round in 1..=setup.args.rounds {
        for server in &servers {
            (turn.peer, turn.round) = (server.peer, round);
            server.resume()?;
            speed(turn, server)?;
            server.pause()?;
        }
        servers.reverse();
    }
    for mut server in servers {
        server.resume()?;
        // Kafka is slow here, and its figure is secondary.
        for round in 1..=if server.peer.is_kafka() { 1 } else { setup.args.rounds } {
            (turn.peer, turn.round) = (server.peer, round);
            keys(turn, &mut server)?;
        }
    }
    Ok(())
}

fn warm_up(server: &Server, scale: &Scale) -> Outcome<()> {
    if !server.peer.is_kafka() {
        return warm::up(server, scale);
    }
    let topic = Topic::new(server, "warm");
    topic.run(&format!("{LOAD} --warmup 0s --duration {}s", 2 * scale.seconds))?;
    topic.delete()?;
    let log = DirtyLog::write(server, changelog(scale))?;
    clean(server, &log, || Ok(()))?;
    log.delete(server)
}

/// Returns the duration in seconds.
fn clean(server: &Server, log: &DirtyLog, sample: impl FnMut() -> Outcome<()>) -> Outcome<f64> {
    log.release(server)?;
    let began_ns = monotonic_ns();
    log.await_clean(server, sample)?;
    Ok(seconds_since(began_ns))
}

fn speed(turn: &mut Turn, server: &Server) -> Outcome<()> {
    let log = DirtyLog::write(server, changelog(&turn.setup.scale))?;
    let (cpu_seconds, seconds) = cpu_during(&server.pids, || clean(server, &log, || Ok(())))?;
    turn.record(SPEED, "mb_per_s", log.bytes as f64 / 1e6 / seconds);
    turn.record(SPEED, "mb_per_cpu_s", log.bytes as f64 / 1e6 / cpu_seconds);
    log.delete(server)
}

fn keys(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    for (name, shape) in ["few", "many"].into_iter().zip(key_logs(&turn.setup.scale)) {
        let log = DirtyLog::write(server, shape)?;
        if !server.peer.is_kafka() {
            // Otherwise the pass could reuse memory that the writes have left, and would seem to need none.
            server.restart_killed()?;
            server.await_idle()?;
        }
        let before_mib = memory_mib(&server.pids, "RssAnon:")?;
        let mut peak_mib = before_mib;
        let sample = || memory_mib(&server.pids, "RssAnon:").map(|mib| peak_mib = peak_mib.max(mib));
        turn.record(KEYS, &format!("{name}_s"), clean(server, &log, sample)?);
        if !server.peer.is_kafka() {
            turn.record(KEYS, &format!("{name}_mib"), peak_mib - before_mib);
        }
        log.delete(server)?;
    }
    Ok(())
}

//! The CPU time of produce without transactions on three brokers, against a build from before transactions.

use crate::Outcome;
use crate::generator::{Topic, number};
use crate::peers::Peer;
use crate::process::cpu_during;
use crate::run::Turn;
use crate::server::{Layout, Server};

pub const ROW: &str = "plain";
/// A metric, and the generator's options.
pub const LOADS: [(&str, &str); 2] =
    [("large", "--batch-bytes 64KiB --in-flight 4"), ("small", "--records-per-request 1 --in-flight 64")];
/// The difference is below the noise of one run, so each round has this many short ones.
pub const RUNS_PER_ROUND: usize = 4;
pub const RUN_MS: u64 = 500;
const TOPIC: &str = "bench-plain";
const PARTITIONS: i32 = 3;

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let setup = turn.setup;
    if !setup.args.peers.contains(&Peer::Baseline) {
        turn.skip(ROW, "it needs --baseline DIR");
        return Ok(());
    }
    let mut servers = Vec::new();
    for peer in [Peer::Ringlog, Peer::Baseline] {
        let server = Server::start(setup, peer, Layout::Three)?;
        Topic::existing(&server, TOPIC)
            .create(PARTITIONS, &["retention.bytes=134217728", "segment.bytes=67108864"])?;
        // Grows the WAL and fills the memory for recent records.
        cost(&server, LOADS[0].1, if setup.scale.is_full { 4_000 } else { RUN_MS })?;
        server.await_idle()?;
        servers.push(server);
    }
    for (metric, options) in LOADS {
        for round in 1..=setup.args.rounds * RUNS_PER_ROUND {
            for server in &servers {
                (turn.peer, turn.round) = (server.peer, round);
                turn.record(ROW, metric, cost(server, options, RUN_MS)?);
            }
            servers.reverse();
        }
    }
    Ok(())
}

/// Runs a load, and returns the brokers' CPU seconds per GB.
fn cost(server: &Server, options: &str, duration_ms: u64) -> Outcome<f64> {
    let load = format!(
        "produce {options} --partitions {PARTITIONS} --connections 3 --warmup 0s --duration {duration_ms}ms"
    );
    let (seconds, report) = cpu_during(&server.pids, || Topic::existing(server, TOPIC).run(&load))?;
    Ok(seconds / number(&report, "bytes")? * 1e9)
}

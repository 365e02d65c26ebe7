//! Consumer groups: how soon a join settles, and what a large rebalance costs.

use std::time::Duration;

use ringlog_platform::clock::monotonic_ns;

use super::consumers::Consumers;
use super::start_all;
use crate::generator::Topic;
use crate::peers::Peer;
use crate::probe::Probe;
use crate::process::{PATIENCE, cpu_during, cpu_percent, seconds_since};
use crate::run::Turn;
use crate::server::{Layout, Server};
use crate::timeline::{Recording, merge, print_p99, quantile_ms};
use crate::{Outcome, counts};

/// The default of `group.consumer.heartbeat.interval.ms`.
const HEARTBEAT_MS: u64 = 5_000;
const PARTITIONS_PER_MEMBER: usize = 10;

fn large_group(turn: &Turn) -> usize {
    if turn.setup.scale.is_full { 1_000 } else { 10 }
}

/// One member joins a settled group of 100. Every peer gets the same heartbeat times.
pub fn join(turn: &mut Turn) -> Outcome<()> {
    const MEMBERS: usize = 100;
    let servers = start_all(turn)?;
    let mut groups = Vec::new();
    for server in &servers {
        let mut group = Consumers::new(server, MEMBERS * PARTITIONS_PER_MEMBER)?;
        group.add(MEMBERS, 0);
        groups.push((server.peer, group));
    }
    for round in 1..=turn.setup.args.rounds {
        for (peer, group) in &mut groups {
            // Short intervals save time before the measurement. The assignment interval has to pass too.
            group.interval_ms = Some(100);
            group.scatter(100);
            group.settle()?;
            group.run_for(1.5)?;
            group.interval_ms = None;
            group.scatter(HEARTBEAT_MS);
            group.add(1, 0);
            (turn.peer, turn.round) = (*peer, round);
            turn.record_own("seconds", group.settle()?);
            group.remove(1)?;
        }
    }
    Ok(())
}

/// Produce latency on a broker with one shard, while a large group forms and then replaces a tenth of its members.
pub fn beside_produce(turn: &mut Turn) -> Outcome<()> {
    let (setup, scale, members) = (turn.setup, &turn.setup.scale, large_group(turn));
    let (probe, server) = (Probe::start(setup)?, Server::start(setup, turn.peer, Layout::Shards(1))?);
    let mut group = Consumers::new(&server, members * PARTITIONS_PER_MEMBER)?;
    let topic = Topic::new(&server, "load");
    let record = |seconds: f64| Recording::start(&topic, &scale.foreground(), scale.brief(1.0), seconds);
    server.await_idle()?;
    for round in 1..=setup.args.rounds {
        probe.await_quiet()?;
        let without = record(scale.timed(8.0))?.finish()?.1;
        let (load, began_ns) = (record(2.0 * PATIENCE.as_secs_f64())?, monotonic_ns());
        group.add(members, HEARTBEAT_MS);
        group.settle()?;
        group.remove(members / 10)?;
        group.add(members / 10, 0);
        group.settle()?;
        turn.round = round;
        turn.record_own(
            "heartbeats_per_s",
            std::mem::take(&mut group.heartbeats) as f64 / seconds_since(began_ns),
        );
        let during = load.stop()?;
        group.remove(members)?;
        if setup.args.headline.verbose {
            print_p99("without", &without, |_| true);
            print_p99("during the rebalance", &during, |_| true);
            server.print_slowest()?;
        }
        turn.record_own("max_ms", quantile_ms(&merge(&during)?, 1.0));
        turn.record_pair(quantile_ms(&merge(&without)?, 0.99), quantile_ms(&merge(&during)?, 0.99));
    }
    Ok(())
}

/// The broker's CPU time until a group has formed, less that of the idle broker.
pub fn scaled_cpu(turn: &mut Turn) -> Outcome<()> {
    scaled(turn, Peer::Ringlog, turn.setup.args.rounds, |server, form| {
        let idle_cores = cpu_percent(&server.pids, Duration::from_secs(2))? / 100.0;
        let (cpu_s, seconds) = cpu_during(&server.pids, form)?;
        Ok(cpu_s - idle_cores * seconds)
    })
}

/// The growth of the broker's heap. One round is enough, because the allocator counts it exactly.
pub fn scaled_memory(turn: &mut Turn) -> Outcome<()> {
    scaled(turn, Peer::Counted, 1, |server, form| {
        let before = counts::heap_bytes(server)?;
        form()?;
        Ok((counts::heap_bytes(server)? - before) / 1e6)
    })
}

/// Compares a cost of a large group with that of ten times the members and partitions.
///
/// The reference is a tenth of the cost of ten such groups. One alone would bear the broker's fixed costs and share
/// fewer commits, which hides faster than linear growth. All members keep the same heartbeat interval.
fn scaled(
    turn: &mut Turn,
    peer: Peer,
    rounds: usize,
    cost: impl Fn(&Server, &mut dyn FnMut() -> Outcome<f64>) -> Outcome<f64>,
) -> Outcome<()> {
    const FACTOR: usize = 10;
    let members = FACTOR * large_group(turn);
    let costs_of = |groups: usize| -> Outcome<Vec<f64>> {
        let server = Server::start(turn.setup, peer, Layout::Uncached { brokers: 1, shards: 1 })?;
        let mut group = Consumers::new(&server, members / groups * PARTITIONS_PER_MEMBER)?;
        (group.interval_ms, group.groups) = (Some(HEARTBEAT_MS / 2), groups);
        let round = |_| {
            group.remove(members)?;
            server.await_idle()?;
            cost(&server, &mut || {
                group.add(members, HEARTBEAT_MS);
                group.settle()
            })
        };
        (0..rounds).map(round).collect()
    };
    let (small, large) = (costs_of(FACTOR)?, costs_of(1)?);
    for (round, (small, large)) in (1..).zip(small.into_iter().zip(large)) {
        turn.round = round;
        turn.record_pair(small / FACTOR as f64, large);
    }
    Ok(())
}

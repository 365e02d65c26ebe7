//! Moves a topic from one broker to the next, on a cluster without load and without a configured throttle.

use ringlog_platform::clock::monotonic_ns;

use super::{connect, move_to, partitions};
use crate::Outcome;
use crate::generator::Topic;
use crate::process::{cpu_seconds, seconds_since};
use crate::run::Turn;
use crate::scale::Scale;
use crate::server::Server;

pub const ROW: &str = "idle-move";
pub const PARTITIONS: i32 = 4;
const TOPIC: &str = "moved";
const BROKERS: i32 = 3;

/// The size of the topic.
pub fn megabytes(scale: &Scale) -> u64 {
    if scale.is_full { 1_600 } else { 40 }
}

pub fn measure(turn: &mut Turn, server: &mut Server) -> Outcome<()> {
    let scale = &turn.setup.scale;
    if server.backlog.is_none() {
        fill(server, scale)?;
        server.backlog = Some(TOPIC.to_owned());
    }
    let source = partitions(&mut connect(server), TOPIC)[0].leader_id.0;
    server.await_idle()?;
    let (cpu_before, began_ns) = (cpu_seconds(&server.pids)?, monotonic_ns());
    move_to(&Topic::existing(server, TOPIC), PARTITIONS, source % BROKERS + 1)?;
    let (seconds, cpu) = (seconds_since(began_ns), cpu_seconds(&server.pids)? - cpu_before);
    let megabytes = megabytes(scale) as f64;
    turn.record(ROW, "mb_per_s", megabytes / seconds);
    turn.record(ROW, "cpu_s_per_gb", cpu / megabytes * 1e3);
    Ok(())
}

/// Writes the topic on one broker. At full scale it then moves twice, so that the first measured move is no broker's first.
fn fill(server: &Server, scale: &Scale) -> Outcome<()> {
    server.cli(&format!("topic create {TOPIC} --partitions {PARTITIONS} --replication-factor 1"))?;
    move_to(&Topic::existing(server, TOPIC), PARTITIONS, 1)?;
    // A run at a fixed rate fails unless every request that was due is acknowledged, so both peers hold the same bytes.
    let seconds = if scale.is_full { 8 } else { 4 };
    let rate = megabytes(scale) / seconds;
    let load =
        format!("produce --partitions {PARTITIONS} --rate {rate}MB/s --warmup 0s --duration {seconds}s");
    Topic::existing(server, TOPIC).run(&load)?;
    (2..=BROKERS)
        .filter(|_| scale.is_full)
        .try_for_each(|broker| move_to(&Topic::existing(server, TOPIC), PARTITIONS, broker))
}

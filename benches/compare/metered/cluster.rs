//! Three brokers with three replicas, each on a slow drive.

use std::thread::sleep;
use std::time::Duration;

use ringlog::clock::monotonic_ns;
use ringlog_tests::drive::meter::Limits;
use serde_json::Value;

use super::{PARTITIONS, Rig, durations};
use crate::Outcome;
use crate::generator::Topic;
use crate::peers::Peer;
use crate::process::{poll_until, seconds_since, signal};
use crate::run::Turn;
use crate::steady::clients::{committed_mb_per_s, librdkafka_producer};
use crate::timeline::timing;

/// Three of the profiles' drives would need more CPU than a small machine has.
const LIMITS: Limits = Limits { bytes_per_s: 40_000_000, operations_per_s: 1_000, ..Limits::CLOUD };
const AWAY: Duration = Duration::from_secs(15);

/// librdkafka at full speed, with batches of 16 KiB.
pub fn saturated(turn: &mut Turn) -> Outcome<()> {
    let rig = Rig::start(turn, LIMITS, 3, 1)?;
    let (topic, (warm_up_s, seconds)) = (rig.topic(PARTITIONS, &[])?, durations(turn));
    let Some(producer) = librdkafka_producer(turn, &topic, &["batch.size=16384"]) else { return Ok(()) };
    let mb_per_s = committed_mb_per_s(&topic, PARTITIONS, producer, warm_up_s, seconds)?;
    turn.record_own("share", mb_per_s / rig.mb_per_s());
    if turn.peer != Peer::Kafka {
        let [shrinks, degraded] = rig.server.metrics(["ringlog_isr_shrinks_total", "ringlog_degraded"]);
        turn.record_own("isr_shrinks", shrinks);
        turn.record_own("degraded", degraded);
    }
    if turn.setup.args.headline.verbose { rig.print_state(turn) } else { Ok(()) }
}

/// A broker stands still under a load of 0.4 of its drive, and then catches up beside that load.
pub fn catch_up(turn: &mut Turn) -> Outcome<()> {
    let rig = Rig::start(turn, LIMITS, 3, 1)?;
    let topic = Topic::new(&rig.server, "metered");
    // The generator does not follow leaders, so the broker that stops has none.
    topic.create_with_replicas(PARTITIONS, &[1, 2, 3], &[])?;
    let _load = topic.spawn(&format!("{} {}", rig.load_at(0.4), timing(0.0, 600.0)))?;
    sleep(Duration::from_secs_f64(durations(turn).0));
    signal(&rig.server.pids[2..], "STOP")?;
    sleep(AWAY);
    signal(&rig.server.pids[2..], "CONT")?;
    let began_ns = monotonic_ns();
    poll_until("the broker is in sync", Duration::from_millis(500), || {
        let status: Value = serde_json::from_str(&rig.server.cli("cluster status --json")?)?;
        Ok(status["under_replicated_partitions"].as_array().is_some_and(Vec::is_empty))
    })?;
    turn.record_own("catch_up_s", seconds_since(began_ns));
    Ok(())
}

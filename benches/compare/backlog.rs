//! The steps that read stored records, or restart over them.

use super::Outcome;
use super::generator::{Topic, number};
use super::run::Turn;
use super::scale::Scale;
use super::server::Server;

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
    Topic::existing(server, &name)
        .run(&format!("produce --duration {}ms --warmup 0s", turn.setup.scale.load_ms().min(1000)))?;
    server.restart_killed()?;
    turn.record("restart", "ready_ms", server.start_ms);
    Ok(())
}

/// The name of the server's backlog topic, which is written first if no earlier step has left one.
fn backlog(server: &mut Server, scale: &Scale) -> Outcome<String> {
    if let Some(name) = &server.backlog {
        return Ok(name.clone());
    }
    let topic = Topic::new(server, "backlog");
    let (mut written, mut duration_ms) = (0.0, scale.brief(1.0) * 1e3);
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

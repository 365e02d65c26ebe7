//! The rate that a client reaches under a byte quota, over several shards and connections.

use crate::Outcome;
use crate::generator::{Topic, number};
use crate::peers::Peer;
use crate::run::Turn;
use crate::scale::Scale;
use crate::server::{Layout, Server};

pub const ROW: &str = "quota";
pub const SHARDS: usize = 2;
pub const CONNECTIONS: usize = 7;
pub const ROUNDS_MAX: usize = 2;

/// The quota in MB/s, and the seconds of a run.
pub fn size(scale: &Scale) -> (u32, u32) {
    if scale.is_full { (20, 10) } else { (4, 2) }
}

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let (quota, seconds) = size(&turn.setup.scale);
    // The default window is longer than a run, and would allow all of its bytes at once.
    let server = Server::start(turn.setup, Peer::Ringlog, Layout::ShortQuotaWindow(SHARDS))?;
    server.cli(&format!(
        "quota set --default-client-id producer_byte_rate={quota}MB consumer_byte_rate={quota}MB"
    ))?;
    let loads = [
        (
            "produce",
            format!("--partitions {} --batch-bytes 64KiB --warmup 0s --duration {seconds}s", 2 * CONNECTIONS),
        ),
        ("consume", "--passes 1 --max-bytes 256KiB".to_owned()),
    ];
    for round in 1..=turn.setup.args.rounds.min(ROUNDS_MAX) {
        turn.round = round;
        let topic = Topic::new(&server, ROW);
        for (name, options) in &loads {
            // A new client id has a new bucket, so no run inherits a debt.
            let report = topic
                .run(&format!("{name} {options} --connections {CONNECTIONS} -X client.id=round-{round}"))?;
            turn.record(ROW, name, number(&report, "mb_per_s")? / f64::from(quota));
        }
    }
    Ok(())
}

//! The step of `--compressed`: what it costs to validate librdkafka's compressed JSON.

use std::process::Command;

use ringlog_platform::clock::monotonic_ns;
use serde_json::Value;

use crate::Outcome;
use crate::generator::{Topic, number};
use crate::peers::Peer::{Baseline, Kafka, Ringlog};
use crate::process::{cpu_seconds, output, seconds_since};
use crate::report::{cell, markdown};
use crate::results::Results;
use crate::run::Turn;
use crate::server::{Layout, Server};
use crate::steady::clients::python;

const TOPIC: &str = "bench-compressed";
const PARTITIONS: i32 = 100;
const CODECS: [&str; 4] = ["lz4", "zstd", "snappy", "gzip"];
/// The client's name for a load, its settings, and the title of its figure.
const LOADS: [(&str, &[&str], &str); 4] = [
    ("small", &["batch.size=16384"], "CPU with batches of 16 KiB, s/GB"),
    ("unkeyed", &[], "CPU without keys, s/GB"),
    ("keyed", &["enable.idempotence=true"], "CPU with keys and idempotence, s/GB"),
    ("single", &[], "p50 of one batch of 16 KiB at a time, ms"),
];

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let setup = turn.setup;
    let Some(python) = python(turn) else { return Ok(()) };
    let cases =
        || CODECS.into_iter().flat_map(|codec| LOADS.map(|(load, settings, _)| (codec, load, settings)));
    let run = |server: &Server, (codec, load, settings): (&str, &str, &[&str])| -> Outcome<f64> {
        let mut client = Command::new(&python);
        client.args(["-c", include_str!("producer.py"), &server.bootstrap, TOPIC]);
        client
            .args([&setup.args.seconds.to_string(), load, &format!("compression.type={codec}")])
            .args(settings);
        let before = cpu_seconds(&server.pids)?;
        let report: Value = serde_json::from_str(&output(&mut client)?)?;
        Ok(match load {
            "single" => number(&report, "p50_us")? / 1e3,
            _ => (cpu_seconds(&server.pids)? - before) / number(&report, "bytes")? * 1e9,
        })
    };

    let mut servers = Vec::new();
    for peer in [Kafka, Ringlog, Baseline].into_iter().filter(|peer| setup.args.peers.contains(peer)) {
        let server = Server::start(setup, peer, Layout::Default)?;
        Topic::existing(&server, TOPIC).create(PARTITIONS, &[])?;
        let began_ns = monotonic_ns();
        let is_cold = |_: &_| peer == Kafka && seconds_since(began_ns) < setup.args.jvm_warm_up as f64;
        cases().cycle().take_while(is_cold).try_for_each(|case| run(&server, case).map(drop))?;
        server.pause()?;
        servers.push(server);
    }
    for round in 1..=setup.args.rounds {
        for case @ (codec, load, _) in cases().take_while(|_| !setup.is_interrupted()) {
            for server in &servers {
                (turn.peer, turn.round) = (server.peer, round);
                server.resume()?;
                turn.record(codec, load, run(server, case)?);
                server.pause()?;
            }
        }
        servers.reverse();
    }
    Ok(())
}

/// A table for each load. A GB is of records before compression.
pub fn tables(results: &Results) -> String {
    let table = |(load, _, title): (&str, _, &str)| {
        let header = ["", "Ringlog", "baseline", "Kafka", "Ringlog / baseline", "Ringlog / Kafka"];
        let mut rows = vec![header.map(str::to_owned).to_vec()];
        for codec in CODECS {
            let figures = [Ringlog, Baseline, Kafka].map(|peer| results.spread((codec, load, peer)));
            let ratios =
                [Baseline, Kafka].map(|peer| results.ratio((codec, load, Ringlog), (codec, load, peer)));
            let cells = figures.into_iter().chain(ratios).map(|spread| cell(spread, 1.0));
            rows.push([codec.to_owned()].into_iter().chain(cells).collect());
        }
        format!("\n## {title}\n\n{}", markdown(&rows))
    };
    LOADS.map(table).concat()
}

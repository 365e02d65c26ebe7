//! Streams groups: how soon an instance of Kafka Streams runs its tasks. `Instances.java` starts and times the instances.

use std::process::Command;

use super::start_all;
use crate::generator::Topic;
use crate::jvm::Jvm;
use crate::run::Turn;
use crate::{Outcome, kafka, process};

/// The rows and their titles. Each row is a figure of `Instances.java`.
pub const ROWS: [(&str, &str); 2] = [
    ("streams-first", "The first instance of a new Streams application"),
    ("streams-second", "A second instance joins a Streams application"),
];
const PARTITIONS: i32 = 4;
const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/compare/groups/Instances.java");
const POM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/java/pom.xml");

/// Brokers and clients have their default settings.
pub fn join(turn: &mut Turn) -> Outcome<()> {
    let libs = std::path::absolute(turn.setup.args.out.join(format!("streams-{}", kafka::version())))?;
    let mut maven = Command::new("mvn");
    maven.args([
        "-q",
        "-f",
        POM,
        "dependency:copy-dependencies",
        "-DincludeArtifactIds=kafka-streams,rocksdbjni",
    ]);
    maven.arg(format!("-Dkafka.version={}", kafka::version()));
    process::output(maven.arg(format!("-DoutputDirectory={}", libs.display())))?;

    let servers = start_all(turn)?;
    let mut subjects = Vec::new();
    for server in &servers {
        let topic = Topic::new(server, "streams");
        topic.create(PARTITIONS, &[])?;
        let state = turn.setup.data_dir().join(format!("streams-state-{}", subjects.len()));
        let arguments = [SOURCE, &server.bootstrap, &topic.name, &state.to_string_lossy()];
        subjects.push((server.peer, Jvm::with_libs(Some(&libs), &arguments)?));
    }
    if turn.setup.scale.is_full {
        subjects.iter_mut().try_for_each(|(_, clients)| clients.send("warm-up"))?;
        subjects.iter_mut().try_for_each(|(_, clients)| clients.await_figures().map(drop))?;
    }
    for round in 1..=turn.setup.args.rounds {
        for (peer, clients) in &mut subjects {
            (turn.peer, turn.round) = (*peer, round);
            clients.send(&format!("round{round}"))?;
            for (row, seconds) in clients.await_figures()? {
                turn.record(&row, "seconds", seconds);
            }
        }
    }
    Ok(())
}

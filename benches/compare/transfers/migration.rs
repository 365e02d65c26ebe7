//! Copies a topic from one Kafka broker to a new Ringlog broker, with `ringlog migrate` and with MirrorMaker 2.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use ringlog_platform::clock::monotonic_ns;
use ringlog_tests::client::Client;

use super::{PARTITIONS, RECORD_BYTES, write_topics};
use crate::Outcome;
use crate::generator::{Load, Topic};
use crate::moves::connect;
use crate::peers::Peer;
use crate::process::{self, cpu_seconds, memory_mib, seconds_since, wait_until};
use crate::run::{Setup, Turn};
use crate::server::{Layout, Server, ringlog};

const POM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/compare/transfers/pom.xml");
/// The part of a copy that is measured. Before it, the JVM starts and compiles.
const MEASURED: [f64; 2] = [0.5, 0.95];

/// The figures of the copying process alone.
struct Cost {
    mb_per_s: f64,
    cpu_s_per_gb: f64,
    peak_mib: f64,
}

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let setup = turn.setup;
    if !setup.args.peers.contains(&Peer::Kafka) {
        turn.skip("migration-rate", "it needs Kafka");
        return Ok(());
    }
    let libs = std::path::absolute(setup.args.out.join("mirror-maker"))?;
    let output = format!("-DoutputDirectory={}", libs.display());
    process::output(Command::new("mvn").args(["-q", "-f", POM, "dependency:copy-dependencies", &output]))?;
    let source = Server::start(setup, Peer::Kafka, Layout::Default)?;
    let [large, small] = write_topics(turn, &source)?;
    for round in 1..=setup.args.rounds {
        turn.round = round;
        let mirrored = copy(setup, &large, |topic, to| mirror_maker(&libs, topic, to))?;
        let (migrated, tenth) = (copy(setup, &large, migrate)?, copy(setup, &small, migrate)?);
        turn.record_pair_in("migration-rate", mirrored.mb_per_s, migrated.mb_per_s);
        turn.record_pair_in("migration-cpu", mirrored.cpu_s_per_gb, migrated.cpu_s_per_gb);
        turn.record_pair_in("migration-memory", tenth.peak_mib, migrated.peak_mib);
    }
    Ok(())
}

fn migrate(topic: &Topic, to: &Server) -> Outcome<Command> {
    let mut command = Command::new(ringlog());
    command.args(["migrate", "--json", "--from", &topic.server.bootstrap]);
    command.args(["--topic", &topic.name, "--bootstrap", &to.bootstrap]);
    Ok(command)
}

fn mirror_maker(libs: &Path, topic: &Topic, to: &Server) -> Outcome<Command> {
    let (path, settings) = (to.dir.join("mirror-maker.properties"), include_str!("mirror-maker.properties"));
    let (from, to, name) = (&topic.server.bootstrap, &to.bootstrap, &topic.name);
    fs::write(
        &path,
        format!("{settings}from.bootstrap.servers={from}\nto.bootstrap.servers={to}\ntopics={name}\n"),
    )?;
    let mut command = Command::new("java");
    command
        .args(["-Xms1G", "-Xmx1G", "-XX:+AlwaysPreTouch", "-XX:+UseParallelGC", "-cp"])
        .arg(libs.join("*"));
    command.arg("org.apache.kafka.connect.mirror.MirrorMaker").arg(path);
    Ok(command)
}

fn copy(setup: &Setup, topic: &Topic, tool: impl Fn(&Topic, &Server) -> Outcome<Command>) -> Outcome<Cost> {
    let destination = Server::start(setup, Peer::Ringlog, Layout::Default)?;
    destination.await_idle()?;
    let (total, mut client) = (bytes_of(&mut connect(topic.server), topic), connect(&destination));
    let child = tool(topic, &destination)?.stdout(Stdio::null()).spawn()?;
    let (pids, mut process) = ([child.id()], Load::from(child));
    let mut reach = |share: f64| -> Outcome<f64> {
        let mut bytes = 0.0;
        wait_until("the topic is copied", || {
            bytes = bytes_of(&mut client, topic);
            if process.is_running()? { Ok(bytes >= share * total) } else { Err("the copy has failed".into()) }
        })?;
        Ok(bytes)
    };
    let (skipped, began_ns, cpu_s) = (reach(MEASURED[0])?, monotonic_ns(), cpu_seconds(&pids)?);
    let bytes = reach(MEASURED[1])? - skipped;
    let (seconds, cpu_s) = (seconds_since(began_ns), cpu_seconds(&pids)? - cpu_s);
    reach(1.0)?;
    let peak_mib = memory_mib(&pids, "VmHWM:")?;
    Ok(Cost { mb_per_s: bytes / 1e6 / seconds, cpu_s_per_gb: cpu_s * 1e9 / bytes, peak_mib })
}

/// The bytes of the values that the client's broker has. A topic that does not exist yet has none.
fn bytes_of(client: &mut Client, topic: &Topic) -> f64 {
    (0..PARTITIONS)
        .map(|index| client.list_offset(&topic.name, index, -1).2.max(0) as f64 * RECORD_BYTES)
        .sum()
}

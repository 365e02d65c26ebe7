//! Kafka, through the script `tools/peers/kafka/kafka`.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use ringlog_platform::clock::wall_ms;
use ringlog_tests::ports;

use super::server::TlsListener;
use super::{Args, Outcome, process};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tools/peers/kafka/kafka");

/// The settings that always differ from Kafka's defaults. They make retention run within a benchmark's time.
const SETTINGS: [&str; 2] = ["log.initial.task.delay.ms=1000", super::server::RETENTION_CHECK];
/// A deleted topic goes at once, and not during a later step. With 0, Kafka would poll every millisecond.
const PROMPT_DELETION: &str = "log.segment.delete.delay.ms=100";
/// The default of that setting.
pub const DELETE_DELAY_SECONDS: f64 = 60.0;
/// Keeps the controller from fencing a single broker after a pause.
const LONG_SESSION: &str = "broker.session.timeout.ms=86400000";

/// The version that is measured.
pub fn version() -> &'static str {
    include_str!("../../tools/peers/kafka/benchmark-version").trim()
}

/// Formats `dir` and starts the nodes, each on one of `log_dirs` unless that is empty. Returns the bootstrap addresses.
pub fn start(
    args: &Args,
    dir: &Path,
    nodes: u16,
    log_dirs: &[PathBuf],
    tls: Option<&TlsListener>,
) -> Outcome<String> {
    // Node n listens on port + n and port + 100 + n.
    let port = ports::reserve(&(0..nodes).flat_map(|n| [n, n + 100]).collect::<Vec<_>>());
    let mut command = script();
    command.args(["start", "--port", &port.to_string(), "--nodes", &nodes.to_string(), "--dir"]).arg(dir);
    command.args(log_dirs.iter().flat_map(|dir| [Path::new("--log-dir"), dir]));
    // These suites neither delete topics nor pause a broker.
    let is_reused = !(args.steady || args.tailing || args.metered);
    let for_reuse = [PROMPT_DELETION].into_iter().chain((nodes == 1).then_some(LONG_SESSION));
    for setting in SETTINGS.into_iter().chain(for_reuse.filter(|_| is_reused)) {
        command.args(["--set", setting]);
    }
    if let Some(tls) = tls {
        // SSL comes first, because the script waits for the address of a line that begins with PLAINTEXT.
        let clients = format!("SSL://{},PLAINTEXT://127.0.0.1:{port}", tls.address);
        let listeners = [
            format!("listeners={clients},CONTROLLER://127.0.0.1:{}", port + 100),
            format!("advertised.listeners={clients}"),
            "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL".to_owned(),
        ];
        for setting in listeners.into_iter().chain(tls.settings()) {
            command.args(["--set", &setting]);
        }
    }
    Ok(process::output(&mut command)?.trim().to_owned())
}

/// Starts a node again over its data, and waits until it accepts clients. Ids begin at 1.
pub fn revive(dir: &Path, id: i32) -> Outcome<()> {
    // A killed broker can register again only when its old session has expired, so this start needs the default.
    let settings = dir.join(format!("node{}.properties", id - 1));
    fs::write(&settings, fs::read_to_string(&settings)?.replace(LONG_SESSION, ""))?;
    process::output(script().args(["revive", &id.to_string(), "--dir"]).arg(dir)).map(drop)
}

/// Milliseconds since the script started the first node's JVM, which excludes the formatting before it.
pub fn ms_since_launch(dir: &Path) -> Outcome<f64> {
    let pid_file = fs::metadata(dir.join("pid0"))?;
    Ok((wall_ms() - pid_file.mtime() * 1000 - pid_file.mtime_nsec() / 1_000_000) as f64)
}

/// The process ids of the nodes.
pub fn pids(dir: &Path) -> Outcome<Vec<u32>> {
    let printed = process::output(script().args(["pids", "--dir"]).arg(dir))?;
    printed.split_whitespace().map(|pid| Ok(pid.parse()?)).collect()
}

/// Sends nodes a signal, and waits until their ports and locks are released.
pub fn end(pids: &[u32], signal: &str) -> Outcome<()> {
    let exists = |pid: &u32| Path::new(&format!("/proc/{pid}")).exists();
    for pid in pids.iter().filter(|pid| exists(pid)) {
        process::signal(&[*pid], signal)?;
    }
    process::wait_until("Kafka has ended", || Ok(!pids.iter().any(exists)))
}

/// Whether a data directory still has a directory of this topic.
pub fn has_files_of(dir: &Path, topic: &str) -> Outcome<bool> {
    let mut entries = fs::read_dir(dir)?.flatten();
    Ok(entries.any(|entry| entry.file_name().to_string_lossy().starts_with(&format!("{topic}-"))))
}

/// Runs one of Kafka's tools and returns its output.
pub fn tool(arguments: &str) -> Outcome<String> {
    process::output(script().arg("tool").args(arguments.split_whitespace()))
}

/// A JVM with Kafka's jars on its class path, and those in the directory `more_libs`.
pub fn java(more_libs: Option<&Path>) -> Outcome<Command> {
    let libs = process::output(script().arg("libs"))?;
    let mut command = Command::new("java");
    let more = more_libs.map(|dir| format!(":{}/*", dir.display())).unwrap_or_default();
    command.arg("-cp").arg(format!("{}/*{more}", libs.trim()));
    Ok(command)
}

fn script() -> Command {
    let mut command = Command::new(SCRIPT);
    command.env("KAFKA_PEER_VERSION", version());
    command
}

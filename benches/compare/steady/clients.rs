//! Java's and librdkafka's producers with their defaults, at full speed on three brokers.

use std::env;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use ringlog::clock::monotonic_ns;

use super::{Counters, LATEST, MEASURED_SECONDS, fill, offsets, quiet, settle_seconds};
use crate::generator::{Load, Topic};
use crate::process::{cpu_seconds, poll_until, seconds_since};
use crate::run::Turn;
use crate::server::{Layout, Server};
use crate::{Outcome, kafka};

const RECORD_BYTES: f64 = 1024.0;
/// Per replica. Each partition keeps one sealed segment.
const RETAINED_BYTES: f64 = 1e9;
/// The second client finds the cluster steady, and has no JIT compiler to wait for.
const LIBRDKAFKA_SETTLE_SECONDS: f64 = 5.0;

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let (scale, _probe) = (&turn.setup.scale, quiet(turn)?);
    let server = Server::start(turn.setup, turn.peer, Layout::Three)?;
    let topic = Topic::new(&server, "clients");
    fill(turn, &topic, "--batch-bytes 256KiB", scale.client_partitions, RETAINED_BYTES, 1)?;
    // The smoke test does not fetch Kafka's jars.
    if scale.is_full {
        let mut java = kafka::java(None)?;
        java.args(["-Xmx512M", "org.apache.kafka.tools.ProducerPerformance", "--throughput", "-1"]);
        java.args(["--num-records", "1000000000", "--record-size", &RECORD_BYTES.to_string()]);
        java.args(["--bootstrap-server", &server.bootstrap, "--topic", &topic.name]);
        run(turn, &topic, "java", java, settle_seconds(turn, 1.0))?;
    }
    let Some(python) = test_cache().map(|cache| cache.join("venv/bin/python")).filter(|path| path.exists())
    else {
        turn.skip(turn.step, "confluent-kafka is not installed; `tests/setup` installs it");
        return Ok(());
    };
    let mut python = Command::new(python);
    python.args(["-c", include_str!("librdkafka.py"), &server.bootstrap, &topic.name]);
    run(turn, &topic, "librdkafka", python, scale.timed(LIBRDKAFKA_SETTLE_SECONDS))
}

/// Measures a client that never ends, by the records that the brokers commit.
fn run(turn: &mut Turn, topic: &Topic, name: &str, mut command: Command, settle_s: f64) -> Outcome<()> {
    let (scale, server) = (&turn.setup.scale, topic.server);
    let committed = || offsets(topic, scale.client_partitions, LATEST).map(|ends| ends.iter().sum::<i64>());
    let mut records = committed().unwrap_or(0);
    let mut client = Load::from(command.stdout(Stdio::null()).spawn()?);
    let mut progress = || -> Outcome<i64> {
        let before = records;
        poll_until("the client produces", Duration::from_millis(100), || {
            records = committed().unwrap_or(before);
            if client.is_running()? { Ok(records > before) } else { Err(format!("{name} has ended").into()) }
        })?;
        Ok(records - before)
    };
    progress()?;
    thread::sleep(Duration::from_secs_f64(settle_s));
    let counters = Counters::read(turn, server);
    progress()?;
    let (began_ns, cpu_before) = (monotonic_ns(), cpu_seconds(&server.pids)?);
    thread::sleep(Duration::from_secs_f64(scale.timed(MEASURED_SECONDS / 2.0)));
    let gb = progress()? as f64 * RECORD_BYTES / 1e9;
    turn.record_own(&format!("{name}_cpu_s_per_gb"), (cpu_seconds(&server.pids)? - cpu_before) / gb);
    turn.record_own(&format!("{name}_mb_per_s"), gb * 1e3 / seconds_since(began_ns));
    drop(client);
    counters.map_or(Ok(()), |counters| counters.print_change(server))
}

/// The directory that `tests/setup` installs into.
fn test_cache() -> Option<PathBuf> {
    let variable = |name| env::var_os(name).map(PathBuf::from);
    let cache = || variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    variable("RINGLOG_TEST_CACHE").or_else(|| Some(cache()?.join("ringlog-tests")))
}

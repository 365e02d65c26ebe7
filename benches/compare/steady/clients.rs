//! Java's and librdkafka's producers with their defaults, at full speed on three brokers.

use std::env;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use ringlog_platform::clock::monotonic_ns;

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
        run(turn, &topic, "java", java_producer(&topic)?, settle_seconds(turn, 1.0))?;
    }
    let Some(python) = librdkafka_producer(turn, &topic, &[]) else { return Ok(()) };
    run(turn, &topic, "librdkafka", python, scale.timed(LIBRDKAFKA_SETTLE_SECONDS))
}

/// Kafka's `ProducerPerformance` at full speed, with its defaults.
pub fn java_producer(topic: &Topic) -> Outcome<Command> {
    let mut java = kafka::java(None)?;
    java.args(["-Xmx512M", "org.apache.kafka.tools.ProducerPerformance", "--throughput", "-1"]);
    java.args(["--num-records", "1000000000", "--record-size", &RECORD_BYTES.to_string()]);
    java.args(["--bootstrap-server", &topic.server.bootstrap, "--topic", &topic.name]);
    Ok(java)
}

/// librdkafka at full speed, with settings of the form `name=value`. If it is not installed, the step is skipped.
pub fn librdkafka_producer(turn: &mut Turn, topic: &Topic, settings: &[&str]) -> Option<Command> {
    let mut python = Command::new(python(turn)?);
    python.args(["-c", include_str!("librdkafka.py"), &topic.server.bootstrap, &topic.name]).args(settings);
    Some(python)
}

/// The interpreter that has librdkafka. If it is not installed, the step is skipped.
pub fn python(turn: &mut Turn) -> Option<PathBuf> {
    let python = test_cache().map(|cache| cache.join("venv/bin/python")).filter(|path| path.exists());
    if python.is_none() {
        turn.skip(turn.step, "confluent-kafka is not installed; `tests/setup` installs it");
    }
    python
}

/// A client that never ends. It is measured by the records that the brokers commit.
pub struct Producer<'a> {
    topic: &'a Topic<'a>,
    partitions: i32,
    client: Load,
    records: i64,
}

impl<'a> Producer<'a> {
    /// Returns once it has produced for `settle_s`.
    pub fn start(
        topic: &'a Topic,
        partitions: i32,
        mut command: Command,
        settle_s: f64,
    ) -> Outcome<Producer<'a>> {
        let records = committed(topic, partitions).unwrap_or(0);
        let client = Load::from(command.stdout(Stdio::null()).spawn()?);
        let mut producer = Producer { topic, partitions, client, records };
        producer.progress()?;
        thread::sleep(Duration::from_secs_f64(settle_s));
        Ok(producer)
    }

    /// Waits for more records, and returns their gigabytes since the last call.
    fn progress(&mut self) -> Outcome<f64> {
        let before = self.records;
        poll_until("the client produces", Duration::from_millis(100), || {
            self.records = committed(self.topic, self.partitions).unwrap_or(before);
            if self.client.is_running()? {
                Ok(self.records > before)
            } else {
                Err("the client has ended".into())
            }
        })?;
        Ok((self.records - before) as f64 * RECORD_BYTES / 1e9)
    }

    /// Returns the MB/s of the next seconds, and the brokers' CPU seconds per GB.
    pub fn measure(&mut self, seconds: f64) -> Outcome<(f64, f64)> {
        self.progress()?;
        let pids = &self.topic.server.pids;
        let (began_ns, cpu_before) = (monotonic_ns(), cpu_seconds(pids)?);
        thread::sleep(Duration::from_secs_f64(seconds));
        let gb = self.progress()?;
        Ok((gb * 1e3 / seconds_since(began_ns), (cpu_seconds(pids)? - cpu_before) / gb))
    }
}

fn committed(topic: &Topic, partitions: i32) -> Option<i64> {
    offsets(topic, partitions, LATEST).map(|ends| ends.iter().sum())
}

fn run(turn: &mut Turn, topic: &Topic, name: &str, command: Command, settle_s: f64) -> Outcome<()> {
    let scale = &turn.setup.scale;
    let mut producer = Producer::start(topic, scale.client_partitions, command, settle_s)?;
    let counters = Counters::read(turn, topic.server);
    let (mb_per_s, cpu_s_per_gb) = producer.measure(scale.timed(MEASURED_SECONDS / 2.0))?;
    turn.record_own(&format!("{name}_cpu_s_per_gb"), cpu_s_per_gb);
    turn.record_own(&format!("{name}_mb_per_s"), mb_per_s);
    counters.map_or(Ok(()), |counters| counters.print_change(topic.server))
}

/// The directory that `tests/setup` installs into.
fn test_cache() -> Option<PathBuf> {
    let variable = |name| env::var_os(name).map(PathBuf::from);
    let cache = || variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    variable("RINGLOG_TEST_CACHE").or_else(|| Some(cache()?.join("ringlog-tests")))
}

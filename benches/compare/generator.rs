//! Topics, and `ringlog bench` on them.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use ringlog_tests::requests::{PRODUCE, create_topic, produce, produced};
use serde_json::Value;

use super::moves::connect;
use super::server::{Server, ringlog};
use super::timeline::timing;
use super::{Outcome, kafka, process};

/// The duration of a smoke test's load that was too short to measure a request.
const EXTENDED_DURATION: &str = "8s";
/// A slower broker has 30 s to catch up.
const FILL_BYTES_PER_S: f64 = 400e6;
const FILL_SECONDS_MIN: f64 = 0.25;
const IN_FLIGHT: usize = 32;

/// A topic on a server.
pub struct Topic<'a> {
    pub server: &'a Server,
    pub name: String,
    /// Whether loads use the server's TLS listener.
    uses_tls: bool,
    /// The address and the options with which loads log in.
    login: Option<String>,
}

impl<'a> Topic<'a> {
    /// Chooses a name that no earlier step has used. The generator creates the topic if it does not exist.
    pub fn new(server: &'a Server, prefix: &str) -> Topic<'a> {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        Topic::existing(server, &format!("{prefix}-{}", NEXT.fetch_add(1, Ordering::Relaxed)))
    }

    /// A topic that an earlier step has left.
    pub fn existing(server: &'a Server, name: &str) -> Topic<'a> {
        Topic { server, name: name.to_owned(), uses_tls: false, login: None }
    }

    /// Chooses between the server's plaintext and TLS listeners.
    pub fn with_tls(self, uses_tls: bool) -> Topic<'a> {
        Topic { uses_tls, ..self }
    }

    /// Makes loads use a SASL listener. `login` is its address, followed by options.
    pub fn with_login(self, login: &str) -> Topic<'a> {
        Topic { login: Some(login.to_owned()), ..self }
    }

    /// Creates it, with settings of the form `name=value`.
    pub fn create(&self, partitions: i32, settings: &[&str]) -> Outcome<()> {
        let settings: String = settings.iter().map(|setting| format!(" --config {setting}")).collect();
        self.server.cli(&format!("topic create {} --partitions {partitions}{settings}", self.name)).map(drop)
    }

    /// Creates it with broker 1 as the only replica.
    pub fn create_on_first_broker(&self, partitions: i32, settings: &[(&str, &str)]) -> Outcome<()> {
        self.create_with_replicas(partitions, &[1], settings)
    }

    /// Creates it with the same replicas for every partition. The first one leads.
    pub fn create_with_replicas(
        &self,
        partitions: i32,
        replicas: &[i32],
        settings: &[(&str, &str)],
    ) -> Outcome<()> {
        let assignment = |index| {
            let brokers = replicas.iter().map(|id| (*id).into()).collect();
            CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(brokers)
        };
        let mut request = create_topic(&self.name, -1, settings);
        request.topics[0].replication_factor = -1;
        request.topics[0].assignments = (0..partitions).map(assignment).collect();
        let result = connect(self.server).call(&request, 6).topics.remove(0);
        if result.error_code == 0 { Ok(()) } else { Err(format!("CreateTopics failed: {result:?}").into()) }
    }

    /// Runs `ringlog bench` and returns its JSON. Any failed request is an error.
    pub fn run(&self, options: &str) -> Outcome<Value> {
        without_errors(self.spawn(options)?.finish()?)
    }

    /// Writes so many bytes, in batches of 64 KiB.
    pub fn fill(&self, partitions: i32, bytes: f64) -> Outcome<()> {
        let seconds = (bytes / FILL_BYTES_PER_S).max(FILL_SECONDS_MIN);
        let (rate, timing) = (bytes / 1e6 / seconds, timing(0.0, seconds));
        let mut command =
            self.command(&format!("produce --partitions {partitions} --rate {rate:.0}MB/s {timing}"));
        // The exit status is an error also if all responses were merely late.
        let output = command.output()?;
        let report = serde_json::from_slice(&output.stdout)
            .map_err(|_| String::from_utf8_lossy(&output.stderr).into_owned())?;
        without_errors(report).map(drop)
    }

    /// Writes batches to the first broker's partitions in turn, and returns their size.
    pub fn send(&self, partitions: i32, batches: impl Iterator<Item = Bytes>) -> Outcome<usize> {
        let mut client = connect(self.server);
        process::wait_until("the topic has leaders", || {
            Ok((0..partitions).all(|index| client.list_offset(&self.name, index, -1).0 == 0))
        })?;
        let (mut unsent, mut in_flight, mut bytes) =
            (batches.zip((0..partitions).cycle()), VecDeque::new(), 0);
        loop {
            for (batch, index) in unsent.by_ref().take(IN_FLIGHT - in_flight.len()) {
                bytes += batch.len();
                in_flight.push_back(client.send(&produce(-1, &[(&self.name, index, batch)]), PRODUCE));
            }
            let Some(id) = in_flight.pop_front() else { return Ok(bytes) };
            let (code, _) = produced(&client.receive::<ProduceRequest>(PRODUCE, id))[0];
            if code != 0 {
                return Err(format!("produce failed with error {code}").into());
            }
        }
    }

    /// Starts `ringlog bench` so that it yields its core to any other thread, like a client on another machine.
    pub fn spawn_yielding(&self, options: &str) -> Outcome<Load> {
        Load::spawn_yielding(self.server, &self.command(options))
    }

    /// Starts `ringlog bench`.
    pub fn spawn(&self, options: &str) -> Outcome<Load> {
        Load::spawn(self.command(options), self.server.is_smoke_test)
    }

    /// Starts `ringlog bench`, which writes its latencies to `log`.
    pub fn spawn_logged(&self, options: &str, log: &Path) -> Outcome<Load> {
        std::fs::create_dir_all(log.parent().ok_or("the log path has no parent directory")?)?;
        let mut command = self.command(options);
        command.arg("--hdr").arg(log);
        Load::spawn(command, self.server.is_smoke_test)
    }

    /// Deletes it. For Kafka this waits until the files are gone, so that their dirty pages are never written.
    pub fn delete(self) -> Outcome<()> {
        self.server.cli(&format!("topic delete {}", self.name))?;
        let dir = self.server.log_dirs.first().cloned().unwrap_or_else(|| self.server.dir.join("data0"));
        let is_gone = || Ok(!self.server.peer.is_kafka() || !kafka::has_files_of(&dir, &self.name)?);
        process::wait_until("Kafka has removed a topic's files", is_gone)
    }

    fn command(&self, options: &str) -> Command {
        let mut command = Command::new(ringlog());
        command.arg("bench").args(options.split_whitespace());
        command.args(["--json", "--topic", &self.name, "--bootstrap"]);
        match self.server.tls.as_ref().filter(|_| self.uses_tls) {
            Some(tls) => command.args([&tls.address, "--tls-ca"]).arg(&tls.ca),
            None => command.args(self.login.as_ref().unwrap_or(&self.server.bootstrap).split(' ')),
        };
        for pid in &self.server.pids {
            command.args(["--broker-pid", &pid.to_string()]);
        }
        command
    }
}

/// A running `ringlog bench` or other client. Dropping it kills the process.
pub struct Load {
    child: Child,
    /// The same load with a long duration. The smoke test's short one can end before a busy host's first response.
    longer: Option<Command>,
}

impl Load {
    fn spawn(mut command: Command, may_extend: bool) -> Outcome<Load> {
        let mut args: Vec<&OsStr> = command.get_args().collect();
        let duration = args.iter().position(|arg| *arg == "--duration").filter(|_| may_extend);
        let longer = duration.map(|at| {
            args[at + 1] = OsStr::new(EXTENDED_DURATION);
            let mut longer = Command::new(command.get_program());
            longer.args(args);
            longer
        });
        Ok(Load { child: command.stdout(Stdio::piped()).spawn()?, longer })
    }

    /// Starts a client of `server` at the lowest CPU priority.
    pub fn spawn_yielding(server: &Server, client: &Command) -> Outcome<Load> {
        // It would starve beside other tests.
        let policy = if server.is_smoke_test { "--batch" } else { "--idle" };
        let mut command = Command::new("chrt");
        command.args([policy, "0"]).arg(client.get_program()).args(client.get_args());
        Load::spawn(command, false)
    }

    pub fn is_running(&mut self) -> Outcome<bool> {
        Ok(self.child.try_wait()?.is_none())
    }

    /// Ends it early; it still prints its report.
    pub fn interrupt(&mut self) -> Outcome<()> {
        if self.is_running()? { process::signal(&[self.child.id()], "INT") } else { Ok(()) }
    }

    /// Waits for its JSON, which may count failed requests in `errors`.
    pub fn finish(mut self) -> Outcome<Value> {
        let mut printed = String::new();
        self.child.stdout.take().expect("it is piped").read_to_string(&mut printed)?;
        let status = self.child.wait()?;
        let report: Value = serde_json::from_str(&printed).unwrap_or_default();
        let is_measured = report["requests"].as_u64() > Some(0) && report["p99_us"].is_number();
        if status.success() || is_measured {
            Ok(report)
        } else if let Some(longer) = self.longer.take().filter(|_| report["errors"] == 0) {
            Load::spawn(longer, false)?.finish()
        } else {
            Err(format!("`ringlog bench` failed: {status}").into())
        }
    }
}

impl From<Child> for Load {
    fn from(child: Child) -> Load {
        Load { child, longer: None }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        // Both do nothing if the process has been waited for.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A number in the generator's JSON.
pub fn number(report: &Value, name: &str) -> Outcome<f64> {
    report[name].as_f64().ok_or_else(|| format!("the generator reported no `{name}`").into())
}

/// Fails if the generator's JSON counts a failed request.
pub fn without_errors(report: Value) -> Outcome<Value> {
    match number(&report, "errors")? {
        0.0 => Ok(report),
        _ => Err(format!("the load on {} had errors: {}", report["topic"], report["errors_by_cause"]).into()),
    }
}

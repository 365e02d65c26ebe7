//! Topics, and `ringlog bench` on them.

use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::Value;

use super::server::{Server, ringlog};
use super::{Outcome, kafka, process};

/// A topic on a server.
pub struct Topic<'a> {
    server: &'a Server,
    pub name: String,
    /// Whether loads use the server's TLS listener.
    uses_tls: bool,
}

impl<'a> Topic<'a> {
    /// Chooses a name that no earlier step has used. The generator creates the topic if it does not exist.
    pub fn new(server: &'a Server, prefix: &str) -> Topic<'a> {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        Topic::existing(server, &format!("{prefix}-{}", NEXT.fetch_add(1, Ordering::Relaxed)))
    }

    /// A topic that an earlier step has left.
    pub fn existing(server: &'a Server, name: &str) -> Topic<'a> {
        Topic { server, name: name.to_owned(), uses_tls: false }
    }

    /// Chooses between the server's plaintext and TLS listeners.
    pub fn with_tls(self, uses_tls: bool) -> Topic<'a> {
        Topic { uses_tls, ..self }
    }

    /// Creates it, with settings of the form `name=value`.
    pub fn create(&self, partitions: i32, settings: &[&str]) -> Outcome<()> {
        let settings: String = settings.iter().map(|setting| format!(" --config {setting}")).collect();
        self.server.cli(&format!("topic create {} --partitions {partitions}{settings}", self.name)).map(drop)
    }

    /// Runs `ringlog bench` and returns its JSON. Any failed request is an error.
    pub fn run(&self, options: &str) -> Outcome<Value> {
        let report = self.spawn(options)?.finish()?;
        match number(&report, "errors")? {
            0.0 => Ok(report),
            _ => Err(format!("`ringlog bench {options}` had errors: {}", report["errors_by_cause"]).into()),
        }
    }

    /// Starts `ringlog bench`.
    pub fn spawn(&self, options: &str) -> Outcome<Load> {
        Ok(Load(self.command(options).spawn()?))
    }

    /// Starts `ringlog bench`, which writes its latencies to `log`.
    pub fn spawn_logged(&self, options: &str, log: &Path) -> Outcome<Load> {
        std::fs::create_dir_all(log.parent().ok_or("the log path has no parent directory")?)?;
        Ok(Load(self.command(options).arg("--hdr").arg(log).spawn()?))
    }

    /// Deletes it. For Kafka this waits until the files are gone, so that their dirty pages are never written.
    pub fn delete(self) -> Outcome<()> {
        self.server.cli(&format!("topic delete {}", self.name))?;
        let is_gone =
            || Ok(!self.server.peer.is_kafka() || !kafka::has_files_of(&self.server.dir, &self.name)?);
        process::wait_until("Kafka has removed a topic's files", is_gone)
    }

    fn command(&self, options: &str) -> Command {
        let mut command = Command::new(ringlog());
        command.arg("bench").args(options.split_whitespace()).stdout(Stdio::piped());
        command.args(["--json", "--topic", &self.name, "--bootstrap"]);
        match self.server.tls.as_ref().filter(|_| self.uses_tls) {
            Some(tls) => command.args([&tls.address, "--tls-ca"]).arg(&tls.ca),
            None => command.arg(&self.server.bootstrap),
        };
        for pid in &self.server.pids {
            command.args(["--broker-pid", &pid.to_string()]);
        }
        command
    }
}

/// A running `ringlog bench`. Dropping it kills the process.
pub struct Load(Child);

impl Load {
    pub fn is_running(&mut self) -> Outcome<bool> {
        Ok(self.0.try_wait()?.is_none())
    }

    /// Ends it early; it still prints its report.
    pub fn interrupt(&mut self) -> Outcome<()> {
        if self.is_running()? { process::signal(&[self.0.id()], "INT") } else { Ok(()) }
    }

    /// Waits for its JSON, which may count failed requests in `errors`.
    pub fn finish(mut self) -> Outcome<Value> {
        let mut printed = String::new();
        self.0.stdout.take().expect("it is piped").read_to_string(&mut printed)?;
        let status = self.0.wait()?;
        let report: Value = serde_json::from_str(&printed).unwrap_or_default();
        let is_measured = report["requests"].as_u64() > Some(0) && report["p99_us"].is_number();
        if status.success() || is_measured {
            Ok(report)
        } else {
            Err(format!("`ringlog bench` failed: {status}").into())
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        // Both do nothing if the process has been waited for.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A number in the generator's JSON.
pub fn number(report: &Value, name: &str) -> Outcome<f64> {
    report[name].as_f64().ok_or_else(|| format!("the generator reported no `{name}`").into())
}

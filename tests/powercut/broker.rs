//! A broker process that may lose its disk at any time, also before it is ready.

use ringlog_tests::broker::get;
use ringlog_tests::drive::mount::Mount;
use ringlog_tests::process::{Process, metric};
use serde_json::Value;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// A binary, and the deliberate bug to turn on in it.
#[derive(Clone)]
pub struct Binary {
    pub path: PathBuf,
    pub mutant: Option<&'static str>,
}

impl Binary {
    /// Runs `ringlog check`. It may find only what the broker never syncs: indexes, and the removal of its probe file.
    pub fn check(&self, mounts: &[Mount]) -> Result<(), String> {
        let output = Command::new(&self.path).args(["check", "--json"]).args(data_dir_args(mounts)).output();
        let output = output.expect("the binary runs");
        let failed = |_| format!("ringlog check fails: {}", String::from_utf8_lossy(&output.stderr));
        let report: Value = serde_json::from_slice(&output.stdout).map_err(failed)?;
        let dirs = report["directories"].as_array().map_or(std::slice::from_ref(&report), Vec::as_slice);
        let mut findings = dirs.iter().flat_map(|dir| dir["findings"].as_array().expect("a list"));
        let damage = findings.find(|it| it["repair"] != "remove_index" && it["path"] != ".direct-io-probe");
        damage.map_or(Ok(()), |finding| Err(format!("ringlog check finds {finding}")))
    }
}

fn data_dir_args(mounts: &[Mount]) -> impl Iterator<Item = PathBuf> {
    mounts.iter().flat_map(|mount| ["--data-dir".into(), mount.data_dir()])
}

/// A running broker. Dropping it kills it and prints its log, which libtest shows if the test fails.
pub struct Broker<'a> {
    /// Empty until it is ready.
    pub address: String,
    http: String,
    /// Its supervisor kills the broker if the test dies.
    mount: &'a Mount,
    process: Process,
    is_log_taken: bool,
}

impl<'a> Broker<'a> {
    pub fn spawn(binary: &Binary, mounts: &'a [Mount], shards: usize, settings: &[String]) -> Broker<'a> {
        Broker::spawn_with(binary, mounts, shards, settings, &[])
    }

    /// The same with further arguments.
    pub fn spawn_with(
        binary: &Binary,
        mounts: &'a [Mount],
        shards: usize,
        settings: &[String],
        arguments: &[String],
    ) -> Broker<'a> {
        let mut command = Command::new(&binary.path);
        command.arg("start").args(data_dir_args(mounts));
        command.args(["--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--shards", &shards.to_string()]);
        command.args(settings.iter().flat_map(|setting| ["--set", setting]));
        command.args(arguments);
        command.envs(binary.mutant.map(|name| ("RINGLOG_MUTANT", name)));
        let (process, mount) = (Process::spawn(command.stdin(Stdio::null())), &mounts[0]);
        mount.set_broker(Some(process.pid()));
        Broker { address: String::new(), http: String::new(), mount, process, is_log_taken: false }
    }

    /// The compaction passes that the broker has logged.
    pub fn passes(&self) -> usize {
        self.process.err.text().matches("compacted the log").count()
    }

    /// Waits until the broker is ready, and returns false if it exits or `give_up` returns true first.
    pub fn wait_ready(&mut self, give_up: impl Fn() -> bool) -> bool {
        let Some(ready) = self.process.await_ready(give_up) else { return false };
        (self.address, self.http) = (ready.address, ready.http);
        true
    }

    /// The sum of a metric over its labels, if the broker has that metric.
    pub fn metric(&self, name: &str) -> Option<f64> {
        metric(&get(&self.http, "/metrics").1, name)
    }

    pub fn is_running(&mut self) -> bool {
        let is_running = self.process.is_running();
        if !is_running {
            self.mount.set_broker(None);
        }
        is_running
    }

    /// Sends SIGKILL and does not wait: the process may need its disk to exit.
    pub fn kill(&mut self) {
        self.process.kill();
        self.mount.set_broker(None);
    }

    /// Sends SIGTERM and waits. Returns whether the broker exited with status 0.
    pub fn stop(&mut self) -> bool {
        self.process.signal("TERM");
        let status = self.process.await_exit();
        self.mount.set_broker(None);
        status.success()
    }

    /// Kills the broker, waits for its exit, and returns its log. Later calls return nothing.
    pub fn finish(&mut self) -> String {
        self.kill();
        self.process.wait();
        if std::mem::replace(&mut self.is_log_taken, true) { String::new() } else { self.process.err.text() }
    }
}

impl Drop for Broker<'_> {
    fn drop(&mut self) {
        let log = self.finish();
        if !log.is_empty() {
            println!("--- log of the broker\n{log}");
        }
    }
}

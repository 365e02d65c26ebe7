//! A broker process that may lose its disk at any time, also before it is ready.

use ringlog_tests::broker::{PATIENCE, eventually, get};
use ringlog_tests::drive::mount::Mount;
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver};
use std::thread::{self, JoinHandle};
use std::time::Duration;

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
    child: Child,
    stdout: Receiver<String>,
    stderr: Option<JoinHandle<String>>,
    passes: Arc<AtomicUsize>,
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
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the binary runs");
        let mount = &mounts[0];
        mount.set_broker(Some(child.id()));

        let (sender, stdout) = mpsc::channel();
        let lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        thread::spawn(move || lines.map_while(Result::ok).for_each(|line| drop(sender.send(line))));
        let lines = BufReader::new(child.stderr.take().expect("stderr is piped")).split(b'\n');
        let passes = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&passes);
        let stderr = Some(thread::spawn(move || {
            let mut log = String::new();
            for line in lines.map_while(Result::ok) {
                let line = String::from_utf8_lossy(&line);
                counter.fetch_add(usize::from(line.contains("compacted the log")), Relaxed);
                log.extend([&line, "\n"]);
            }
            log
        }));
        Broker { address: String::new(), http: String::new(), mount, child, stdout, stderr, passes }
    }

    /// The compaction passes that the broker has logged.
    pub fn passes(&self) -> usize {
        self.passes.load(Relaxed)
    }

    /// Waits until the broker is ready, and returns false if it exits or `give_up` returns true first.
    pub fn wait_ready(&mut self, give_up: impl Fn() -> bool) -> bool {
        const STEP: Duration = Duration::from_millis(10);
        for _ in 0..PATIENCE.as_millis() / STEP.as_millis() {
            match self.stdout.recv_timeout(STEP) {
                Ok(line) => {
                    let field = |name| Some(line.split_once(name)?.1.split([' ', ',']).next()?.to_owned());
                    self.address = field("ready: ").expect("the first line has the address");
                    self.http = field(", http ").expect("the first line has the HTTP address");
                    return true;
                }
                Err(mpsc::RecvTimeoutError::Timeout) if !give_up() => {}
                Err(_) => return false,
            }
        }
        panic!("the broker neither became ready nor exited");
    }

    /// The sum of a metric over its labels, if the broker has that metric.
    pub fn metric(&self, name: &str) -> Option<f64> {
        let (_, text) = get(&self.http, "/metrics");
        let samples = text.lines().filter_map(|line| line.strip_prefix(name));
        let samples = samples.filter(|rest| rest.starts_with([' ', '{']));
        samples.filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok()).reduce(|a, b| a + b)
    }

    pub fn is_running(&mut self) -> bool {
        let is_running = self.child.try_wait().is_ok_and(|status| status.is_none());
        if !is_running {
            self.mount.set_broker(None);
        }
        is_running
    }

    /// Sends SIGKILL and does not wait: the process may need its disk to exit.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        self.mount.set_broker(None);
    }

    /// Sends SIGTERM and waits. Returns whether the broker exited with status 0.
    pub fn stop(&mut self) -> bool {
        let sent = Command::new("kill").arg(self.child.id().to_string()).status();
        assert!(sent.is_ok_and(|status| status.success()), "kill failed");
        eventually("the broker stops", || !self.is_running());
        self.child.wait().is_ok_and(|status| status.success())
    }

    /// Kills the broker, waits for its exit, and returns its log. Later calls return nothing.
    pub fn finish(&mut self) -> String {
        self.kill();
        let _ = self.child.wait();
        self.stderr.take().and_then(|reader| reader.join().ok()).unwrap_or_default()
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

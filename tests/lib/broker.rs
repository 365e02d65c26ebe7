//! A broker of one's own: the real binary on free ports over a folder on the disk, ended with the value.

use crate::client::Client;
use crate::process::{Process, Ready, metric};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::Duration;
use tempfile::TempDir;

/// Longest wait for anything that must come. A test that needs it has failed, so it costs nothing that it is long: a
/// loaded machine, or one that stands still for a while, is no reason to fail.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// Looks again and again until something is so: for what the broker does by itself and tells nobody.
///
/// # Panics
/// When it does not come to be so.
#[track_caller]
pub fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = ringlog_platform::clock::monotonic_ms() + PATIENCE.as_secs() * 1000;
    while !is_so() {
        assert!(ringlog_platform::clock::monotonic_ms() < deadline, "it does not come to be so: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

static BINARY: OnceLock<PathBuf> = OnceLock::new();

/// Says which binary is run, before the first broker is started.
///
/// # Panics
/// When one was.
pub fn use_binary(path: &str) {
    BINARY.set(PathBuf::from(path)).expect("said before the first broker is started");
}

/// The binary: what was said, `RINGLOG_BIN`, or the debug build of the workspace, which is made once.
pub fn binary() -> &'static Path {
    BINARY.get_or_init(|| {
        if let Some(path) = std::env::var_os("RINGLOG_BIN") {
            let path = PathBuf::from(path);
            assert!(path.is_file(), "RINGLOG_BIN={}: there is no such file", path.display());
            return path;
        }
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ is in the workspace");
        let built = Command::new(env!("CARGO"))
            .args(["build", "--locked", "--package", "ringlog", "--bin", "ringlog"])
            .current_dir(root)
            .status()
            .expect("cargo runs");
        assert!(built.success(), "the binary cannot be built");
        target_dir().join("debug/ringlog")
    })
}

/// Cargo's target directory. A test's binary is below `PROFILE/build`, and an example's in `PROFILE/examples`.
fn target_dir() -> PathBuf {
    let binary = std::env::current_exe().expect("the test knows its own path");
    let mut below_profile =
        binary.ancestors().skip_while(|it| !it.ends_with("build") && !it.ends_with("examples"));
    below_profile.nth(2).expect("the binary is in cargo's target directory").to_owned()
}

/// A folder on the disk that holds the build, so that it is no file system in memory. It goes with the value.
pub fn folder() -> TempDir {
    let parent = target_dir().join("it-data");
    std::fs::create_dir_all(&parent).expect("the target folder can be written");
    tempfile::Builder::new().prefix("it-").tempdir_in(parent).expect("the target folder can be written")
}

/// `ringlog start` over a folder with free ports, to which a test adds what it needs.
pub struct Start {
    command: Command,
    data: PathBuf,
}

impl Start {
    /// Over this data folder, two shards.
    #[must_use]
    pub fn new(data: &Path) -> Start {
        Start::with_binary(binary(), data)
    }

    /// The same with another copy of the binary.
    #[must_use]
    pub fn with_binary(binary: &Path, data: &Path) -> Start {
        let mut command = Command::new(binary);
        command.arg("start").arg("--data-dir").arg(data).env("AWS_EC2_METADATA_DISABLED", "true");
        Start { command, data: data.to_owned() }
    }

    /// One more data directory.
    #[must_use]
    pub fn data_dir(mut self, data: &Path) -> Start {
        self.command.arg("--data-dir").arg(data);
        self
    }

    /// More arguments.
    #[must_use]
    pub fn args(mut self, args: &[&str]) -> Start {
        self.command.args(args);
        self
    }

    /// One setting.
    #[must_use]
    pub fn set(self, name: &str, value: impl std::fmt::Display) -> Start {
        self.args(&["--set", &format!("{name}={value}")])
    }

    /// Number of shards.
    #[must_use]
    pub fn shards(self, shards: usize) -> Start {
        self.args(&["--shards", &shards.to_string()])
    }

    /// The command, for limits and users.
    pub fn command(&mut self) -> &mut Command {
        &mut self.command
    }

    fn is_given(&self, option: &str) -> bool {
        self.command.get_args().any(|arg| arg == option)
    }

    fn data_dirs(&self) -> Vec<PathBuf> {
        let pairs = self.command.get_args().zip(self.command.get_args().skip(1));
        pairs.filter(|(option, _)| *option == "--data-dir").map(|(_, dir)| dir.into()).collect()
    }

    fn complete(mut self) -> Start {
        let sets_listeners =
            self.command.get_args().any(|arg| arg.as_encoded_bytes().starts_with(b"listeners="));
        if !self.is_given("--listen") && !sets_listeners {
            self = self.args(&["--listen", "127.0.0.1:0"]);
        }
        if !self.is_given("--http") {
            self = self.args(&["--http", "127.0.0.1:0"]);
        }
        if !self.is_given("--shards") {
            self = self.shards(2);
        }
        self
    }

    /// Starts it and waits until it is ready.
    ///
    /// # Panics
    /// When it does not get ready.
    pub fn ready(self) -> Broker {
        let open_dirs = self.data_dirs();
        let mut broker = self.begun();
        let Some(Ready { line, address, http }) = broker.process.await_ready(|| false) else {
            panic!("the broker did not start: {}", broker.stderr())
        };
        (broker.ready_line, broker.address, broker.http) = (line, address, http);
        broker.open_dirs = open_dirs.into_iter().filter(|dir| dir.exists()).collect();
        broker
    }

    /// Starts what must not start: gives the exit code and stderr.
    ///
    /// # Panics
    /// When it gets ready.
    pub fn refused(self) -> (Option<i32>, String) {
        let mut broker = self.begun();
        let line = broker.process.await_ready(|| false).map(|ready| ready.line);
        assert_eq!(line, None, "it started where it must not");
        let status = broker.wait();
        (status.code(), broker.stderr())
    }

    /// Starts it and does not wait until it is ready: where it listens is not known then.
    #[must_use]
    pub fn begun(self) -> Broker {
        let Start { mut command, data } = self.complete();
        let process = Process::spawn(command.stdin(Stdio::null()));
        let [address, http, ready_line] = Default::default();
        Broker { address, http, ready_line, data, open_dirs: Vec::new(), process, is_exit_known: false }
    }
}

/// What an HTTP server answers: status and body.
///
/// # Panics
/// When it does not answer.
pub fn get(address: &str, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).expect("the HTTP server takes connections");
    write!(stream, "GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").expect("it reads");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers");
    let status = answer.split(' ').nth(1).and_then(|n| n.parse().ok()).expect("a status line");
    let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    (status, body.to_owned())
}

/// A running broker, killed when the value goes.
pub struct Broker {
    /// Where clients connect.
    pub address: String,
    /// Where `/metrics` and `/health` are; `off` for nowhere.
    pub http: String,
    /// The line that said that it is ready.
    pub ready_line: String,
    /// Its data folder.
    pub data: PathBuf,
    /// The data directories that existed when it became ready.
    open_dirs: Vec<PathBuf>,
    process: Process,
    /// Whether the test has seen its exit.
    is_exit_known: bool,
}

impl Broker {
    /// A client of it.
    pub fn client(&self) -> Client {
        Client::connect(&self.address)
    }

    /// The bound address of a listener. It needs the log level `info`.
    ///
    /// # Panics
    /// When the broker has no such listener.
    pub fn listener(&self, name: &str) -> String {
        let marker = format!("listening listener={name} address=");
        self.wait_stderr(&marker, 1);
        let log = self.stderr();
        let rest = log.split_once(&marker).expect("the line was logged").1;
        rest.split_whitespace().next().expect("an address follows").to_owned()
    }

    /// Its process.
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// All that it wrote to stderr so far.
    pub fn stderr(&self) -> String {
        self.process.err.text()
    }

    /// Waits until stderr holds this many lines with `what`.
    ///
    /// # Panics
    /// When they do not come.
    pub fn wait_stderr(&self, what: &str, times: usize) {
        let found =
            self.process.err.wait(|text| text.lines().filter(|line| line.contains(what)).count() >= times);
        assert!(found, "{times} lines with {what:?} were due on stderr: {}", self.stderr());
    }

    /// kill -9.
    ///
    /// # Panics
    /// When it has ended by itself, and nobody has waited for that.
    pub fn kill(self) {
        drop(self);
    }

    /// Sends a signal, by its name.
    ///
    /// # Panics
    /// When the process is gone.
    pub fn signal(&self, name: &str) {
        self.process.signal(name);
    }

    /// Whether it has not ended.
    pub fn runs(&mut self) -> bool {
        self.is_exit_known = !self.process.is_running();
        !self.is_exit_known
    }

    /// Waits for its end.
    ///
    /// # Panics
    /// When the system does not know the process.
    pub fn wait(&mut self) -> ExitStatus {
        self.is_exit_known = true;
        self.process.wait()
    }

    /// SIGTERM, and a clean end.
    ///
    /// # Panics
    /// When it does not end, or not with 0.
    pub fn stop(mut self) {
        self.signal("TERM");
        self.process.await_exit();
        let status = self.wait();
        assert_eq!(status.code(), Some(0), "a stop is clean: {}", self.stderr());
    }

    /// Resident memory in bytes.
    ///
    /// # Panics
    /// When the process is gone.
    pub fn resident_bytes(&self) -> u64 {
        self.memory("VmRSS:")
    }

    /// The most memory that was ever resident, in bytes.
    ///
    /// # Panics
    /// When the process is gone.
    pub fn resident_bytes_max(&self) -> u64 {
        self.memory("VmHWM:")
    }

    fn memory(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("it runs");
        let line = status.lines().find(|line| line.starts_with(name)).expect("the kernel says it");
        let kib = line.split_whitespace().nth(1).and_then(|n| n.parse::<u64>().ok());
        kib.expect("a number of KiB") * 1024
    }

    /// The answer to an HTTP GET: status and body.
    ///
    /// # Panics
    /// When there is no HTTP server.
    pub fn get(&self, path: &str) -> (u16, String) {
        get(&self.http, path)
    }

    /// The sum of a metric over all its labels.
    ///
    /// # Panics
    /// When it is not there.
    pub fn metric(&self, name: &str) -> f64 {
        let (_, text) = self.get("/metrics");
        metric(&text, name).unwrap_or_else(|| panic!("no metric {name} in {text}"))
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let is_known = self.is_exit_known;
        if std::thread::panicking() {
            // After a fatal error the broker closes its connections first and logs the cause afterwards.
            std::thread::sleep(Duration::from_millis(500));
        }
        self.process.kill();
        let status = self.wait();
        if !std::thread::panicking() {
            let errors = self.stderr();
            assert!(!errors.contains("panicked at"), "the broker panicked: {errors}");
            // The broker stops when it notices a deleted directory, so such a test would fail only in some runs.
            let deleted = self.open_dirs.iter().find(|dir| matches!(dir.try_exists(), Ok(false)));
            assert!(
                is_known || deleted.is_none(),
                "{deleted:?} was deleted before its broker: drop the broker first"
            );
            let was_killed = status.signal() == Some(libc::SIGKILL);
            assert!(is_known || was_killed, "the broker has ended by itself, {status}: {errors}");
        } else {
            eprintln!("--- stderr of the broker ({status})\n{}", self.stderr());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `false` is a broker that ends at once, with 1.
    #[test]
    #[should_panic = "the broker has ended by itself"]
    fn a_broker_that_has_ended_by_itself_is_not_killed() {
        let data = folder();
        let broker = Start::with_binary(Path::new("false"), data.path()).begun();
        let status = format!("/proc/{}/status", broker.pid());
        let is_zombie = || std::fs::read_to_string(&status).is_ok_and(|text| text.contains("State:\tZ"));
        eventually("it has ended", is_zombie);
        broker.kill();
    }
}

//! A child process whose output is collected. Tests and benchmarks launch their brokers through it.

use crate::broker::{PATIENCE, eventually};
use ringlog_platform::clock::monotonic_ms;
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Dropping it kills the process.
pub struct Process {
    child: Child,
    /// Its standard output.
    pub out: Arc<Output>,
    /// Its standard error.
    pub err: Arc<Output>,
    readers: Vec<JoinHandle<()>>,
}

/// The line that a broker prints when it accepts clients. A field that it lacks is empty.
pub struct Ready {
    /// The whole line.
    pub line: String,
    /// Where clients connect.
    pub address: String,
    /// The address of `/metrics`, or `off`.
    pub http: String,
}

impl Process {
    /// Starts a command.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn spawn(command: &mut Command) -> Process {
        Process::spawn_logging_to(command, Arc::default())
    }

    /// The same with standard error appended to `err`.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn spawn_logging_to(command: &mut Command, err: Arc<Output>) -> Process {
        Process::start(command.stderr(Stdio::piped()), err).expect("the program runs")
    }

    /// Starts a command that shares this process's standard error.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn spawn_verbose(command: &mut Command) -> io::Result<Process> {
        Process::start(command, Arc::default())
    }

    fn start(command: &mut Command, err: Arc<Output>) -> io::Result<Process> {
        let (mut child, out) = (command.stdout(Stdio::piped()).spawn()?, Arc::<Output>::default());
        let readers =
            [child.stdout.take().map(|it| out.follow(it)), child.stderr.take().map(|it| err.follow(it))];
        Ok(Process { child, out, err, readers: readers.into_iter().flatten().collect() })
    }

    /// Waits until a broker is ready. Returns `None` if it exits or `give_up` returns true first.
    ///
    /// # Panics
    /// If none of that happens.
    pub fn await_ready(&self, give_up: impl Fn() -> bool) -> Option<Ready> {
        let deadline_ms = monotonic_ms() + PATIENCE.as_millis() as u64;
        loop {
            let text = self.out.wait_for(Duration::from_millis(10), |text| !text.lines.is_empty());
            if let Some(line) = text.all.lines().next() {
                let field = |name| line.split_once(name).and_then(|(_, rest)| rest.split([' ', ',']).next());
                let [address, http] =
                    ["ready: ", ", http "].map(|name| field(name).unwrap_or_default().to_owned());
                return Some(Ready { line: line.to_owned(), address, http });
            }
            if text.is_over || give_up() {
                return None;
            }
            assert!(monotonic_ms() < deadline_ms, "the broker neither became ready nor exited");
        }
    }

    /// Its process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Its standard input, if the command has piped it.
    pub fn stdin(&mut self) -> &mut Option<ChildStdin> {
        &mut self.child.stdin
    }

    /// Sends a signal, such as `TERM`.
    ///
    /// # Panics
    /// If the process is gone.
    pub fn signal(&self, name: &str) {
        let sent = Command::new("kill").args([format!("-{name}"), self.pid().to_string()]).status();
        assert!(sent.is_ok_and(|status| status.success()), "kill -{name} failed: {}", self.err.text());
    }

    /// Sends SIGKILL unless it has exited, and does not wait.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
    }

    /// Whether it has not exited.
    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().is_ok_and(|status| status.is_none())
    }

    /// Waits for its exit and for the rest of its output.
    ///
    /// # Panics
    /// If the kernel does not know the process.
    pub fn wait(&mut self) -> ExitStatus {
        let status = self.child.wait().expect("it is a child of this process");
        self.readers.drain(..).for_each(|reader| drop(reader.join()));
        status
    }

    /// The same with a time limit.
    ///
    /// # Panics
    /// If it does not exit.
    #[track_caller]
    pub fn await_exit(&mut self) -> ExitStatus {
        eventually("the process exits", || !self.is_running());
        self.wait()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        let _ = self.child.wait();
    }
}

/// What a process has written to one stream.
#[derive(Default)]
pub struct Output {
    text: Mutex<Text>,
    changed: Condvar,
}

#[derive(Default)]
struct Text {
    all: String,
    /// When each line was read, and where it is in `all`.
    lines: Vec<(u64, Range<usize>)>,
    is_over: bool,
}

/// A line of output, without its end.
#[derive(Clone)]
pub struct Line {
    /// When it was read.
    pub at_ms: u64,
    /// Its text.
    pub text: String,
}

impl Output {
    fn lock(&self) -> MutexGuard<'_, Text> {
        self.text.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn follow(self: &Arc<Self>, stream: impl Read + Send + 'static) -> JoinHandle<()> {
        let output = Arc::clone(self);
        thread::spawn(move || {
            let (mut stream, mut line) = (BufReader::new(stream), Vec::new());
            while stream.read_until(b'\n', &mut line).is_ok_and(|bytes| bytes > 0) {
                let mut text = output.lock();
                let start = text.all.len();
                text.all.push_str(&String::from_utf8_lossy(&line));
                let range = start..text.all.len();
                text.lines.push((monotonic_ms(), range));
                line.clear();
                output.changed.notify_all();
            }
            output.lock().is_over = true;
            output.changed.notify_all();
        })
    }

    /// Waits until the condition holds, the stream ends or the time is over.
    fn wait_for(&self, limit: Duration, is_met: impl Fn(&Text) -> bool) -> MutexGuard<'_, Text> {
        let waited =
            self.changed.wait_timeout_while(self.lock(), limit, |text| !is_met(text) && !text.is_over);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }

    /// All of it so far.
    pub fn text(&self) -> String {
        self.lock().all.clone()
    }

    /// The lines that were read at or after this time.
    pub fn lines_since(&self, since_ms: u64) -> Vec<Line> {
        let text = self.lock();
        let lines = text.lines.iter().filter(|(at_ms, _)| *at_ms >= since_ms).cloned();
        lines
            .map(|(at_ms, range)| Line { at_ms, text: text.all[range].trim_end_matches('\n').to_owned() })
            .collect()
    }

    /// Waits until `found` accepts the text. Returns false if the stream ends or the time is over first.
    pub fn wait(&self, found: impl Fn(&str) -> bool) -> bool {
        found(&self.wait_for(PATIENCE, |text| found(&text.all)).all)
    }

    /// Waits for the end of the stream. Returns false if the time is over first.
    pub fn wait_over(&self) -> bool {
        self.wait_for(PATIENCE, |_| false).is_over
    }
}

/// The sum of a metric over its labels in the text of `/metrics`, if it is there.
#[must_use]
pub fn metric(text: &str, name: &str) -> Option<f64> {
    let samples =
        text.lines().filter_map(|line| line.strip_prefix(name)).filter(|rest| rest.starts_with([' ', '{']));
    samples.filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok()).reduce(|sum, value| sum + value)
}

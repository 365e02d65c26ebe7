//! The command line as a process: arguments and standard input in; exit status, standard output and standard error
//! out.

use crate::broker::{Broker, binary};
use crate::process::Process;
use serde_json::Value;
use std::io::Write;
use std::process::{Command, Stdio};

/// What a finished process left.
#[derive(Debug)]
pub struct Ran {
    /// Its arguments, for messages.
    line: String,
    /// Exit status; none where a signal ended it.
    pub status: Option<i32>,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

/// Runs `ringlog` with these arguments and nothing on standard input.
///
/// # Panics
/// When it does not end.
pub fn run(args: &[&str]) -> Ran {
    Running::start(args).end()
}

/// Runs a `ringlog bench` whose duration in seconds is the argument. The benchmark fails if no response arrives in that
/// time, which depends on the host, so the duration grows until one does.
pub fn measured(mut bench: impl FnMut(u64) -> Ran) -> Ran {
    let mut short = [1, 4, 16].into_iter().map(&mut bench);
    let ran = short.find(|ran| !ran.err.contains("no request completed"));
    ran.unwrap_or_else(|| bench(64))
}

/// A process that runs, killed when the value goes.
pub struct Running {
    line: String,
    process: Process,
}

impl Running {
    /// Starts `ringlog` with these arguments.
    ///
    /// # Panics
    /// When it cannot be run.
    pub fn start(args: &[&str]) -> Running {
        let mut command = Command::new(binary());
        command.env("AWS_EC2_METADATA_DISABLED", "true");
        Running { line: args.join(" "), process: Process::spawn(command.args(args).stdin(Stdio::piped())) }
    }

    /// Writes to its standard input. Whoever reads none is fed nothing.
    ///
    /// # Panics
    /// When it was closed.
    pub fn write(&mut self, input: &str) {
        let stdin = self.process.stdin().as_mut().expect("stdin is open until the end");
        let _ = stdin.write_all(input.as_bytes()).and_then(|()| stdin.flush());
    }

    /// Waits until standard output holds `what`.
    ///
    /// # Panics
    /// When it does not come.
    #[track_caller]
    pub fn wait_out(&self, what: &str) {
        let found = self.process.out.wait(|text| text.contains(what));
        assert!(
            found,
            "{}: {what:?} was due: {}{}",
            self.line,
            self.process.out.text(),
            self.process.err.text()
        );
    }

    /// The same for standard error.
    ///
    /// # Panics
    /// When it does not come.
    #[track_caller]
    pub fn wait_err(&self, what: &str) {
        let found = self.process.err.wait(|text| text.contains(what));
        assert!(found, "{}: {what:?} was due: {}", self.line, self.process.err.text());
    }

    /// Its standard output so far.
    pub fn out(&self) -> String {
        self.process.out.text()
    }

    /// Ctrl-C.
    ///
    /// # Panics
    /// When the process is gone.
    pub fn interrupt(&self) {
        self.process.signal("INT");
    }

    /// Closes its standard input, waits for its end and gives what it left.
    ///
    /// # Panics
    /// When it does not end.
    #[track_caller]
    pub fn end(mut self) -> Ran {
        drop(self.process.stdin().take());
        self.wait_end()
    }

    /// The same with its standard input left open.
    ///
    /// # Panics
    /// When it does not end.
    #[track_caller]
    pub fn wait_end(mut self) -> Ran {
        assert!(self.process.out.wait_over(), "{} does not end: {}", self.line, self.process.err.text());
        let status = self.process.wait();
        Ran {
            line: self.line.clone(),
            status: status.code(),
            out: self.process.out.text(),
            err: self.process.err.text(),
        }
    }
}

impl Ran {
    /// It is done: exit status 0.
    ///
    /// # Panics
    /// When it is not.
    #[must_use]
    #[track_caller]
    pub fn done(self) -> Ran {
        assert_eq!(self.status, Some(0), "{}: {}{}", self.line, self.out, self.err);
        self
    }

    /// The one JSON document on standard output.
    ///
    /// # Panics
    /// When anything else is there.
    #[must_use]
    #[track_caller]
    pub fn json(&self) -> Value {
        let mut documents = self.json_lines();
        assert_eq!(documents.len(), 1, "{}: one document is due: {}", self.line, self.out);
        documents.remove(0)
    }

    /// The JSON documents on standard output, one a line.
    ///
    /// # Panics
    /// When anything else is there.
    #[must_use]
    #[track_caller]
    pub fn json_lines(&self) -> Vec<Value> {
        let parsed = self.out.lines().map(serde_json::from_str);
        let parsed: Result<_, _> = parsed.collect();
        parsed.unwrap_or_else(|error| panic!("{}: {error}: {}", self.line, self.out))
    }

    /// It failed: exit status 1 and one line for people, which is given back.
    ///
    /// # Panics
    /// When it did not, or says more.
    #[track_caller]
    pub fn failed(&self) -> &str {
        assert_eq!(self.status, Some(1), "{}: {}{}", self.line, self.out, self.err);
        let mut lines = self.err.lines();
        let (Some(line), None) = (lines.next(), lines.next()) else {
            panic!("{}: one line is due: {}", self.line, self.err)
        };
        line.strip_prefix("ringlog: ").unwrap_or_else(|| panic!("{}: {line}", self.line))
    }

    /// It was called wrongly: exit status 2, nothing on standard output. Gives what it says.
    ///
    /// # Panics
    /// When it was not.
    #[track_caller]
    pub fn misused(&self) -> &str {
        assert_eq!((self.status, self.out.as_str()), (Some(2), ""), "{}: {}", self.line, self.err);
        assert!(!self.err.is_empty(), "{}: it says nothing", self.line);
        &self.err
    }
}

impl Broker {
    /// Runs `ringlog` with these arguments as a client of this broker.
    pub fn cli(&self, args: &[&str]) -> Ran {
        self.cli_started(args).end()
    }

    /// The same with something on standard input.
    pub fn cli_fed(&self, args: &[&str], input: &str) -> Ran {
        let mut running = self.cli_started(args);
        running.write(input);
        running.end()
    }

    /// Starts `ringlog` with these arguments as a client of this broker.
    pub fn cli_started(&self, args: &[&str]) -> Running {
        Running::start(&[args, &["--bootstrap", &self.address]].concat())
    }
}

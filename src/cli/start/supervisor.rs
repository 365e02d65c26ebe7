//! Keeps one child process of `ringlog start` running.

use std::io::{self, PipeWriter};
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use ringlog_machine::base::backoff::Backoff;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::logging;
use ringlog_server::telemetry::children::ChildMetrics;

const FIRST_WAIT_MS: u64 = 1_000;
/// The backoff starts over after a child has run for this long.
const LONGEST_WAIT_MS: u64 = 60_000;

/// Dropping it ends the restarts and stops the child.
pub(super) struct Supervisor {
    _stop: Sender<()>,
    /// The child stops at the end of its standard input, which it also reaches if the broker is killed.
    _stdin: PipeWriter,
}

impl Supervisor {
    pub fn start(
        name: &'static str,
        mut command: Command,
        metrics: Arc<ChildMetrics>,
    ) -> io::Result<Supervisor> {
        let ((reader, writer), (stop, stopped)) = (io::pipe()?, mpsc::channel());
        command.stdin(reader);
        std::thread::Builder::new()
            .name(name.into())
            .spawn(move || supervise(name, command, &metrics, &stopped))?;
        Ok(Supervisor { _stop: stop, _stdin: writer })
    }
}

fn supervise(name: &'static str, mut command: Command, metrics: &ChildMetrics, stopped: &Receiver<()>) {
    let mut backoff = Backoff::<FIRST_WAIT_MS, LONGEST_WAIT_MS>::default();
    loop {
        let started_ms = monotonic_ms();
        let result = run(name, &mut command, metrics);
        metrics.set_up(name, false);
        let now_ms = monotonic_ms();
        if now_ms - started_ms >= LONGEST_WAIT_MS {
            backoff.reset();
        }
        let restart_in_ms = backoff.next(now_ms);
        match result {
            // Ctrl-C and systemd signal the child together with the broker.
            Ok(status) if status.success() => {}
            Ok(status) => {
                logging::error!(%status, restart_in_ms, "the {name} has failed; the broker keeps running")
            }
            Err(error) => {
                logging::error!(%error, restart_in_ms, "cannot start the {name}; the broker keeps running")
            }
        }
        if stopped.recv_timeout(Duration::from_millis(restart_in_ms)) != Err(RecvTimeoutError::Timeout) {
            return;
        }
        metrics.count_restart(name);
    }
}

fn run(name: &'static str, command: &mut Command, metrics: &ChildMetrics) -> io::Result<ExitStatus> {
    let mut child = command.spawn()?;
    metrics.set_up(name, true);
    logging::info!(pid = child.id(), "started the {name}");
    child.wait()
}

//! Waiting for the balancer, with a progress bar. Interrupting the wait does not stop the work.

use indicatif::{DecimalBytes, HumanDuration, ProgressBar, ProgressFinish};
use ringlog_client::failure::Failure;
use ringlog_client::kafka::Client;
use ringlog_client::output::{counted, progress, warn};
use ringlog_client::stop::Stop;
use ringlog_machine::base::escape;
use ringlog_machine::control_plane::balance::Status;
use ringlog_platform::clock::monotonic_ms;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Without a terminal, progress is a message at this interval.
const MESSAGE_INTERVAL_MS: u64 = 10_000;

/// Polls the balancer until `is_done`, and returns its last status.
pub(super) fn wait(
    client: &mut Client,
    is_done: impl FnMut(&Status) -> Result<bool, Failure>,
) -> Result<Status, Failure> {
    wait_with(client, "cluster moves", is_done, |_, status| (bytes_left(status), summary(status)))
}

/// The same for the work that `command` shows. `measure` returns the bytes that are left, and a summary.
pub(super) fn wait_with(
    client: &mut Client,
    command: &str,
    mut is_done: impl FnMut(&Status) -> Result<bool, Failure>,
    mut measure: impl FnMut(&mut Client, &Status) -> (u64, String),
) -> Result<Status, Failure> {
    let (mut wait, mut blocked) = (Wait::new(command)?, Vec::new());
    loop {
        let status = client
            .retry(Client::balance_status)
            .map_err(|error| Failure::failed(format!("{error}; the work continues in the cluster")))?;
        if !status.is_planning && status.blocked != blocked {
            blocked.clone_from(&status.blocked);
            wait.bar.suspend(|| blocked.iter().for_each(warn));
        }
        if is_done(&status)? {
            return Ok(status);
        }
        let (bytes_left, message) = measure(client, &status);
        wait.pause(bytes_left, message)?;
    }
}

/// Shows the progress of work in the cluster between two polls.
pub(super) struct Wait<'a> {
    command: &'a str,
    stop: Stop,
    bar: ProgressBar,
    total_bytes: u64,
    next_message_ms: u64,
}

impl Wait<'_> {
    /// `command` shows the work after an interruption.
    pub fn new(command: &str) -> Result<Wait<'_>, Failure> {
        let (stop, bar) = (Stop::install()?, progress(Some(1), "{elapsed} [{bar:30}] {msg}"));
        let bar = bar.with_finish(ProgressFinish::AndClear);
        Ok(Wait { command, stop, bar, total_bytes: 1, next_message_ms: monotonic_ms() + MESSAGE_INTERVAL_MS })
    }

    pub fn pause(&mut self, bytes_left: u64, message: String) -> Result<(), Failure> {
        if self.stop.asked() {
            let subcommand = self.command;
            return Err(Failure::failed(format!(
                "interrupted; the work continues: see `ringlog {subcommand}`"
            )));
        }
        self.total_bytes = bytes_left.max(self.total_bytes);
        self.bar.set_length(self.total_bytes);
        self.bar.set_position(self.total_bytes - bytes_left);
        self.bar.set_message(escape::terminal(&message).into_owned());
        if self.bar.is_hidden() && monotonic_ms() >= self.next_message_ms {
            self.next_message_ms += MESSAGE_INTERVAL_MS;
            warn(message);
        }
        std::thread::sleep(POLL_INTERVAL);
        Ok(())
    }
}

fn bytes_left(status: &Status) -> u64 {
    status.queued_bytes + status.moves.iter().map(|it| it.bytes_left).sum::<u64>()
}

/// One line on all moves.
pub(super) fn summary(status: &Status) -> String {
    let (left, rate) = (bytes_left(status), status.moves.iter().map(|it| it.bytes_per_s).sum::<u64>());
    let pace = left.checked_div(rate).map_or(String::new(), |seconds| {
        format!(" at {}/s, about {}", DecimalBytes(rate), HumanDuration(Duration::from_secs(seconds)))
    });
    let (moves, queued) = (counted(status.moves.len(), "move"), counted(status.queued_steps, "step"));
    let local = match status.directory_moves {
        0 => String::new(),
        count => format!("; {} between directories", counted(count, "move")),
    };
    format!("{moves} in progress, {queued} queued, {} left{pace}{local}", DecimalBytes(left))
}

//! Waiting for the balancer, with a progress bar. Interrupting the wait does not stop the work.

use indicatif::{DecimalBytes, HumanDuration};
use ringlog_client::client::Client;
use ringlog_client::failure::Failure;
use ringlog_client::output::{counted, progress, warn};
use ringlog_client::stop::Stop;
use ringlog_machine::balance::Status;
use ringlog_server::clock::monotonic_ms;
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
    let (stop, bar) = (Stop::install()?, progress(Some(1), "{elapsed} [{bar:30}] {msg}"));
    let (mut blocked, mut total_bytes, mut next_message_ms) =
        (Vec::new(), 1, monotonic_ms() + MESSAGE_INTERVAL_MS);
    let result = loop {
        let status = match client.retry(Client::balance_status) {
            Ok(status) => status,
            Err(error) => break Err(Failure::failed(format!("{error}; the work continues in the cluster"))),
        };
        if !status.is_planning && status.blocked != blocked {
            blocked.clone_from(&status.blocked);
            bar.suspend(|| blocked.iter().for_each(warn));
        }
        match is_done(&status) {
            Ok(false) if stop.asked() => {
                break Err(Failure::failed(format!(
                    "interrupted; the work continues: see `ringlog {command}`"
                )));
            }
            Ok(false) => {}
            result => break result.map(|_| status),
        }
        let (left, message) = measure(client, &status);
        total_bytes = left.max(total_bytes);
        bar.set_length(total_bytes);
        bar.set_position(total_bytes - left);
        bar.set_message(message.clone());
        if bar.is_hidden() && monotonic_ms() >= next_message_ms {
            next_message_ms += MESSAGE_INTERVAL_MS;
            warn(message);
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    bar.finish_and_clear();
    result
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

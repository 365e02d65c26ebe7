//! Progress and notices on standard error: a bar on a terminal, and otherwise a message at intervals.

use std::time::Duration;

use indicatif::{HumanBytes, HumanCount, HumanDuration, ProgressBar, ProgressFinish};

use crate::output::{progress, warn};
use ringlog_transfer::contract::{CallError, Estimate, Notice, Progress, Unit};

const MESSAGE_INTERVAL_MS: u64 = 10_000;

pub(super) struct Display {
    bar: ProgressBar,
    estimate: Estimate,
    next_message_ms: u64,
    /// The progress at the last message. An idle command stays silent.
    reported: Progress,
    /// The last retriable error since then, which explains a stall.
    error: Option<String>,
}

impl Display {
    pub(super) fn new(now_ms: u64) -> Display {
        Display {
            bar: progress(Some(1), "[{bar:15}] {wide_msg}").with_finish(ProgressFinish::AndClear),
            estimate: Estimate::default(),
            next_message_ms: now_ms + MESSAGE_INTERVAL_MS,
            reported: Progress::default(),
            error: None,
        }
    }

    pub(super) fn update(&mut self, now_ms: u64, progress: Progress) {
        self.estimate.record(now_ms, progress);
        let summary = summary(progress, &self.estimate);
        if now_ms >= self.next_message_ms {
            self.next_message_ms = now_ms + MESSAGE_INTERVAL_MS;
            if let Some(error) = self.error.take() {
                self.suspend(|| warn(format_args!("retrying after an error: {error}")));
            }
            if self.bar.is_hidden() && progress != self.reported {
                self.reported = progress;
                warn(&summary);
            }
        }
        self.bar.set_length(progress.total.max(1));
        self.bar.set_position(progress.done.min(progress.total));
        self.bar.set_message(summary);
    }

    /// Records the error of a call.
    pub(super) fn failed(&mut self, error: &CallError) {
        if error.is_retriable() {
            self.error = Some(error.to_string());
        }
    }

    pub(super) fn notice(&self, notice: &Notice) {
        self.suspend(|| match notice {
            Notice::Info(message) => warn(message),
            Notice::Warning(message) => warn(format_args!("warning: {message}")),
        });
    }

    /// Hides the bar while `print` runs.
    pub(super) fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        self.bar.suspend(print)
    }
}

fn summary(progress: Progress, estimate: &Estimate) -> String {
    let Progress { phase, unit, done, total, .. } = progress;
    let mut text = match unit {
        _ if total == 0 => phase.to_owned(),
        Unit::Bytes => format!("{phase}: {} of {}", HumanBytes(done), HumanBytes(total)),
        Unit::Records => format!("{phase}: {} of {} records", HumanCount(done), HumanCount(total)),
        Unit::Objects => format!("{phase}: {} of {} objects", HumanCount(done), HumanCount(total)),
    };
    if let Some(rate @ 1..) = estimate.bytes_per_second() {
        text += &format!(", {}/s", HumanBytes(rate));
    }
    if let Some(ms @ 1..) = estimate.remaining_ms() {
        text += &format!(", ETA {:#}", HumanDuration(Duration::from_millis(ms)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_gains_a_rate_and_an_eta() {
        let at = |done| Progress {
            phase: "copying",
            unit: Unit::Records,
            done,
            total: 9_000,
            bytes: done * 1_000,
        };
        let mut estimate = Estimate::default();
        estimate.record(0, at(1_000));
        assert_eq!(summary(at(1_000), &estimate), "copying: 1,000 of 9,000 records");
        estimate.record(1_000, at(3_000));
        assert_eq!(summary(at(3_000), &estimate), "copying: 3,000 of 9,000 records, 1.91 MiB/s, ETA 3s");
    }
}

//! The output of `ringlog search`: records on standard output; progress, gaps and the summary on standard error.

use std::io::{self, IsTerminal};

use indicatif::{HumanBytes, HumanCount, ProgressBar};

use super::{End, Observer, Summary};
use crate::consume::Printer;
use crate::failure::Failure;
use crate::kafka::TopicPartition;
use crate::kafka::records::Record;
use crate::output::{counted, progress, reader_is_gone, warn};
use crate::stop::Stop;
use ringlog_platform::clock::monotonic_ms;
use ringlog_transfer::search::{Gap, Totals};

/// The bar appears after this long without output to the terminal.
const BAR_DELAY_MS: u64 = 200;
/// How often progress is printed when standard error is not a terminal.
const MESSAGE_INTERVAL_MS: u64 = 10_000;

pub(super) struct Report {
    printer: Printer,
    stop: Stop,
    bar: Option<ProgressBar>,
    prints_to_terminal: bool,
    start_ms: u64,
    bar_due_ms: u64,
    message_due_ms: u64,
    gaps: u64,
}

impl Report {
    pub fn new(printer: Printer, stop: Stop) -> Report {
        let start_ms = monotonic_ms();
        Report {
            printer,
            stop,
            bar: None,
            prints_to_terminal: io::stdout().is_terminal(),
            start_ms,
            bar_due_ms: start_ms + BAR_DELAY_MS,
            message_due_ms: start_ms + MESSAGE_INTERVAL_MS,
            gaps: 0,
        }
    }

    fn hide_bar(&mut self) {
        self.bar_due_ms = monotonic_ms() + BAR_DELAY_MS;
        if let Some(bar) = self.bar.take() {
            bar.finish_and_clear();
        }
    }

    /// Prints the summary, or returns it as the failure of an incomplete search.
    pub fn finish(mut self, result: Result<Summary, Failure>) -> Result<(), Failure> {
        self.hide_bar();
        let incomplete = format!("search incomplete, with {}", counted(self.gaps, "gap"));
        let flushed = self.printer.flush();
        let Summary { end, totals, .. } = match result.and_then(|summary| flushed.map(|()| summary)) {
            Err(Failure::StdoutClosed) if self.gaps > 0 => return Err(Failure::failed(incomplete)),
            other => other?,
        };
        let mut details =
            format!("{}, {:.2} s", describe(totals), (monotonic_ms() - self.start_ms) as f64 / 1e3);
        if totals.not_json > 0 {
            details += &format!("; {} not JSON", counted(totals.not_json, "value"));
        }
        match end {
            End::Cancelled => return Err(Failure::failed(format!("search interrupted: {details}"))),
            _ if self.gaps > 0 => return Err(Failure::failed(format!("{incomplete}: {details}"))),
            End::Count => warn(format_args!("search stopped at --count: {details}")),
            End::Exhausted => warn(format_args!("search complete: {details}")),
        }
        Ok(())
    }
}

impl Observer for Report {
    fn record(&mut self, at: &TopicPartition, record: &Record) -> Result<(), Failure> {
        if self.prints_to_terminal {
            self.hide_bar();
        }
        self.printer.print(at, record)
    }

    fn gap(&mut self, at: &TopicPartition, gap: &Gap) {
        self.gaps += 1;
        self.hide_bar();
        let offsets = match &gap.offsets {
            Some(range) if range.end - range.start == 1 => format!("offset {}", range.start),
            Some(range) => format!("offsets {} to {}", range.start, range.end - 1),
            None => "all offsets".to_owned(),
        };
        warn(format_args!("gap in {at}, {offsets}: {}", gap.cause));
    }

    fn progress(&mut self, totals: Totals) -> Result<bool, Failure> {
        self.printer.flush()?;
        if reader_is_gone() {
            return Err(Failure::StdoutClosed);
        }
        let now_ms = monotonic_ms();
        if now_ms >= self.bar_due_ms {
            let bar = self.bar.get_or_insert_with(|| progress(Some(1), "[{bar:15}] {percent}% {wide_msg}"));
            bar.set_length(totals.offsets.max(1));
            bar.set_position(totals.done);
            bar.set_message(describe(totals));
            if bar.is_hidden() && now_ms >= self.message_due_ms {
                self.message_due_ms = now_ms + MESSAGE_INTERVAL_MS;
                warn(format_args!("searching: {}", describe(totals)));
            }
        }
        Ok(!self.stop.asked())
    }
}

fn describe(totals: Totals) -> String {
    let Totals { matches, done, offsets, bytes_read, .. } = totals;
    let plural = if matches == 1 { "" } else { "es" };
    let part = if done < offsets { format!("{} of ", HumanCount(done)) } else { String::new() };
    let (matches, offsets) = (HumanCount(matches), HumanCount(offsets));
    format!("{matches} match{plural} in {part}{offsets} offsets, {} read", HumanBytes(bytes_read))
}

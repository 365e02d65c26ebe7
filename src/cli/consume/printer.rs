//! The output of `consume`.

use std::io::{self, BufWriter, Write};

use super::ConsumeArgs;
use super::export::incomplete;
use super::format::{Format, Style};
use crate::cli::client::TopicPartition;
use crate::cli::client::records::Record;
use crate::cli::failure::Failure;
use crate::cli::{property, record_json};
use crate::text::LINE_BYTES_MAX;

/// Writes records to standard output and counts them.
pub(super) struct Printer {
    out: BufWriter<io::StdoutLock<'static>>,
    style: Style,
    pub(super) count: u64,
    count_max: u64,
    line: Vec<u8>,
    is_export: bool,
}

impl Printer {
    pub(super) fn new(args: &ConsumeArgs) -> Printer {
        let separator = args.key_separator.clone().or_else(|| property::key_separator(&args.properties));
        let style = match (&args.format, &separator) {
            _ if args.connect.json || args.export => Style::Json,
            (Some(style), _) => style.clone(),
            (None, Some(separator)) => Style::Format(Format::key_and_value(separator)),
            (None, None) => Style::Format(Format::value()),
        };
        let out = BufWriter::with_capacity(256 << 10, io::stdout().lock());
        Printer {
            out,
            style,
            count: 0,
            count_max: args.count.unwrap_or(u64::MAX),
            line: Vec::new(),
            is_export: args.export,
        }
    }

    /// How many more are printed.
    pub(super) fn room(&self) -> u64 {
        self.count_max - self.count
    }

    pub(super) fn full(&self) -> bool {
        self.room() == 0
    }

    pub(super) fn print(&mut self, at: &TopicPartition, record: &Record) -> Result<(), Failure> {
        self.line.clear();
        match &self.style {
            Style::Json => {
                writeln!(self.line, "{}", record_json::to_json(at, record)).expect("a vector grows")
            }
            Style::Format(format) => format.write(at, record, &mut self.line),
        }
        if self.is_export && self.line.len() > LINE_BYTES_MAX {
            return Err(incomplete(&format!(
                "the record at offset {} of {at} is too large for `produce`; copy this topic with another client",
                record.offset
            )));
        }
        self.count += 1;
        self.out.write_all(&self.line).map_err(|error| Failure::of_stdout(&error))
    }

    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        self.out.flush().map_err(|error| Failure::of_stdout(&error))
    }
}

//! The output of `consume` and `search`.

use std::collections::HashSet;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::sync::Arc;

use clap::Args;

use super::export::incomplete;
use super::format::{self, Format, Style};
use super::stdout::Stdout;
use crate::failure::Failure;
use crate::kafka::TopicPartition;
use crate::kafka::records::Record;
use crate::output::warn;
use crate::property::{self, Property};
use crate::schema::{Decoder, Part};
use crate::{record_json, units};
use ringlog_machine::base::escape;

/// The most causes of undecodable records that get a warning.
const WARNINGS_MAX: usize = 20;

/// The options that select how records are printed.
#[derive(Args, Debug)]
pub(crate) struct FormatArgs {
    /// Print the key and TEXT before each value; accepts escapes like \t and \x1f
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = units::separator,
        conflicts_with_all = ["format", "json"])]
    key_separator: Option<Separator>,
    /// print.key=true or key.separator=TEXT, as in kafka-console-consumer; repeatable
    #[arg(long = "property", alias = "formatter-property", value_name = "NAME=VALUE",
        value_parser = property::of_consumer, conflicts_with_all = ["key_separator", "format", "json"])]
    properties: Vec<Property>,
    /// Output format: lines, json, or a template as in kcat: %s value, %k key, %h headers, %t topic,
    /// %p partition, %o offset, %T timestamp in ms, %S value size, %K key size (-1 for null), \n newline
    #[arg(short, long, value_name = "FORMAT", value_parser = format::style, conflicts_with = "json")]
    format: Option<Style>,
}

/// Bytes of a separator. An alias, because clap takes a plain `Vec` for a repeatable option.
type Separator = Vec<u8>;

/// Writes records to standard output and counts them.
pub(crate) struct Printer {
    out: BufWriter<Stdout>,
    style: Style,
    is_terminal: bool,
    pub(crate) count: u64,
    count_max: u64,
    /// The size of all records so far. A record is delivered once this many bytes of the output are.
    pub(super) bytes: u64,
    line: Vec<u8>,
    pub(super) is_export: bool,
    decoder: Option<Arc<Decoder>>,
    warned: HashSet<String>,
}

impl Printer {
    pub(crate) fn new(
        args: &FormatArgs,
        json: bool,
        count: Option<u64>,
        decoder: Option<Arc<Decoder>>,
    ) -> Printer {
        let separator = args.key_separator.clone().or_else(|| property::key_separator(&args.properties));
        let style = match (&args.format, &separator) {
            _ if json => Style::Json,
            (Some(style), _) => style.clone(),
            (None, Some(separator)) => Style::Format(Format::key_and_value(separator)),
            (None, None) => Style::Format(Format::value()),
        };
        let out = BufWriter::with_capacity(256 << 10, Stdout::new());
        Printer {
            out,
            style,
            is_terminal: io::stdout().is_terminal(),
            count: 0,
            count_max: count.unwrap_or(u64::MAX),
            bytes: 0,
            line: Vec::new(),
            is_export: false,
            decoder,
            warned: HashSet::new(),
        }
    }

    /// How many more are printed.
    pub(crate) fn room(&self) -> u64 {
        self.count_max - self.count
    }

    pub(crate) fn full(&self) -> bool {
        self.room() == 0
    }

    pub(super) fn stdout(&self) -> &Stdout {
        self.out.get_ref()
    }

    pub(crate) fn print(&mut self, at: &TopicPartition, record: &Record) -> Result<(), Failure> {
        self.render(at, record)?;
        self.out.write_all(&self.line).map_err(|error| Failure::of_stdout(&error))
    }

    /// Writes bytes from [`Self::render`] at once.
    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.flush()?;
        self.out.get_mut().write_all(bytes).map_err(|error| Failure::of_stdout(&error))
    }

    /// Counts a record, and returns the bytes that the caller must write.
    pub(super) fn render(&mut self, at: &TopicPartition, record: &Record) -> Result<&[u8], Failure> {
        self.line.clear();
        match (&self.style, &self.decoder) {
            (Style::Json, None) => {
                serde_json::to_writer(&mut self.line, &record_json::to_json(at, record))
                    .expect("a vector grows");
                self.line.push(b'\n');
            }
            (Style::Json, Some(decoder)) => {
                writeln!(self.line, "{}", record_json::to_decoded_line(at, record, decoder))
                    .expect("a vector grows")
            }
            (Style::Format(format), None) => format.write(at, record, self.is_terminal, &mut self.line),
            (Style::Format(format), Some(decoder)) => {
                format.write(
                    at,
                    &decoded(at, record, decoder, &mut self.warned),
                    self.is_terminal,
                    &mut self.line,
                );
            }
        }
        if self.is_terminal && self.style == Style::Json {
            self.line = escape::json(&String::from_utf8_lossy(&self.line)).as_bytes().to_vec();
        }
        if self.is_export && self.line.len() > crate::record_json::LINE_BYTES_MAX {
            return Err(incomplete(&format!(
                "the record at offset {} of {at} is too large for `produce`; copy this topic with another client",
                record.offset
            )));
        }
        self.count += 1;
        self.bytes += self.line.len() as u64;
        Ok(&self.line)
    }

    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        self.out.flush().map_err(|error| Failure::of_stdout(&error))
    }
}

/// The record with its key and value as text. Undecodable bytes stay, with one warning for each cause.
fn decoded(at: &TopicPartition, record: &Record, decoder: &Decoder, warned: &mut HashSet<String>) -> Record {
    let mut copy = record.clone();
    for part in Part::BOTH {
        let name = part.name();
        match decoder.decode(&at.topic, record, part) {
            Ok(Some(decoded)) => part.set(&mut copy, Some(decoded.into_text().into())),
            Err(error) if warned.len() < WARNINGS_MAX && warned.insert(error.to_string()) => {
                warn(format_args!("the {name} at offset {} of {at} is not decoded: {error}", record.offset));
            }
            Ok(None) | Err(_) => {}
        }
    }
    copy
}

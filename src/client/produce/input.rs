//! Standard input, line by line, as records.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::SyncSender;
use std::thread;
use std::time::Duration;

use bytes::Bytes;

use super::lines::{Lines, is_text};
use super::{InputFormat, LINES_AHEAD_MAX, ProduceArgs};
use crate::failure::Failure;
use crate::kafka::records::Record;
use crate::property;
use crate::record_json::{self, Form, Line};
use crate::schema::Part;
use ringlog_platform::stderr;

/// From so many bytes of large records on, no other one is read ahead of the sender.
const AHEAD_BYTES_MAX: usize = 32 << 20;

/// Records up to this size do not count as large: all that are read ahead have no more bytes either.
const SMALL_BYTES: usize = AHEAD_BYTES_MAX / LINES_AHEAD_MAX;

/// Bytes of the large records that are read ahead of the sender.
#[derive(Default)]
pub struct Ahead(AtomicUsize);

impl Ahead {
    /// Counts a record, once there is room for it.
    fn add(&self, record: &Record) {
        let bytes = record.size();
        if bytes > SMALL_BYTES {
            while self.0.load(Ordering::Relaxed) >= AHEAD_BYTES_MAX {
                thread::sleep(Duration::from_millis(1));
            }
            self.0.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Takes a record out of the count, as the sender has it now.
    pub fn remove(&self, record: &Record) {
        let bytes = record.size();
        if bytes > SMALL_BYTES {
            self.0.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

/// A record with its line number, or the error that ends the input.
pub type Item = Result<(u64, Line), Failure>;

/// How lines become records.
pub struct Input {
    format: InputFormat,
    is_raw: bool,
    /// Whether values are JSON for a schema.
    is_encoded: bool,
    key_separator: Option<Vec<u8>>,
    key: Option<Bytes>,
    headers: Vec<(String, Option<Bytes>)>,
    empty_as_null: bool,
    partition: Option<i32>,
}

impl Input {
    /// As the options say.
    pub fn new(args: &ProduceArgs, is_encoded: bool) -> Input {
        let header = |(name, value): &(String, String)| (name.clone(), Some(Bytes::from(value.clone())));
        let key_separator = args.key_separator.clone().or_else(|| property::key_separator(&args.properties));
        // Input that contains such a separator is never valid text.
        let is_binary = |bytes: &[u8]| bytes.contains(&0) || str::from_utf8(bytes).is_err();
        Input {
            format: args.format,
            is_encoded,
            is_raw: args.raw || key_separator.as_deref().is_some_and(is_binary),
            key_separator,
            key: args.key.clone().map(Bytes::from),
            headers: args.headers.iter().map(header).collect(),
            empty_as_null: args.empty_as_null,
            partition: args.partition.as_ref().map(|partition| partition.index),
        }
    }

    /// Sends the records of standard input, until it ends, a line is invalid, or the receiver is gone.
    pub fn read(&self, records: &SyncSender<Item>, ahead: &Ahead) {
        let mut lines = Lines::new(io::stdin().lock(), self.is_raw);
        let mut warns = !self.is_raw && matches!(self.format, InputFormat::Lines);
        for number in 1u64.. {
            let parsed = match lines.next_line() {
                Ok(None) => return,
                Ok(Some(line)) if self.skips(&line) => continue,
                Ok(Some(line)) => {
                    if warns && !is_text(&line) {
                        warns = false;
                        stderr::say(format_args!(
                            "ringlog: warning: line {number} is not UTF-8 text; sending such lines unchanged. \
                             Convert the input to UTF-8 with LF or CRLF line ends, or use --raw for binary data"
                        ));
                    }
                    self.parse(line)
                }
                Err(error) => Err(error),
            };
            let item = match parsed {
                Ok(line) => {
                    ahead.add(&line.record);
                    Ok((number, line))
                }
                Err(error) => Err(Failure::failed(format!("line {number}: {error}"))),
            };
            let is_last = item.is_err();
            if records.send(item).is_err() || is_last {
                return;
            }
        }
    }

    /// Whether the line is blank and cannot be a record. In plain input without keys, a blank line is a value like any other.
    fn skips(&self, line: &[u8]) -> bool {
        line.trim_ascii().is_empty()
            && match (self.format, &self.key_separator) {
                (InputFormat::Json, _) => true,
                (InputFormat::Lines, Some(separator)) => find(separator, line).is_none(),
                (InputFormat::Lines, None) => self.is_encoded && !self.empty_as_null,
            }
    }

    fn parse(&self, line: Vec<u8>) -> Result<Line, String> {
        let mut parsed = match self.format {
            InputFormat::Json => record_json::from_json(&line).map_err(|error| match is_text(&line) {
                true => error,
                false => format!("{error}; convert the input to UTF-8 with LF or CRLF line ends"),
            })?,
            InputFormat::Lines => {
                Line { record: self.split(Bytes::from(line))?, partition: None, forms: Default::default() }
            }
        };
        let record = &mut parsed.record;
        if let Some(key) = &self.key {
            (record.key, parsed.forms[Part::Key as usize]) = (Some(key.clone()), Form::Text);
        }
        if self.empty_as_null {
            record.key = record.key.take().filter(|key| !key.is_empty());
            record.value = record.value.take().filter(|value| !value.is_empty());
        }
        record.headers.extend(self.headers.iter().cloned());
        parsed.partition = self.partition.or(parsed.partition);
        Ok(parsed)
    }

    fn split(&self, line: Bytes) -> Result<Record, String> {
        let Some(separator) = &self.key_separator else {
            return Ok(Record { timestamp_ms: -1, value: Some(line), ..Record::default() });
        };
        let at = find(separator, &line).ok_or_else(|| {
            let shown = String::from_utf8_lossy(separator);
            format!("the key separator `{shown}` is missing; write each line as KEY{shown}VALUE")
        })?;
        let (key, value) = (line.slice(..at), line.slice(at + separator.len()..));
        Ok(Record { timestamp_ms: -1, key: Some(key), value: Some(value), ..Record::default() })
    }
}

fn find(separator: &[u8], line: &[u8]) -> Option<usize> {
    line.windows(separator.len()).position(|window| window == separator)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, mpsc};

    fn input(separator: Option<&str>) -> Input {
        Input {
            format: InputFormat::Lines,
            is_raw: false,
            is_encoded: false,
            key_separator: separator.map(|text| text.as_bytes().to_vec()),
            key: None,
            headers: vec![("h".into(), Some(Bytes::from_static(b"1")))],
            empty_as_null: false,
            partition: Some(3),
        }
    }

    #[test]
    fn large_records_are_read_ahead_while_there_is_room() {
        let of = |bytes| Record { value: Some(Bytes::from(vec![0u8; bytes])), ..Record::default() };
        let records = [of(AHEAD_BYTES_MAX), of(1)];
        let most = records[0].size();
        let ahead = Arc::new(Ahead::default());
        let counted = ahead.clone();
        let (lines, received) = mpsc::channel();
        thread::spawn(move || {
            for record in records.iter().cycle().take(20) {
                counted.add(record);
                lines.send(record.clone()).unwrap();
            }
        });
        for record in received {
            assert!(ahead.0.load(Ordering::Relaxed) <= most, "a second one has no room");
            ahead.remove(&record);
        }
        assert_eq!(ahead.0.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn blank_lines_are_skipped_only_where_they_cannot_be_records() {
        let json = Input { format: InputFormat::Json, ..input(None) };
        for blank in [&b""[..], b" \t"] {
            assert!(json.skips(blank) && input(Some(":")).skips(blank));
            assert!(!input(None).skips(blank));
            assert!(Input { is_encoded: true, ..input(None) }.skips(blank));
        }
        assert!(!input(Some("\t")).skips(b"\t"), "an empty key and an empty value");
        assert!(!json.skips(b"x") && !input(Some(":")).skips(b"x"));
    }

    #[test]
    fn the_first_separator_ends_the_key() {
        let line = input(Some("::")).parse(b"k::v::w".to_vec()).unwrap();
        assert_eq!(line.record.key.as_deref(), Some(&b"k"[..]));
        assert_eq!(line.record.value.as_deref(), Some(&b"v::w"[..]));
        assert_eq!((line.partition, line.record.headers.len()), (Some(3), 1));
    }

    #[test]
    fn a_line_without_separator_is_an_error() {
        assert!(input(Some("::")).parse(b"kv".to_vec()).unwrap_err().contains("`::`"));
    }

    #[test]
    fn empty_is_null_only_when_asked() {
        let mut input = input(Some(":"));
        let value = |input: &Input| input.parse(b"k:".to_vec()).unwrap().record.value;
        assert_eq!(value(&input), Some(Bytes::new()));
        input.empty_as_null = true;
        assert_eq!(value(&input), None);
    }
}

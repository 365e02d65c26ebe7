//! `ringlog produce`: records from standard input, one a line.
//!
//! A thread reads lines; the main thread sends what is there. While one request is under way the next lines
//! gather, so batches grow with the load and a single typed line leaves at once.

mod expiry;
mod input;
mod limit;
mod lines;
mod plain;
mod schemas;
mod sender;

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, TryRecvError};
use std::thread;
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde_json::{Value, json};

use super::failure::Failure;
use super::output::{print_json, progress};
use super::partition::{self, Partition};
use super::property::{self, Property};
use super::record_json::Line;
use super::stop::Stop;
use super::{ConnectArgs, units};
use crate::kafka::codec;
use expiry::Expiry;
use input::{Ahead, Input, Item};
use plain::Plain;
pub use plain::{encoded_parts, recent_record};
use ringlog_platform::clock::wall_ms;
use ringlog_platform::stderr::say;
use ringlog_storage::compression::Codec;
use schemas::{SchemaArgs, Schemas};
use sender::Sender;
pub use sender::send_one;

const EXAMPLES: &str = "\
Each line of standard input is one record. UTF-16 with a byte order mark is converted to UTF-8.

Examples:
  echo hello | ringlog produce orders
  ringlog produce orders --key-separator : < orders.txt
  ringlog produce orders --schema-registry http://localhost:8081 < orders.jsonl
  ringlog topic create copy --config retention.ms=-1
  ringlog consume orders --export | ringlog produce copy --format json";

/// Options of `ringlog produce`.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ProduceArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// Topic to write to
    #[arg(value_name = "TOPIC", required_unless_present = "topic_flag")]
    topic: Option<String>,
    /// The topic, as a flag
    #[arg(short = 't', long = "topic", value_name = "TOPIC", conflicts_with = "topic")]
    topic_flag: Option<String>,
    /// Partition for all records: N, TOPIC-N or TOPIC/N [default: by the key's hash, as in Kafka's Java producer]
    #[arg(short, long, value_name = "PARTITION", value_parser = partition::parse)]
    partition: Option<Partition>,
    /// Format of an input line
    #[arg(long, value_name = "FORMAT", default_value = "lines")]
    format: InputFormat,
    /// Send the exact bytes of each line: split at LF only, do not decode the input, and ignore the topic's schema
    #[arg(long, conflicts_with = "schema_registry")]
    raw: bool,
    /// Split each line into key and value at the first occurrence of TEXT; accepts escapes like \t and \x1f
    #[arg(short = 'K', long, value_name = "TEXT", value_parser = units::separator)]
    key_separator: Option<Separator>,
    /// Key for all records
    #[arg(short, long, value_name = "KEY", conflicts_with = "key_separator")]
    key: Option<String>,
    /// parse.key=true or key.separator=TEXT, as in kafka-console-producer; repeatable
    #[arg(long = "property", alias = "reader-property", value_name = "NAME=VALUE",
        value_parser = property::of_producer, conflicts_with_all = ["key", "key_separator"])]
    properties: Vec<Property>,
    /// Header for all records; repeatable
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = units::name_value)]
    headers: Vec<(String, String)>,
    /// Write an empty key or value as null (a null value is a tombstone)
    #[arg(short = 'Z', long)]
    empty_as_null: bool,
    /// Compression codec for record batches
    #[arg(short = 'z', long, alias = "compression-codec", value_name = "CODEC", default_value = "none",
        value_parser = codec::parser())]
    compression: Codec,
    /// Acknowledgements to wait for; -1 means all
    #[arg(
        long,
        alias = "request-required-acks",
        value_name = "ACKS",
        default_value = "all",
        allow_negative_numbers = true
    )]
    acks: Acks,
    /// Maximum size of a record batch
    #[arg(long, value_name = "SIZE", default_value = "512KiB", value_parser = units::bytes_i32)]
    batch_bytes: i32,
    /// Disable idempotence: a retry can then write a record twice
    #[arg(long)]
    no_idempotence: bool,
    /// Write records with their own timestamps even if the topic's retention will then delete them
    #[arg(long)]
    allow_expiry: bool,
    #[command(flatten)]
    schemas: SchemaArgs,
}

impl ProduceArgs {
    fn topic(&self) -> &str {
        self.topic.as_deref().or(self.topic_flag.as_deref()).expect("clap requires one of them")
    }
}

/// Bytes of a separator. An alias, because clap takes a plain `Vec` for a repeatable option.
type Separator = Vec<u8>;

/// What a line of standard input is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum InputFormat {
    /// A value, or key and value with --key-separator
    Lines,
    /// A JSON object, as `consume --json` prints it
    Json,
}

/// Who must have a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Acks {
    /// All in-sync replicas
    #[value(alias = "-1")]
    All,
    /// Only the leader
    #[value(name = "1")]
    One,
    /// None: the broker sends no response, so errors go unnoticed
    #[value(name = "0")]
    None,
}

impl Acks {
    /// As Produce has it.
    pub(crate) fn code(self) -> i16 {
        match self {
            Acks::All => -1,
            Acks::One => 1,
            Acks::None => 0,
        }
    }
}

/// Lines read ahead of the sender.
const LINES_AHEAD_MAX: usize = 16 * 1024;

/// How long one wait for a line lasts.
const INPUT_WAIT: Duration = Duration::from_millis(100);

/// Reads and writes until the input ends or Ctrl-C.
pub fn run(args: &ProduceArgs) -> Result<(), Failure> {
    partition::check_topics(args.partition.as_slice(), &[args.topic().to_owned()])?;
    let stop = Stop::install()?;
    let mut schemas = Schemas::open(&args.schemas, args.topic())?;
    let input = Input::new(args, schemas.is_some());
    let client = args.connect.client()?.with_short_tries();
    let mut plain = Plain::new(args.topic(), (!args.raw).then(|| client.fork()));
    let mut expiry = Expiry::new(args.topic(), (!args.allow_expiry).then(|| client.fork()));
    let mut prepare = |line: &mut Line, partition_bytes: u64| {
        match line.record.timestamp_ms {
            ..0 => line.record.timestamp_ms = wall_ms(),
            ms => expiry.check(wall_ms().saturating_sub(ms), partition_bytes)?,
        }
        match &mut schemas {
            Some(schemas) => schemas.encode(&mut line.record, &line.forms),
            None => plain.check(line),
        }
    };
    let mut sender = Sender::open(client, args)?;
    let (lines, received) = mpsc::sync_channel(LINES_AHEAD_MAX);
    let ahead = Arc::new(Ahead::default());
    let counted = ahead.clone();
    // Not joined: a read from a terminal cannot be interrupted, and the process may end without it.
    let reader = thread::Builder::new().name("stdin".into()).spawn(move || input.read(&lines, &counted));
    reader.map_err(|error| Failure::failed(format!("cannot start a thread: {error}")))?;
    let bar = match io::stdin().is_terminal() {
        true => indicatif::ProgressBar::hidden(),
        false => progress(None, "{spinner} {human_pos} records sent  {per_sec}"),
    };
    let mut pumped = pump(&mut sender, &mut prepare, &received, &ahead, &stop, &bar);
    // An interrupt is a clean end only if it drops no input.
    if pumped.is_ok() && received.recv_timeout(INPUT_WAIT).is_ok() {
        pumped = Err(Failure::failed("interrupted before the end of the input"));
    }
    bar.finish_and_clear();
    // What came before a bad line is written; the line is what the command fails with.
    let flushed = sender.flush();
    let reported = report(args, &sender);
    flushed.map_err(Failure::from).and(pumped).map_err(|failure| with_progress(&failure, args, &sender))?;
    reported
}

/// Adds to a failure what is needed to resume: how many records were written, and where the rest begins.
fn with_progress(failure: &Failure, args: &ProduceArgs, sender: &Sender) -> Failure {
    let verb = if args.acks == Acks::None { "sent" } else { "written" };
    let line = sender.first_unacknowledged_line();
    let done = match sender.written() {
        // A request that timed out can still take effect.
        0 if line.is_some() => "no records were acknowledged".to_owned(),
        0 => format!("no records were {verb}"),
        1 => format!("1 record was already {verb}"),
        count => format!("{count} records were already {verb}"),
    };
    let rest = line.map(|line| format!("; the first unacknowledged record is on line {line}"));
    Failure::failed(format!("{failure}; {done}{}", rest.unwrap_or_default()))
}

fn pump(
    sender: &mut Sender,
    prepare: &mut impl FnMut(&mut Line, u64) -> Result<(), String>,
    received: &mpsc::Receiver<Item>,
    ahead: &Ahead,
    stop: &Stop,
    bar: &indicatif::ProgressBar,
) -> Result<(), Failure> {
    while !stop.asked() {
        let next = match received.try_recv() {
            Err(TryRecvError::Empty) => {
                sender.flush()?;
                bar.set_position(sender.written());
                received.recv_timeout(INPUT_WAIT)
            }
            Err(TryRecvError::Disconnected) => return Ok(()),
            Ok(line) => Ok(line),
        };
        match next {
            Ok(item) => {
                let (number, mut line) = item?;
                ahead.remove(&line.record);
                prepare(&mut line, sender.largest_partition_bytes())
                    .map_err(|cause| Failure::failed(format!("line {number}: {cause}")))?;
                sender.add(number, line)?;
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
    }
    Ok(())
}

fn report(args: &ProduceArgs, sender: &Sender) -> Result<(), Failure> {
    if args.connect.json {
        let partitions: Vec<Value> = sender
            .report()
            .iter()
            .map(|(partition, written)| {
                json!({
                    "partition": partition,
                    "records": written.records,
                    "first_offset": written.first_offset,
                    "last_offset": written.last_offset,
                })
            })
            .collect();
        return print_json(&json!({
            "topic": args.topic(),
            "records": sender.written(),
            "partitions": partitions,
        }));
    }
    if io::stderr().is_terminal() {
        say(format_args!("{} records written to {}", sender.written(), args.topic()));
    }
    Ok(())
}

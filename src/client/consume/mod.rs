//! `ringlog consume`: records to standard output, alone or as a member of a consumer group or share group.

mod export;
mod fetch;
mod format;
mod group;
pub mod keys;
mod printer;
mod share;
mod stdout;
mod terminal;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};

use clap::Args;

use super::ConnectArgs;
use super::failure::Failure;
use super::output::{counted, reader_is_gone};
use super::partition::{self, Partition};
use super::schema::RegistryArgs;
use super::stop::Stop;
use super::units::{self, Position};
use crate::kafka::error::ClientError;
use crate::kafka::metadata::partitions_of;
use crate::kafka::offsets::Offsets;
use crate::kafka::records::Record;
use crate::kafka::{self, Client, TopicPartition};
use export::{Completeness, incomplete};
use fetch::{FailingSince, Fetched};
pub(super) use printer::{FormatArgs, Printer};
use ringlog_machine::base::error::ErrorCode;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::stderr::say;
use ringlog_platform::units::duration_ms;

const EXAMPLES: &str = r"Examples:
  ringlog consume orders --exit-at-end
  ringlog consume orders --from @-1h --format '%p %o %k %s\n'
  ringlog consume orders --group billing --count 100 --format json
  ringlog consume jobs --share-group workers";

/// Options of `ringlog consume`.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ConsumeArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// Topics to read
    #[arg(value_name = "TOPIC", required_unless_present = "topic_flags")]
    topics: Vec<String>,
    /// A topic, as a flag; repeatable
    #[arg(short = 't', long = "topic", value_name = "TOPIC", conflicts_with = "topics")]
    topic_flags: Vec<String>,
    /// Read only this partition: N, TOPIC-N or TOPIC/N; repeatable
    #[arg(short, long = "partition", value_name = "PARTITION", value_parser = partition::parse,
        conflicts_with = "group")]
    partitions: Vec<Partition>,
    /// Where to start: beginning, end, an offset, -N (N records before the end), @MILLISECONDS, @-1h or an
    /// RFC 3339 time. A group uses it only for partitions without a committed offset
    #[arg(short = 'o', long, visible_alias = "offset", value_name = "POSITION", default_value = "beginning",
        allow_hyphen_values = true, value_parser = units::position)]
    from: Position,
    /// The same as --from beginning, which is the default
    #[arg(long, conflicts_with = "from")]
    from_beginning: bool,
    /// Join this consumer group, and commit the offsets of the delivered records
    #[arg(short, short_alias = 'G', long, value_name = "GROUP")]
    group: Option<String>,
    /// Join this share group, and accept the delivered records. A new group starts at the end, unless
    /// `ringlog group config` has set its share.auto.offset.reset
    #[arg(long, value_name = "GROUP",
        conflicts_with_all = ["group", "partitions", "from", "from_beginning", "isolation", "export"])]
    share_group: Option<String>,
    /// Exit after N records
    #[arg(short, short_alias = 'n', long, visible_alias = "max-messages", value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Exit at the end offsets that the partitions had when the command started
    #[arg(short, long, default_value_if("export", "true", "true"))]
    exit_at_end: bool,
    /// Exit when no record has arrived for this long
    #[arg(long, value_name = "DURATION", value_parser = duration_ms,
        conflicts_with_all = ["share_group", "exit_at_end", "export"])]
    idle_timeout: Option<u64>,
    /// With read_committed, skip aborted transactions and stop before the first open one; overrides isolation.level
    /// [default: read_uncommitted]
    #[arg(long, visible_alias = "isolation-level", value_name = "LEVEL",
        value_parser = ["read_uncommitted", "read_committed"])]
    isolation: Option<String>,
    #[command(flatten)]
    output: FormatArgs,
    /// Print all committed records as JSON for `produce --format json`, or fail. Waits up to --timeout for
    /// transactions that were open at the start
    #[arg(long, conflicts_with_all = ["group", "count", "isolation", "key_separator", "properties", "format",
        "schema_registry"])]
    export: bool,
    #[command(flatten)]
    registry: RegistryArgs,
}

impl ConsumeArgs {
    fn topics(&self) -> &[String] {
        if self.topics.is_empty() { &self.topic_flags } else { &self.topics }
    }
}

/// How long the reader of a pipe gets to empty it, after Ctrl-C and before a rebalance.
const DRAIN_MS: u16 = 1_000;
/// Between two looks for partitions that are new, or have got or lost a leader.
const LOOK_MS: u64 = 1_000;

/// Reads until Ctrl-C, `--count`, `--exit-at-end` or `--idle-timeout`.
pub fn run(args: &ConsumeArgs) -> Result<(), Failure> {
    partition::check_topics(&args.partitions, args.topics())?;
    let decoder = args.registry.decoder()?;
    let stop = Stop::install()?;
    let client = match args.share_group {
        // Its isolation level is a setting of the group, so the client property causes a warning.
        Some(_) => args.connect.client()?,
        None => args.connect.consumer(args.isolation.as_deref())?,
    };
    let mut client = client.with_short_tries();
    for topic in args.topics() {
        let id = client.retry(|client| client.topic(topic, false))?.id;
        client.pin_topic(topic, id);
    }
    client.read_committed |= args.export;
    let mut printer = Printer::new(&args.output, args.connect.json || args.export, args.count, decoder);
    printer.is_export = args.export;
    match (&args.group, &args.share_group) {
        (None, Some(group)) => share::run(&mut client, args, group, &stop, &mut printer)?,
        (None, None) => {
            read_alone(&mut client, args, &stop, &mut printer).map_err(|failure| match failure {
                Failure::StdoutClosed if args.export => incomplete("standard output was closed"),
                other => other,
            })?
        }
        (Some(group), _) => group::run(&mut client, args, group, &stop, &mut printer)?,
    }
    if io::stderr().is_terminal() && !io::stdout().is_terminal() {
        say(format_args!("{} records read", printer.count));
    }
    Ok(())
}

/// The timer of `--idle-timeout`.
struct Idle {
    timeout_ms: Option<u64>,
    /// The number of printed records, and when it last changed.
    count: u64,
    since_ms: u64,
}

impl Idle {
    fn new(args: &ConsumeArgs) -> Idle {
        Idle { timeout_ms: args.idle_timeout, count: 0, since_ms: monotonic_ms() }
    }

    fn has_expired(&mut self, printer: &Printer) -> bool {
        let (Some(timeout_ms), now_ms) = (self.timeout_ms, monotonic_ms()) else { return false };
        if printer.count != self.count {
            (self.count, self.since_ms) = (printer.count, now_ms);
        }
        now_ms - self.since_ms >= timeout_ms
    }
}

/// What is being read, and how far.
struct Progress {
    next: Offsets,
    /// With `--exit-at-end`: where to stop.
    ends: Option<Offsets>,
    /// Not begun yet, for want of a leader.
    waiting: Vec<TopicPartition>,
    /// All that had no leader when it was looked last.
    leaderless: Vec<TopicPartition>,
    look_due: u64,
    /// When `--exit-at-end` waits no longer for a leader.
    give_up: u64,
    failing: FailingSince,
    /// Set with `--export`.
    completeness: Option<Completeness>,
}

impl Progress {
    /// Begins with these partitions.
    fn start(
        client: &mut Client,
        args: &ConsumeArgs,
        partitions: Vec<TopicPartition>,
    ) -> Result<Progress, Failure> {
        let mut progress = Progress {
            next: Offsets::new(),
            ends: args.exit_at_end.then(Offsets::new),
            waiting: partitions,
            leaderless: Vec::new(),
            look_due: 0,
            give_up: monotonic_ms() + client.timeout_ms(),
            failing: None,
            completeness: args.export.then(|| Completeness::new(client.timeout_ms())),
        };
        client.retry(|client| progress.look(client, args))?;
        Ok(progress)
    }

    /// Looks again, where it is time. Returns whether it was.
    fn look_when_due(&mut self, client: &mut Client, args: &ConsumeArgs) -> Result<bool, Failure> {
        if monotonic_ms() < self.look_due {
            return Ok(false);
        }
        args.topics().iter().for_each(|topic| client.forget_topic(topic));
        match self.look(client, args) {
            Ok(()) => Ok(true),
            // Whoever reads meets it as well, and knows how long to bear it.
            Err(error) if error.is_retriable() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Begins with what has got a leader and with what is new, and says once what has no leader.
    fn look(&mut self, client: &mut Client, args: &ConsumeArgs) -> kafka::error::Result<()> {
        self.look_due = monotonic_ms() + LOOK_MS;
        let waiting = self.waiting.clone();
        self.waiting = self.begin(client, args, &waiting, args.from)?;
        // In a group its leader deals new partitions out; with `--exit-at-end` only what was there at the start counts.
        if args.group.is_none() && args.partitions.is_empty() && !args.exit_at_end {
            let mut new = Vec::new();
            for topic in args.topics() {
                let partitions = client.topic(topic, false)?.partitions;
                new.extend(partitions.iter().map(|partition| TopicPartition::new(topic, partition.index)));
            }
            new.retain(|at| !self.next.contains_key(at) && !self.waiting.contains(at));
            // Those without a leader are as new the next time.
            self.begin(client, args, &new, Position::Earliest)?;
        }
        let begun: Vec<TopicPartition> = self.next.keys().cloned().collect();
        let (_, mut leaderless) = client.led(&begun)?;
        leaderless.extend(self.waiting.iter().cloned());
        let lost = leaderless.iter().filter(|at| !self.leaderless.contains(at));
        let lost: Vec<String> = lost.map(ToString::to_string).collect();
        if !lost.is_empty() {
            say(format_args!("ringlog: waiting for partitions without a leader: {}", lost.join(" ")));
        }
        self.leaderless = leaderless;
        Ok(())
    }

    /// Begins with partitions where their group has come to, or else at this position. Returns those without a leader.
    fn begin(
        &mut self,
        client: &mut Client,
        args: &ConsumeArgs,
        partitions: &[TopicPartition],
        from: Position,
    ) -> kafka::error::Result<Vec<TopicPartition>> {
        let (led, leaderless) = client.led(partitions)?;
        if led.is_empty() {
            return Ok(leaderless);
        }
        let committed = match &args.group {
            Some(group) => client.committed(group)?,
            None => Offsets::new(),
        };
        if let Some(ends) = &mut self.ends {
            // Committed records can follow an open transaction, so an export reads past the last stable offset.
            ends.extend(if args.export { client.high_watermarks(&led)? } else { client.latest(&led)? });
        }
        let (known, fresh): (Vec<_>, Vec<_>) = led.into_iter().partition(|at| committed.contains_key(at));
        self.next.extend(client.resolve(&fresh, from)?);
        self.next.extend(known.into_iter().map(|at| {
            let offset = committed[&at];
            (at, offset)
        }));
        Ok(leaderless)
    }

    fn at_end(&self) -> bool {
        let Some(ends) = &self.ends else { return false };
        let is_waiting = !self.waiting.is_empty() && monotonic_ms() < self.give_up;
        !is_waiting && self.next.iter().all(|(at, next)| *next >= ends[at])
    }

    /// Fails if `--exit-at-end` was interrupted, or missed a partition that never had a leader.
    fn outcome(&self, printer: &Printer) -> Result<(), Failure> {
        if self.ends.is_some() && !self.at_end() && !printer.full() {
            return Err(interrupted(printer));
        }
        match self.waiting.first().filter(|_| self.at_end()) {
            Some(at) => Err(ClientError::kafka(ErrorCode::LEADER_NOT_AVAILABLE.0, at.to_string()).into()),
            None => Ok(()),
        }
    }

    /// The partitions that are not at their end.
    fn unread(&self) -> Offsets {
        let unread = |at: &TopicPartition, next: i64| self.ends.as_ref().is_none_or(|ends| next < ends[at]);
        self.next
            .iter()
            .filter(|(at, next)| unread(at, **next))
            .map(|(at, next)| (at.clone(), *next))
            .collect()
    }
}

fn read_alone(
    client: &mut Client,
    args: &ConsumeArgs,
    stop: &Stop,
    printer: &mut Printer,
) -> Result<(), Failure> {
    let mut partitions = Vec::new();
    for topic in args.topics() {
        let only = partition::indexes(&args.partitions, topic);
        if args.partitions.is_empty() || !only.is_empty() {
            partitions.extend(partitions_of(client, topic, &only)?);
        }
    }
    let mut progress = Progress::start(client, args, partitions)?;
    let mut idle = Idle::new(args);
    while !stop.asked() && !printer.full() && !progress.at_end() {
        read_round(client, &mut progress, printer, |_, _, _| {})?;
        if idle.has_expired(printer) {
            break;
        }
        progress.look_when_due(client, args)?;
    }
    progress.outcome(printer)?;
    while args.export && !printer.stdout().drain(DRAIN_MS) {
        if stop.asked() {
            return Err(interrupted(printer));
        }
        if reader_is_gone() {
            return Err(Failure::StdoutClosed);
        }
    }
    Ok(())
}

fn interrupted(printer: &Printer) -> Failure {
    incomplete(&format!("interrupted after {}", counted(printer.count, "record")))
}

/// Fetches once from all leaders and prints what came. `on_print` gets each record's offset, even if the write fails.
fn read_round(
    client: &mut Client,
    progress: &mut Progress,
    printer: &mut Printer,
    mut on_print: impl FnMut(&TopicPartition, i64, &Printer),
) -> Result<(), Failure> {
    let unread = progress.unread();
    let fetched: BTreeMap<TopicPartition, Fetched> =
        fetch::round(client, &unread, &mut progress.failing, progress.ends.is_none())?;
    if let (Some(completeness), Some(ends)) = (&mut progress.completeness, &mut progress.ends) {
        completeness.check(monotonic_ms(), &unread, &fetched)?;
        export::extend_ends(ends, &fetched);
    }
    for (at, fetched) in fetched {
        let end = progress.ends.as_ref().map(|ends| ends[&at]);
        let (records, room) = (fetched.records(&at), printer.room());
        let next = print_portion(records, fetched.next_offset, end, room, |record| {
            let printed = printer.print(&at, record);
            on_print(&at, record.offset, printer);
            printed
        })?;
        progress.next.insert(at, next);
    }
    printer.flush()?;
    if reader_is_gone() { Err(Failure::StdoutClosed) } else { Ok(()) }
}

/// Prints at most `room` of the records before `end`, and returns the offset to continue at. `next_offset` follows the
/// last batch: offsets without records (control records, what compaction removed) are skipped.
fn print_portion(
    records: impl Iterator<Item = kafka::error::Result<Record>>,
    next_offset: i64,
    end: Option<i64>,
    room: u64,
    mut print: impl FnMut(&Record) -> Result<(), Failure>,
) -> Result<i64, Failure> {
    let end = end.unwrap_or(i64::MAX);
    for (printed, record) in (0..).zip(records) {
        let record = record?;
        if record.offset >= end || printed == room {
            return Ok(record.offset.min(end));
        }
        print(&record)?;
    }
    Ok(next_offset.min(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_reached_where_the_offsets_before_it_have_no_records() {
        // The offset 10 has a transaction's end, and 11 was appended after the ends were asked for.
        let records = [8, 9, 11].map(|offset| Record { offset, ..Record::default() });
        let portion = |end, room| {
            let mut printed = 0;
            let print = |_: &Record| {
                printed += 1;
                Ok(())
            };
            let next = print_portion(records.iter().cloned().map(Ok), 12, end, room, print).unwrap();
            (printed, next)
        };
        let all = u64::MAX;
        assert_eq!(portion(Some(11), all), (2, 11));
        assert_eq!(portion(Some(12), all), (3, 12));
        assert_eq!(portion(None, all), (3, 12));
        assert_eq!(portion(None, 1), (1, 9), "what --count leaves is read the next time");
        assert_eq!(portion(Some(11), 1), (1, 9));
    }
}

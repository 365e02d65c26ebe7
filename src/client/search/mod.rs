//! `ringlog search`, and the searches of the console.

mod calls;
mod connections;
mod driver;
pub mod field;
mod filter;
mod report;
mod scan;
mod warnings;

use std::collections::BTreeSet;
use std::sync::Arc;

use clap::Args;

pub use connections::Connections;
pub use driver::{End, Observer, Query, Summary, Target, search};
pub use filter::{ConditionArgs, Filter};
pub use scan::fetch_record;
pub use warnings::Warnings;

use super::ConnectArgs;
use super::consume::{FormatArgs, Printer};
use super::failure::Failure;
use super::output::warn;
use super::partition::{self, Partition};
use super::schema::RegistryArgs;
use super::stop::Stop;
use super::units::{self, Position};
use report::Report;
use ringlog_platform::clock::wall_ms;
use ringlog_transfer::search::{Order, Plan};

const BUFFER_BYTES: usize = 256 << 20;
/// A broker has at most this many search threads by default.
const CALLS_PER_BROKER: usize = 8;

const EXAMPLES: &str = "\
All conditions must hold. The exit status is 1 if any offsets could not be searched, and 0 even without a match.

Examples:
  ringlog search orders --key 42
  ringlog search orders payments --header trace=abc --since 2h --newest --count 20
  ringlog search orders --field '/total>=90' --field '/items/*/sku=a'
  ringlog search orders --field /customer/id=7 --regex 'refund(ed)?' --json";

/// Options of `ringlog search`.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct SearchArgs {
    /// Topics to search
    #[arg(value_name = "TOPIC", required_unless_present = "topic_flags")]
    topics: Vec<String>,
    /// A topic, as a flag; repeatable
    #[arg(short = 't', long = "topic", value_name = "TOPIC", conflicts_with = "topics")]
    topic_flags: Vec<String>,
    /// Search only this partition: N, TOPIC-N or TOPIC/N; repeatable
    #[arg(short, long = "partition", value_name = "PARTITION", value_parser = partition::parse)]
    partitions: Vec<Partition>,
    /// The lowest position to search: beginning, an offset, -N (N records before the end), @MILLISECONDS, @-1h or an
    /// RFC 3339 time
    #[arg(short = 'o', long, visible_alias = "offset", value_name = "POSITION", default_value = "beginning",
        allow_hyphen_values = true, value_parser = units::position)]
    from: Position,
    /// The same as --from beginning, which is the default
    #[arg(long, conflicts_with = "from")]
    from_beginning: bool,
    /// Search backwards from the end, and print the newest match first
    #[arg(long)]
    newest: bool,
    /// Also download and search the records that are only in tiered storage; otherwise they are gaps
    #[arg(long)]
    remote: bool,
    /// Exit after N matches
    #[arg(short, short_alias = 'n', long, visible_alias = "max-messages", value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// With read_committed, skip aborted transactions and stop before the first open one; overrides isolation.level
    /// [default: read_uncommitted]
    #[arg(long, visible_alias = "isolation-level", value_name = "LEVEL",
        value_parser = ["read_uncommitted", "read_committed"])]
    isolation: Option<String>,
    #[command(flatten)]
    output: FormatArgs,
    #[command(flatten)]
    conditions: ConditionArgs,
    #[command(flatten)]
    registry: RegistryArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Searches up to the end offsets that the partitions have now.
pub fn run(args: &SearchArgs) -> Result<(), Failure> {
    let topics = if args.topics.is_empty() { &args.topic_flags } else { &args.topics };
    partition::check_topics(&args.partitions, topics)?;
    let decoder = args.registry.decoder()?;
    let filter = Filter::new(&args.conditions, decoder.as_ref(), wall_ms())?;
    let mut client = args.connect.consumer(args.isolation.as_deref())?.with_short_tries();
    let mut targets = Vec::new();
    for topic in BTreeSet::from_iter(topics) {
        let only = partition::indexes(&args.partitions, topic);
        if args.partitions.is_empty() || !only.is_empty() {
            targets.extend(Target::list(&mut client, topic, &only)?);
        }
    }
    let plan = Plan {
        order: if args.newest { Order::Newest } else { Order::Arrival },
        count: args.count.unwrap_or(u64::MAX),
        buffer_bytes: BUFFER_BYTES,
        calls_per_broker: CALLS_PER_BROKER,
        retry_timeout_ms: client.timeout_ms(),
    };
    let (read_committed, remote) = (client.read_committed, args.remote);
    let query = Query { targets, from: args.from, filter, read_committed, remote, uses_fetch: false, plan };
    let warnings = Warnings::new(&args.conditions, decoder.is_some());
    let printer = Printer::new(&args.output, args.connect.json, args.count, decoder);
    let mut report = Report::new(printer, Stop::install()?);
    let result = search(&client, &Arc::default(), query, &mut report);
    let warnings = result.as_ref().map(|summary| warnings.list(&client, topics, summary)).unwrap_or_default();
    let finished = report.finish(result);
    warnings.iter().for_each(|warning| warn(format_args!("warning: {warning}")));
    finished
}

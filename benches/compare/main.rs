//! Ringlog, Kafka and other peers in turn, on one machine and under the same load generator (`ringlog bench`).
//!
//! ```sh
//! cargo bench --bench compare -- --readme         # the README's table, in about 30 minutes
//! cargo bench --bench compare -- --background     # produce p99 beside each kind of background work
//! cargo bench --bench compare -- --steady         # throughput, CPU and p99 while retention deletes
//! cargo bench --bench compare -- --metered        # the share of a drive with limits; --drive local, --file-system ext4
//! cargo bench --bench compare -- --report         # writes the saved results of --readme into the manual
//! cargo bench --bench compare -- --steady --only saturated --no-kafka --time 25 --size 33 --verbose
//! cargo bench --bench compare                     # five rounds of short loads; --replicated for three brokers
//! cargo bench --bench compare -- --moves          # or --failover, --security, --compaction, --compressed, --transactions, --directories, --groups, --transfers, --search, --tiered, --registry
//! cargo bench --bench compare -- --tailing --builds OLD,NEW   # Java clients, small batches, end-to-end latency
//! cargo bench --bench compare -- --quick          # only checks that the steps run
//! ```
//!
//! A *step* measures one peer and records figures in one or more *rows* of the report. A *round* runs each step for
//! its peers, one directly after the other, so that a slow minute of the machine affects both sides of a ratio.
//!
//! | file | what it does |
//! |---|---|
//! | `scale`, `peers`, `steps` | sizes and durations; what is compared; which step runs for which peer |
//! | `run` | rounds, failures and interruptions |
//! | `server`, `kafka`, `process`, `warm` | start and stop brokers, read their CPU time, warm them up |
//! | `generator`, `timeline` | topics, and `ringlog bench`; its latencies second by second |
//! | `jvm` | loads of Java clients |
//! | `readme`, `failover`, `background/`, `steady/`, `metered/`, `moves/`, `security/`, `compaction/`, `compressed/`, `transactions/`, `directories`, `groups/`, `transfers/`, `search/`, `tiered/`, `tailing/`, `registry` | the steps and tables of the options with these names |
//! | `loads`, `backlog`, `partitions`, `shards`, `clients`, `counts` | the short loads |
//! | `disk`, `throttle` | the device's counters and streaming rate; a write limit on it |
//! | `bare`, `probe` | a minimal durable server; waiting until its latency is low |
//! | `object_server` | a minimal S3 server |
//! | `results` | the figures of all rounds |
//! | `report`, `labels`, `feature_page`, `plot`, `manual` | tables and pictures; the generated parts of the manual |

mod background;
mod backlog;
mod bare;
mod clients;
mod compaction;
mod compressed;
mod counts;
mod directories;
mod disk;
mod failover;
mod feature_page;
mod generator;
mod groups;
mod jvm;
mod kafka;
mod labels;
mod loads;
mod manual;
mod metered;
mod moves;
mod object_server;
mod partitions;
mod peers;
mod plot;
mod probe;
mod process;
mod readme;
mod registry;
mod report;
mod results;
mod run;
mod scale;
mod search;
mod security;
mod server;
mod shards;
mod steady;
mod steps;
mod tailing;
mod throttle;
mod tiered;
mod timeline;
mod transactions;
mod transfers;
mod warm;

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::thread;

use clap::Parser;
use ringlog_tests::small_disk::SmallDisk;

use peers::Peer;
use results::Results;
use run::{Runner, Setup};
use scale::Scale;

type Outcome<T> = Result<T, Box<dyn Error>>;

#[derive(Parser, Debug, Clone)]
#[command(name = "compare", about = "Benchmark Ringlog and Kafka in turn, with the same load generator")]
struct Args {
    /// Measure the rows of the README's table; needs root, 20 GiB of disk and 24 GiB of memory
    #[arg(long, group = "suite", conflicts_with_all = ["baseline", "label"])]
    readme: bool,
    /// Measure how long producers wait when one of three brokers is killed or stopped under load
    #[arg(long, group = "suite", conflicts_with_all = ["seconds", "label"])]
    failover: bool,
    /// Measure produce latency beside deletion, compaction, backlog reads, starts and replica copies
    #[arg(long, group = "suite", conflicts_with = "seconds")]
    background: bool,
    /// Measure throughput, CPU and latency while retention deletes
    #[arg(long, group = "suite", conflicts_with = "seconds")]
    steady: bool,
    /// Measure throughput and latency on a drive in memory that has limits on bytes and operations; needs root
    #[arg(long, group = "suite", conflicts_with = "seconds")]
    metered: bool,
    /// Measure nothing: write the saved results of --readme into this repository's pages
    #[arg(long, group = "suite", value_name = "DIR", num_args = 0..=1, default_missing_value = ".")]
    report: Option<PathBuf>,
    /// Number of rounds (1 with --background, --steady or --metered; 3 with --readme, --failover, --moves, --directories, --groups, --transfers, --search, --registry, --tiered, --compaction, --compressed or --transactions; 15 with --security); with --add, 0 runs only the missing steps of the single pass
    #[arg(
        long,
        value_name = "N",
        default_value_t = 5,
        default_value_if("background", "true", "1"),
        default_value_if("steady", "true", "1"),
        default_value_if("metered", "true", "1"),
        default_value_if("readme", "true", "3"),
        default_value_if("failover", "true", "3"),
        default_value_if("moves", "true", "3"),
        default_value_if("directories", "true", "3"),
        default_value_if("groups", "true", "3"),
        default_value_if("transfers", "true", "3"),
        default_value_if("search", "true", "3"),
        default_value_if("registry", "true", "3"),
        default_value_if("tiered", "true", "3"),
        default_value_if("compaction", "true", "3"),
        default_value_if("compressed", "true", "3"),
        default_value_if("transactions", "true", "3"),
        default_value_if("security", "true", "15")
    )]
    rounds: usize,
    /// Leave out the single pass, which follows the rounds and runs the slow or secondary steps once
    #[arg(long)]
    no_single_pass: bool,
    /// Measure only these peers [default: all; the baseline's only with --baseline]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    peers: Vec<Peer>,
    /// Leave Kafka out
    #[arg(long, conflicts_with = "peers")]
    no_kafka: bool,
    /// The broker under test, and unless RINGLOG_BIN is set the load generator [default: RINGLOG_BIN, or this build]
    #[arg(long, value_name = "FILE")]
    broker: Option<PathBuf>,
    /// A setting of the broker under test; repeatable
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Use clusters of three brokers, with replication factor 3 and min.insync.replicas=2
    #[arg(long, group = "suite")]
    replicated: bool,
    /// Measure replica moves: a rebalance under load, a move on an idle cluster, and the planner
    #[arg(long, group = "suite", conflicts_with_all = ["baseline"])]
    moves: bool,
    /// Measure the cost of TLS, ACLs and Kerberos logins, the accuracy of quotas, and with --baseline the plaintext path
    #[arg(long, group = "suite", conflicts_with_all = ["add", "seconds"])]
    security: bool,
    /// Measure log compaction: its speed, many keys, and loading a coordinator
    #[arg(long, group = "suite", conflicts_with_all = ["add", "baseline"])]
    compaction: bool,
    /// Measure the brokers' CPU and latency with compressed JSON from librdkafka
    #[arg(long, group = "suite", conflicts_with_all = ["add"])]
    compressed: bool,
    /// Measure transactions of Java producers on three brokers, and with --baseline produce without transactions
    #[arg(long, group = "suite", conflicts_with_all = ["add"])]
    transactions: bool,
    /// Measure several data directories: four drives against one, a move, and a failed drive; needs root
    #[arg(long, group = "suite", conflicts_with_all = ["baseline", "seconds"])]
    directories: bool,
    /// Measure consumer, share and streams groups: rebalances, accepted records per second, and acknowledgements
    #[arg(long, group = "suite", conflicts_with_all = ["add", "baseline"])]
    groups: bool,
    /// Measure migration against MirrorMaker 2, backup against consuming, and restore against producing
    #[arg(long, group = "suite", conflicts_with_all = ["add", "baseline", "seconds"])]
    transfers: bool,
    /// Measure a key search against kcat and grep, and text scans against direct reads and decompression
    #[arg(long, group = "suite", conflicts_with_all = ["add", "baseline", "seconds"])]
    search: bool,
    /// Measure lookups and the start of the schema registry, with up to 100,000 schemas
    #[arg(long, group = "suite", conflicts_with_all = ["add", "baseline", "seconds"])]
    registry: bool,
    /// Measure tiered storage: produce beside uploads and an outage, moves, archived reads, and restarts
    #[arg(long, group = "suite", conflicts_with_all = ["add", "baseline", "seconds"])]
    tiered: bool,
    /// Measure end-to-end latency and CPU per record on three brokers, with a load like the OpenMessaging Benchmark's
    #[arg(long, group = "suite", conflicts_with_all = ["add", "baseline"])]
    tailing: bool,
    /// Directory for the backups that are restored; like an object store, it should not share the brokers' disk
    #[arg(long, value_name = "DIR", default_value = "/dev/shm")]
    store: PathBuf,
    /// Run only the steps with these names; a text that is no name selects all that contain it
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    only: Vec<String>,
    /// Seconds to measure each load (10 with --tailing)
    #[arg(long, value_name = "N", default_value_t = 2, default_value_if("tailing", "true", "10"), value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Seconds of load in which a new Kafka cluster's JVMs compile: with --tailing, --failover (60), --compressed (180) and --readme (240)
    #[arg(long, value_name = "N", default_value_t = 900)]
    #[arg(default_value_if("failover", "true", "60"), default_value_if("readme", "true", "240"))]
    #[arg(default_value_if("compressed", "true", "180"))]
    jvm_warm_up: u64,
    /// Smoke test: one small round without Kafka; the figures are meaningless
    #[arg(long)]
    quick: bool,
    /// Compare with another commit: its `ringlog`, or a directory with its `ringlog` and `compare`
    #[arg(long, value_name = "PATH")]
    baseline: Option<PathBuf>,
    /// The baseline's commit or version, for the printed tables [default: what its `ringlog --version` prints]
    #[arg(long, value_name = "TEXT", requires = "baseline")]
    baseline_name: Option<String>,
    /// Directory for results
    #[arg(long, value_name = "DIR", default_value = concat!(env!("CARGO_TARGET_TMPDIR"), "/compare"))]
    out: PathBuf,
    /// Directory for the brokers' data [default: --out]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Add rounds to the earlier results in --out. Without it, --readme, --failover, --background, --steady and --metered replace the rows that they measure
    #[arg(long)]
    add: bool,
    /// Run the bare path server at this address, with its data in --out
    #[arg(long, value_name = "HOST:PORT", hide = true)]
    bare: Option<String>,
    /// Passed by `cargo bench`; without it (`cargo test --benches`) the smoke test runs
    #[arg(long, hide = true)]
    bench: bool,
    #[command(flatten, next_help_heading = "Options of --readme, --background, --steady and --metered")]
    headline: HeadlineArgs,
    #[command(flatten, next_help_heading = "Options of --metered")]
    drive: metered::MeteredArgs,
    #[command(flatten, next_help_heading = "Options of --tailing")]
    tail: tailing::TailingArgs,
}

#[derive(clap::Args, Debug, Clone)]
struct HeadlineArgs {
    /// Scale all durations
    #[arg(long, value_name = "PERCENT", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    time: u32,
    /// Scale the background work and the retained bytes (150 with --readme)
    #[arg(long, value_name = "PERCENT", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=400))]
    #[arg(default_value_if("readme", "true", "150"))]
    size: u32,
    /// Measure the speed of the background work without load instead
    #[arg(long, requires = "background")]
    idle: bool,
    /// Keep the results in rows of their own, with this text in their titles; for example the file system of --data-dir
    #[arg(long, value_name = "TEXT")]
    label: Option<String>,
    /// Print each second's p99, the slowest requests and the broker's I/O counters
    #[arg(long, short)]
    verbose: bool,
    /// Also draw the pictures in --out as PNG
    #[arg(long)]
    png: bool,
}

impl Args {
    /// The subdirectory of --out. Each suite keeps its results apart, so that `--add` never mixes them.
    fn suite(&self) -> Option<&'static str> {
        let suites = [
            (self.readme, "readme"),
            (self.failover, "failover"),
            (self.background, "background"),
            (self.steady, "steady"),
            (self.metered, "metered"),
            (self.replicated, "replicated"),
            (self.moves, "moves"),
            (self.security, "security"),
            (self.compaction, "compaction"),
            (self.compressed, "compressed"),
            (self.transactions, "transactions"),
            (self.directories, "directories"),
            (self.groups, "groups"),
            (self.transfers, "transfers"),
            (self.search, "search"),
            (self.registry, "registry"),
            (self.tiered, "tiered"),
            (self.tailing, "tailing"),
        ];
        suites.into_iter().find_map(|(is_selected, name)| is_selected.then_some(name))
    }
}

#[global_allocator]
static ALLOCATOR: counts::Counting = counts::Counting;

fn main() -> ExitCode {
    if let Some(file) = std::env::var_os(counts::COUNTS_FILE) {
        return counts::serve(file.into());
    }
    let mut args = Args::parse_from(ringlog_tests::runner::bench_args());
    args.quick |= !(args.bench
        || args.readme
        || args.failover
        || args.background
        || args.steady
        || args.metered
        || args.tailing
        || args.compressed
        || args.report.is_some());
    if args.quick && args.bare.is_none() {
        args.out.push("small");
    }
    server::choose_generator(args.broker.as_deref());
    let outcome = match &args {
        Args { bare: Some(address), .. } => bare::run(address, &args.out),
        Args { report: Some(root), .. } => publish(&args, root, root),
        _ if args.quick && args.suite().is_none() && args.only.is_empty() => smoke_test(&args),
        _ => measure(args),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("compare: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs five suites at once, because their small forms mostly wait.
fn smoke_test(args: &Args) -> Outcome<()> {
    // The step `all` has a restart and every kind of background work.
    let only = ["start", "all"].map(str::to_owned).to_vec();
    let suites = [
        args.clone(),
        Args { background: true, only, ..args.clone() },
        Args { steady: true, ..args.clone() },
        Args { registry: true, ..args.clone() },
        Args { failover: true, ..args.clone() },
    ];
    let threads = suites.map(|args| thread::spawn(|| measure(args).map_err(|error| error.to_string())));
    for outcome in threads.map(thread::JoinHandle::join) {
        outcome.map_err(|_| "panicked")??;
    }
    publish(args, Path::new(env!("CARGO_MANIFEST_DIR")), &args.out)
}

fn publish(args: &Args, source: &Path, target: &Path) -> Outcome<()> {
    let directory = args.out.join("readme");
    let results = Results::load(&directory)?;
    if results.figures.is_empty() {
        eprintln!("no results in {}", directory.display());
    }
    manual::update(source, target, &results)
}

/// Returns the table of `--background` or `--steady`, and draws its picture in `out`.
fn headline_table(results: &Results, out: &Path, draws_png: bool) -> Outcome<String> {
    if let Some(picture) = background::page::picture(results).or_else(|| steady::page::picture(results)) {
        picture.save(&out.join("plot.svg"))?;
        if draws_png {
            picture.save(&out.join("plot.png"))?;
        }
    }
    Ok(format!("\n{}{}", background::page::table(results), steady::page::table(results)))
}

/// Fills in the defaults that depend on other options.
fn complete(mut args: Args) -> Outcome<Setup> {
    let names_peers = !args.peers.is_empty();
    if args.peers.is_empty() {
        let is_available = |peer: &Peer| match peer {
            Peer::Kafka | Peer::KafkaSynced => !args.quick && !args.no_kafka,
            Peer::Baseline => args.baseline.is_some(),
            Peer::BaselineCounted => args.baseline.as_ref().is_some_and(|path| path.is_dir()),
            _ => true,
        };
        args.peers = Peer::all().filter(is_available).collect();
    } else if args.baseline.is_none() && args.peers.iter().any(|peer| peer.is_baseline()) {
        return Err("the peers baseline and baseline-counted need --baseline".into());
    }
    args.out.extend(args.suite());
    if args.quick {
        args.rounds = 1;
    }
    args.data_dir.iter().chain([&args.out]).try_for_each(fs::create_dir_all)?;
    let [time, size] = [args.headline.time, args.headline.size].map(|percent| f64::from(percent) / 100.0);
    let scale = if args.quick { Scale::quick() } else { Scale::full(args.seconds, time, size) };
    Ok(Setup { args, scale, names_peers, interrupted: Arc::default() })
}

fn measure(args: Args) -> Outcome<()> {
    let mut setup = complete(args)?;
    let disk = if setup.args.readme { readme::prepare(&setup.args)? } else { None };
    setup.args.data_dir = disk.as_ref().map(SmallDisk::mount_point).or(setup.args.data_dir);
    let (setup, args) = (&setup, &setup.args);
    let is_headline = args.background || args.steady;
    let replaces_rows = is_headline || args.metered || args.readme || args.failover;
    let is_continued = args.add || (replaces_rows && !args.quick);
    let results = if is_continued { Results::load(&args.out)? } else { Results::start_over(&args.out)? };
    let mut runner = Runner::new(setup, results)?;
    if is_headline {
        runner.row_by_row(if args.background { steps::BACKGROUND } else { steps::STEADY })?;
    } else if args.readme || args.failover {
        runner.site_by_site(if args.readme { steps::README } else { steps::FAILOVER })?;
    } else if args.metered {
        runner.row_by_row(steps::METERED)?;
    } else if args.moves {
        runner.step_by_step(steps::MOVES)?;
    } else if args.directories {
        runner.step_by_step(steps::DIRECTORIES)?;
    } else if args.groups {
        runner.once(steps::GROUPS)?;
    } else if args.transfers {
        runner.once(steps::TRANSFERS)?;
    } else if args.search {
        runner.once(steps::SEARCH)?;
    } else if args.registry {
        runner.once(steps::REGISTRY)?;
    } else if args.tiered {
        runner.once(steps::TIERED)?;
    } else if args.tailing {
        runner.once(steps::TAILING)?;
    } else if args.security {
        runner.once(steps::SECURITY)?;
    } else if args.compaction {
        runner.once(steps::COMPACTION)?;
    } else if args.compressed {
        runner.once(steps::COMPRESSED)?;
    } else if args.transactions {
        runner.once(steps::TRANSACTIONS)?;
    } else {
        runner.rounds()?;
    }
    let (results, failures) = runner.finish();
    let tables = match args {
        Args { readme: true, .. } => format!("\n{}", readme::ranges(&results)),
        Args { metered: true, .. } | Args { failover: true, .. } => metered::page::table(&results),
        Args { moves: true, .. } => moves::page::tables(&results),
        Args { security: true, .. } => security::page::tables(&results),
        Args { compaction: true, .. } => compaction::page::tables(&results),
        Args { compressed: true, .. } => compressed::tables(&results),
        Args { transactions: true, .. } => transactions::page::tables(&results),
        Args { directories: true, .. } => directories::tables(&results),
        Args { groups: true, .. } => groups::tables(&results),
        Args { transfers: true, .. } => transfers::tables(&results),
        Args { search: true, .. } => search::tables(&results),
        Args { registry: true, .. } => registry::tables(&results),
        Args { tiered: true, .. } => tiered::tables(&results),
        Args { tailing: true, .. } => tailing::page::tables(args, &results),
        _ if is_headline => headline_table(&results, &args.out, args.headline.png)?,
        _ => report::tables(setup, &results),
    };
    fs::write(args.out.join("compare.md"), &tables)?;
    print!("{tables}");
    eprintln!("the results are in {}", args.out.display());
    if failures.is_empty() {
        Ok(())
    } else {
        Err(format!("not completed:\n  {}", failures.join("\n  ")).into())
    }
}

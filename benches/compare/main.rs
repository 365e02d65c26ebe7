//! Ringlog, Kafka and other peers in turn, on one machine and under the same load generator (`ringlog bench`).
//!
//! ```sh
//! cargo bench --bench compare -- --report docs/benchmarks                 # five rounds of every step: performance.md
//! cargo bench --bench compare -- --sustained --report docs/benchmarks     # five minutes per broker, added to the same page
//! cargo bench --bench compare -- --baseline DIR --peers ringlog,baseline --only produce-64k
//! cargo bench --bench compare -- --add --rounds 1              # one more round
//! cargo bench --bench compare -- --replicated --report docs/benchmarks    # three brokers each: performance-replicated.md
//! cargo bench --bench compare -- --moves --report docs/benchmarks         # replica moves: performance-moves.md
//! cargo bench --bench compare -- --security --report docs/benchmarks      # TLS, ACLs, quotas: performance-security.md
//! cargo bench --bench compare -- --compaction --report docs/benchmarks    # the log cleaner: performance-compaction.md
//! cargo bench --bench compare -- --transactions --report docs/benchmarks  # performance-transactions.md
//! cargo bench --bench compare -- --quick                       # only checks that the steps run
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
//! | `generator` | topics, and `ringlog bench` |
//! | `loads`, `backlog`, `partitions`, `shards`, `clients`, `counts`, `sustained` | the steps |
//! | `moves/` | the steps and the page of `--moves` |
//! | `security/` | the steps and the page of `--security` |
//! | `compaction/` | the steps and the page of `--compaction` |
//! | `transactions/` | the steps and the page of `--transactions` |
//! | `disk`, `throttle` | the device's counters and streaming rate; a write limit on it |
//! | `bare` | a minimal durable server |
//! | `results` | the figures of all rounds |
//! | `report`, `labels`, `method`, `plot`, `feature_page` | the generated pages |

mod backlog;
mod bare;
mod clients;
mod compaction;
mod counts;
mod disk;
mod feature_page;
mod generator;
mod kafka;
mod labels;
mod loads;
mod method;
mod moves;
mod partitions;
mod peers;
mod plot;
mod process;
mod report;
mod results;
mod run;
mod scale;
mod security;
mod server;
mod shards;
mod steps;
mod sustained;
mod throttle;
mod transactions;
mod warm;

use std::error::Error;
use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use peers::Peer;
use results::Results;
use run::{Runner, Setup};
use scale::Scale;

type Outcome<T> = Result<T, Box<dyn Error>>;

#[derive(Parser, Debug)]
#[command(name = "compare", about = "Benchmark Ringlog and Kafka in turn, with the same load generator")]
struct Args {
    /// Number of rounds (3 with --moves, --compaction or --transactions; 15 with --security); with --add, 0 runs only the missing steps of the single pass
    #[arg(
        long,
        value_name = "N",
        default_value_t = 5,
        default_value_if("moves", "true", "3"),
        default_value_if("compaction", "true", "3"),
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
    /// Use clusters of three brokers, with replication factor 3 and min.insync.replicas=2
    #[arg(long)]
    replicated: bool,
    /// Measure replica moves: a rebalance under load, a move on an idle cluster, and the planner
    #[arg(long, conflicts_with_all = ["replicated", "sustained", "baseline"])]
    moves: bool,
    /// Measure the cost of TLS and ACLs, the accuracy of quotas, and with --baseline the plaintext path
    #[arg(long, conflicts_with_all = ["replicated", "sustained", "moves", "add", "seconds"])]
    security: bool,
    /// Measure log compaction: its speed, its effect on producers, many keys, and loading a coordinator
    #[arg(long, conflicts_with_all = ["replicated", "sustained", "moves", "security", "add", "baseline"])]
    compaction: bool,
    /// Measure transactions of Java producers on three brokers, and with --baseline produce without transactions
    #[arg(long, conflicts_with_all = ["replicated", "sustained", "moves", "security", "compaction", "add"])]
    transactions: bool,
    /// Run only the steps whose name contains this text; repeatable
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// Seconds to measure each load
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Instead of rounds, run a fixed load with retention and tail consumers for this many seconds per broker
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "300", conflicts_with = "replicated",
        value_parser = clap::value_parser!(u64).range(10..=86_400))]
    sustained: Option<u64>,
    /// Rate of --sustained
    #[arg(long, value_name = "MB/S", default_value_t = 150, value_parser = clap::value_parser!(u64).range(10..=100_000))]
    sustained_rate: u64,
    /// Smoke test: one small round without Kafka; the figures are meaningless
    #[arg(long)]
    quick: bool,
    /// Compare with another commit: a directory with its executables `ringlog` and `compare`
    #[arg(long, value_name = "DIR")]
    baseline: Option<PathBuf>,
    /// The baseline's commit or version, for the printed tables [default: what its `ringlog --version` prints]
    #[arg(long, value_name = "TEXT", requires = "baseline")]
    baseline_name: Option<String>,
    /// Directory for results, and for the brokers' data while they run
    #[arg(long, value_name = "DIR", default_value = concat!(env!("CARGO_TARGET_TMPDIR"), "/compare"))]
    out: PathBuf,
    /// Add to the earlier results in --out
    #[arg(long)]
    add: bool,
    /// Write `performance.md` (or the page of --replicated, --moves and so on) and its plots to this directory
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Run the bare path server at this address, with its data in --out
    #[arg(long, value_name = "HOST:PORT", hide = true)]
    bare: Option<String>,
    /// Passed by `cargo bench`; without it (`cargo test --benches`) the smoke test runs
    #[arg(long, hide = true)]
    bench: bool,
}

#[global_allocator]
static ALLOCATOR: counts::Counting = counts::Counting;

fn main() -> ExitCode {
    if let Some(file) = std::env::var_os(counts::COUNTS_FILE) {
        return counts::serve(file.into());
    }
    let args = Args::parse_from(ringlog_tests::runner::bench_args());
    let outcome = match &args.bare {
        Some(address) => bare::run(address, &args.out),
        None => complete(args).and_then(|setup| measure(&setup)),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("compare: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Fills in the defaults that depend on other options.
fn complete(mut args: Args) -> Outcome<Setup> {
    args.quick |= !args.bench;
    if args.peers.is_empty() {
        let is_available = |peer: &Peer| match peer {
            Peer::Kafka | Peer::KafkaSynced => !args.quick,
            Peer::Baseline | Peer::BaselineCounted => args.baseline.is_some(),
            _ => true,
        };
        args.peers = Peer::all().filter(is_available).collect();
    } else if args.baseline.is_none() && args.peers.iter().any(|peer| peer.is_baseline()) {
        return Err("the peers baseline and baseline-counted need --baseline DIR".into());
    }
    // Each form keeps its results apart, so that `--add` never mixes them.
    if args.replicated {
        args.out.push("replicated");
    }
    if args.moves {
        args.out.push("moves");
    }
    if args.security {
        args.out.push("security");
    }
    if args.compaction {
        args.out.push("compaction");
    }
    if args.transactions {
        args.out.push("transactions");
    }
    if args.quick {
        args.out.push("small");
        args.rounds = 1;
        args.report.get_or_insert_with(|| args.out.clone());
    }
    fs::create_dir_all(&args.out)?;
    let scale = if args.quick { Scale::quick() } else { Scale::full(args.seconds) };
    Ok(Setup { args, scale })
}

fn measure(setup: &Setup) -> Outcome<()> {
    let args = &setup.args;
    let is_continued = args.add || args.sustained.is_some();
    let results = if is_continued { Results::load(&args.out)? } else { Results::start_over(&args.out)? };
    if args.sustained.is_some() && args.report.is_some() && results.figures.is_empty() {
        return Err(
            "--report would drop the figures of the rounds: run them first, with the same --out".into()
        );
    }
    let mut runner = Runner::new(setup, results)?;
    if args.moves {
        runner.step_by_step(steps::MOVES)?;
    } else if args.security {
        runner.once(steps::SECURITY)?;
    } else if args.compaction {
        runner.once(steps::COMPACTION)?;
    } else if args.transactions {
        runner.once(steps::TRANSACTIONS)?;
    } else if args.sustained.is_none() {
        runner.rounds()?;
    }
    let is_main_page =
        !(args.replicated || args.moves || args.security || args.compaction || args.transactions);
    if args.sustained.is_some() || (args.quick && args.only.is_empty() && is_main_page) {
        runner.sustained();
    }
    let (mut results, failures) = runner.finish();
    let tables = match args {
        Args { moves: true, .. } => moves::page::tables(&results),
        Args { security: true, .. } => security::page::tables(&results),
        Args { compaction: true, .. } => compaction::page::tables(&results),
        Args { transactions: true, .. } => transactions::page::tables(&results),
        _ => report::tables(setup, &results, None)?,
    };
    fs::write(args.out.join("compare.md"), &tables)?;
    print!("{tables}");
    eprintln!("the results are in {}", args.out.display());
    // The manual describes one build. The comparison with another is only in the tables above.
    results.remove_baseline();
    match &args.report {
        Some(dir) if args.moves => moves::page::write(dir, setup, &results)?,
        Some(dir) if args.security => security::page::write(dir, setup, &results)?,
        Some(dir) if args.compaction => compaction::page::write(dir, setup, &results)?,
        Some(dir) if args.transactions => transactions::page::write(dir, setup, &results)?,
        Some(dir) => report::write(dir, setup, &results)?,
        None => {}
    }
    if failures.is_empty() {
        Ok(())
    } else {
        Err(format!("not completed:\n  {}", failures.join("\n  ")).into())
    }
}

//! Ringlog and Kafka, one after the other, on the same machine with the same generator (`ringlog bench`):
//! medians, spread and ratios as a Markdown table and as JSON.
//!
//! ```sh
//! cargo bench --bench compare                      # five rounds of Ringlog and un-synced Kafka
//! cargo bench --bench compare -- --peers ringlog,kafka,kafka-synced --rounds 3 --only produce-64k
//! cargo bench --bench compare -- --replicated --report docs    # three brokers of each, every record on all: docs/performance-replicated.md
//! cargo bench --bench compare -- --peers ringlog,kafka,kafka-synced,ringlog-two,bare,counted --report docs    # docs/performance.md
//! cargo bench --bench compare -- --add --rounds 1 --only produce          # one more round of some rows
//! cargo bench --bench compare -- --quick           # small, Ringlog alone, says only that everything runs
//! ```
//!
//! In every round each peer starts over fresh data, is left idle, warmed and then measured row by row. Peers
//! take turns within a round, so that a slow hour of the machine meets all of them.

mod bare;
mod counts;
mod peers;
mod report;
mod rows;
mod table;
mod whole;

use std::error::Error;
use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use ringlog::clock::monotonic_ns;
use ringlog_tests::cluster::free_address;
use ringlog_tests::rng::Rng;

use peers::{Peer, PeerKind};
use rows::Scale;
use table::Results;

/// What a step of the harness may fail with; the text says at which.
type Outcome<T> = Result<T, Box<dyn Error>>;
/// What a row found, by name.
type Figures = Vec<(&'static str, f64)>;

#[derive(Parser, Debug)]
#[command(name = "compare", about = "Benchmark Ringlog and Kafka in turn, with the same load generator")]
struct Args {
    /// Number of rounds; each round starts and measures every broker once
    #[arg(long, value_name = "N", default_value_t = 5)]
    rounds: usize,
    /// Brokers to measure, in this order
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "ringlog,kafka")]
    peers: Vec<PeerKind>,
    /// Use clusters of three brokers, with replication factor 3 and min.insync.replicas=2
    #[arg(long)]
    replicated: bool,
    /// Run only the workloads whose name contains this text; repeatable
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// Seconds to measure each workload
    #[arg(long, value_name = "N", default_value_t = 10)]
    seconds: u64,
    /// Smoke test: one round without Kafka and one second per workload; the figures are meaningless
    #[arg(long)]
    quick: bool,
    /// For the peers baseline and baseline-counted: a directory with the executables `ringlog` and `compare` of another commit
    #[arg(long, value_name = "DIR")]
    baseline: Option<PathBuf>,
    /// The script that runs Kafka
    #[arg(long, value_name = "FILE", default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/tools/peers/kafka/kafka"))]
    kafka: PathBuf,
    /// Directory for data and results; the data are deleted after each broker's turn
    #[arg(long, value_name = "DIR", default_value = concat!(env!("CARGO_TARGET_TMPDIR"), "/compare"))]
    out: PathBuf,
    /// Add to the earlier results in --out
    #[arg(long)]
    add: bool,
    /// Write `performance.md` (with --replicated, `performance-replicated.md`) and its plots to this directory
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Run the bare path server at this address, with its data in --out
    #[arg(long, value_name = "HOST:PORT", hide = true)]
    bare: Option<String>,
    /// Client port; the quorum uses this port plus 100. Keep both below the ephemeral port range
    #[arg(long, value_name = "PORT", default_value_t = 28092)]
    port: u16,
    /// Passed by `cargo bench`; without it (`cargo test --benches`) the smoke test runs
    #[arg(long, hide = true)]
    bench: bool,
}

impl Args {
    fn is_quick(&self) -> bool {
        self.quick || !self.bench
    }

    fn scale(&self) -> Scale {
        if self.is_quick() { Scale::quick() } else { Scale::full(self.seconds) }
    }
}

#[global_allocator]
static ALLOCATOR: counts::Counting = counts::Counting;

fn main() -> ExitCode {
    if let Some(file) = std::env::var_os(counts::COUNTS_FILE) {
        return counts::serve(file.into());
    }
    let mut args = Args::parse();
    if args.bare.is_none() && args.is_quick() {
        // Others may run tests at the same time, and the results of real rounds stay for `--add`.
        args.out.push("small");
        let address = free_address(&mut Rng::new(monotonic_ns()));
        args.port =
            address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("an address has a port");
    }
    match run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("compare: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &Args) -> Outcome<()> {
    if let Some(address) = &args.bare {
        return bare::run(address, &args.out);
    }
    let (rounds, peers) = if args.is_quick() {
        (1, vec![PeerKind::Ringlog, PeerKind::Bare, PeerKind::Counted])
    } else {
        (args.rounds, args.peers.clone())
    };
    let scale = args.scale();
    fs::create_dir_all(&args.out)?;
    let found = args.out.join("compare.json");
    let mut results = Results::default();
    if args.add {
        let document = serde_json::from_slice(&fs::read(&found)?)?;
        results = Results::read(&document).ok_or("compare.json has an unknown format; run without --add")?;
    } else {
        report::forget(&args.out)?;
    }
    let former = results.rounds();
    for round in former + 1..=former + rounds {
        for kind in &peers {
            eprintln!("round {round} of {}: {}", former + rounds, kind.name());
            let mut peer = Peer::start(*kind, args)?;
            turn(&mut peer, args, &scale, round, &mut results)?;
            peer.stop()?;
        }
        // After every round, so that an interrupted night is not lost.
        fs::write(&found, format!("{:#}\n", results.document()))?;
        fs::write(args.out.join("compare.md"), results.markdown(&peers))?;
    }
    if let Some(dir) = &args.report {
        report::write(dir, args, &results)?;
    }
    print!("{}", results.markdown(&peers));
    eprintln!("wrote {}/compare.md and compare.json", args.out.display());
    Ok(())
}

/// Where the counted broker writes its counts.
fn counts_file(args: &Args) -> PathBuf {
    args.out.join("counts")
}

/// One peer's turn: idle, warm, row by row.
fn turn(peer: &mut Peer, args: &Args, scale: &Scale, round: usize, results: &mut Results) -> Outcome<()> {
    let kind = peer.kind;
    let wanted =
        |name: &str| args.only.is_empty() || args.only.iter().any(|text| name.contains(text.as_str()));
    let mut add = |row: &str, figures: Figures| {
        figures.into_iter().for_each(|(metric, value)| results.add(kind, row, metric, value));
    };
    let is_whole = matches!(kind, PeerKind::Ringlog | PeerKind::Kafka);
    if is_whole && wanted("idle") {
        add("idle", peer.at_rest(scale.idle_s)?);
    }
    if is_whole && !args.replicated && wanted("partitions") {
        eprintln!("  partitions");
        add("partitions", whole::partitions(peer, scale)?);
    }
    rows::warm(peer, scale)?;
    if kind.is_counted() {
        counts::run(peer, scale, &counts_file(args))?
            .into_iter()
            .for_each(|(row, figures)| add(row, figures));
        return Ok(());
    }
    for row in rows::rows(scale, args.replicated) {
        if wanted(row.name) && row.is_for(kind) {
            eprintln!("  {}", row.name);
            add(row.name, row.run(peer, &report::log_of(&args.out, row.name, kind, round))?);
        }
    }
    if is_whole && !args.replicated {
        for (name, run) in whole::ROWS {
            if wanted(name) {
                eprintln!("  {name}");
                add(name, run(peer, scale)?);
            }
        }
    }
    Ok(())
}

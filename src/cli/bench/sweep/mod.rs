//! `ringlog bench sweep`: runs the same loads on a new local broker for each combination of shard and drive counts.
//!
//! | file | what it does |
//! |---|---|
//! | `plan` | the combinations, and the options of each load |
//! | `drives` | free space and scratch directories |
//! | `process` | child processes of this binary |
//! | `runner` | starts a broker and runs the loads |
//! | `report` | the table, the JSON document and the plot |

mod drives;
mod plan;
mod process;
mod report;
mod runner;

use std::path::PathBuf;

use clap::{Args, value_parser};
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::output::{counted, warn};
use ringlog_machine::cluster::config::Settings;
use ringlog_platform::stderr;
use ringlog_platform::units::duration_ms;
use ringlog_server::host::{self, sizing::Limits};

use plan::Layout;
use report::Report;
use runner::Runner;

const AFTER_HELP: &str = "\
The sweep saturates the cores and drives: do not run it beside a production broker.
Its brokers listen on loopback. Of the client options, only --json and --timeout apply.

Example:
  ringlog bench sweep /mnt/nvme0 /mnt/nvme1 --shards 4,8,16";

/// Options of `ringlog bench sweep`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub(super) struct SweepArgs {
    /// An existing directory on each drive; the sweep creates and removes a scratch directory in it
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,
    /// Shard counts [default: 1, 2, 4 and so on, up to a broker's default]
    #[arg(long, value_name = "N,...", value_delimiter = ',', value_parser = value_parser!(u16).range(1..=1024))]
    shards: Vec<u16>,
    /// Drive counts; each uses the first directories [default: 1, 2, 4 and so on, up to all]
    #[arg(long, value_name = "N,...", value_delimiter = ',', value_parser = value_parser!(u16).range(1..))]
    drives: Vec<u16>,
    /// Duration of each measurement
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration_ms)]
    duration: u64,
    /// Duration of the warm-up before each measurement
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration_ms)]
    warmup: u64,
    /// Records per second of the end-to-end latency measurement
    #[arg(long, value_name = "N", default_value_t = 5000, value_parser = value_parser!(u32).range(1..))]
    rate: u32,
    /// End a load early when a drive has less free space than this [default: half of what is free at the start]
    #[arg(long, value_name = "SIZE", value_parser = ringlog_platform::units::bytes)]
    keep_free: Option<u64>,
    /// A broker setting for the WAL, memory or durability; repeatable
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = plan::setting)]
    settings: Vec<(String, String)>,
    /// Allow directories on tmpfs, to measure the cores without a drive
    #[arg(long)]
    ephemeral: bool,
    /// New directory for the report [default: ringlog-sweep-DATE-TIME]
    #[arg(long, short, value_name = "DIR")]
    out: Option<PathBuf>,
}

pub(super) fn run(connect: &ConnectArgs, args: &SweepArgs) -> Result<(), Failure> {
    if args.duration == 0 {
        return Err(Failure::usage("--duration must be more than 0"));
    }
    let cores = host::cores().map_err(Failure::failed)?.len();
    let (default_shards, _) = Limits::of_host().default_shards(cores.max(2) - 1, &Settings::new());
    let layouts = plan::layouts(args, default_shards)?;
    let runner = Runner::new(args, connect.timeout)?;
    let mut report = Report::create(args, cores)?;
    if !connect.bootstrap.is_empty() {
        warn("the bootstrap address is ignored: the sweep starts its own brokers");
    }
    let minutes = plan::estimated_minutes(args, layouts.len());
    stderr::say(format_args!("measuring {} in about {minutes} min", counted(layouts.len(), "combination")));
    let outcome = measure_all(&runner, &layouts, &mut report);
    outcome.and(report.finish(connect.json))
}

/// Saves the report after each combination, so that an interruption loses only the current one.
fn measure_all(runner: &Runner, layouts: &[Layout], report: &mut Report) -> Result<(), Failure> {
    let mut failures = 0usize;
    for (number, layout) in (1..).zip(layouts) {
        let label = format!("[{number}/{}] {layout}", layouts.len());
        let mut results = serde_json::Map::new();
        let outcome = runner.measure(*layout, &label, &mut results);
        // Ctrl-C also reaches the child processes, so their errors mean nothing then.
        runner.check_interrupt()?;
        let error = match outcome {
            Ok(()) => None,
            // If the smallest broker cannot run, no other can.
            Err(error) if number == 1 && results.is_empty() => return Err(error),
            Err(error) => {
                warn(format_args!("{layout}: {error}"));
                failures += 1;
                Some(error.to_string())
            }
        };
        report.add(*layout, results, error)?;
    }
    match failures {
        0 => Ok(()),
        _ => Err(Failure::failed(format!("{failures} of {} failed", counted(layouts.len(), "combination")))),
    }
}

//! `ringlog bench`: the load generators of `ringlog-client`, and the sweep that runs them on brokers of its own.

mod sweep;

use clap::{Args, Subcommand};
use ringlog_client::failure::Failure;
use ringlog_client::{ConnectArgs, bench};

/// Options of `ringlog bench`.
#[derive(Args, Debug)]
#[command(
    after_help = "The exit status is 1 if any request fails or gets no response. The report is still printed."
)]
pub(crate) struct BenchArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    #[command(flatten)]
    Load(bench::BenchCommand),
    /// Measure this machine with several shard and drive counts, on temporary brokers, and write a report with a plot
    Sweep(sweep::SweepArgs),
}

pub(crate) fn run(args: &BenchArgs) -> Result<(), Failure> {
    match &args.command {
        Command::Load(load) => bench::run(&args.connect, load),
        Command::Sweep(sweep) => sweep::run(&args.connect, sweep),
    }
}

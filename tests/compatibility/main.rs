//! The compatibility tasks that need the released binary. `tests/compatibility/released` builds it and runs this.
//!
//! `released record RELEASED_BINARY` rewrites the fixtures and the list of the interface.
//! `released roll RELEASED_BINARY` upgrades a loaded cluster to the current binary and rolls it back.

mod roll;

use ringlog_tests::broker::use_binary;
use ringlog_tests::released::fixture::{CLUSTER, SINGLE};
use ringlog_tests::released::{interface, recorded};
use std::path::Path;
use std::process::ExitCode;

/// The list keeps only the lines that all of these runs agree on, so that it does not depend on timing.
const RUNS: usize = 5;

fn record(released: &str) {
    use_binary(released);
    println!("recording the data directories");
    SINGLE.record();
    CLUSTER.record();
    let runs = (1..=RUNS).map(|run| {
        println!("recording the interface, run {run} of {RUNS}");
        interface::collect()
    });
    let common = runs.reduce(|common, lines| &common & &lines).expect("there was a run");
    let text: String = common.into_iter().map(|line| line + "\n").collect();
    std::fs::write(recorded(interface::FILE), text).expect("the list can be written");
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.as_slice() {
        [task, released] if task == "record" => record(released),
        [task, released] if task == "roll" => roll::run(Path::new(released)),
        _ => {
            eprintln!("usage: released record|roll RELEASED_BINARY");
            return ExitCode::from(2);
        }
    }
    ExitCode::SUCCESS
}

//! The compatibility tasks that need the released binary. `tests/compatibility/released` builds it and runs this.
//!
//! `released record VERSION RELEASED_BINARY` rewrites the fixtures and the list of the interface.
//! `released roll VERSION RELEASED_BINARY` upgrades a loaded cluster to the current binary and rolls it back.

mod forwarding;
mod roll;

use ringlog_tests::broker::use_binary;
use ringlog_tests::released::contents::Lines;
use ringlog_tests::released::fixture::{CLUSTER, SINGLE};
use ringlog_tests::released::{RELEASES, Release, interface};
use std::path::Path;
use std::process::ExitCode;

/// The list keeps only the lines that all of these runs agree on, so that it does not depend on timing.
const RUNS: usize = 5;

fn record(release: Release, released: &str) {
    use_binary(released);
    println!("recording the data directories");
    std::fs::create_dir_all(release.recorded("")).expect("the directory can be created");
    SINGLE.of(release).record();
    CLUSTER.of(release).record();
    let runs = (1..=RUNS).map(|run| {
        println!("recording the interface, run {run} of {RUNS}");
        interface::collect(&Lines::new())
    });
    let common = runs.reduce(|common, lines| &common & &lines).expect("there was a run");
    // Whether a new cluster has a health problem depends on the host's load and disk.
    let is_problem = |line: &str| line.starts_with("json `cluster status` .health.problems[]");
    let portable =
        common.into_iter().filter(|line| !interface::needs_locked_memory(line) && !is_problem(line));
    let text: String = portable.map(|line| line + "\n").collect();
    std::fs::write(release.recorded(interface::FILE), text).expect("the list can be written");
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let release = RELEASES.into_iter().find(|release| args.get(1).is_some_and(|it| it == release.version));
    match (args.as_slice(), release) {
        ([task, _, binary], Some(release)) if task == "record" => record(release, binary),
        ([task, _, binary], Some(release)) if task == "roll" => roll::run(release, Path::new(binary)),
        _ => {
            eprintln!("usage: released record|roll VERSION RELEASED_BINARY");
            return ExitCode::from(2);
        }
    }
    ExitCode::SUCCESS
}

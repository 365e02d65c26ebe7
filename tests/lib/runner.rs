//! How tests and benchmarks cooperate with `tests/run` and cargo-nextest.

use ringlog_server::host::backend::Backend;
use std::env;
use std::fs::File;
use std::io::Write;

/// Reports that the current test cannot run on this host. The test then returns, which nextest counts as a pass, so
/// `tests/run` subtracts the tests in the file that `SKIPPED_TESTS_FILE` names. In CI it fails them.
///
/// # Panics
/// When that file cannot be written.
pub fn skip(reason: &str) {
    println!("NOT RUN: {reason}");
    if let (Some(path), Ok(test)) = (env::var_os("SKIPPED_TESTS_FILE"), env::var("NEXTEST_TEST_NAME")) {
        let line = format!("SKIP {test} {}\n", reason.trim().replace('\n', "; "));
        let mut file = File::options().create(true).append(true).open(path).expect("the list can be opened");
        file.write_all(line.as_bytes()).expect("the list can be written");
    }
}

/// Whether root runs the test. If not, the calling test is listed as skipped, and must leave out what needs root.
#[must_use]
pub fn is_root_or_skip() -> bool {
    let is_root = ringlog_platform::owner::user() == 0;
    if !is_root {
        skip("a part of the test needs root");
    }
    is_root
}

/// Whether the host lacks io_uring. The calling test is then listed as skipped, and must return.
#[must_use]
pub fn skip_without_io_uring() -> bool {
    let is_missing = Backend::of_host() == Backend::Portable;
    if is_missing {
        skip("this host has no io_uring");
    }
    is_missing
}

/// The command line of a benchmark. To nextest, a benchmark lists the single test `smoke`, which is a run without arguments.
#[must_use]
pub fn bench_args() -> Vec<String> {
    let has = |flag: &str| env::args().any(|arg| arg == flag);
    if has("--list") {
        if !has("--ignored") {
            println!("smoke: test");
        }
        std::process::exit(0);
    }
    env::args().take(if has("--exact") { 1 } else { usize::MAX }).collect()
}

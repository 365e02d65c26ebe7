//! The `ringlog` binary.

use ringlog_server::host::heap::Heap;
use std::process::ExitCode;

// Every allocation runs the wrappers that this generates, so this package must stay optimized.
#[global_allocator]
static ALLOCATOR: Heap = Heap;

fn main() -> ExitCode {
    // For the power-cut tests. A release build has no deliberate bugs.
    if ringlog_storage::mutant::ENABLED
        && let Ok(name) = std::env::var("RINGLOG_MUTANT")
    {
        eprintln!("ringlog: running with the deliberate bug {name}");
        ringlog_storage::mutant::set_for_process(name);
    }
    ringlog_platform::version::set(env!("BUILD_VERSION"));
    ringlog_cli::run()
}

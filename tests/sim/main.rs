//! The deterministic simulators, each from a seed: of storage over a disk that loses what a crash may lose (`world`, with
//! the files beside it), of moves between its volumes (`volumes`), of searches (`search`), of fetches (`fetch`),
//! of whole clusters (`cluster`), of the control plane (`consensus`), of the I/O scheduler (`io`), and of
//! producers on a drive with limits (`governor`).
//!
//! `RINGLOG_SIM_SEEDS` says how many seeds to run, `RINGLOG_SIM_SEED` with which to start. A failure names its
//! seed and the command that repeats it.

mod backlog;
mod cluster;
mod consensus;
mod control_host;
mod counts;
mod damage;
mod damage_tests;
mod disk;
mod fetch;
mod floor;
mod governor;
mod inode;
mod io;
mod kill_tests;
mod model;
mod mutants;
mod pace;
mod page_cache;
mod reference_tests;
mod rng;
mod search;
mod seeds;
mod shard;
mod survey;
mod trace;
mod traffic;
mod unreserved;
mod volumes;
mod world;

use seeds::Simulated;
use world::World;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

impl Simulated for World {
    const ENOUGH: u64 = 200;
    const EXPECTED: &'static [&'static str] = counts::STORAGE;
    const REPEAT: &'static str = "cargo test --profile sim -p ringlog-sim seeds";

    fn run(seed: u64, counts: &mut counts::Counts) -> u64 {
        World::run(seed, counts)
    }
}

#[test]
fn seeds() {
    seeds::run_all::<World>();
}

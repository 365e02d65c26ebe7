//! The simulator of the control plane: clusters of 1 to 100 real `ControlNode`s from a seed, with the real Raft log files, over
//! a network and disks that fail.
//!
//! `RINGLOG_SIM_SEEDS` says how many seeds to run, `RINGLOG_SIM_SEED` with which to start; with `RINGLOG_SIM_TRACE`
//! set, everything that happens is printed.

mod check;
mod client;
mod counts;
mod dials;
mod faults;
mod files;
mod files_world;
mod lone_voter;
mod mutants;
mod net;
mod node;
mod operator;
mod scenarios;
mod shell;
mod world;
mod wrong_directory;

use crate::counts::Counts;
use crate::rng::Rng;
use crate::seeds::{self, Simulated};
use world::{Style, World};

impl Simulated for World {
    const SEEDS: u64 = 200;
    const SHORT: u64 = 30;
    const ENOUGH: u64 = 200;
    const EXPECTED: &'static [&'static str] = counts::EXPECTED;
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim consensus::seeds";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        World::new(seed).run(counts)
    }
}

#[test]
fn seeds() {
    seeds::run_all::<World>();
}

/// Clusters of 30 to 100 brokers.
struct Large;

impl Simulated for Large {
    const SEEDS: u64 = 1;
    const EXPECTED: &'static [&'static str] = &["brokers taken into service", "commands acknowledged"];
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim consensus::large_clusters";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        let mut rng = Rng::new(seed);
        let style = Style::large(&mut rng);
        World::of(rng, style).run(counts)
    }
}

#[test]
fn large_clusters() {
    seeds::run_all::<Large>();
}

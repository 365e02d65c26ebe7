//! The seeds of tiered storage.

use super::world::tiering::{self, histories};
use crate::counts::Counts;
use crate::seeds::{self, Simulated};

/// All faults, with tiered topics and a faulty store.
pub struct Tiered;

impl Simulated for Tiered {
    const SEEDS: u64 = 14;
    const ENOUGH: u64 = 40;
    const EXPECTED: &'static [&'static str] = tiering::EXPECTED;
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::tiered::seeds";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        tiering::run(seed, counts)
    }
}

#[test]
fn seeds() {
    seeds::run_all::<Tiered>();
}

/// A tiered partition has one unclean election after another.
struct Unclean;

impl Simulated for Unclean {
    const SEEDS: u64 = 30;
    const EXPECTED: &'static [&'static str] = &[
        "unclean elections",
        "seeds sent",
        "logs cut",
        "archived batches consumed",
        "log starts beyond the archive end",
    ];
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::tiered::unclean_elections";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        histories::run_counted(seed, histories::unclean_elections, counts)
    }
}

#[test]
fn unclean_elections() {
    seeds::run_all::<Unclean>();
}

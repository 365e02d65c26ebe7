//! What the simulators share: they run from seeds, some of them twice, and catch deliberate bugs.

use crate::counts::Counts;
use ringlog_machine::base::rows::{self, Row};
use std::cell::Cell;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

/// A simulated world.
pub trait Simulated {
    /// The number of seeds that `RINGLOG_SIM_SCALE` multiplies.
    const SEEDS: u64 = 200;
    /// The number of seeds when no variable sets it.
    const SHORT: u64 = Self::SEEDS;
    /// The first seed of a run without `RINGLOG_SIM_SEED`.
    const FIRST: u64 = 1;
    /// A run of so many seeds must have met all that is expected.
    const ENOUGH: u64 = Self::SEEDS;
    /// What that is.
    const EXPECTED: &'static [&'static str];
    /// Rows of the machines' decision tables that it must have met besides.
    const ROWS: &'static [Row] = &[];
    /// The command that repeats a seed, behind the variables that name it.
    const REPEAT: &'static str;

    /// Runs a seed. Returns the hash of all it did.
    fn run(seed: u64, counts: &mut Counts) -> u64;
}

/// A number from the environment.
pub fn env(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().unwrap_or_else(|_| panic!("{name} is a number")))
}

thread_local! {
    static IS_REPEATED: Cell<bool> = const { Cell::new(false) };
}

/// Whether this is the second time that a seed is run: what must always hold was looked at the first time, and costs a
/// quarter of it.
pub fn is_repeated() -> bool {
    IS_REPEATED.get()
}

/// One of so many seeds is run twice: what makes a seed differ from itself shows in many of them.
const REPEATED: u64 = 8;

/// Runs a seed, some of them twice to compare.
pub fn run_seed<W: Simulated>(seed: u64, counts: &mut Counts) {
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        let first = W::run(seed, counts);
        counts.add_rows(&rows::take());
        if !seed.is_multiple_of(REPEATED) {
            return;
        }
        IS_REPEATED.set(true);
        let second = W::run(seed, &mut Counts::new(W::EXPECTED));
        IS_REPEATED.set(false);
        drop(rows::take());
        assert_eq!(first, second, "a seed does the same each time");
    }));
    if let Err(panic) = outcome {
        eprintln!("seed {seed} failed. To repeat it:");
        eprintln!("  RINGLOG_SIM_SEED={seed} RINGLOG_SIM_SEEDS=1 {}", W::REPEAT);
        resume_unwind(panic);
    }
}

/// A long run says after so many seeds how far it is.
const PROGRESS: u64 = 5_000;

/// Runs `RINGLOG_SIM_SEEDS` seeds, or [`Simulated::SEEDS`] times `RINGLOG_SIM_SCALE`, or [`Simulated::SHORT`].
/// `RINGLOG_SIM_PERCENT` shortens the last two.
///
/// # Panics
/// When one fails, or a run of [enough](Simulated::ENOUGH) did not meet all that it should.
pub fn run_all<W: Simulated>() {
    let first = env("RINGLOG_SIM_SEED").unwrap_or(W::FIRST);
    let scaled = env("RINGLOG_SIM_SCALE").map_or(W::SHORT, |scale| W::SEEDS * scale);
    let scaled = (scaled * env("RINGLOG_SIM_PERCENT").unwrap_or(100)).div_ceil(100);
    let seeds = first..first + env("RINGLOG_SIM_SEEDS").unwrap_or(scaled);
    let next = AtomicU64::new(first);
    let run_some = || {
        let (mut counts, mut ran) = (Counts::new(W::EXPECTED), 0);
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if !seeds.contains(&seed) {
                return (counts, ran);
            }
            run_seed::<W>(seed, &mut counts);
            ran += 1;
            if seed > first && (seed - first).is_multiple_of(PROGRESS) {
                eprintln!("{} seeds done", seed - first);
            }
        }
    };
    let (mut counts, mut number) = (Counts::new(W::EXPECTED), 0);
    std::thread::scope(|scope| {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let parts: Vec<_> = (0..threads).map(|_| scope.spawn(run_some)).collect();
        for part in parts {
            match part.join() {
                Ok((met, ran)) => {
                    counts.merge(&met);
                    number += ran;
                }
                Err(panic) => resume_unwind(panic),
            }
        }
    });
    println!("{number} seeds:\n{counts}");
    if number >= W::ENOUGH {
        assert_eq!(counts.missing(), Vec::<&str>::new(), "every fault and every interesting path was met");
        assert_eq!(counts.missing_rows(W::ROWS), [], "every row of the tables was met");
    }
}

/// In so many seeds a deliberate bug must show.
const SEARCHED: u64 = 2_000;

/// What a seed fails with, if it does.
fn failure<W: Simulated>(seed: u64) -> Option<String> {
    let run = || W::run(seed, &mut Counts::new(W::EXPECTED));
    let panic = catch_unwind(AssertUnwindSafe(run)).err()?;
    let text = panic.downcast_ref::<String>().cloned();
    Some(text.or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).to_owned())).unwrap_or_default())
}

/// Runs seeds with a deliberate bug, beginning with the one that is known to show it, until the check that is there for
/// it fails: its message holds `check`. That another one fails first, or the program stumbles, catches nothing: such
/// seeds are passed over. The seed must pass without the bug.
///
/// # Panics
/// When the check fails on none of [`SEARCHED`] seeds.
pub fn must_be_caught<W: Simulated, M: Copy + Debug>(bug: M, set: fn(Option<M>), check: &str, first: u64) {
    let mut others = Vec::new();
    for seed in (first..=SEARCHED).chain(1..first) {
        set(Some(bug));
        let says = failure::<W>(seed);
        set(None);
        match says {
            None => {}
            Some(says) if says.contains(check) => {
                assert_eq!(failure::<W>(seed), None, "seed {seed} fails without {bug:?} too");
                println!("{bug:?} caught by seed {seed}: {says}");
                return;
            }
            Some(says) => others.push(format!("seed {seed}: {says}")),
        }
    }
    panic!("{bug:?}: {check:?} failed on none of {SEARCHED} seeds; what else failed: {others:#?}");
}

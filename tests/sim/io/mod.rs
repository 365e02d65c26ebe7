//! The I/O scheduler against modelled devices.
//!
//! A seed passes through an idle device, commits without debt and with some, stalls, a full WAL or disk, and an idle
//! device again. Bounds come from the device and the scheduler's constants, so an estimate that runs away is caught.

mod device;
mod host;
mod mutants;
mod throughput;

use crate::counts::Counts;
use crate::rng::Rng;
use crate::seeds::{self, Simulated};
use device::Model;
use host::{CAPACITY_BYTES, Commits, Host};
use ringlog_machine::base::io::{IDLE_AFTER_NS, Operation, SLICE_NS_MIN};
use ringlog_storage::background::{Class, Debt};

/// Commits in which the scheduler's estimates settle.
const WARM_UP: usize = 500;
const MEASURED: usize = 200;
/// A commit's write and its cache flush can each wait for a limit.
const MEDIAN_LIMITS: f64 = 2.0;
/// Beyond that, each class can be overdue at once.
const MAX_LIMITS: f64 = MEDIAN_LIMITS + Class::ALL.len() as f64;

struct Scheduling;

impl Simulated for Scheduling {
    const SEEDS: u64 = 200;
    const EXPECTED: &'static [&'static str] = &[
        "serial devices",
        "parallel devices",
        "shared bandwidth",
        "write caches",
        "full WALs",
        "full disks",
    ];
    const REPEAT: &'static str = "cargo test --profile sim -p ringlog-sim io::seeds";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        let mut rng = Rng::new(seed);
        let model = Model::random(&mut rng);
        counts.note(if model.channels == 1 { "serial devices" } else { "parallel devices" });
        counts.add("shared bandwidth", model.shares_bandwidth.into());
        counts.add("write caches", model.has_cache.into());
        let full =
            rng.pick::<&[Class]>(&[&[Class::Flush], &[Class::Deletion], &[Class::Flush, Class::Deletion]]);
        counts.add("full WALs", full.contains(&Class::Flush).into());
        counts.add("full disks", full.contains(&Class::Deletion).into());
        let percent = rng.pick(&[30, 100]);
        let classes: Vec<_> =
            Class::ALL.into_iter().filter(|class| full.contains(class) || rng.percent(percent)).collect();
        let (shards, bytes) = (rng.pick(&[1, 2, 4]), rng.pick(&[4 << 10, 64 << 10, 256 << 10]));
        let round_ns = shards as u64 * model.time_ns(Operation::Write, bytes);
        // From saturation to a trickle, but the device never counts as idle.
        let pause_ns = (round_ns * rng.pick(&[0, 1, 4, 40])).clamp(10_000, IDLE_AFTER_NS / 2);
        let mut host =
            Host::new(model, Commits { shards, bytes, pause_ns: Some(pause_ns) }, &classes, rng.fork());

        run_idle(&mut host);
        host.start_shards();
        check_waits(&mut host, round_ns, Class::Flush, Debt::NONE);
        check_waits(&mut host, round_ns, rng.pick(&classes), Debt(rng.between(1, 128) as u8));
        for _ in 0..3 {
            host.device.stall(host.now_ns + rng.between(1, 2_000) * 1_000_000);
            run_commits(&mut host, 10);
        }
        // Commits use up to a fifth of the device, and their flushes need as much again.
        host.commits.pause_ns = Some(5 * round_ns);
        check_drains(&mut host, full);
        host.commits.pause_ns = None;
        run_idle(&mut host);
        host.trace.value()
    }
}

fn run_idle(host: &mut Host) {
    host.idle_pieces = 0;
    while host.idle_pieces < 30 {
        host.step();
    }
}

fn run_commits(host: &mut Host, count: usize) {
    host.ahead_ns.clear();
    host.measured_from_ns = host.now_ns;
    while host.ahead_ns.len() < count {
        host.step();
    }
}

/// Checks the background time ahead of commits while one class has a constant debt. `round_ns` is the time of one commit
/// of each shard.
fn check_waits(host: &mut Host, round_ns: u64, class: Class, debt: Debt) {
    host.load.debts[class as usize] = debt;
    run_commits(host, WARM_UP);
    run_commits(host, MEASURED);
    host.load.debts[class as usize] = Debt::NONE;
    let model = host.device.model;
    let smallest = [Operation::Read, Operation::Write, Operation::Free]
        .map(|operation| model.time_ns(operation, operation.piece_bytes().0));
    let slice_ns = smallest.into_iter().fold(round_ns.max(SLICE_NS_MIN), u64::max);
    let limit_ns = slice_ns as f64 * debt.factor();
    // A commit's flush can overtake that of a piece and pay for it, so the scheduler underestimates writes.
    let limit_ns = if model.channels > 1 && model.has_cache { 2.0 * limit_ns } else { limit_ns };
    host.ahead_ns.sort_unstable();
    let [median, max] = [MEASURED / 2, MEASURED - 1].map(|rank| host.ahead_ns[rank] as f64 / limit_ns);
    assert!(
        median <= MEDIAN_LIMITS && max <= MAX_LIMITS,
        "commits wait too long with {debt:?}: {median:.1} times the limit, and up to {max:.1}; {model:?}, {:?}",
        host.commits
    );
}

/// Fills the WAL or the disk. While commits go on, an eighth must become free at a fiftieth of the device's speed.
fn check_drains(host: &mut Host, full: &[Class]) {
    host.fills = full.iter().map(|class| (*class, CAPACITY_BYTES)).collect();
    let (model, wanted_bytes) = (host.device.model, CAPACITY_BYTES / 8);
    let deadline_ns = host.now_ns + 50 * model.time_ns(Operation::Write, wanted_bytes);
    while let Some((class, used)) = host.fills.iter().find(|(_, used)| used + wanted_bytes > CAPACITY_BYTES) {
        assert!(
            host.now_ns < deadline_ns,
            "{class:?} does not drain: {used} bytes; {model:?}, {:?}",
            host.commits
        );
        host.step();
    }
}

#[test]
fn seeds() {
    seeds::run_all::<Scheduling>();
}

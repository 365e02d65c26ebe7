//! The worst p99 of any ten seconds against the steady p99: from a broker's first second, and after a burst, a change of
//! the load's shape and a restart. Nothing is warmed up.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use ringlog_platform::clock::{monotonic_ns, sleep_until_ns};
use ringlog_storage::chunk::AlignedBuffer;

use super::{RETAINED_BYTES, RETAINED_SEGMENTS, create_with_retention, quiet};
use crate::Outcome;
use crate::generator::Topic;
use crate::peers::Peer;
use crate::run::Turn;
use crate::scale::Scale;
use crate::server::{Layout, Server};
use crate::timeline::{Interval, Recording, merge, print_p99, quantile_ms, timing};

const PARTITIONS: i32 = 100;
const SHAPE: &str = "--batch-bytes 16KiB --partitions-per-request 4";
const OTHER_SHAPE: &str = "--batch-bytes 4KiB --partitions-per-request 32";
/// The intervals of one second in a window.
const WINDOW: usize = 10;
/// Caches fill and retention begins within this time. The steady phase follows without a gap.
const START_SECONDS: f64 = 50.0;
/// The length of each further phase.
const PHASE_SECONDS: f64 = 20.0;
/// Longer than the time between two of a guest's reports of free pages.
const DOWN_SECONDS: f64 = 3.0;
/// The kernel reports all free pages in this many steps.
const REPORTS_MAX: usize = 16;
const BURST_SECONDS: f64 = 5.0;
const BURST_FACTOR: f64 = 4.0;
const LARGE_WRITE_BYTES: usize = 1 << 20;

pub fn one_broker(turn: &mut Turn) -> Outcome<()> {
    measure(turn, Layout::Observed, 1.0)
}

/// For `--readme`: only the start, on a new broker in each round.
pub fn new_brokers(turn: &mut Turn) -> Outcome<()> {
    turn.repeat(&[], one_broker)
}

/// The brokers share one disk, which gets the same bytes as from one broker.
pub fn three_replicas(turn: &mut Turn) -> Outcome<()> {
    measure(turn, Layout::Three, 3.0)
}

fn measure(turn: &mut Turn, layout: Layout, replicas: f64) -> Outcome<()> {
    let (setup, _probe) = (turn.setup, quiet(turn)?);
    let mb_per_s = if setup.scale.is_full { 150.0 } else { 6.0 } / replicas;
    let options = |shape, factor: f64| {
        format!("produce --partitions {PARTITIONS} {shape} --rate {:.0}MB/s", mb_per_s * factor)
    };
    let run = |topic: &Topic, label, shape, seconds| -> Outcome<Vec<Interval>> {
        let (_, intervals) =
            Recording::start(topic, &options(shape, 1.0), 0.0, setup.scale.timed(seconds))?.finish()?;
        if setup.args.headline.verbose {
            print_p99(label, &intervals, |_| true);
        }
        Ok(intervals)
    };
    await_page_reports(&setup.scale)?;
    let mut server = Server::start(setup, turn.peer, layout)?;
    let topic = Topic::new(&server, "first");
    if turn.peer == Peer::Bare {
        let bytes = setup.scale.sized(RETAINED_BYTES / 6.0) as u64;
        let steady =
            beside_large_writes(&server.dir, bytes, mb_per_s, || run(&topic, "bare", SHAPE, PHASE_SECONDS))?;
        turn.record_own("steady_p99_ms", quantile_ms(&merge(&steady)?, 0.99));
        return Ok(());
    }
    create_with_retention(turn, &topic, PARTITIONS, RETAINED_BYTES / replicas, RETAINED_SEGMENTS)?;
    let start = run(&topic, "start", SHAPE, START_SECONDS + PHASE_SECONDS)?;
    let steady = start.iter().filter(|it| {
        it.span.end > setup.scale.timed(START_SECONDS + PHASE_SECONDS) - setup.scale.timed(PHASE_SECONDS)
    });
    turn.record_own("steady_p99_ms", quantile_ms(&merge(steady)?, 0.99));
    turn.record_own("start_p99_ms", worst_p99_ms(&start)?);
    if turn.peer.is_kafka() || setup.args.readme {
        return Ok(());
    }
    topic.run(&format!(
        "{} {}",
        options(SHAPE, BURST_FACTOR),
        timing(0.0, setup.scale.timed(BURST_SECONDS))
    ))?;
    turn.record_own("burst_p99_ms", worst_p99_ms(&run(&topic, "after a burst", SHAPE, PHASE_SECONDS)?)?);
    turn.record_own(
        "reshaped_p99_ms",
        worst_p99_ms(&run(&topic, "another shape", OTHER_SHAPE, PHASE_SECONDS)?)?,
    );
    let name = topic.name;
    server.kill()?;
    await_page_reports(&setup.scale)?;
    server.restart_killed()?;
    let restarted = run(&Topic::existing(&server, &name), "after a restart", SHAPE, PHASE_SECONDS)?;
    turn.record_own("restart_p99_ms", worst_p99_ms(&restarted)?);
    Ok(())
}

/// A guest reports a killed process's memory to its hypervisor in steps, each of which can stall the disk for every program.
fn await_page_reports(scale: &Scale) -> Outcome<()> {
    let interrupts = || -> Outcome<Vec<String>> {
        let all = fs::read_to_string("/proc/interrupts")?;
        Ok(all.lines().filter(|line| line.contains("reporting")).map(str::to_owned).collect())
    };
    for _ in 0..REPORTS_MAX {
        let before = interrupts()?;
        thread::sleep(Duration::from_secs_f64(scale.timed(DOWN_SECONDS)));
        if interrupts()? == before {
            break;
        }
    }
    Ok(())
}

fn worst_p99_ms(intervals: &[Interval]) -> Outcome<f64> {
    let mut windows = intervals.windows(WINDOW.min(intervals.len()).max(1));
    windows.try_fold(0.0, |worst, window| Ok(quantile_ms(&merge(window)?, 0.99).max(worst)))
}

/// Runs `load` while a file of `bytes` is overwritten at a fixed rate, as a broker's segments get the records again.
fn beside_large_writes<T>(
    dir: &Path,
    bytes: u64,
    mb_per_s: f64,
    load: impl FnOnce() -> Outcome<T>,
) -> Outcome<T> {
    let mut options = OpenOptions::new();
    let file = options
        .write(true)
        .create(true)
        .truncate(true)
        .custom_flags(libc::O_DIRECT)
        .open(dir.join("segments"))?;
    let (buffer, is_done) = (AlignedBuffer::zeroed(LARGE_WRITE_BYTES), AtomicBool::new(false));
    let positions = (0..bytes).step_by(LARGE_WRITE_BYTES);
    positions.clone().try_for_each(|at| file.write_all_at(&buffer, at))?;
    file.sync_all()?;
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let due_ns = (monotonic_ns()..).step_by((LARGE_WRITE_BYTES as f64 * 1e3 / mb_per_s) as usize);
            let mut writes = positions.cycle().zip(due_ns).take_while(|_| !is_done.load(Ordering::Relaxed));
            writes.try_for_each(|(at, due_ns)| {
                sleep_until_ns(due_ns);
                file.write_all_at(&buffer, at)
            })
        });
        let result = load();
        is_done.store(true, Ordering::Relaxed);
        writer.join().map_err(|_| "the writer panicked")??;
        result
    })
}

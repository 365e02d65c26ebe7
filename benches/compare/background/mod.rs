//! The steps of `--background`: produce latency at a fixed rate, with and without background work.
//!
//! | file | what it does |
//! |---|---|
//! | `work` | prepares, starts and observes each kind of work |
//! | `watch` | finds the time in which the work runs |
//! | `page` | the table and its picture |

pub mod page;
mod watch;
mod work;

use ringlog_tests::requests::Resource;

use crate::compaction::{BACKOFF_MS, set};
use crate::generator::Topic;
use crate::probe::Probe;
use crate::run::Turn;
use crate::server::{Layout, Server};
use crate::timeline::{Interval, Recording, merge, print_p99, quantile_ms, timing};
use crate::{Outcome, warm};
use watch::{Activity, WORK_SECONDS_MAX};
pub use work::Kind;
use work::Work;

const LOAD_TOPIC: &str = "load";
const PARTITIONS: i32 = 4;
/// The measured time after a start, and of the undisturbed broker.
const START_SECONDS: f64 = 10.0;
const UNDISTURBED_SECONDS: f64 = 8.0;
/// The load runs for so long before a measurement, so that the work finds the device busy.
const LEAD_SECONDS: f64 = 1.0;
/// Low enough that the warm-up does not fill the list of slowest requests.
const WARM_UP_MB_PER_S: f64 = 120.0;

/// The first seconds of a new broker.
pub fn start(turn: &mut Turn) -> Outcome<()> {
    let probe = Probe::start(turn.setup)?;
    turn.record_own("bare_p99_ms", probe.await_quiet()?);
    let server = Server::start(turn.setup, turn.peer, Layout::Observed)?;
    first_seconds(turn, &server)?;
    warm_up(turn, &server)?;
    probe.await_quiet()?;
    undisturbed(turn, &server)
}

/// The first seconds after SIGKILL under load and a restart.
pub fn restart(turn: &mut Turn) -> Outcome<()> {
    let probe = Probe::start(turn.setup)?;
    let mut server = Server::start(turn.setup, turn.peer, Layout::Observed)?;
    warm_up(turn, &server)?;
    probe.await_quiet()?;
    undisturbed(turn, &server)?;
    server.kill()?;
    turn.record_own("bare_p99_ms", probe.await_quiet()?);
    server.launch()?;
    first_seconds(turn, &server)
}

/// One kind of work; or several on two shards, directly after a restart.
pub fn beside(turn: &mut Turn, kinds: &[Kind]) -> Outcome<()> {
    let (setup, is_combined) = (turn.setup, kinds.len() > 1);
    let probe = Probe::start(setup)?;
    let brokers = if kinds.contains(&Kind::Copy) { 2 } else { 1 };
    let layout = Layout::Uncached { brokers, shards: if is_combined { 2 } else { 1 } };
    let mut server = Server::start(setup, turn.peer, layout)?;
    set(&server, Resource::Broker, "", "ringlog.balance.mode", "off")?;
    set(&server, Resource::Broker, "", "log.cleaner.backoff.ms", BACKOFF_MS)?;
    let works = kinds.iter().map(|kind| Work::prepare(*kind, &server, setup));
    let works = works.collect::<Outcome<Vec<_>>>()?;
    // This empties the memory for recent records, and the list of slowest requests.
    server.restart_killed()?;
    warm_up(turn, &server)?;
    let mut bare_p99_ms = probe.await_quiet()?;
    if setup.args.headline.idle {
        turn.record_own("mb_per_s", Activity::watch(setup, &server, works)?.mb_per_s());
        return Ok(());
    }
    undisturbed(turn, &server)?;
    if is_combined {
        server.kill()?;
        bare_p99_ms = probe.await_quiet()?;
        server.launch()?;
    }
    let load = record(turn, &server, if is_combined { 0.0 } else { LEAD_SECONDS }, 2.0 * WORK_SECONDS_MAX)?;
    let activity = Activity::watch(setup, &server, works);
    let intervals = load.stop()?;
    if setup.args.headline.verbose {
        let is_counted = |one: &Interval| activity.as_ref().is_ok_and(|found| found.overlaps(&one.span));
        print_p99("disturbed", &intervals, is_counted);
        server.print_slowest()?;
    }
    turn.record_own("bare_p99_ms", bare_p99_ms);
    record_during(turn, &activity?, &intervals)
}

fn record_during(turn: &mut Turn, activity: &Activity, intervals: &[Interval]) -> Outcome<()> {
    let counted = || intervals.iter().filter(|interval| activity.overlaps(&interval.span));
    let (latencies, seconds) = (merge(counted())?, activity.seconds());
    // The work covers some intervals only in part. Their calm rest must not dilute the p99, so the slowest hundredth is
    // that of the requests during the work. The result is an upper bound.
    let share = seconds / counted().map(|interval| interval.span.end - interval.span.start).sum::<f64>();
    turn.record_own("p50_ms", quantile_ms(&latencies, 0.5));
    turn.record_own("p99_ms", quantile_ms(&latencies, 1.0 - 0.01 * share.min(1.0)));
    turn.record_own("seconds", seconds);
    turn.record_own("mb", activity.bytes / 1e6);
    turn.record_own("mb_per_s", activity.mb_per_s());
    Ok(())
}

/// Grows the WAL, and fills the memory for recent records.
fn warm_up(turn: &Turn, server: &Server) -> Outcome<()> {
    let (topic, scale) = (Topic::existing(server, LOAD_TOPIC), &turn.setup.scale);
    let shards = (server.shards * server.pids.len()) as f64;
    let seconds = scale.brief(1.3 * warm::RECENT_BYTES * shards / 1e6 / WARM_UP_MB_PER_S);
    let rate = if scale.is_full { WARM_UP_MB_PER_S } else { 5.0 };
    topic.run(&format!("produce --rate {rate}MB/s {}", timing(0.0, seconds)))?;
    server.settle()
}

fn record(turn: &Turn, server: &Server, lead_s: f64, seconds: f64) -> Outcome<Recording> {
    let scale = &turn.setup.scale;
    Recording::start(&Topic::existing(server, LOAD_TOPIC), &scale.foreground(), scale.brief(lead_s), seconds)
}

fn undisturbed(turn: &mut Turn, server: &Server) -> Outcome<()> {
    let seconds = turn.setup.scale.timed(UNDISTURBED_SECONDS);
    let intervals = record(turn, server, LEAD_SECONDS, seconds)?.finish()?.1;
    if turn.setup.args.headline.verbose {
        print_p99("undisturbed", &intervals, |_| true);
    }
    turn.record_own("undisturbed_p99_ms", quantile_ms(&merge(&intervals)?, 0.99));
    Ok(())
}

fn first_seconds(turn: &mut Turn, server: &Server) -> Outcome<()> {
    let seconds = turn.setup.scale.timed(START_SECONDS);
    let intervals = record(turn, server, 0.0, seconds)?.finish()?.1;
    if turn.setup.args.headline.verbose {
        print_p99("after the start", &intervals, |_| true);
        server.print_slowest()?;
    }
    let latencies = merge(&intervals)?;
    turn.record_own("p50_ms", quantile_ms(&latencies, 0.5));
    turn.record_own("p99_ms", quantile_ms(&latencies, 0.99));
    turn.record_own("seconds", seconds);
    Ok(())
}

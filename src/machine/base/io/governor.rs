//! Decides how producers' records are written to one drive, and estimates how much room it has left.
//!
//! While the drive has time to spare, every batch is committed at once, which has the lowest latency. Two states change that:
//!
//! | State | Begins when | Ends when | Effect |
//! |---|---|---|---|
//! | gathering | the load, with its logged bytes counted twice, nears the limit on bytes; or readers that are behind get too little | the load has for a while been low enough to be written twice, and no such reader is left | batches wait for their partition's turn, and are written once |
//! | crowded | the commits of many shards use up the operations | operations are left even with the full window | every commit waits for a turn |
//!
//! The debt of flushes does not decide the end: it disappears as soon as bytes are written once, so that would oscillate.
//!
//! It also hides that the drive has become faster. So it relies on a limit only after a lasting saturation, and only for a
//! while. Otherwise one slow moment of a shared or virtual drive would raise the latency for good.
//!
//! Contract of [`Governor`]: call [`observe`](Governor::observe) about every [`PERIOD_NS`]. Then give the volumes the pace of
//! its [`policy`](Governor::policy), and the drive's [`Window`](super::Window) the size.

use super::cost::REQUEST_BYTES;
use super::estimate::Estimate;
use super::gain;
use super::model::{HEAVY, Limit, Model, NEAR, NOTABLE, REACHED};
use super::rates::{Rates, Totals, UNQUEUED_NS_MIN};
use ringlog_storage::store::{DIRECT_RUN_BYTES, Pace, TURN_RUNS_MAX, TurnSize};
use ringlog_storage::wal::writer::COMMIT_BYTES;
use serde::{Deserialize, Serialize};

/// The time between two observations.
pub const PERIOD_NS: u64 = 200_000_000;
/// The load must fit for the first of these times. That doubles, up to the second, whenever gathering begins again soon.
const HOLD_NS: (u64, u64) = (1_000_000_000, 640_000_000_000);
/// A saturation lasts if this many more periods were saturated than not. Averages are over twice as many.
const LASTING_PERIODS: u32 = 7;
/// The limit that it has shown is relied on for this many hold times. Gathering begins soon if it does within as many.
const TRUSTED_HOLDS: u64 = 20;
/// A turn uses this many of the drive's latencies, so that the drive never waits for the next one. A quiet partition waits
/// for two turns.
const TURN_LATENCIES: u64 = 6;
/// The window is never smaller: one turn is at the drive while the next one is prepared.
const TURNS_MIN: usize = 2;
/// An operation is weighted as a share of the ratio of the two limits. That share rises by the first number in a period at
/// the limit on operations, and falls by the second at that on bytes.
const OPERATION_WEIGHT_STEPS: (f64, f64) = (0.1, 0.05);

/// How the shards write to a drive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    pub pace: Pace,
    /// The turns that may be in flight.
    pub window: usize,
}

/// How close a drive is to its limit. A figure is `None` while the limit is not known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Headroom {
    /// The share of the drive's time that is used, from 0 to 1.
    pub used_ratio: Option<f64>,
    /// Which limit that share is of.
    pub limit: Option<Limit>,
    /// The bytes written per produced byte. `None` while nothing is produced.
    pub write_amplification: Option<f64>,
    /// The bytes that leaders and followers append.
    pub produce_bytes_per_second: u64,
    /// The estimate of that rate at saturation.
    pub produce_bytes_per_second_max: Option<u64>,
    /// Whether batches are gathered so that they are written once.
    pub is_gathering: bool,
}

/// When batches are gathered.
#[derive(Debug, Default)]
struct Gathering {
    /// While they are: the last time at which the load was too high to be written twice.
    needed_ns: Option<u64>,
    ended_ns: Option<u64>,
    hold_ns: u64,
    /// Rises with each saturated period and falls with each other one, from 0 to [`LASTING_PERIODS`].
    saturated_periods: u32,
    /// The last time at which a saturation had lasted.
    saturated_ns: Option<u64>,
}

impl Gathering {
    fn observe(
        &mut self,
        now_ns: u64,
        [rates, average]: [&Rates; 2],
        is_saturated: bool,
        limit: Option<f64>,
    ) {
        let step = if is_saturated { 1 } else { -1 };
        self.saturated_periods = self.saturated_periods.saturating_add_signed(step).min(LASTING_PERIODS);
        if self.saturated_periods == LASTING_PERIODS {
            self.saturated_ns = Some(now_ns);
        }
        let is_recent = |ns: Option<u64>| ns.is_some_and(|ns| now_ns < ns + TRUSTED_HOLDS * self.hold_ns);
        let (limit, is_soon) = (limit.filter(|_| is_recent(self.saturated_ns)), is_recent(self.ended_ns));
        let exceeds =
            |bytes: f64, share: f64| limit.is_some_and(|limit| bytes + rates.indebted_bytes > share * limit);
        // Gathering saves nothing if little is logged.
        let is_logging = limit.is_some_and(|limit| rates.logged > NOTABLE * limit);
        // Producers that wait for a saturated drive show less than their load, and nothing while their memory is used up.
        let is_limiting = self.saturated_periods == LASTING_PERIODS
            && limit.is_some_and(|limit| rates.appended.max(average.appended) > NOTABLE * limit);
        // The scheduler lets readers wait instead of commits, so a drive that they use up need not look saturated.
        // Without any queue, it is not the drive that limits them.
        let has_readers = rates.awaited_bytes > 0.0;
        let starves_readers = has_readers
            && rates.awaited_bytes < gain::due_bytes(rates.logged as u64) as f64
            && rates.queued_share >= NOTABLE;
        match self.needed_ns {
            None if exceeds(rates.appended + rates.logged, NEAR) && is_logging => {
                self.hold_ns = if is_soon { HOLD_NS.1.min(2 * self.hold_ns) } else { HOLD_NS.0 };
                self.needed_ns = Some(now_ns);
            }
            None if starves_readers => self.needed_ns = Some(now_ns),
            Some(_) if has_readers || exceeds(2.0 * rates.appended, HEAVY) => self.needed_ns = Some(now_ns),
            Some(needed_ns) if now_ns >= needed_ns + self.hold_ns && !is_limiting => {
                (self.needed_ns, self.ended_ns) = (None, Some(now_ns))
            }
            _ => {}
        }
    }
}

#[derive(Debug)]
pub struct Governor {
    /// The commits that one shard may have in flight, and that all may have.
    commits_max: (usize, usize),
    last: Option<(u64, Totals)>,
    /// The rates of the last period, and their moving average.
    previous: Rates,
    average: Rates,
    /// The highest rate of operations so far may be far below the drive's limit. So they count as free for as long as
    /// bytes run out first.
    operation_weight: f64,
    gathering: Gathering,
    /// The window for all commits, while the drive is crowded.
    crowded: Option<usize>,
    estimate: Estimate,
    /// The results of the last observation.
    policy: Policy,
    headroom: Headroom,
}

impl Governor {
    /// The governor of a drive to which `shards` write, each with up to `commits_in_flight`.
    #[must_use]
    pub fn new(shards: usize, commits_in_flight: usize) -> Governor {
        Governor {
            commits_max: (commits_in_flight, shards * commits_in_flight),
            last: None,
            previous: Rates::default(),
            average: Rates::default(),
            operation_weight: 0.0,
            gathering: Gathering { hold_ns: HOLD_NS.0, ..Gathering::default() },
            crowded: None,
            estimate: Estimate::default(),
            policy: Policy { pace: Pace::default(), window: usize::MAX },
            headroom: Headroom::default(),
        }
    }

    /// Takes over the [estimate](Headroom::produce_bytes_per_second_max) of an earlier process.
    pub fn resume(&mut self, produce_bytes_per_second_max: u64) {
        self.estimate.observed = Some(produce_bytes_per_second_max as f64);
        self.headroom.produce_bytes_per_second_max = Some(produce_bytes_per_second_max);
    }

    /// `fastest_commit_ns` is of the commits since the last call that [show the latency](super::shows_latency).
    pub fn observe(
        &mut self,
        model: &mut Model,
        now_ns: u64,
        totals: Totals,
        fastest_commit_ns: Option<u64>,
    ) {
        let Some((last_ns, before)) = self.last.replace((now_ns, totals)) else { return };
        assert!(now_ns > last_ns, "a period has a length");
        let rates = Rates::between(&before, &totals, now_ns - last_ns);
        // Large operations complete in lumps, so a rate counts only if two periods in a row have reached it.
        let previous = std::mem::replace(&mut self.previous, rates);
        let sustained = rates.zip(&previous, f64::min);
        self.average =
            self.average.zip(&rates, |old, new| old + (new - old) / f64::from(2 * LASTING_PERIODS));
        // Small commits may overlap from the start, so that none shows the latency.
        let is_unknown = model.latency_ns() == 0
            && rates.commits > 0.0
            && rates.bytes <= REQUEST_BYTES as f64 * rates.operations;
        if let Some(fastest_ns) = fastest_commit_ns.or(is_unknown.then_some(UNQUEUED_NS_MIN)) {
            model.record_commit(fastest_ns, &rates, self.policy.pace.has_turns());
        }
        let limit = model.observe(&sustained);
        let step = match limit {
            Some(Limit::Operations) => OPERATION_WEIGHT_STEPS.0,
            Some(Limit::Bytes) => -OPERATION_WEIGHT_STEPS.1,
            None if model.has_more_bytes_than_operations(&sustained) => OPERATION_WEIGHT_STEPS.0,
            None => 0.0,
        };
        self.operation_weight = (self.operation_weight + step).clamp(0.0, 1.0);
        // The peak may stem from a burst. Large operations at a limit show what the drive takes now.
        let is_shown = limit.is_some() && sustained.has_large_operations();
        let bytes_per_s = if is_shown { Some(sustained.bytes) } else { model.bytes.limit() };
        // A lump moves queued time into the next period, so the minimum would hide a lasting saturation.
        let is_saturated = rates.zip(&previous, f64::midpoint).is_saturated();
        self.gathering.observe(now_ns, [&sustained, &self.average], is_saturated, bytes_per_s);
        // Beside a backlog read, the producers' rate says nothing about the drive.
        let is_limiting = self.gathering.needed_ns == Some(now_ns)
            && self.gathering.saturated_periods == LASTING_PERIODS
            && self.average.indebted_bytes < NOTABLE * self.average.appended;
        let is_gathering = self.gathering.needed_ns.is_some();
        let limited = is_limiting.then_some(sustained.appended);
        self.estimate.observe(&self.average, limited, model.written_bytes.limit(), is_gathering);
        self.crowded = match self.crowded {
            Some(window) => self.resized(model, window, &rates),
            None => self.first_window(model, limit, &sustained),
        };
        (self.policy, self.headroom) = (self.next_policy(model), self.next_headroom(model));
    }

    #[must_use]
    pub fn policy(&self) -> Policy {
        self.policy
    }

    #[must_use]
    pub fn headroom(&self) -> Headroom {
        self.headroom
    }

    /// The window for a drive that has become crowded: twice the commits that keep it busy.
    fn first_window(&self, model: &Model, limit: Option<Limit>, rates: &Rates) -> Option<usize> {
        let is_crowded = limit == Some(Limit::Operations)
            && rates.commits > rates.operations / 2.0
            && rates.commits_in_flight > self.commits_max.0 as f64;
        is_crowded.then(|| {
            ((2.0 * rates.operations * model.latency_ns() as f64 / 1e9).ceil() as usize).max(TURNS_MIN)
        })
    }

    /// The next window of a crowded drive, or `None` once it no longer limits anything. It seeks the smallest one that uses up
    /// the operations. The latency cannot tell: a drive that is crowded from the start has never shown it.
    fn resized(&self, model: &Model, window: usize, rates: &Rates) -> Option<usize> {
        let (share, step) = (rates.operations / model.operations.per_s, window.div_ceil(8));
        let window = if share < NEAR {
            window + step
        } else if share > REACHED {
            (window - step).max(TURNS_MIN)
        } else {
            window
        };
        (window < self.commits_max.1).then_some(window)
    }

    fn next_policy(&self, model: &Model) -> Policy {
        let commits_take_turns = self.crowded.is_some();
        if self.gathering.needed_ns.is_none() {
            let pace = Pace { gathering: None, commits_take_turns };
            return Policy { pace, window: self.crowded.unwrap_or(usize::MAX) };
        }
        let bytes_per_s = model.bytes.per_s;
        // Work with debt, such as the read of a backlog, uses many bytes and few operations.
        let left_bytes_per_s = (bytes_per_s - self.average.indebted_bytes).max(0.0);
        let operation_bytes = self.operation_weight * left_bytes_per_s / model.operations.per_s;
        let operation_bytes = (operation_bytes as u64).min(DIRECT_RUN_BYTES);
        let turn_ns = TURN_LATENCIES * model.latency_ns().max(UNQUEUED_NS_MIN);
        let wanted_bytes = (bytes_per_s * turn_ns as f64 / 1e9) as u64;
        let bytes = wanted_bytes.clamp(DIRECT_RUN_BYTES, COMMIT_BYTES as u64);
        // A turn of a fast drive ends at its size or its number of runs, before it has used its time.
        let least_bytes = bytes.min(TURN_RUNS_MAX * operation_bytes.max(DIRECT_RUN_BYTES / 2));
        let window =
            (TURNS_MIN * (wanted_bytes / least_bytes).max(1) as usize).max(self.crowded.unwrap_or(0));
        let fits_twice = 2.0 * self.average.appended < model.written_bytes.limit().unwrap_or(bytes_per_s);
        let is_for_readers = self.previous.awaited_bytes > 0.0 && fits_twice;
        let size = TurnSize { bytes, operation_bytes, is_for_readers };
        Policy { pace: Pace { gathering: Some(size), commits_take_turns }, window }
    }

    fn next_headroom(&self, model: &Model) -> Headroom {
        let Rates { bytes, operations, written_bytes, appended, passed, .. } = self.average;
        let shares = [
            model.operations.limit().map(|limit| (operations / limit, Limit::Operations)),
            model.bytes.limit().map(|limit| (bytes / limit, Limit::Bytes)),
            model.written_bytes.limit().map(|limit| (written_bytes / limit, Limit::Bytes)),
        ];
        let highest = shares.into_iter().flatten().max_by(|a, b| a.0.total_cmp(&b.0));
        // Rates decay for ever, and never reach 0.
        let per_appended = |rate: f64| (appended >= 1_000.0).then(|| rate / appended);
        let bytes_per_s_max =
            self.estimate.bytes_per_s(model.written_bytes.limit(), per_appended(passed).unwrap_or(0.0));
        Headroom {
            used_ratio: highest.map(|(share, _)| share.min(1.0)),
            limit: highest.map(|(_, limit)| limit),
            write_amplification: per_appended(written_bytes),
            produce_bytes_per_second: appended as u64,
            produce_bytes_per_second_max: bytes_per_s_max.map(|rate| rate.max(appended) as u64),
            is_gathering: self.gathering.needed_ns.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_do_not_raise_the_estimate_of_a_drive_that_writes_more_slowly() {
        let mut model = Model::default();
        let (mut governor, mut totals, mut now_ns) = (Governor::new(1, 4), Totals::default(), 0);
        let estimates_mb =
            [(70, 0), (10, 30), (0, 35), (70, 0), (50, 10)].map(|(read_mb, written_mb): (u64, u64)| {
                for _ in 0..100 {
                    let [bytes, written] =
                        [read_mb + written_mb, written_mb].map(|mb| mb * PERIOD_NS / 1_000);
                    totals.bytes += bytes;
                    totals.written_bytes += written;
                    totals.operations += bytes / if written == 0 { 250_000 } else { 100_000 };
                    totals.queued_ns += PERIOD_NS;
                    now_ns += PERIOD_NS;
                    governor.observe(&mut model, now_ns, totals, None);
                }
                governor.headroom().produce_bytes_per_second_max.map(|bytes| bytes / 1_000_000)
            });
        assert_eq!(estimates_mb, [None, Some(31), Some(31), Some(31), Some(31)]);
    }

    #[test]
    fn producers_gather_while_readers_wait_for_the_drive() {
        // MB/s that readers with debt get, percent of the time with a queue, and whether batches are gathered then.
        let phases =
            [(0, 40, false), (40, 5, false), (100, 40, false), (40, 40, true), (100, 5, true), (0, 5, false)];
        let mut model = Model::default();
        let (mut governor, mut totals, mut now_ns) = (Governor::new(1, 4), Totals::default(), 0);
        for (awaited_mb, queued_percent, is_gathering) in phases {
            for _ in 0..20 {
                let [awaited, appended] = [awaited_mb, 45].map(|mb: u64| mb * PERIOD_NS / 1_000);
                let logged = if governor.headroom().is_gathering { 0 } else { appended };
                totals.bytes += awaited + appended + logged;
                totals.operations += 150;
                totals.indebted_bytes += awaited;
                totals.awaited_bytes += awaited;
                totals.queued_ns += PERIOD_NS * queued_percent / 100;
                totals.appends.appended += appended;
                totals.appends.logged += logged;
                now_ns += PERIOD_NS;
                governor.observe(&mut model, now_ns, totals, None);
            }
            assert_eq!(
                governor.headroom().is_gathering,
                is_gathering,
                "{awaited_mb} MB/s, {queued_percent} %"
            );
        }
    }

    #[test]
    fn a_latency_is_assumed_for_small_commits_that_always_overlap() {
        let latencies_ns = [4_000, 400_000].map(|commit_bytes| {
            let (mut model, mut governor) = (Model::default(), Governor::new(4, 4));
            let totals =
                Totals { bytes: 100 * commit_bytes, operations: 100, commits: 100, ..Totals::default() };
            governor.observe(&mut model, 0, Totals::default(), None);
            governor.observe(&mut model, PERIOD_NS, totals, None);
            model.latency_ns()
        });
        assert_eq!(latencies_ns, [UNQUEUED_NS_MIN, 0]);
    }

    #[test]
    fn a_saturation_lasts_although_operations_complete_in_lumps() {
        let mut model = Model::default();
        let (mut governor, mut totals) = (Governor::new(1, 4), Totals::default());
        for (period, percent) in (0..20).zip([100, 120, 80].into_iter().cycle()) {
            let bytes = 16_000 * percent;
            totals.bytes += bytes;
            totals.operations += bytes / 150_000;
            totals.queued_ns += PERIOD_NS * percent / 100;
            totals.appends.appended += bytes / 2;
            totals.appends.logged += bytes / 2;
            governor.observe(&mut model, period * PERIOD_NS, totals, None);
        }
        assert!(governor.headroom().is_gathering);
    }

    /// Runs periods with these MB/s appended, logged and written, and this percentage of queued time. Returns whether each
    /// phase ends with gathering.
    fn gathers_after<const N: usize>(phases: [(u32, [u64; 3], u64); N]) -> [bool; N] {
        let (mut model, mut governor) = (Model::default(), Governor::new(1, 4));
        let (mut totals, mut now_ns) = (Totals::default(), 0);
        phases.map(|(periods, rates, queued_percent)| {
            for _ in 0..periods {
                let [appended, logged, written] = rates.map(|mb| mb * PERIOD_NS / 1_000);
                totals.bytes += written;
                totals.written_bytes += written;
                totals.operations += written / 200_000;
                totals.queued_ns += PERIOD_NS * queued_percent / 100;
                totals.appends.appended += appended;
                totals.appends.logged += logged;
                now_ns += PERIOD_NS;
                governor.observe(&mut model, now_ns, totals, None);
            }
            governor.headroom().is_gathering
        })
    }

    #[test]
    fn flushes_that_fall_behind_on_a_busy_drive_start_gathering() {
        assert_eq!(gathers_after([(20, [60, 60, 125], 68)]), [false], "they keep up");
        assert_eq!(gathers_after([(20, [75, 75, 125], 15)]), [false], "the drive has time");
        assert_eq!(gathers_after([(12, [75, 75, 125], 68)]), [true]);
    }

    #[test]
    fn gathering_outlasts_producers_that_wait_for_memory() {
        let phases = [(20, [75, 75, 125], 100), (7, [0, 0, 125], 100), (40, [0, 0, 125], 100)];
        assert_eq!(gathers_after(phases), [true, true, false]);
    }

    #[test]
    fn a_saturated_drive_gathers_although_a_burst_has_raised_its_peak() {
        let mut model = Model::default();
        let (mut governor, mut totals) = (Governor::new(1, 4), Totals::default());
        for period in 0..12 {
            let (bytes, logged) = if period < 8 { (12_000_000, 0) } else { (8_000_000, 4_000_000) };
            totals.bytes += bytes;
            totals.operations += bytes / 150_000;
            totals.queued_ns += PERIOD_NS;
            totals.appends.appended += logged;
            totals.appends.logged += logged;
            governor.observe(&mut model, period * PERIOD_NS, totals, None);
            assert_eq!(governor.headroom().is_gathering, period > 8, "period {period}");
        }
    }
}

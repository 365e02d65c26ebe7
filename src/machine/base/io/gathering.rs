//! Decides when the batches for one drive are gathered, so that they are written once.
//!
//! | Begins when | Ends when |
//! |---|---|
//! | the load, with its logged bytes counted twice, nears the limit on bytes | the load has for a while been low enough to be written twice |
//! | readers that are behind get too little | no such reader is left |
//! | for a load that the drive has *carried* without gathering: only after a lasting saturation | the hold time is over |
//!
//! The debt of flushes does not decide the end: it disappears as soon as bytes are written once, so that would oscillate.
//!
//! Gathering hides that a drive has become faster, and its many small writes can keep one saturated. One slow moment of a
//! shared or virtual drive must not raise the latency for good. So a limit counts only after a lasting saturation, only for a
//! while, and not against a load that the drive has carried.

use super::model::{HEAVY, NEAR, NOTABLE, REACHED};
use super::rates::Rates;
use super::{PERIOD_NS, gain};

/// The load must fit for the first of these times. That doubles, up to the second, whenever gathering begins again soon.
const HOLD_NS: (u64, u64) = (1_000_000_000, 640_000_000_000);
/// A saturation lasts if this many more periods were saturated than not.
pub(super) const LASTING_PERIODS: u32 = 7;
/// The limit that it has shown is relied on for this many hold times. Gathering begins soon if it does within as many.
const TRUSTED_HOLDS: u64 = 20;

#[derive(Debug)]
pub(super) struct Gathering {
    /// While batches are gathered: the last time at which that was needed.
    needed_ns: Option<u64>,
    ended_ns: Option<u64>,
    hold_ns: u64,
    /// Rises with each saturated period and falls with each other one, from 0 to [`LASTING_PERIODS`].
    saturated_periods: u32,
    /// The last time at which a saturation had lasted.
    saturated_ns: Option<u64>,
    /// The loads of the last unsaturated periods in a row, with their logged bytes counted twice.
    calm_loads: Vec<f64>,
    /// The highest lasting one of them. It is forgotten once the longest hold time shows that the drive has slowed down for good.
    carried_bytes_per_s: f64,
}

impl Default for Gathering {
    fn default() -> Gathering {
        Gathering {
            needed_ns: None,
            ended_ns: None,
            hold_ns: HOLD_NS.0,
            saturated_periods: 0,
            saturated_ns: None,
            calm_loads: Vec::new(),
            carried_bytes_per_s: 0.0,
        }
    }
}

impl Gathering {
    pub fn is_on(&self) -> bool {
        self.needed_ns.is_some()
    }

    /// Whether gathered batches have saturated the drive up to now.
    pub fn is_at_limit(&self) -> bool {
        self.is_on() && self.saturated_periods == LASTING_PERIODS
    }

    /// `rates` are those of the last periods, and `limit` is the one on bytes.
    pub fn observe(&mut self, now_ns: u64, rates: &Rates, average: &Rates, limit: Option<f64>) {
        let step = if rates.is_saturated() { 1 } else { -1 };
        self.saturated_periods = self.saturated_periods.saturating_add_signed(step).min(LASTING_PERIODS);
        let is_lasting = self.saturated_periods == LASTING_PERIODS;
        if is_lasting {
            self.saturated_ns = Some(now_ns);
        }
        self.record_load(rates);
        let is_carried =
            |appended: f64| REACHED * (2.0 * appended + rates.indebted_bytes) <= self.carried_bytes_per_s;
        // A single high period delays the end, but only the average restarts the hold time.
        let was_carried = is_carried(average.appended.max(rates.appended));
        let is_recent = |ns: Option<u64>| ns.is_some_and(|ns| now_ns < ns + TRUSTED_HOLDS * self.hold_ns);
        let (limit, is_soon) = (limit.filter(|_| is_recent(self.saturated_ns)), is_recent(self.ended_ns));
        let exceeds =
            |bytes: f64, share: f64| limit.is_some_and(|limit| bytes + rates.indebted_bytes > share * limit);
        // Gathering saves nothing if little is logged.
        let is_logging = limit.is_some_and(|limit| rates.logged > NOTABLE * limit);
        let is_short =
            exceeds(rates.appended + rates.logged, NEAR) && is_logging && (is_lasting || !was_carried);
        // Producers that wait for a saturated drive show less than their load.
        let is_limiting = is_lasting && limit.is_some_and(|limit| rates.appended > NOTABLE * limit);
        let is_heavy = exceeds(2.0 * rates.appended, HEAVY);
        // The scheduler lets readers wait instead of commits, so a drive that they use up need not look saturated.
        // Without any queue, it is not the drive that limits them.
        let has_readers = rates.awaited_bytes > 0.0;
        let starves_readers = has_readers
            && rates.awaited_bytes < gain::due_bytes(rates.logged as u64) as f64
            && rates.queued_share >= NOTABLE;
        match self.needed_ns {
            None if is_short || starves_readers => {
                // Separate slow moments must not add up to a long hold time.
                let follows_end = |ns| now_ns < ns + 2 * u64::from(LASTING_PERIODS) * PERIOD_NS;
                let is_again = if was_carried && !starves_readers {
                    self.ended_ns.is_some_and(follows_end)
                } else {
                    is_soon
                };
                self.hold_ns = if is_again { HOLD_NS.1.min(2 * self.hold_ns) } else { HOLD_NS.0 };
                self.needed_ns = Some(now_ns);
                if self.hold_ns == HOLD_NS.1 {
                    self.carried_bytes_per_s = 0.0;
                }
            }
            Some(_) if has_readers || (is_heavy && !is_carried(average.appended)) => {
                self.needed_ns = Some(now_ns)
            }
            Some(needed_ns)
                if now_ns >= needed_ns + self.hold_ns && (was_carried || !(is_limiting || is_heavy)) =>
            {
                (self.needed_ns, self.ended_ns) = (None, Some(now_ns));
                // If the drive is still slow, that shows in half the usual time.
                self.saturated_periods /= 2;
            }
            _ => {}
        }
    }

    fn record_load(&mut self, rates: &Rates) {
        if self.is_on() || rates.is_saturated() {
            return self.calm_loads.clear();
        }
        self.calm_loads.push(rates.appended + rates.logged);
        if self.calm_loads.len() == LASTING_PERIODS as usize {
            let mean = self.calm_loads.drain(..).sum::<f64>() / f64::from(LASTING_PERIODS);
            self.carried_bytes_per_s = self.carried_bytes_per_s.max(mean);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Producers append 150 MB/s. Gathered batches always saturate the drive, and logged ones while it is slow. Returns the
    /// share of each phase in which batches are gathered.
    fn gathered_shares<const N: usize>(phases: [(bool, u64); N]) -> [f64; N] {
        let (mut gathering, mut now_ns, mut average) = (Gathering::default(), 0, Rates::default());
        phases.map(|(is_slow, seconds)| {
            let periods = seconds * 1_000_000_000 / PERIOD_NS;
            let is_on = |_: &u64| {
                let rates = Rates {
                    appended: 150e6,
                    logged: if gathering.is_on() { 50e6 } else { 150e6 },
                    queued_share: if is_slow || gathering.is_on() { 1.0 } else { 0.2 },
                    ..Rates::default()
                };
                now_ns += PERIOD_NS;
                average = average.zip(&rates, |old, new| old + (new - old) / 14.0);
                gathering.observe(now_ns, &rates, &average, Some(220e6));
                gathering.is_on()
            };
            (0..periods).filter(is_on).count() as f64 / periods as f64
        })
    }

    #[test]
    fn gathering_does_not_outlast_a_slow_moment_by_saturating_the_drive_itself() {
        let [before, slow, _, after] = gathered_shares([(false, 2), (true, 8), (false, 8), (false, 60)]);
        assert!(before == 0.0 && slow > 0.5 && after == 0.0, "{before}, {slow}, {after}");
    }

    #[test]
    fn separate_slow_moments_do_not_add_up() {
        let shares =
            gathered_shares::<61>(std::array::from_fn(
                |at| if at % 2 == 0 { (false, 12) } else { (true, 3) },
            ));
        assert!(shares[59] > 0.0 && shares[60] < 0.3, "{shares:?}");
    }

    #[test]
    fn a_drive_that_has_slowed_down_for_good_is_tried_ever_more_rarely() {
        let [_, first, later] = gathered_shares([(false, 10), (true, 1_200), (true, 3_000)]);
        assert!(first > 0.99 && later == 1.0, "{first}, {later}");
    }

    #[test]
    fn a_load_that_the_drive_has_never_carried_stays_gathered() {
        assert_eq!(gathered_shares([(true, 2), (true, 100)])[1], 1.0);
    }
}

//! A drive's health: one [`DriveState`], and all thresholds that decide it.
//!
//! | Observation | State | Effect |
//! |---|---|---|
//! | no write completes for 10 ms | | the wait counts as a stall, which the controller compares between brokers |
//! | ... for 100 ms | [`Writes::Late`] | followers on one of several drives get only a share of the replication budget |
//! | ... for half of `replica.lag.time.max.ms` | [`Writes::Slow`] | the controller hands no leadership to the broker |
//! | ... for `replica.lag.time.max.ms` | [`Writes::Stalled`] | other brokers lead, and one of several drives refuses appends |
//! | ... and for `log.dir.failure.timeout.ms` | [`Writes::TimedOut`] | the appends that wait for one of several drives fail |
//! | a read takes 5 s | `has_hung_read` | other brokers lead, and reads fail |
//! | a write has found no space in the last second | `is_full` | other brokers lead |
//!
//! Each shard runs a [`WriteWatch`] for each drive. The drive has the [worst](DriveState::worst) state that any shard
//! or its [`RunningReads`] find.

use std::ops::Range;

const STALL_MS_MIN: u64 = 10;
const LATE_MS: u64 = 100;
/// A retry of a bad sector can take this long too.
const HUNG_READ_MS: u64 = 5_000;
/// A full store retries several times within this.
const FULL_HOLD_MS: u64 = 1_000;

/// How long a drive has completed none of the writes that wait for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Writes {
    #[default]
    Healthy,
    Late,
    Slow,
    Stalled,
    TimedOut,
}

impl Writes {
    /// In order.
    pub const ALL: [Writes; 5] =
        [Writes::Healthy, Writes::Late, Writes::Slow, Writes::Stalled, Writes::TimedOut];

    /// The wait at which a drive enters this state.
    fn threshold_ms(self, timeouts: DriveTimeouts) -> u64 {
        match self {
            Writes::Healthy => 0,
            Writes::Late => LATE_MS,
            Writes::Slow => slow_ms(timeouts.replica_lag_ms),
            Writes::Stalled => timeouts.replica_lag_ms,
            Writes::TimedOut => timeouts.failure_ms.max(timeouts.replica_lag_ms),
        }
    }
}

/// The threshold of [`Writes::Slow`]. A leader whose own log waits this long does not blame its followers.
#[must_use]
pub fn slow_ms(replica_lag_ms: u64) -> u64 {
    replica_lag_ms / 2
}

/// The thresholds that are settings.
#[derive(Clone, Copy, Debug)]
pub struct DriveTimeouts {
    /// `replica.lag.time.max.ms`
    pub replica_lag_ms: u64,
    /// `log.dir.failure.timeout.ms`
    pub failure_ms: u64,
}

/// The default is a healthy drive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DriveState {
    pub writes: Writes,
    /// A drive without writes shows a hang in no other way.
    pub has_hung_read: bool,
    /// Records are refused for lack of space.
    pub is_full: bool,
}

impl DriveState {
    /// Combines two views of one drive.
    #[must_use]
    pub fn worst(self, other: DriveState) -> DriveState {
        DriveState {
            writes: self.writes.max(other.writes),
            has_hung_read: self.has_hung_read || other.has_hung_read,
            is_full: self.is_full || other.is_full,
        }
    }

    /// A broker's drives together: the worst state, but full only if all are.
    #[must_use]
    pub fn of_broker(drives: impl Iterator<Item = DriveState>) -> DriveState {
        drives.reduce(|a, b| DriveState { is_full: a.is_full && b.is_full, ..a.worst(b) }).unwrap_or_default()
    }

    #[must_use]
    pub fn is_slow(self) -> bool {
        self.writes >= Writes::Slow
    }

    #[must_use]
    pub fn is_stalled(self) -> bool {
        self.writes >= Writes::Stalled
    }

    /// Whether writes are stalled or a read hangs.
    #[must_use]
    pub fn is_hung(self) -> bool {
        self.is_stalled() || self.has_hung_read
    }
}

/// What a shard finds at a check of one drive.
#[derive(Clone, Copy, Debug, Default)]
pub struct DriveCheck {
    /// A commit is in flight, or waits for a direct write.
    pub is_waiting: bool,
    /// The store has found no space.
    pub is_full: bool,
    /// How long the shard itself has not run since the last check. That does not count against the drive.
    pub paused_ms: u64,
}

/// Follows one shard's writes to one drive.
#[derive(Debug, Default)]
pub struct WriteWatch {
    progress_ms: u64,
    full_until_ms: u64,
}

impl WriteWatch {
    /// A write has completed, or the first one begins.
    #[inline]
    pub fn on_progress(&mut self, now_ms: u64) {
        self.progress_ms = now_ms;
    }

    /// The current wait, if it counts as a stall.
    #[inline]
    #[must_use]
    pub fn stall_ms(&self, now_ms: u64) -> Option<Range<u64>> {
        (now_ms >= self.progress_ms + STALL_MS_MIN).then_some(self.progress_ms..now_ms)
    }

    /// Returns the drive's state as this shard sees it.
    pub fn check(&mut self, now_ms: u64, check: DriveCheck, timeouts: DriveTimeouts) -> DriveState {
        if check.is_full {
            self.full_until_ms = now_ms + FULL_HOLD_MS;
        }
        self.progress_ms =
            if check.is_waiting { now_ms.min(self.progress_ms + check.paused_ms) } else { now_ms };
        let is_reached =
            |it: &Writes| check.is_waiting && now_ms - self.progress_ms >= it.threshold_ms(timeouts);
        let writes = Writes::ALL.into_iter().rfind(is_reached).unwrap_or_default();
        DriveState { writes, has_hung_read: false, is_full: now_ms < self.full_until_ms }
    }
}

/// The start times of the reads that are at one drive, oldest first. There is at most one for each worker thread.
#[derive(Debug, Default)]
pub struct RunningReads(Vec<u64>);

impl RunningReads {
    pub fn begin(&mut self, now_ms: u64) {
        self.0.insert(self.0.partition_point(|began_ms| *began_ms <= now_ms), now_ms);
    }

    pub fn end(&mut self, began_ms: u64) {
        let at = self.0.binary_search(&began_ms).expect("a read ends once");
        self.0.remove(at);
    }

    /// From when the drive has a hung read, unless its oldest read ends first.
    #[must_use]
    pub fn hung_from_ms(&self) -> Option<u64> {
        self.0.first().map(|began_ms| began_ms + HUNG_READ_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUTS: DriveTimeouts = DriveTimeouts { replica_lag_ms: 1_000, failure_ms: 30_000 };
    const WAITING: DriveCheck = DriveCheck { is_waiting: true, is_full: false, paused_ms: 0 };

    /// The times at which the state of a drive that completes nothing changes.
    fn changes(timeouts: DriveTimeouts) -> Vec<(u64, Writes)> {
        let mut watch = WriteWatch::default();
        let mut states: Vec<_> =
            (0..40_000).map(|ms| (ms, watch.check(ms, WAITING, timeouts).writes)).collect();
        states.dedup_by_key(|(_, writes)| *writes);
        states
    }

    #[test]
    fn a_drive_that_completes_nothing_passes_every_state() {
        let expected: Vec<_> = [0, 100, 500, 1_000, 30_000].into_iter().zip(Writes::ALL).collect();
        assert_eq!(changes(TIMEOUTS), expected);
        let hasty = changes(DriveTimeouts { failure_ms: 1, ..TIMEOUTS });
        assert_eq!(hasty.last(), Some(&(1_000, Writes::TimedOut)), "appends fail only on a stalled drive");
    }

    #[test]
    fn progress_idleness_and_pauses_do_not_count_against_a_drive() {
        let mut watch = WriteWatch::default();
        assert!(watch.check(1_000, WAITING, TIMEOUTS).is_stalled());
        watch.on_progress(1_000);
        assert_eq!([1_009, 1_010].map(|ms| watch.stall_ms(ms)), [None, Some(1_000..1_010)]);
        let mut writes = |now_ms, check| watch.check(now_ms, check, TIMEOUTS).writes;
        assert_eq!(writes(1_099, WAITING), Writes::Healthy);
        assert_eq!(writes(9_000, DriveCheck::default()), Writes::Healthy);
        assert_eq!(writes(19_100, DriveCheck { paused_ms: 10_000, ..WAITING }), Writes::Late);
    }

    #[test]
    fn a_drive_stays_full_between_retries() {
        let mut watch = WriteWatch::default();
        let states = [(0, false), (5, true), (1_004, false), (1_005, false)].map(|(now_ms, is_full)| {
            watch.check(now_ms, DriveCheck { is_full, ..WAITING }, TIMEOUTS).is_full
        });
        assert_eq!(states, [false, true, true, false]);
    }

    #[test]
    fn a_broker_hangs_with_any_drive_and_is_full_only_with_all() {
        let full = DriveState { is_full: true, ..DriveState::default() };
        let hung = DriveState { has_hung_read: true, ..DriveState::default() };
        let broker = |drives: &[DriveState]| DriveState::of_broker(drives.iter().copied());
        assert_eq!(
            [broker(&[]), broker(&[full, hung]), broker(&[full, full])],
            [DriveState::default(), hung, full]
        );
        assert!(hung.is_hung() && !hung.is_stalled());
    }

    #[test]
    fn the_oldest_read_decides_whatever_completes_beside_it() {
        let mut reads = RunningReads::default();
        [20, 10, 20].into_iter().for_each(|now_ms| reads.begin(now_ms));
        let after = [20, 10, 20].map(|began_ms| {
            reads.end(began_ms);
            reads.hung_from_ms()
        });
        assert_eq!(after, [Some(10 + HUNG_READ_MS), Some(20 + HUNG_READ_MS), None]);
    }
}

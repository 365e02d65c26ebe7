//! How much time this broker loses to pauses and to stalling drives. Each heartbeat carries the summary.

use super::links::{LinkHealth, LinkMeter};
use crate::control_plane::control::{DriveSample, Sample};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

const INTERVAL_MS: u64 = 1_000;
/// A summary covers this many intervals, so it ignores a single event.
pub(crate) const INTERVALS: usize = 5;
/// Stalls count if they occur in this many intervals in a row: a single one can span two.
const SUSTAINED: usize = 3;

/// All amounts are per second. A broker is judged by a low estimate of its losses, and sets the baseline for others with
/// their mean. Otherwise the last broker to leave a shared overload would be an outlier.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Health {
    pub paused_ms: u64,
    pub paused_ms_mean: u64,
    /// The record bytes received and sent. A shard that is busy with them sees its commits complete late.
    pub traffic_bytes: u64,
    pub drives: Vec<DriveHealth>,
    pub links: LinkHealth,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct DriveHealth {
    pub directory: Uuid,
    pub stalled_ms: u64,
    /// Includes the stalls that pauses have caused.
    pub stalled_ms_mean: u64,
    pub written_bytes: u64,
    pub hangs: bool,
}

/// The growth of a counter per second, in each of the last intervals.
#[derive(Clone, Copy, Default)]
struct Rates {
    total: u64,
    recent: [u64; INTERVALS],
}

impl Rates {
    fn push(&mut self, total: u64, elapsed_ms: u64) {
        self.recent.rotate_right(1);
        self.recent[0] = total.saturating_sub(self.total).saturating_mul(1_000) / elapsed_ms;
        self.total = total;
    }

    fn mean(&self, intervals: usize) -> u64 {
        self.recent[..intervals].iter().sum::<u64>() / intervals as u64
    }

    fn median(mut self) -> u64 {
        self.recent.sort_unstable();
        self.recent[INTERVALS / 2]
    }
}

#[derive(Clone, Copy, Default)]
struct DriveMeter {
    latest: DriveSample,
    stalled: Rates,
    written: Rates,
}

#[derive(Default)]
pub(crate) struct HealthMeter {
    since_ms: u64,
    paused: Rates,
    traffic: Rates,
    drives: Vec<DriveMeter>,
    pub links: LinkMeter,
}

impl HealthMeter {
    pub fn measure(&mut self, now_ms: u64, sample: &Sample<'_>) {
        self.drives.resize(sample.drives.len(), DriveMeter::default());
        self.drives.iter_mut().zip(sample.drives).for_each(|(meter, drive)| meter.latest = *drive);
        let elapsed_ms = now_ms - self.since_ms;
        if elapsed_ms < INTERVAL_MS {
            return;
        }
        self.since_ms = now_ms;
        self.links.push(sample.links);
        self.paused.push(sample.paused_ms, elapsed_ms);
        self.traffic.push(sample.usage.received_bytes + sample.usage.sent_bytes, elapsed_ms);
        for DriveMeter { latest, stalled, written } in &mut self.drives {
            written.push(latest.written_bytes, elapsed_ms);
            stalled.push(latest.stalled_ms, elapsed_ms);
            // A hang is reported as such.
            if latest.hangs {
                stalled.recent[0] = 0;
            }
        }
    }

    pub fn summary(&self) -> Health {
        // A paused process sees its commits complete late.
        let stalled_ms =
            |it: &DriveMeter, ix: usize| it.stalled.recent[ix].saturating_sub(self.paused.recent[ix]);
        let drive = |it: &DriveMeter| DriveHealth {
            directory: it.latest.directory,
            stalled_ms: (0..SUSTAINED).map(|ix| stalled_ms(it, ix)).min().unwrap_or(0),
            stalled_ms_mean: it.stalled.mean(INTERVALS),
            written_bytes: it.written.mean(SUSTAINED),
            hangs: it.latest.hangs,
        };
        Health {
            paused_ms: self.paused.median(),
            paused_ms_mean: self.paused.mean(INTERVALS),
            traffic_bytes: self.traffic.mean(SUSTAINED),
            drives: self.drives.iter().map(drive).collect(),
            links: self.links.summary(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pause and the stall of the summary, after seconds with these.
    fn summary_after(seconds: &[(u64, u64)]) -> (u64, u64) {
        let (mut meter, mut drive, mut paused_ms) = (HealthMeter::default(), DriveSample::default(), 0);
        for (second, (paused, stalled)) in (1..).zip(seconds) {
            paused_ms += paused;
            drive.stalled_ms += stalled;
            meter.measure(second * 1_000, &Sample { paused_ms, drives: &[drive], ..Sample::default() });
        }
        (meter.summary().paused_ms, meter.summary().drives[0].stalled_ms)
    }

    #[test]
    fn a_fault_counts_from_its_third_second() {
        assert_eq!(summary_after(&[(0, 900); 2]), (0, 0));
        assert_eq!(summary_after(&[(0, 900); 3]), (0, 900));
        assert_eq!(summary_after(&[(0, 150), (0, 150), (0, 0), (0, 150), (0, 150)]), (0, 0));
    }

    #[test]
    fn a_pause_does_not_count_against_the_drive() {
        assert_eq!(summary_after(&[(200, 205); 3]), (200, 5));
    }
}

//! The load that a broker reports in its heartbeats, measured once a second.

use crate::control_plane::balance::BrokerLoad;

/// The shortest interval over which rates are measured.
const INTERVAL_MS: u64 = 1_000;

/// A broker's disk usage, and its traffic since the process started.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// The size of the data directory's file system. It can grow while the broker runs.
    pub disk_bytes: u64,
    /// The free space on it.
    pub disk_free_bytes: u64,
    /// Record bytes received from producers.
    pub received_bytes: u64,
    /// Record bytes sent to consumers and followers.
    pub sent_bytes: u64,
}

#[derive(Default)]
pub(crate) struct LoadMeter {
    since_ms: u64,
    before: Usage,
}

impl LoadMeter {
    /// Returns the load since the last measurement, or `None` if that was less than an interval ago.
    pub(crate) fn measure(&mut self, now_ms: u64, usage: Usage) -> Option<BrokerLoad> {
        let (elapsed_ms, before) = (now_ms - self.since_ms, self.before);
        if elapsed_ms < INTERVAL_MS {
            return None;
        }
        (self.since_ms, self.before) = (now_ms, usage);
        let rate = |before: u64, now: u64| now.saturating_sub(before).saturating_mul(1_000) / elapsed_ms;
        Some(BrokerLoad {
            disk_bytes: usage.disk_bytes,
            disk_free_bytes: usage.disk_free_bytes,
            received_bytes_per_s: rate(before.received_bytes, usage.received_bytes),
            sent_bytes_per_s: rate(before.sent_bytes, usage.sent_bytes),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_has_grown_is_reported_at_its_new_size() {
        let mut meter = LoadMeter::default();
        for (now_ms, disk_bytes, disk_free_bytes) in [(1_000, 1_000, 50), (2_000, 4_000, 3_050)] {
            let load =
                meter.measure(now_ms, Usage { disk_bytes, disk_free_bytes, ..Usage::default() }).unwrap();
            assert_eq!((load.disk_bytes, load.disk_free_bytes), (disk_bytes, disk_free_bytes));
        }
    }

    #[test]
    fn rates_cover_the_time_since_the_last_measurement() {
        let mut meter = LoadMeter { since_ms: 5_000, before: Usage::default() };
        let mut rates = |now_ms, received_bytes, sent_bytes| {
            let load = meter.measure(now_ms, Usage { received_bytes, sent_bytes, ..Usage::default() })?;
            Some((load.received_bytes_per_s, load.sent_bytes_per_s))
        };
        assert_eq!(rates(6_000, 3_000, 500), Some((3_000, 500)));
        assert_eq!(rates(6_999, 3_500, 500), None);
        assert_eq!(rates(8_000, 4_000, 500), Some((500, 0)));
    }
}

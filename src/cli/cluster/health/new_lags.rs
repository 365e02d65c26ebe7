//! The age of a lag that its coordinator has only just begun to watch.
//!
//! A coordinator counts an age from its first scrape. After a restart or a move, every lag is therefore young for a minute.
//! In that time the timestamps of the records decide.

use super::{HARMLESS_LAG_MAX, Survey};
use crate::group::lags_before;
use ringlog_client::kafka::Client;
use ringlog_client::output::counted;
use ringlog_platform::clock::{monotonic_ms, wall_ms};
use ringlog_server::telemetry::readings::{CONSUMER_LAG, CONSUMER_LAG_AGE, Labels, Readings, Series};

/// The first age that meets the rule.
const OLD_S: u16 = 61;
/// A coordinator that has watched a lag for this long reports it as old if it is. A scrape takes up to 2 s.
const WATCHED_MS: u64 = 65_000;
/// The time for the lookups, after which the remaining lags are reported as unchecked.
const LOOKUPS_MS: u64 = 2_000;

impl Survey {
    /// Raises the age of each large, new lag whose records are old.
    pub(super) fn date_new_lags(&mut self, client: &Client) {
        let mut client = client.for_worker().with_timeout(LOOKUPS_MS);
        let (deadline_ms, mut unknown) = (monotonic_ms() + LOOKUPS_MS, 0usize);
        for readings in self.scrapes.brokers.values_mut() {
            let new = new_lags(readings);
            for Series { labels, values } in readings.metrics.get_mut(CONSUMER_LAG_AGE).into_iter().flatten()
            {
                if !new.contains(labels) || values.iter().flatten().any(|age| *age >= f64::from(OLD_S)) {
                    continue;
                }
                // The label `index` marks a series whose names are hidden from this user.
                let names = labels.get("group").zip(labels.get("topic"));
                let names = names.filter(|_| !labels.contains_key("index") && monotonic_ms() < deadline_ms);
                let before_ms = wall_ms() - i64::from(OLD_S) * 1_000;
                match names.and_then(|(group, topic)| lags_before(&mut client, group, topic, before_ms).ok())
                {
                    Some(true) => *values = vec![Some(f64::from(OLD_S))],
                    Some(false) => {}
                    None => unknown += 1,
                }
            }
        }
        if unknown > 0 {
            self.unchecked
                .push(format!("the age of {} is not known yet", counted(unknown, "large consumer lag")));
        }
    }
}

/// The large lags that the broker has not watched for long enough.
fn new_lags(readings: &Readings) -> Vec<Labels> {
    let is_new = |series: &&Series| {
        let watched = series.values.iter().zip(&readings.ages_ms).take_while(|(lag, _)| lag.is_some());
        matches!(series.values.first(), Some(Some(lag)) if *lag > HARMLESS_LAG_MAX as f64)
            && watched.last().is_some_and(|(_, age_ms)| *age_ms < WATCHED_MS)
    };
    readings
        .metrics
        .get(CONSUMER_LAG)
        .into_iter()
        .flatten()
        .filter(is_new)
        .map(|it| it.labels.clone())
        .collect()
}

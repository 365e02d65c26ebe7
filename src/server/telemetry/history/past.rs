//! Passes the history that a broker has recorded to a client, which continues it.

use super::{BANDS, History, Interval, Track};
use crate::telemetry::sample::{Sample, SampledRequest};
use ringlog_machine::base::latency::Stage;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::VecDeque;

/// Its times are on the broker's clock.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Past {
    intervals: VecDeque<Interval>,
    /// The end of the last interval.
    last: Box<Sample>,
}

impl Past {
    /// `since_ms` of the sample that follows.
    pub(crate) fn cursor_ms(&self) -> u64 {
        self.last.uptime_ms
    }

    pub(crate) fn requests(&mut self) -> impl Iterator<Item = &mut SampledRequest> {
        self.intervals.iter_mut().flat_map(|interval| &mut interval.slowest)
    }
}

impl History {
    pub(crate) fn past(&self, broker: i32) -> Option<Past> {
        let track = self.tracks.get(&broker)?;
        Some(Past { intervals: track.intervals.clone(), last: Box::new(track.previous.clone()?) })
    }
}

impl Track {
    /// `offset_ms` converts the broker's times to the caller's.
    pub(super) fn restore(&mut self, Past { mut intervals, last }: Past, offset_ms: i64) {
        for interval in &mut intervals {
            interval.second += (offset_ms + 500).div_euclid(1_000);
            interval.cells.retain(|cell| cell.band < BANDS);
            interval.slowest.iter_mut().for_each(|sampled| sampled.request.at_ms += offset_ms);
            interval.longest_stall.iter_mut().for_each(|sampled| sampled.stall.at_ms += offset_ms);
        }
        (self.intervals, self.previous) = (intervals, Some(*last));
    }
}

/// A broker of another release can have more stages, or fewer.
pub(super) fn known_stages<'de, D: Deserializer<'de>>(from: D) -> Result<[f32; Stage::COUNT], D::Error> {
    let sums = Vec::<f32>::deserialize(from)?;
    Ok(std::array::from_fn(|stage| sums.get(stage).copied().unwrap_or_default()))
}

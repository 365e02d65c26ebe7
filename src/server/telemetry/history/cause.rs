//! The likely cause of a tail, for a client that has differences of reports instead of a history.

use super::{History, Interval, REQUESTS_KEPT, Window, cells};
use crate::telemetry::io::LatencyReport;
use crate::telemetry::sample::{BUDGET_WAITS, SampledRequest, SampledStall};
use serde_json::Value;

/// What one broker has done between two polls.
#[derive(Clone, Debug)]
pub struct Difference {
    /// Counts the polls.
    pub round: i64,
    pub duration_ms: u64,
    /// Its slowest requests are those of this time.
    pub report: LatencyReport,
}

/// The `text` and the `check` that the console shows for the p99 of an API, or null if that is fast.
/// `differences` are ordered by their rounds.
#[must_use]
pub fn likely_cause(api: &str, differences: &[Difference]) -> Value {
    let mut history = History::default();
    for difference in differences {
        let track = history.tracks.entry(difference.report.requests.node_id).or_default();
        track.intervals.push_back(interval(api, difference));
    }
    let tracks = history.tracks.iter().map(|(id, track)| (*id, track)).collect();
    let window = Window { history: &history, tracks, seconds: 0..i64::MAX };
    window.tail(0..i64::MAX).map_or(Value::Null, |tail| window.explain(&tail)["cause"].take())
}

fn interval(api: &str, Difference { round, duration_ms, report }: &Difference) -> Interval {
    let requests = report.slowest().filter(|(request, _)| request.api == api);
    let mut slowest: Vec<_> = requests
        .map(|(request, classes)| SampledRequest {
            shard: 0,
            request: request.clone(),
            background: classes.cloned().unwrap_or_default(),
        })
        .collect();
    slowest.sort_by(|a, b| b.request.total_us.total_cmp(&a.request.total_us));
    slowest.truncate(REQUESTS_KEPT);
    let longest_stall = report.requests.stalls().map(|(_, stall)| stall).max_by_key(|stall| stall.us);
    Interval {
        second: *round,
        duration_ms: (*duration_ms).max(1),
        start_wall_ms: 0,
        paused_ms: report.paused_ms.unwrap_or(0),
        cells: report.requests.merged().iter().find(|it| it.api == api).map(cells).unwrap_or_default(),
        slowest,
        longest_stall: longest_stall.map(|stall| SampledStall { shard: 0, stall: stall.clone() }),
        io: Vec::new(),
        events: Vec::from_iter(
            (report.budget_waits > 0).then(|| (BUDGET_WAITS.to_owned(), report.budget_waits)),
        ),
    }
}

//! Ten minutes of one API's latencies on every broker, second by second. It does no I/O and reads no clock.
//!
//! Consecutive [`Sample`]s of a broker are subtracted, and only histograms are merged. A second without a difference is
//! missing, which is not the same as a second without requests. Times are converted to the caller's clock, so the brokers'
//! clocks need not agree.

mod area;
mod cause;
mod heatmap;
mod past;
#[cfg(test)]
mod tests;

pub use area::Area;
pub use cause::{Difference, likely_cause};
pub use past::Past;

use super::histogram::{BUCKETS, range_of};
use super::io::ClassReport;
use super::report::{ApiReport, Counts, ticks_us};
use super::requests::{ALIKE_BUCKETS, SECONDS_KEPT_MS};
use super::sample::{Sample, SampledRequest, SampledStall};
use ringlog_machine::base::latency::{KEPT_MINUTES, Stage};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

pub const KEPT_SECONDS: i64 = KEPT_MINUTES as i64 * 60;
/// The slowest requests that are kept for each broker and second.
const REQUESTS_KEPT: usize = 4;
/// A band is a range of latencies for which a broker sums the stages.
const BANDS: usize = BUCKETS / ALIKE_BUCKETS;

#[derive(Debug, Default)]
pub struct History {
    tracks: BTreeMap<i32, Track>,
    /// The earliest second that any broker has recorded itself. A broker that lacks a later one is missing.
    recorded_from: Option<i64>,
}

/// The history of one broker.
#[derive(Debug, Default)]
struct Track {
    /// The second of the first attempt to sample it.
    first_second: i64,
    previous: Option<Sample>,
    /// Why the last attempt failed.
    error: Option<String>,
    /// In ascending order.
    intervals: VecDeque<Interval>,
}

/// The difference of two samples. It is part of DescribeLatency's wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Interval {
    /// The last whole second before the later sample arrived, since 1970.
    second: i64,
    /// More than a second if the broker responded late.
    duration_ms: u64,
    /// Its start on the broker's clock.
    start_wall_ms: i64,
    paused_ms: u64,
    cells: Vec<Cell>,
    slowest: Vec<SampledRequest>,
    longest_stall: Option<SampledStall>,
    /// The classes that were at a device.
    io: Vec<ClassReport>,
    events: Vec<(String, u64)>,
}

/// The requests in one band. There are about 15,000 for each broker, so it is compact.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Cell {
    band: usize,
    counts: [u32; ALIKE_BUCKETS],
    /// Sums, by the stage's discriminant.
    #[serde(deserialize_with = "past::known_stages")]
    stages_us: [f32; Stage::COUNT],
}

/// Any number of merged cells.
#[derive(Debug, Default)]
struct Sum {
    count: u64,
    stages_us: [f64; Stage::COUNT],
}

impl History {
    /// `since_ms` of the next query to a broker.
    pub fn cursor_ms(&self, broker: i32) -> u64 {
        let previous = self.tracks.get(&broker).and_then(|track| track.previous.as_ref());
        previous.map_or(0, |sample| sample.uptime_ms)
    }

    /// Records the result of a query, which has arrived at `now_ms`.
    pub fn record(&mut self, broker: i32, now_ms: i64, mut result: Result<Sample, String>) {
        let now = now_ms / 1_000;
        let track =
            self.tracks.entry(broker).or_insert_with(|| Track { first_second: now, ..Track::default() });
        if let Ok(sample) = &mut result
            && let Some(past) = sample.past.take()
        {
            track.restore(past, now_ms.saturating_sub(sample.wall_ms));
            let first = track.intervals.front().map(|interval| interval.second);
            self.recorded_from = self.recorded_from.into_iter().chain(first).min();
        }
        // The upper bound applies after the clock was set back.
        track.intervals.retain(|interval| (now - KEPT_SECONDS..now).contains(&interval.second));
        track.error = result.map(|sample| track.add(now_ms, sample)).err();
    }

    /// Forgets a broker that has left the cluster.
    pub fn remove(&mut self, broker: i32) {
        self.tracks.remove(&broker);
    }

    /// The last `seconds` of one broker or of all.
    pub fn window(&self, now_ms: i64, seconds: i64, broker: Option<i32>) -> Window<'_> {
        let tracks = self.tracks.iter().map(|(id, track)| (*id, track));
        let tracks: Vec<_> = tracks.filter(|(id, _)| broker.is_none_or(|broker| broker == *id)).collect();
        let now = now_ms / 1_000;
        // A sample that is still on its way must not appear as missing.
        let is_pending = tracks.iter().any(|(_, track)| track.error.is_none() && !track.ends_with(now - 1));
        let end = now - i64::from(is_pending);
        Window { history: self, tracks, seconds: end - seconds.clamp(1, KEPT_SECONDS)..end }
    }
}

/// A part of a [`History`].
pub struct Window<'a> {
    history: &'a History,
    tracks: Vec<(i32, &'a Track)>,
    seconds: Range<i64>,
}

impl<'a> Window<'a> {
    /// Each with its broker, and ordered by broker.
    fn intervals(&self, seconds: &Range<i64>) -> Vec<(i32, &'a Interval)> {
        let mut found = Vec::new();
        for &(broker, track) in &self.tracks {
            let first = track.intervals.partition_point(|interval| interval.second < seconds.start);
            let within = track.intervals.range(first..).take_while(|interval| interval.second < seconds.end);
            found.extend(within.map(|interval| (broker, interval)));
        }
        found
    }
}

impl Track {
    fn ends_with(&self, second: i64) -> bool {
        self.intervals.back().is_some_and(|interval| interval.second == second)
    }

    /// The most paused time in a second or its neighbours: a sample can fall between a pause and the requests that it delayed.
    fn paused_ms_around(&self, second: i64) -> u64 {
        let first = self.intervals.partition_point(|interval| interval.second < second - 1);
        let around = self.intervals.range(first..).take_while(|interval| interval.second <= second + 1);
        around.map(|interval| interval.paused_ms).max().unwrap_or(0)
    }

    fn add(&mut self, now_ms: i64, mut sample: Sample) {
        let second = now_ms / 1_000 - 1;
        if self.ends_with(second) {
            // The next difference includes this one.
            return;
        }
        let (slowest, stalls) = (std::mem::take(&mut sample.slowest), std::mem::take(&mut sample.stalls));
        let interval = self.previous.as_ref().and_then(|before| Interval::between(before, &sample, second));
        let offset_ms = now_ms.saturating_sub(sample.wall_ms);
        self.previous = Some(sample);
        let Some(interval) = interval else { return };
        self.intervals.push_back(interval);
        // Shards publish these up to a second after they have counted the requests.
        for mut sampled in slowest {
            let Some(interval) = self.interval_at(sampled.request.at_ms) else { continue };
            sampled.request.at_ms += offset_ms;
            let at =
                interval.slowest.partition_point(|other| other.request.total_us >= sampled.request.total_us);
            interval.slowest.insert(at, sampled);
            interval.slowest.truncate(REQUESTS_KEPT);
        }
        for mut sampled in stalls {
            let Some(interval) = self.interval_at(sampled.stall.at_ms) else { continue };
            sampled.stall.at_ms += offset_ms;
            if sampled.stall.us > interval.stall_us() {
                interval.longest_stall = Some(sampled);
            }
        }
    }

    /// The interval that contains a time on the broker's clock.
    fn interval_at(&mut self, wall_ms: i64) -> Option<&mut Interval> {
        let interval = self.intervals.iter_mut().rfind(|interval| interval.start_wall_ms < wall_ms)?;
        // The two clocks round to milliseconds independently.
        (wall_ms.abs_diff(interval.start_wall_ms) <= interval.duration_ms + 1).then_some(interval)
    }
}

impl Interval {
    /// `None` across a restart, or if the samples are too far apart to place the requests in time.
    fn between(before: &Sample, after: &Sample, second: i64) -> Option<Interval> {
        let duration_ms = after.uptime_ms.checked_sub(before.uptime_ms)?.max(1);
        if before.incarnation != after.incarnation || duration_ms > SECONDS_KEPT_MS {
            return None;
        }
        let unused = ApiReport::default();
        let api = after.apis.first().unwrap_or(&unused).since(before.apis.first().unwrap_or(&unused));
        let io = after.io.iter().zip(&before.io).map(|(after, before)| after.since(before));
        let events =
            after.events.iter().zip(before.events.values()).filter(|((_, after), before)| after > before);
        Some(Interval {
            second,
            duration_ms,
            start_wall_ms: before.wall_ms,
            paused_ms: after.paused_ms.saturating_sub(before.paused_ms),
            cells: cells(&api),
            slowest: Vec::new(),
            longest_stall: None,
            io: io.filter(ClassReport::was_at_device).collect(),
            events: events.map(|((name, after), before)| (name.clone(), after - before)).collect(),
        })
    }

    fn stall_us(&self) -> u64 {
        self.longest_stall.as_ref().map_or(0, |sampled| sampled.stall.us)
    }
}

fn cells(api: &ApiReport) -> Vec<Cell> {
    let mut cells: BTreeMap<usize, Cell> = BTreeMap::new();
    for &(bucket, count) in api.total.buckets.iter().filter(|(bucket, _)| *bucket < BUCKETS) {
        let band = bucket / ALIKE_BUCKETS;
        let cell = cells.entry(band).or_insert(Cell { band, ..Cell::default() });
        cell.counts[bucket % ALIKE_BUCKETS] = u32::try_from(count).unwrap_or(u32::MAX);
    }
    for (band, sums) in &api.alike {
        let Some(cell) = cells.get_mut(band) else { continue };
        cell.stages_us.iter_mut().zip(sums).for_each(|(us, ticks)| *us = ticks_us(*ticks) as f32);
        Stage::all()
            .filter(|stage| !stage.is_latency())
            .for_each(|stage| cell.stages_us[stage as usize] = 0.0);
    }
    cells.into_values().collect()
}

/// The merged histogram of the requests in some bands.
fn histogram(intervals: &[(i32, &Interval)], bands: &Range<usize>) -> Counts {
    let mut counts = [0u64; BUCKETS];
    for cell in
        intervals.iter().flat_map(|(_, interval)| &interval.cells).filter(|cell| bands.contains(&cell.band))
    {
        let sums = counts[cell.band * ALIKE_BUCKETS..].iter_mut();
        sums.zip(cell.counts).for_each(|(sum, count)| *sum += u64::from(count));
    }
    Counts { sum: 0, buckets: counts.into_iter().enumerate().filter(|(_, count)| *count > 0).collect() }
}

fn events<'a>(intervals: &[(i32, &'a Interval)]) -> BTreeMap<&'a str, u64> {
    let mut sums = BTreeMap::new();
    for (name, count) in intervals.iter().flat_map(|&(_, interval)| &interval.events) {
        *sums.entry(name.as_str()).or_default() += count;
    }
    sums
}

/// The lowest latency of a band. [`BANDS`] gives the end of the last one.
fn band_start_us(band: usize) -> f64 {
    ticks_us(if band < BANDS { range_of(band * ALIKE_BUCKETS).0 } else { u32::MAX }.into())
}

impl Sum {
    fn add(&mut self, cell: &Cell) {
        self.count += cell.counts.iter().copied().map(u64::from).sum::<u64>();
        self.stages_us.iter_mut().zip(cell.stages_us).for_each(|(sum, us)| *sum += f64::from(us));
    }

    fn total_us(&self) -> f64 {
        self.stages_us.iter().sum()
    }

    fn dominant_stage(&self) -> Stage {
        let us = |stage: Stage| self.stages_us[stage as usize];
        Stage::all().fold(Stage::Work, |longest, stage| if us(stage) > us(longest) { stage } else { longest })
    }
}

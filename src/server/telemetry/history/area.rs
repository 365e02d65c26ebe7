//! Explains an area of the heatmap: its stages, slowest requests, background work and likely cause.

use super::{BANDS, Cell, Interval, Sum, Window, band_start_us, events, histogram};
use crate::telemetry::histogram::{bucket_at, bucket_of};
use crate::telemetry::io::{ClassReport, SLOW_REQUEST_MS};
use crate::telemetry::requests::ALIKE_BUCKETS;
use crate::telemetry::sample::{BUDGET_WAITS, SampledRequest};
use ringlog_machine::base::latency::{Evidence, Stage, StallCause, TICK_NS};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

/// Without a selection, the page explains this many of the latest seconds.
const RECENT_SECONDS: i64 = 10;
const REQUESTS_LISTED: usize = 10;
const STALLS_LISTED: usize = 5;
/// A replica or a class of I/O is named as a cause if it occurs in this share of the slowest requests.
const COMMON_PERCENT: usize = 80;
/// Fewer requests can agree by chance.
const COMMON_REQUESTS_MIN: usize = 3;

/// Any ranges are valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Area {
    pub seconds: Range<i64>,
    pub bands: Range<usize>,
}

impl Window<'_> {
    /// The bands from p99 up in the latest seconds, or in the whole window if those had no requests.
    pub fn recent_tail(&self) -> Area {
        let recent = self.seconds.end - RECENT_SECONDS..self.seconds.end;
        let found = self.tail(recent.clone()).or_else(|| self.tail(self.seconds.clone()));
        found.unwrap_or(Area { seconds: recent, bands: 0..BANDS })
    }

    /// The bands from p99 up, if the seconds had requests.
    pub(super) fn tail(&self, seconds: Range<i64>) -> Option<Area> {
        let counts = histogram(&self.intervals(&seconds), &(0..BANDS));
        let p99 = bucket_at(counts.buckets.iter().copied(), 0.99)?;
        Some(Area { seconds, bands: p99 / ALIKE_BUCKETS..BANDS })
    }

    pub fn explain(&self, area: &Area) -> Value {
        let intervals = self.intervals(&area.seconds);
        let (mut all, mut stalled) = (Sum::default(), Sum::default());
        let mut by_broker: BTreeMap<i32, Sum> = BTreeMap::new();
        let mut paused: BTreeMap<i32, Sum> = BTreeMap::new();
        let mut by_stall_cause: BTreeMap<&str, Sum> = BTreeMap::new();
        for (broker, interval) in &intervals {
            for cell in interval.cells.iter().filter(|cell| area.bands.contains(&cell.band)) {
                all.add(cell);
                by_broker.entry(*broker).or_default().add(cell);
                if let Some(id) = self.paused_broker(*broker, interval, cell) {
                    paused.entry(id).or_default().add(cell);
                }
                if interval.stall_us() as f64 > band_start_us(cell.band) / 2.0 {
                    stalled.add(cell);
                    if let Some(cause) = interval.longest_stall.as_ref().and_then(|it| it.stall.cause()) {
                        by_stall_cause.entry(cause).or_default().add(cell);
                    }
                }
            }
        }
        let (slowest, events) = (slowest(&intervals, &area.bands), events(&intervals));
        let requests = || slowest.iter().map(|(_, sampled)| *sampled);
        let stall_cause = by_stall_cause.iter().max_by(|a, b| a.1.total_us().total_cmp(&b.1.total_us()));
        let evidence = Evidence {
            stage: all.dominant_stage(),
            paused: paused.iter().find(|(_, sum)| sum.total_us() > all.total_us() / 2.0).map(|(id, _)| *id),
            has_shard_stalls: stalled.total_us() > all.total_us() / 2.0,
            stall_cause: stall_cause.and_then(|(name, _)| StallCause::named(name)),
            has_budget_waits: events.contains_key(BUDGET_WAITS),
            background: common(requests().flat_map(|it| &it.background), slowest.len()).map(String::as_str),
            last_replica: common(requests().filter_map(|it| it.request.last_replica), slowest.len()),
        };
        let mean = |us: f64| us / all.count.max(1) as f64;
        let cause = (mean(all.total_us()) >= SLOW_REQUEST_MS as f64 * 1e3).then(|| evidence.likely_cause());
        let stages = Stage::all().map(|stage| (stage, mean(all.stages_us[stage as usize])));
        let stages = stages.filter(|(_, us)| *us > 0.0);
        let brokers = by_broker.iter().map(|(id, sum)| {
            let mean_us = sum.total_us() / sum.count.max(1) as f64;
            json!({"id": id, "count": sum.count, "mean_us": mean_us, "stage": sum.dominant_stage().name()})
        });
        json!({
            "from": area.seconds.start,
            "to": area.seconds.end,
            "low": area.bands.start.min(BANDS),
            "high": area.bands.end.min(BANDS),
            "period": period(&intervals),
            "count": all.count,
            "mean_us": mean(all.total_us()),
            "stage": (all.count > 0).then(|| evidence.stage.name()),
            "cause": cause.map(|(text, check)| json!({"text": text, "check": check})),
            "stages": stages.map(|(it, us)| json!({"name": it.name(), "what": it.what(), "us": us})).collect::<Value>(),
            "brokers": brokers.collect::<Value>(),
            "slowest": slowest.iter().map(|(broker, sampled)| with_broker(*broker, json!(sampled))).collect::<Value>(),
            "stalls": stalls(&intervals),
            "background": background(&intervals),
            "events": events,
        })
    }

    /// The broker whose pause was long enough to explain a cell's requests: their own, or a follower that they waited for.
    fn paused_broker(&self, own: i32, interval: &Interval, cell: &Cell) -> Option<i32> {
        let has_waited = cell.stages_us[Stage::Replicate as usize] > cell.stages_us.iter().sum::<f32>() / 2.0;
        let followers =
            interval.slowest.iter().filter_map(|it| it.request.last_replica.filter(|_| has_waited));
        std::iter::once(own).chain(followers).find(|id| {
            let ms = self.history.tracks.get(id).map_or(0, |track| track.paused_ms_around(interval.second));
            ms as f64 * 1e3 > band_start_us(cell.band) / 2.0
        })
    }
}

/// The figures of all requests in the intervals, whatever their latency.
fn period(intervals: &[(i32, &Interval)]) -> Value {
    // Each broker's rate is over the time in which it was sampled.
    let rates = intervals.chunk_by(|a, b| a.0 == b.0).map(|of_broker| {
        let duration_ms: u64 = of_broker.iter().map(|(_, interval)| interval.duration_ms).sum();
        histogram(of_broker, &(0..BANDS)).count() as f64 * 1e3 / duration_ms as f64
    });
    let counts = histogram(intervals, &(0..BANDS));
    let quantile = |part| (counts.count() > 0).then(|| counts.quantile_us(part));
    json!({
        "count": counts.count(),
        "per_second": rates.reduce(|a, b| a + b),
        "p50_us": quantile(0.5),
        "p99_us": quantile(0.99),
        "max_us": quantile(1.0),
    })
}

fn slowest<'a>(intervals: &[(i32, &'a Interval)], bands: &Range<usize>) -> Vec<(i32, &'a SampledRequest)> {
    let band = |us: f64| bucket_of((us * 1e3 / TICK_NS as f64).round() as u32) / ALIKE_BUCKETS;
    let all =
        intervals.iter().flat_map(|&(broker, interval)| interval.slowest.iter().map(move |it| (broker, it)));
    let mut found: Vec<_> = all.filter(|(_, it)| bands.contains(&band(it.request.total_us))).collect();
    found.sort_by(|a, b| b.1.request.total_us.total_cmp(&a.1.request.total_us));
    found.truncate(REQUESTS_LISTED);
    found
}

fn stalls(intervals: &[(i32, &Interval)]) -> Value {
    let all =
        intervals.iter().filter_map(|(broker, interval)| Some((*broker, interval.longest_stall.as_ref()?)));
    let mut found: Vec<_> = all.collect();
    found.sort_by_key(|(_, sampled)| Reverse(sampled.stall.us));
    found.iter().take(STALLS_LISTED).map(|(broker, sampled)| with_broker(*broker, json!(sampled))).collect()
}

fn with_broker(broker: i32, mut object: Value) -> Value {
    object["broker"] = broker.into();
    object
}

fn background(intervals: &[(i32, &Interval)]) -> Value {
    let mut sums: BTreeMap<&str, ClassReport> = BTreeMap::new();
    for row in intervals.iter().flat_map(|(_, interval)| &interval.io) {
        sums.entry(&row.class).or_default().add(row);
    }
    let rows = sums.iter().map(|(class, sum)| {
        json!({"class": class, "bytes": sum.bytes, "busy_us": sum.busy_ns as f64 / 1e3, "debt": sum.debt})
    });
    rows.collect()
}

/// The value that nearly all of `requests` have.
fn common<T: Ord>(values: impl Iterator<Item = T>, requests: usize) -> Option<T> {
    let mut counts: BTreeMap<T, usize> = BTreeMap::new();
    values.for_each(|value| *counts.entry(value).or_default() += 1);
    let (value, count) = counts.into_iter().max_by_key(|(_, count)| *count)?;
    (count >= COMMON_REQUESTS_MIN && count * 100 >= requests * COMMON_PERCENT).then_some(value)
}

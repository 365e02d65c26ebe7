//! The columns of the heatmap, and the choices that the page offers.

use super::{BANDS, Sum, Window, band_start_us, events, histogram};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A longer window has several seconds in a column.
const COLUMNS_MAX: i64 = 150;

impl Window<'_> {
    pub fn heatmap(&self) -> Value {
        let Range { start, end } = self.seconds;
        let step = (end - start + COLUMNS_MAX - 1) / COLUMNS_MAX;
        // Columns start at multiples of the step, so that they keep their contents as the window moves.
        let last = (end - 1) / step;
        let starts = (last + 1 - (end - start) / step..=last).map(|column| column * step);
        let columns: Vec<Value> = starts.map(|start| self.column(&(start..end.min(start + step)))).collect();
        let tracks = &self.history.tracks;
        let samples = || tracks.values().filter_map(|track| track.previous.as_ref());
        json!({
            "step": step,
            "columns": columns,
            "bands_us": (0..=BANDS).map(band_start_us).collect::<Value>(),
            "apis": samples().flat_map(|sample| &sample.api_names).collect::<BTreeSet<_>>(),
            "shards": samples().map(|sample| sample.shards).max().unwrap_or(0),
            "brokers": tracks.iter().map(|(id, track)| json!({"id": id, "error": track.error})).collect::<Value>(),
        })
    }

    fn column(&self, seconds: &Range<i64>) -> Value {
        let intervals = self.intervals(seconds);
        let mut bands: BTreeMap<usize, Sum> = BTreeMap::new();
        // The highest share of a second that each class spent at one broker's devices.
        let mut background: BTreeMap<&str, f64> = BTreeMap::new();
        let mut sampled: BTreeMap<i32, i64> = BTreeMap::new();
        for (broker, interval) in &intervals {
            *sampled.entry(*broker).or_default() += 1;
            interval.cells.iter().for_each(|cell| bands.entry(cell.band).or_default().add(cell));
            for row in &interval.io {
                let busy = background.entry(&row.class).or_default();
                *busy = busy.max(row.busy_ns as f64 / 1e6 / interval.duration_ms as f64).min(1.0);
            }
        }
        let missing = self.tracks.iter().filter(|(broker, track)| {
            let first = track.first_second.min(self.history.recorded_from.unwrap_or(i64::MAX));
            sampled.get(broker).copied().unwrap_or(0) < seconds.end - seconds.start.max(first)
        });
        let cells = bands.iter().map(|(band, sum)| json!([band, sum.count, sum.dominant_stage().name()]));
        json!({
            "second": seconds.start,
            "is_sampled": !intervals.is_empty(),
            "missing": missing.map(|(broker, _)| *broker).collect::<Value>(),
            "cells": cells.collect::<Value>(),
            "p99_us": (!bands.is_empty()).then(|| histogram(&intervals, &(0..BANDS)).quantile_us(0.99)),
            "stall_us": intervals.iter().map(|(_, interval)| interval.stall_us()).max().unwrap_or(0),
            "background": background,
            "events": events(&intervals),
        })
    }
}

//! The figures of all rounds, their file, and their medians and ratios.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::Outcome;
use super::peers::Peer;

/// The round number of the single pass.
pub const SINGLE_PASS: usize = 0;

const FILE: &str = "compare.json";

/// One measured value.
#[derive(Serialize, Deserialize)]
pub struct Figure {
    pub row: String,
    pub metric: String,
    pub peer: Peer,
    pub round: usize,
    pub value: f64,
}

/// One second of a steady load. It has no latency if it had no response.
#[derive(Serialize, Deserialize)]
pub struct Second {
    pub end_s: f64,
    pub mb_per_s: f64,
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
}

/// Everything that the tables and pictures need.
#[derive(Default, Serialize, Deserialize)]
pub struct Results {
    /// Measured seconds of a load.
    pub seconds: u64,
    /// The baseline's commit or version.
    pub baseline: Option<String>,
    pub machine: String,
    /// Every `--label` that was used.
    pub labels: BTreeSet<String>,
    /// By row and peer: all rounds, one after the other.
    pub series: BTreeMap<String, BTreeMap<Peer, Vec<Second>>>,
    /// By row: why this host could not measure all of it.
    pub skipped: BTreeMap<String, String>,
    /// The steps of the single pass that need not be repeated.
    pub completed_once: Vec<(String, Peer)>,
    pub figures: Vec<Figure>,
}

/// Selects figures: row, metric and peer.
pub type Key<'a> = (&'a str, &'a str, Peer);

/// A summary of the rounds.
#[derive(Clone, Copy)]
pub struct Spread {
    pub least: f64,
    pub median: f64,
    pub most: f64,
    pub count: usize,
}

impl Results {
    /// The saved results, or none.
    pub fn load(out: &Path) -> Outcome<Results> {
        let path = out.join(FILE);
        if !path.exists() {
            return Ok(Results::default());
        }
        serde_json::from_slice(&fs::read(&path)?)
            .map_err(|error| format!("{} has another format ({error}); move it away", path.display()).into())
    }

    /// Empty results. The previous file is kept as `compare.json.old`, in case `--add` was forgotten.
    pub fn start_over(out: &Path) -> Outcome<Results> {
        if out.join(FILE).exists() {
            fs::rename(out.join(FILE), out.join(format!("{FILE}.old")))?;
        }
        Ok(Results::default())
    }

    /// Replaces the file atomically.
    pub fn save(&self, out: &Path) -> Outcome<()> {
        let next = out.join(format!("{FILE}.next"));
        fs::write(&next, serde_json::to_vec_pretty(self)?)?;
        Ok(fs::rename(next, out.join(FILE))?)
    }

    /// Adds what a step has found.
    pub fn merge(&mut self, found: Results) {
        self.figures.extend(found.figures);
        for (row, series) in found.series {
            series.into_iter().for_each(|(peer, seconds)| self.append_series(row.clone(), peer, seconds));
        }
        self.skipped.extend(found.skipped);
    }

    pub fn append_series(&mut self, row: String, peer: Peer, seconds: Vec<Second>) {
        let all = self.series.entry(row).or_default().entry(peer).or_default();
        let start_s = all.last().map_or(0.0, |last| last.end_s);
        all.extend(seconds.into_iter().map(|second| Second { end_s: start_s + second.end_s, ..second }));
    }

    pub fn remove(&mut self, row: &str, peer: Peer) {
        self.figures.retain(|figure| figure.row != row || figure.peer != peer);
        if let Some(series) = self.series.get_mut(row) {
            series.remove(&peer);
        }
    }

    /// Pairs of row and title: as given, and then with each label.
    pub fn labelled(&self, rows: &[(&str, &str)]) -> Vec<(String, String)> {
        let labels = [None].into_iter().chain(self.labels.iter().map(|label| Some(label.as_str())));
        labels
            .flat_map(|label| {
                rows.iter().map(move |(row, title)| (with_label(row, label), with_label(title, label)))
            })
            .collect()
    }

    pub fn last_round(&self) -> usize {
        self.figures.iter().map(|figure| figure.round).max().unwrap_or(SINGLE_PASS)
    }

    /// The peers with a figure in this row.
    pub fn peers(&self, row: &str) -> Vec<Peer> {
        Peer::all()
            .filter(|peer| self.figures.iter().any(|figure| figure.row == row && figure.peer == *peer))
            .collect()
    }

    /// The metrics of a row, in the order in which they were recorded.
    pub fn metrics(&self, row: &str) -> Vec<&str> {
        let mut metrics = Vec::new();
        for figure in self.figures.iter().filter(|figure| figure.row == row) {
            if !metrics.contains(&figure.metric.as_str()) {
                metrics.push(figure.metric.as_str());
            }
        }
        metrics
    }

    pub fn spread(&self, key: Key) -> Option<Spread> {
        Spread::of(self.by_round(key).into_values().collect())
    }

    /// The ratios within each round that has both figures. Without such a round, the ratio of the medians.
    pub fn ratio(&self, numerator: Key, denominator: Key) -> Option<Spread> {
        let of_medians =
            || Spread::of(vec![self.spread(numerator)?.median / self.spread(denominator)?.median]);
        self.paired(numerator, denominator, |value, divisor| value / divisor).or_else(of_medians)
    }

    /// Combines two figures within each round that has both.
    pub fn paired(&self, first: Key, second: Key, combine: impl Fn(f64, f64) -> f64) -> Option<Spread> {
        let others = self.by_round(second);
        let pair = |(round, value)| Some(combine(value, *others.get(&round)?));
        Spread::of(self.by_round(first).into_iter().filter_map(pair).collect())
    }

    pub fn by_round(&self, (row, metric, peer): Key) -> BTreeMap<usize, f64> {
        let is_selected =
            |figure: &&Figure| figure.row == row && figure.metric == metric && figure.peer == peer;
        self.figures.iter().filter(is_selected).map(|figure| (figure.round, figure.value)).collect()
    }
}

/// NaN if there are no values.
pub fn median(values: Vec<f64>) -> f64 {
    Spread::of(values).map_or(f64::NAN, |spread| spread.median)
}

impl Spread {
    /// `None` without a finite value.
    pub fn of(mut values: Vec<f64>) -> Option<Spread> {
        values.retain(|value| value.is_finite());
        values.sort_by(f64::total_cmp);
        let (least, most, count) = (*values.first()?, *values.last()?, values.len());
        Some(Spread { least, median: (values[(count - 1) / 2] + values[count / 2]) / 2.0, most, count })
    }

    /// A table cell, with every value multiplied by `factor`.
    pub fn cell(self, factor: f64) -> String {
        let [least, median, most] = [self.least, self.median, self.most].map(|value| shown(value * factor));
        if self.count == 1 { median } else { format!("**{median}** ({least} to {most})") }
    }
}

pub fn with_label(text: &str, label: Option<&str>) -> String {
    label.map_or(text.to_owned(), |label| format!("{text} ({label})"))
}

/// Three significant digits, without an exponent.
pub fn shown(value: f64) -> String {
    match value.abs() {
        size if size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 1.0 => format!("{value:.2}"),
        0.0 => "0".to_owned(),
        _ => format!("{value:.3}"),
    }
}

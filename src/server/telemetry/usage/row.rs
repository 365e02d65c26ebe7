//! The named rows of a report, and how they are grouped, ranked and limited.

use super::amounts::{Amounts, Usage};
use crate::telemetry::report::Counts;
use ringlog_machine::base::usage::{Grouping, Labels};
use ringlog_storage::compression::Codec;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Stands for several names that have no rows or series of their own. It is not a legal topic name.
pub const OTHER: &str = "(other)";
/// Stands for the topics that the caller may not describe.
pub(super) const HIDDEN: &str = "(hidden)";
/// The most libraries that a row lists.
const SOFTWARE_MAX: usize = 3;

/// Whether a label is a name, and does not stand for several.
#[must_use]
pub fn is_named(label: Option<&str>) -> bool {
    label.is_some_and(|name| name != OTHER && name != HIDDEN)
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Row {
    pub labels: Labels,
    /// Per second.
    pub rates: Amounts,
    acks: u8,
    codecs: u8,
    pub software: BTreeSet<String>,
    produce_latency: Counts,
    other_latency: Counts,
}

impl Row {
    pub(super) fn new(labels: Labels, usage: &Usage, seconds: f64, is_produce: bool) -> Row {
        let rates = usage.amounts.scaled(1.0 / seconds);
        let mut row = Row { labels, rates, acks: usage.acks, codecs: usage.codecs, ..Row::default() };
        *(if is_produce { &mut row.produce_latency } else { &mut row.other_latency }) = usage.latency();
        row
    }

    #[must_use]
    pub fn with_rates(labels: Labels, rates: Amounts) -> Row {
        Row { labels, rates, ..Row::default() }
    }

    /// Adds everything but the labels.
    pub(super) fn add(&mut self, other: &Row) {
        self.rates.add_scaled(&other.rates, 1.0);
        self.acks |= other.acks;
        self.codecs |= other.codecs;
        self.software.extend(other.software.iter().cloned());
        while self.software.len() > SOFTWARE_MAX {
            self.software.pop_last();
        }
        self.produce_latency.add(&other.produce_latency);
        self.other_latency.add(&other.other_latency);
    }

    /// The values of `acks` in its Produce requests.
    #[must_use]
    pub fn acks(&self) -> Vec<&'static str> {
        (0..)
            .zip(["all", "0", "1"])
            .filter(|(bit, _)| self.acks & (1 << bit) != 0)
            .map(|(_, it)| it)
            .collect()
    }

    #[must_use]
    pub fn codecs(&self) -> Vec<&'static str> {
        Codec::ALL.into_iter().filter(|it| self.codecs & (1 << *it as u8) != 0).map(Codec::name).collect()
    }

    /// A quantile of its Produce requests, or of all its requests if it has none of those.
    #[must_use]
    pub fn latency_us(&self, quantile: f64) -> Option<f64> {
        let counts = [&self.produce_latency, &self.other_latency].into_iter().find(|it| it.count() > 0)?;
        Some(counts.quantile_us(quantile))
    }
}

pub(super) fn matches(labels: &Labels, filter: &Labels) -> bool {
    fn accepts<T: PartialEq>(wanted: &Option<T>, label: &Option<T>) -> bool {
        wanted.is_none() || wanted == label
    }
    accepts(&filter.user, &labels.user)
        && accepts(&filter.client, &labels.client)
        && accepts(&filter.connection, &labels.connection)
        && accepts(&filter.topic, &labels.topic)
        && accepts(&filter.partition, &labels.partition)
}

/// The labels that a grouping keeps.
pub(super) fn project(labels: &Labels, by: Grouping) -> Labels {
    let (Labels { user, client, connection, topic, partition }, none) = (labels.clone(), Labels::default());
    match by {
        Grouping::User => Labels { user, ..none },
        Grouping::Client => Labels { user, client, ..none },
        Grouping::Connection => Labels { user, client, connection, ..none },
        Grouping::Topic => Labels { topic, ..none },
        Grouping::Partition => Labels { topic, partition, ..none },
    }
}

/// Sums up the rows for which `labels` returns the same.
pub(super) fn group<'a>(rows: impl Iterator<Item = &'a Row>, labels: impl Fn(&Labels) -> Labels) -> Vec<Row> {
    let mut groups: BTreeMap<Labels, Row> = BTreeMap::new();
    rows.for_each(|row| groups.entry(labels(&row.labels)).or_default().add(row));
    groups.into_iter().map(|(labels, row)| Row { labels, ..row }).collect()
}

/// Keeps the names that `labels` has in common with `other`.
fn keep_common(labels: &mut Labels, other: &Labels) {
    let Labels { user, client, connection, topic, partition } = labels;
    for (name, other) in
        [(user, &other.user), (client, &other.client), (connection, &other.connection), (topic, &other.topic)]
    {
        if name != other && name.as_deref() != Some(OTHER) {
            *name = Some(OTHER.to_owned());
        }
    }
    *partition = None;
}

/// Orders rows by their cost, and sums up those beyond `rows_max`.
pub(super) fn rank(mut rows: Vec<Row>, total: &Amounts, rows_max: usize) -> Vec<Row> {
    let by_cost = |a: &Row, b: &Row| b.rates.cost(total).total_cmp(&a.rates.cost(total));
    rows.sort_by(by_cost);
    // A single row needs no sum.
    if rows.len() <= rows_max + 1 {
        return rows;
    }
    let mut rest = Row { labels: rows[rows_max].labels.clone(), ..Row::default() };
    for row in rows.drain(rows_max..) {
        keep_common(&mut rest.labels, &row.labels);
        rest.add(&row);
    }
    if let Some(at) = rows.iter().position(|row| row.labels == rest.labels) {
        rest.add(&rows.remove(at));
    }
    rows.push(rest);
    rows
}

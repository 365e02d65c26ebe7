//! The usage of a user or a topic since the process started, and its metrics.

use super::amounts::{Amounts, Usage};
use crate::telemetry::latency::{self, BOUNDS_US};
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use ringlog_machine::base::latency::TICK_NS;
use std::fmt;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Totals {
    amounts: Amounts,
    /// The latencies of Produce requests, by [`BOUNDS_US`].
    buckets: [u64; BOUNDS_US.len() + 1],
    ticks: u64,
}

impl Totals {
    pub(super) fn of(usage: &Usage, is_produce: bool) -> Totals {
        let mut totals = Totals { amounts: usage.amounts, ..Totals::default() };
        if is_produce {
            let counts = usage.latency();
            latency::add_to_buckets(&mut totals.buckets, &BOUNDS_US, TICK_NS, counts.buckets.into_iter());
            totals.ticks = counts.sum;
        }
        totals
    }

    pub fn add(&mut self, other: &Totals) {
        self.amounts.add_scaled(&other.amounts, 1.0);
        self.buckets.iter_mut().zip(other.buckets).for_each(|(sum, count)| *sum += count);
        self.ticks += other.ticks;
    }

    pub fn since(&self, earlier: &Totals) -> Totals {
        let amounts = self.amounts.without(&earlier.amounts);
        let buckets = std::array::from_fn(|at| self.buckets[at].saturating_sub(earlier.buckets[at]));
        Totals { amounts, buckets, ticks: self.ticks.saturating_sub(earlier.ticks) }
    }
}

/// Writes the metrics whose names start with `label`, except for the amounts in `omitted`.
pub(crate) fn encode_totals(
    encoder: &mut DescriptorEncoder<'_>,
    label: &str,
    series: &[(&str, Totals)],
    omitted: &[&str],
) -> fmt::Result {
    let series = || series.iter().filter(|(_, totals)| *totals != Totals::default());
    for (name, help, value) in Amounts::FIELDS.iter().filter(|(name, ..)| !omitted.contains(name)) {
        let name = format!("{label}_{name}");
        let mut family = encoder.encode_descriptor(&name, help, None, MetricType::Counter)?;
        for (owner, totals) in series() {
            let (labels, value) = ([(label, *owner)], value(&totals.amounts));
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&value, None)?;
        }
    }
    let (name, help) =
        (format!("{label}_produce_seconds"), "Latency of Produce requests, as in request_seconds.");
    let mut family = encoder.encode_descriptor(&name, help, None, MetricType::Histogram)?;
    for (owner, totals) in series().filter(|(_, totals)| totals.amounts.produce_requests > 0.0) {
        let labels = [(label, *owner)];
        let seconds = totals.ticks as f64 * TICK_NS as f64 / 1e9;
        latency::encode_buckets(family.encode_family(&labels)?, &BOUNDS_US, &totals.buckets, seconds)?;
    }
    Ok(())
}

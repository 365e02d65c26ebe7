//! What is counted for each row. A new amount is one line of the table here, and becomes a metric and a key of `top --json`.

use crate::telemetry::histogram::bucket_of;
use crate::telemetry::report::{ApiReport, Counts};
use crate::telemetry::requests::ALIKE_BUCKETS;
use ringlog_machine::base::latency::{Stage, Trace};
use serde::{Deserialize, Serialize};

/// A request costs at least as much as this many bytes do. It is the block that the smallest commit writes.
pub(super) const REQUEST_BYTES: f64 = ringlog_storage::disk::BLOCK as f64;

/// The name, the description and the value of an amount.
pub type Field = (&'static str, &'static str, fn(&Amounts) -> f64);

macro_rules! amounts {
    ($($name:ident: $help:literal,)*) => {
        /// Totals, or rates per second.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(default)]
        pub struct Amounts {
            $(#[doc = $help] pub $name: f64,)*
        }

        impl Amounts {
            pub const FIELDS: &[Field] = &[$((stringify!($name), $help, |amounts| amounts.$name),)*];

            /// Adds `factor` times the amounts of `other`.
            pub fn add_scaled(&mut self, other: &Amounts, factor: f64) {
                $(self.$name += factor * other.$name;)*
            }

            /// No amount falls below zero.
            pub(super) fn without(&self, other: &Amounts) -> Amounts {
                Amounts { $($name: (self.$name - other.$name).max(0.0),)* }
            }
        }
    };
}

amounts! {
    requests: "Requests of all APIs.",
    errors: "Requests with an error in their response.",
    produce_requests: "Produce requests.",
    produce_batches: "Record batches that this broker has accepted.",
    produce_records: "Records that this broker has accepted.",
    produce_bytes: "Bytes of record batches that this broker has accepted.",
    fetch_records: "Records sent to consumers. Long runs of batches are estimated.",
    fetch_bytes: "Bytes of record batches sent to consumers.",
    cross_rack_bytes: "Bytes of record batches sent to consumers that name another rack.",
    drive_bytes: "Estimated work of the drives: bytes produced, a block for each Produce request, and bytes read from files.",
    shard_seconds: "Time that shards have spent on reading, handling and answering requests.",
    throttled_seconds: "Time for which quotas have throttled connections.",
}

impl Amounts {
    #[must_use]
    pub fn scaled(&self, factor: f64) -> Amounts {
        let mut scaled = Amounts::default();
        scaled.add_scaled(self, factor);
        scaled
    }

    /// The shares of the shards' time and of the drives' work in `total`.
    #[must_use]
    pub fn shares(&self, total: &Amounts) -> [f64; 2] {
        [(self.shard_seconds, total.shard_seconds), (self.drive_bytes, total.drive_bytes)]
            .map(|(part, whole)| if whole > 0.0 { part / whole } else { 0.0 })
    }

    /// What rows are ranked by.
    pub(super) fn cost(&self, total: &Amounts) -> f64 {
        self.shares(total).iter().sum()
    }

    /// The size of a row before the totals are known. A shard handles about a byte in a nanosecond.
    pub(super) fn weight(&self) -> f64 {
        REQUEST_BYTES * self.requests + self.produce_bytes + self.fetch_bytes + 1e9 * self.shard_seconds
    }
}

/// Everything that is counted for one row of a ledger.
#[derive(Clone, Debug, Default)]
pub(super) struct Usage {
    pub amounts: Amounts,
    /// A bit for each value of `acks` plus one.
    pub acks: u8,
    /// A bit for each codec id.
    pub codecs: u8,
    /// In ascending order.
    bands: Vec<Band>,
    /// The band that was used last. Requests that share a commit have the same.
    last: usize,
}

/// The requests whose latencies lie in [`ALIKE_BUCKETS`] adjacent buckets.
#[derive(Clone, Copy, Debug, Default)]
struct Band {
    index: usize,
    counts: [u32; ALIKE_BUCKETS],
    /// In ticks, by the stage's discriminant.
    stages: [u64; Stage::COUNT],
}

impl Usage {
    #[inline]
    fn band(&mut self, index: usize) -> &mut Band {
        if self.bands.get(self.last).is_none_or(|band| band.index != index) {
            self.last = self.find_or_insert(index);
        }
        &mut self.bands[self.last]
    }

    fn find_or_insert(&mut self, index: usize) -> usize {
        self.bands.binary_search_by_key(&index, |band| band.index).unwrap_or_else(|at| {
            // Most rows have one band.
            self.bands.reserve_exact(usize::from(self.bands.is_empty()));
            self.bands.insert(at, Band { index, ..Band::default() });
            at
        })
    }

    #[inline]
    pub fn record_latency(&mut self, trace: &Trace, count: u64) {
        let bucket = bucket_of(trace.total());
        let band = self.band(bucket / ALIKE_BUCKETS);
        band.counts[bucket % ALIKE_BUCKETS] += count as u32;
        band.stages
            .iter_mut()
            .zip(trace.all_spent())
            .for_each(|(sum, ticks)| *sum += u64::from(*ticks) * count);
    }

    pub fn add(&mut self, other: &Usage) {
        self.amounts.add_scaled(&other.amounts, 1.0);
        self.acks |= other.acks;
        self.codecs |= other.codecs;
        for other in &other.bands {
            let band = self.band(other.index);
            band.counts
                .iter_mut()
                .zip(other.counts)
                .for_each(|(sum, count)| *sum = sum.saturating_add(count));
            band.stages.iter_mut().zip(other.stages).for_each(|(sum, ticks)| *sum += ticks);
        }
    }

    fn ticks_in(&self, stage: Stage) -> u64 {
        self.bands.iter().map(|band| band.stages[stage as usize]).sum()
    }

    pub fn latency(&self) -> Counts {
        let buckets = self.bands.iter().flat_map(|band| (band.index * ALIKE_BUCKETS..).zip(band.counts));
        Counts {
            sum: Stage::all().filter(|stage| stage.is_latency()).map(|stage| self.ticks_in(stage)).sum(),
            buckets: buckets.filter(|(_, count)| *count > 0).map(|(at, count)| (at, count.into())).collect(),
        }
    }

    /// Its stages have sums, but no histograms.
    pub fn api_report(&self, api: &str) -> ApiReport {
        let stages = Stage::all().map(|stage| (stage, self.ticks_in(stage))).filter(|(_, sum)| *sum > 0);
        ApiReport {
            api: api.to_owned(),
            total: self.latency(),
            stages: stages
                .map(|(it, sum)| (it.name().to_owned(), Counts { sum, buckets: Vec::new() }))
                .collect(),
            alike: self.bands.iter().map(|band| (band.index, band.stages.to_vec())).collect(),
        }
    }
}

//! The metrics of transactions.
//!
//! A coordinator knows when each of its transactions began. A hanging one has no coordinator, and the timestamps of its
//! records are the client's choice, so its age counts from the first scrape that saw it in a partition.

use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use ringlog_machine::coordinators::transaction::TransactionCoordinator;
use ringlog_storage::PartitionKey;
use std::collections::HashMap;
use std::fmt;

/// One shard's transactions.
#[derive(Debug, Default)]
pub(crate) struct TransactionSample {
    ids: u64,
    open: u64,
    oldest_ms: u64,
    /// The led partitions with an undecided transaction, each with the first offset of its oldest.
    pub undecided: Vec<(PartitionKey, i64)>,
}

impl TransactionSample {
    pub fn add(&mut self, coordinator: &TransactionCoordinator, wall_ms: i64) {
        let Ok(ids) = coordinator.list() else { return };
        self.ids += ids.len() as u64;
        for transaction in coordinator.open() {
            // An abort without partitions has the start time of the transaction before it.
            if !transaction.partitions.is_empty() {
                self.open += 1;
                self.oldest_ms =
                    self.oldest_ms.max(u64::try_from(wall_ms - transaction.start_ms).unwrap_or(0));
            }
        }
    }
}

/// When each partition's oldest undecided transaction was first seen, in ms of the monotonic clock.
#[derive(Default)]
pub(crate) struct TransactionSeries(HashMap<(PartitionKey, i64), u64>);

impl TransactionSeries {
    pub fn encode(
        &mut self,
        encoder: &mut DescriptorEncoder<'_>,
        samples: &[&TransactionSample],
        now_ms: u64,
    ) -> fmt::Result {
        let (ids, open) = samples.iter().fold((0, 0), |(ids, open), it| (ids + it.ids, open + it.open));
        let oldest = self.oldest_ms(samples, now_ms) / 1_000;
        for (name, value, help) in [
            ("transactional_ids", ids, "Transactional ids that this broker coordinates."),
            ("transactions_open", open, "Open transactions that this broker coordinates."),
            (
                "transaction_max_age_seconds",
                oldest,
                "Age of the oldest open transaction that this broker coordinates or leads a partition of.",
            ),
        ] {
            encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)?;
        }
        Ok(())
    }

    fn oldest_ms(&mut self, samples: &[&TransactionSample], now_ms: u64) -> u64 {
        let undecided = samples.iter().flat_map(|sample| &sample.undecided);
        self.0 = undecided.map(|key| (*key, self.0.get(key).copied().unwrap_or(now_ms))).collect();
        let ages = self.0.values().map(|seen_ms| now_ms.saturating_sub(*seen_ms));
        ages.chain(samples.iter().map(|sample| sample.oldest_ms)).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_without_a_coordinator_ages_from_its_first_scrape() {
        let (mut series, key) =
            (TransactionSeries::default(), PartitionKey { topic: uuid::Uuid::nil(), partition: 0 });
        let ages =
            [(100, 5, 0), (400, 5, 0), (500, 9, 0), (600, 9, 150)].map(|(now_ms, offset, oldest_ms)| {
                let sample =
                    TransactionSample { undecided: vec![(key, offset)], oldest_ms, ..Default::default() };
                series.oldest_ms(&[&sample], now_ms)
            });
        assert_eq!(ages, [0, 300, 0, 150]);
    }
}

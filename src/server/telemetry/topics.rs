//! Traffic and size per topic, with a limit on the number of topics that get series of their own.

use super::usage::{OTHER, Totals, encode_totals};
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use ringlog_machine::data_plane::replica::TopicTraffic;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use uuid::Uuid;

/// A topic's traffic since the process started, and its current size.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct TopicUsage {
    produce_bytes: u64,
    produce_records: u64,
    fetch_bytes: u64,
    size_bytes: u64,
    /// What its clients have cost.
    pub clients: Totals,
}

impl TopicUsage {
    /// The current totals of one shard, with the size of the topic's replicas there.
    pub(crate) fn new(traffic: &TopicTraffic, size_bytes: u64) -> TopicUsage {
        TopicUsage {
            produce_bytes: traffic.produced_bytes.get(),
            produce_records: traffic.produced_records.get(),
            fetch_bytes: traffic.fetched_bytes.get(),
            size_bytes,
            clients: Totals::default(),
        }
    }

    pub(crate) fn add(&mut self, other: &TopicUsage) {
        self.produce_bytes += other.produce_bytes;
        self.produce_records += other.produce_records;
        self.fetch_bytes += other.fetch_bytes;
        self.size_bytes += other.size_bytes;
        self.clients.add(&other.clients);
    }

    /// The traffic since `earlier`, and the current size.
    fn since(&self, earlier: &TopicUsage) -> TopicUsage {
        TopicUsage {
            produce_bytes: self.produce_bytes.saturating_sub(earlier.produce_bytes),
            produce_records: self.produce_records.saturating_sub(earlier.produce_records),
            fetch_bytes: self.fetch_bytes.saturating_sub(earlier.fetch_bytes),
            size_bytes: self.size_bytes,
            clients: self.clients.since(&earlier.clients),
        }
    }
}

#[derive(Debug)]
struct Topic {
    name: Arc<str>,
    usage: TopicUsage,
    has_series: bool,
}

/// Decides which topics get series of their own.
///
/// A topic keeps its series until it is deleted, and free places go to the largest topics. The counters of [`OTHER`] grow
/// by increments, so they do not fall when one of its topics is deleted or gets its own series.
#[derive(Debug, Default)]
pub(crate) struct TopicSeries {
    topics: HashMap<Uuid, Topic>,
    /// Present from the first overflow on.
    other: Option<TopicUsage>,
}

impl TopicSeries {
    /// Replaces all topics with `current`, of which at most `limit` get series.
    pub(crate) fn update(&mut self, mut current: Vec<(Uuid, Arc<str>, TopicUsage)>, limit: usize) {
        let previous = std::mem::take(&mut self.topics);
        let had_series = |id: &Uuid| previous.get(id).is_some_and(|topic| topic.has_series);
        current.sort_by_cached_key(|(id, name, usage)| {
            (!had_series(id), Reverse(usage.size_bytes), Arc::clone(name))
        });
        if let Some(other) = &mut self.other {
            other.size_bytes = 0;
        }
        for (rank, (id, name, usage)) in current.into_iter().enumerate() {
            let has_series = rank < limit;
            if !has_series {
                let earlier = previous.get(&id).map(|topic| topic.usage).unwrap_or_default();
                self.other.get_or_insert_default().add(&usage.since(&earlier));
            }
            self.topics.insert(id, Topic { name, usage, has_series });
        }
    }

    /// The number of topics that are summed up as [`OTHER`].
    pub(crate) fn overflow(&self) -> usize {
        self.topics.values().filter(|topic| !topic.has_series).count()
    }

    fn series(&self) -> Vec<(&str, TopicUsage)> {
        let named = self.topics.values().filter(|topic| topic.has_series);
        let mut series: Vec<_> = named.map(|topic| (&*topic.name, topic.usage)).collect();
        series.sort_unstable_by_key(|(name, _)| *name);
        series.extend(self.other.map(|usage| (OTHER, usage)));
        series
    }

    pub(crate) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        type Counter = (&'static str, &'static str, fn(&TopicUsage) -> u64);
        let counters: [Counter; 3] = [
            ("topic_produce_bytes", "Bytes of record batches appended as the leader.", |u| u.produce_bytes),
            ("topic_produce_records", "Records appended as the leader.", |u| u.produce_records),
            ("topic_fetch_bytes", "Bytes of record batches sent to consumers.", |u| u.fetch_bytes),
        ];
        let series = self.series();
        for (name, help, value) in counters {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (topic, usage) in &series {
                let labels = [("topic", *topic)];
                family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&value(usage), None)?;
            }
        }
        let help = "Size of the topic's replicas on this broker.";
        let mut family = encoder.encode_descriptor("topic_size_bytes", help, None, MetricType::Gauge)?;
        for (topic, usage) in &series {
            family.encode_family(&[("topic", *topic)])?.encode_gauge(&usage.size_bytes)?;
        }
        // The counters above also have the records that no client has sent, such as dead letters.
        let clients: Vec<_> = series.iter().map(|(topic, usage)| (*topic, usage.clients)).collect();
        encode_totals(encoder, "topic", &clients, &["produce_bytes", "produce_records", "fetch_bytes"])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Updates with (name, bytes produced, size) and returns the series in the same form.
    fn update(series: &mut TopicSeries, topics: &[(&str, u64, u64)]) -> Vec<(String, u64, u64)> {
        let topic = |&(name, produce_bytes, size_bytes): &(&str, u64, u64)| {
            let usage = TopicUsage { produce_bytes, size_bytes, ..TopicUsage::default() };
            (Uuid::from_u128(name.as_bytes()[0].into()), Arc::from(name), usage)
        };
        series.update(topics.iter().map(topic).collect(), 1);
        let all = series.series().into_iter();
        all.map(|(name, usage)| (name.to_owned(), usage.produce_bytes, usage.size_bytes)).collect()
    }

    #[test]
    fn series_are_stable_and_overflow_counters_never_fall() {
        let mut series = TopicSeries::default();
        let expected = |name: &str, produced, size, other: (u64, u64)| {
            [(name.to_owned(), produced, size), (OTHER.to_owned(), other.0, other.1)]
        };
        let all = update(&mut series, &[("a", 1, 1), ("b", 20, 20), ("c", 3, 3)]);
        assert_eq!((all, series.overflow()), (expected("b", 20, 20, (4, 4)).to_vec(), 2));
        let all = update(&mut series, &[("a", 101, 90), ("b", 20, 20), ("c", 3, 3)]);
        assert_eq!(all, expected("b", 20, 20, (104, 93)), "b keeps its series although a is larger");
        let all = update(&mut series, &[("a", 101, 90), ("c", 5, 5)]);
        assert_eq!(all, expected("a", 101, 90, (106, 5)), "a takes the place of the deleted topic");
        let all = update(&mut series, &[("a", 101, 90)]);
        assert_eq!((all, series.overflow()), (expected("a", 101, 90, (106, 0)).to_vec(), 0));
    }
}

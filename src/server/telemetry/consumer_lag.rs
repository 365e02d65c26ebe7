//! Consumer lag per group and topic, computed from committed offsets and the offset ranges of partitions.
//!
//! A partition's lag is its high watermark minus the committed offset. A group that has committed for some partitions of
//! a topic lags by all retained records of the other partitions. A share group's lag is its unfinished records in the
//! partitions that it has started to read.

use super::lag_age::LagAges;
use super::usage::OTHER;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use ringlog_storage::PartitionKey;
use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use uuid::Uuid;

/// Longest group id that is used as a label value unchanged. Kafka allows 32,767 bytes.
const GROUP_LABEL_BYTES_MAX: usize = 255;

/// The offsets that consumers can read in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OffsetRange {
    pub(crate) log_start: i64,
    pub(crate) high_watermark: i64,
}

/// The offset ranges of several partitions.
pub(crate) type Ranges = HashMap<PartitionKey, OffsetRange>;

impl OffsetRange {
    fn records_from(self, offset: i64) -> i128 {
        (i128::from(self.high_watermark) - i128::from(offset)).max(0)
    }

    fn retained(self) -> i128 {
        self.records_from(self.log_start)
    }
}

/// A group's committed offsets in one topic.
#[derive(Debug)]
pub(crate) struct Commits {
    pub(crate) group: Arc<str>,
    pub(crate) topic: Uuid,
    /// Partition index and offset, each partition at most once. For a share group, the offset is its start offset plus the
    /// finished records above that.
    pub(crate) offsets: Vec<(i32, i64)>,
    pub(crate) is_share: bool,
}

/// A topic that groups consume.
#[derive(Debug)]
pub(crate) struct ConsumedTopic {
    name: Arc<str>,
    /// By partition index; `None` if unknown.
    ranges: Vec<Option<OffsetRange>>,
    /// Records in all known partitions; `None` if no partition is known.
    retained: Option<i128>,
}

impl ConsumedTopic {
    pub(crate) fn new(name: Arc<str>, ranges: Vec<Option<OffsetRange>>) -> ConsumedTopic {
        let retained = ranges.iter().flatten().map(|range| range.retained()).reduce(|a, b| a + b);
        ConsumedTopic { name, ranges, retained }
    }

    /// The lag over the known partitions. It costs one step per commit, however many partitions the topic has.
    fn lag(&self, offsets: &[(i32, i64)]) -> Option<i128> {
        let corrections =
            self.known(offsets).map(|(range, offset)| range.records_from(offset) - range.retained());
        Some(self.retained? + corrections.sum::<i128>())
    }

    /// A share group starts at the end by default, so partitions without an offset do not count.
    fn share_lag(&self, offsets: &[(i32, i64)]) -> Option<i128> {
        self.known(offsets).map(|(range, offset)| range.records_from(offset)).reduce(|a, b| a + b)
    }

    fn known(&self, offsets: &[(i32, i64)]) -> impl Iterator<Item = (OffsetRange, i64)> {
        // Clients commit -1 for "no offset".
        let valid = offsets.iter().filter(|(_, offset)| *offset >= 0);
        valid.filter_map(|&(index, offset)| Some((self.range(index)?, offset)))
    }

    pub(super) fn range(&self, partition: i32) -> Option<OffsetRange> {
        *self.ranges.get(usize::try_from(partition).ok()?)?
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Lag {
    records: i128,
    /// Of the oldest record.
    age_ms: u64,
}

impl Lag {
    fn merge(self, other: Lag) -> Lag {
        Lag { records: self.records + other.records, age_ms: self.age_ms.max(other.age_ms) }
    }
}

/// The lag series of one scrape.
#[derive(Debug)]
pub(crate) struct ConsumerLags<'a> {
    /// Group label, topic and lag.
    series: Vec<(Cow<'a, str>, &'a str, Lag)>,
    overflow: usize,
    unknown_partitions: usize,
}

impl<'a> ConsumerLags<'a> {
    /// The `limit` largest lags get series of their own, and the rest is summed up as [`OTHER`].
    pub(crate) fn new(
        commits: impl Iterator<Item = &'a Commits>,
        topics: &'a HashMap<Uuid, ConsumedTopic>,
        ages: &LagAges,
        limit: usize,
    ) -> ConsumerLags<'a> {
        // Keyed by label, because a duplicate series would make Prometheus reject the scrape.
        let mut lags: BTreeMap<(Cow<'a, str>, &'a str), Lag> = BTreeMap::new();
        for commits in commits {
            let Some(topic) = topics.get(&commits.topic) else { continue };
            let lag = if commits.is_share {
                topic.share_lag(&commits.offsets)
            } else {
                topic.lag(&commits.offsets)
            };
            let Some(records) = lag else { continue };
            let total = lags.entry((name_label(&commits.group), &*topic.name)).or_default();
            *total = total.merge(Lag { records, age_ms: ages.age_ms(commits) });
        }
        let mut series: Vec<_> = lags.into_iter().map(|((group, topic), lag)| (group, topic, lag)).collect();
        series.sort_by_key(|(_, _, lag)| Reverse(lag.records));
        let overflow = series.len().saturating_sub(limit);
        if overflow > 0 {
            let sum = series.drain(limit..).map(|(_, _, lag)| lag).fold(Lag::default(), Lag::merge);
            series.push((Cow::Borrowed(OTHER), OTHER, sum));
        }
        let ranges = topics.values().flat_map(|topic| &topic.ranges);
        ConsumerLags { series, overflow, unknown_partitions: ranges.filter(|range| range.is_none()).count() }
    }

    /// The number of group and topic pairs that are summed up as [`OTHER`].
    pub(crate) fn overflow(&self) -> usize {
        self.overflow
    }

    pub(crate) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help =
            "Records behind the group's committed offsets, for the groups that this broker coordinates.";
        let mut family = encoder.encode_descriptor("consumer_lag_records", help, None, MetricType::Gauge)?;
        for (group, topic, lag) in &self.series {
            let labels = [("group", &**group), ("topic", *topic)];
            family.encode_family(&labels)?.encode_gauge(&i64::try_from(lag.records).unwrap_or(i64::MAX))?;
        }
        let help =
            "A lower bound on how long the oldest record behind the group's committed offsets has waited.";
        let mut family = encoder.encode_descriptor("consumer_lag_seconds", help, None, MetricType::Gauge)?;
        for (group, topic, lag) in &self.series {
            let labels = [("group", &**group), ("topic", *topic)];
            family.encode_family(&labels)?.encode_gauge(&(lag.age_ms / 1_000))?;
        }
        let help = "Partitions that consumer lag leaves out because their high watermark is unavailable.";
        encoder
            .encode_descriptor("consumer_lag_unknown_partitions", help, None, MetricType::Gauge)?
            .encode_gauge(&self.unknown_partitions)
    }
}

/// A group id or a user as a label value. The encoder escapes quotes, backslashes and newlines, but the format has no escape for other
/// control characters. Those are replaced, a long id is truncated, and a checksum keeps such labels distinct.
pub(crate) fn name_label(id: &str) -> Cow<'_, str> {
    let has_no_escape = |c: char| c.is_control() && c != '\n';
    if id.len() <= GROUP_LABEL_BYTES_MAX && !id.contains(has_no_escape) {
        return Cow::Borrowed(id);
    }
    let prefix = id[..id.floor_char_boundary(GROUP_LABEL_BYTES_MAX)].replace(has_no_escape, "?");
    Cow::Owned(format!("{prefix}#{:08x}", crc32fast::hash(id.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(ranges: &[Option<(i64, i64)>]) -> ConsumedTopic {
        let range = |(log_start, high_watermark)| OffsetRange { log_start, high_watermark };
        ConsumedTopic::new(Arc::from("t"), ranges.iter().map(|known| known.map(range)).collect())
    }

    #[test]
    fn lag_is_summed_over_the_known_partitions() {
        let known = topic(&[Some((0, 10)), Some((100, 600)), None]);
        assert_eq!(known.lag(&[(0, 4), (1, 600)]), Some(6));
        assert_eq!(known.lag(&[(0, 10)]), Some(500), "a partition without a commit counts in full");
        assert_eq!(known.lag(&[(0, 10), (1, -1)]), Some(500), "-1 is no commit");
        assert_eq!(known.lag(&[(0, i64::MAX), (1, 599)]), Some(1), "lag is never negative");
        assert_eq!(known.lag(&[(0, 10), (1, 50)]), Some(550), "as in Kafka, deleted records count");
        assert_eq!(known.lag(&[(0, 10), (1, 600), (2, 0), (3, 0)]), Some(0));
        assert_eq!(topic(&[None]).lag(&[(0, 4)]), None, "unknown is not zero");
    }

    #[test]
    fn a_share_group_lags_only_where_it_has_a_start_offset() {
        let known = topic(&[Some((0, 10)), Some((100, 600)), None]);
        assert_eq!(known.share_lag(&[(0, 4), (1, -1), (2, 0)]), Some(6));
        assert_eq!(known.share_lag(&[(1, -1), (2, 0)]), None);
    }

    #[test]
    fn the_largest_lags_get_series() {
        let topics = HashMap::from([(Uuid::nil(), topic(&[Some((0, 10)), None]))]);
        let commits = [("a", 9), ("b", 0), ("c", 7)].map(|(group, offset)| Commits {
            group: Arc::from(group),
            topic: Uuid::nil(),
            offsets: vec![(0, offset)],
            is_share: false,
        });
        let mut ages = LagAges::default();
        [0, 5].into_iter().for_each(|now_ms| ages.update(now_ms, commits.iter(), &topics));
        let (lags, lag) =
            (ConsumerLags::new(commits.iter(), &topics, &ages, 1), |records| Lag { records, age_ms: 5 });
        assert_eq!(lags.series, [(Cow::from("b"), "t", lag(10)), (Cow::from(OTHER), OTHER, lag(4))]);
        assert_eq!((lags.overflow, lags.unknown_partitions), (2, 1));
        assert_eq!(ConsumerLags::new(commits.iter(), &topics, &ages, 3).series.len(), 3);
    }

    #[test]
    fn group_labels_are_short_printable_and_distinct() {
        assert_eq!(name_label("a \"b\"\n\\ü"), "a \"b\"\n\\ü");
        assert!(name_label("a\x1b[2J\r\0").starts_with("a?[2J??#"));
        assert_ne!(name_label("a\r"), name_label("a\t"));
        let long = "ü".repeat(10_000);
        assert!(name_label(&long).len() <= GROUP_LABEL_BYTES_MAX + 9);
        assert_ne!(name_label(&long), name_label(&format!("{long}x")));
    }
}

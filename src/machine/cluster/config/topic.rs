//! The types of a topic's parsed settings.

use super::TopicConfig;
use super::layers::{Layers, Settings, TopicLayers};
use super::option::split_list;
use super::table::Value;

/// What happens to old records (`cleanup.policy`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Segments are dropped by time and size.
    pub delete: bool,
    /// The latest record of each key is kept; records need keys.
    pub compact: bool,
}

/// How batches are stored (`compression.type` with the level of its codec).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// As the producer sent them.
    Producer,
    /// Not compressed.
    Uncompressed,
    /// gzip with this level; none for the codec's default.
    Gzip(Option<u32>),
    /// snappy.
    Snappy,
    /// lz4 with this level.
    Lz4(i32),
    /// zstd with this level.
    Zstd(i32),
}

/// Whose time a record carries (`message.timestamp.type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer's.
    CreateTime,
    /// The broker's, when it appends.
    LogAppendTime,
}

/// When a record is acknowledged (`ringlog.durability`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Once it is synced to the disk.
    Commit,
    /// From memory; synced within `flush_ms`.
    Async,
    /// Once all replicas have it, and all but one have synced it.
    Quorum,
}

impl Durability {
    pub const SETTING: &str = "ringlog.durability";

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Durability::Commit => "commit",
            Durability::Async => "async",
            Durability::Quorum => "quorum",
        }
    }

    /// What a topic or its broker sets, if anything.
    pub(crate) fn explicit(topic: &Settings, broker: Layers<'_>) -> Option<Durability> {
        let layers = TopicLayers { topic, broker };
        layers.set(Durability::SETTING).map(|_| TopicConfig::durability(layers))
    }
}

/// When the key index is built (`ringlog.search.index`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexMode {
    Off,
    /// By searches for a key.
    OnDemand,
    /// Also in the background, on every replica.
    Always,
}

impl TopicConfig {
    /// Resolves a topic's own settings over those of its broker.
    #[must_use]
    pub fn resolve(topic: &Settings, broker: Layers<'_>) -> TopicConfig {
        TopicConfig::from_layers(TopicLayers { topic, broker })
    }
}

/// How many in-sync replicas `acks=all` needs, for a partition with this many: what its topic sets, or else the cluster, but no
/// more than there are. Without a setting that is 2 for three and more, else 1.
///
/// The leader acknowledges by it, and the controller knows by it who has all that was acknowledged: what is set for one broker
/// alone does not count.
#[must_use]
pub fn min_insync(topic: &Settings, cluster: &Settings, replicas: usize) -> usize {
    let set = TopicLayers { topic, broker: Layers::agreed(cluster) }.set("min.insync.replicas");
    let number = set.map(|value| value.parse().expect("the value passed its check"));
    number.unwrap_or(default_min_insync(replicas)).min(replicas)
}

/// The racks that should lead a topic: those that it sets, or else those of the cluster.
pub(crate) fn leader_racks<'a>(topic: &'a Settings, cluster: &'a Settings) -> impl Iterator<Item = &'a str> {
    split_list(
        TopicLayers { topic, broker: Layers::agreed(cluster) }.set("ringlog.leader.racks").unwrap_or(""),
    )
}

/// `min.insync.replicas` where nothing sets it.
pub(super) fn default_min_insync(replicas: usize) -> usize {
    if replicas >= 3 { 2 } else { 1 }
}

pub(super) fn durability(value: Value<TopicLayers<'_>>) -> Durability {
    match value.text().unwrap_or_default() {
        "async" => Durability::Async,
        "quorum" => Durability::Quorum,
        _ => Durability::Commit,
    }
}

pub(super) fn index_mode(value: Value<TopicLayers<'_>>) -> IndexMode {
    match value.text().unwrap_or_default() {
        "off" => IndexMode::Off,
        "always" => IndexMode::Always,
        _ => IndexMode::OnDemand,
    }
}

pub(super) fn compression(value: Value<TopicLayers<'_>>) -> Compression {
    match value.text().unwrap_or_default() {
        "uncompressed" => Compression::Uncompressed,
        "gzip" => Compression::Gzip(u32::try_from(TopicConfig::gzip_level(value.layers)).ok()),
        "snappy" => Compression::Snappy,
        "lz4" => Compression::Lz4(TopicConfig::lz4_level(value.layers)),
        "zstd" => Compression::Zstd(TopicConfig::zstd_level(value.layers)),
        _ => Compression::Producer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(topic: &[(&str, &str)], cluster: &[(&str, &str)], file: &[(&str, &str)]) -> TopicConfig {
        let settings = |pairs: &[(&str, &str)]| -> Settings {
            pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
        };
        let (cluster, file, none) = (settings(cluster), settings(file), Settings::new());
        TopicConfig::resolve(&settings(topic), Layers { broker: &none, cluster: &cluster, file: &file })
    }

    #[test]
    fn defaults_are_kafkas() {
        let config = resolve(&[], &[], &[]);
        let week = 7 * 24 * 3600 * 1000;
        assert_eq!(config.cleanup_policy, CleanupPolicy { delete: true, compact: false });
        assert_eq!(config.compression, Compression::Producer);
        assert_eq!((config.retention_ms, config.retention_bytes), (Some(week), None));
        assert_eq!((config.segment_bytes, config.segment_ms), (1 << 30, week));
        assert_eq!((config.max_message_bytes, config.index_interval_bytes), (1_048_588, 4096));
        assert_eq!((config.timestamp_before_max_ms, config.timestamp_after_max_ms), (i64::MAX, 3_600_000));
        assert_eq!((config.durability, config.flush_ms), (Durability::Commit, None));
    }

    #[test]
    fn the_topic_wins_over_the_cluster_over_the_file() {
        let file =
            [("log.retention.hours", "1"), ("log.segment.bytes", "2000000"), ("compression.type", "lz4")];
        let cluster = [("log.retention.ms", "5000")];
        let config = resolve(&[], &cluster, &file);
        assert_eq!(config.retention_ms, Some(5000));
        assert_eq!(config.segment_bytes, 2_000_000);
        assert_eq!(config.compression, Compression::Lz4(9));
        let config = resolve(&[("retention.ms", "-1"), ("compression.type", "gzip")], &cluster, &file);
        assert_eq!(config.retention_ms, None);
        assert_eq!(config.compression, Compression::Gzip(None));
    }

    #[test]
    fn min_insync_without_a_setting_follows_the_factor() {
        let set = |value: &str| Settings::from([("min.insync.replicas".to_owned(), value.to_owned())]);
        let none = Settings::new();
        assert_eq!([1, 2, 3, 5].map(|replicas| min_insync(&none, &none, replicas)), [1, 1, 2, 2]);
        assert_eq!(min_insync(&none, &set("1"), 3), 1, "a setting counts even where it equals the default");
        assert_eq!([1, 2, 3, 5].map(|replicas| min_insync(&set("3"), &set("1"), replicas)), [1, 2, 3, 3]);
    }

    #[test]
    fn a_topic_may_be_compacted_and_deleted_or_keep_everything() {
        let policy = |text| resolve(&[("cleanup.policy", text)], &[], &[]).cleanup_policy;
        assert_eq!(policy("compact, delete"), CleanupPolicy { delete: true, compact: true });
        assert_eq!(policy(""), CleanupPolicy { delete: false, compact: false });
    }

    #[test]
    fn negative_hours_mean_no_limit() {
        assert_eq!(resolve(&[], &[], &[("log.retention.hours", "-1")]).retention_ms, None);
    }
}

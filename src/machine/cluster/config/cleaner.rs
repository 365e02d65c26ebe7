//! The settings of log compaction: the cleaner's, and those of a compacted topic.

use super::option::Kind::{Boolean, Double, Int, Long};
use super::option::OptionDef;
use super::option::Unit::{Bytes, Milliseconds};
use super::table::{Value, settings};
use super::{BrokerConfig, Layers, TopicConfig};

/// Unless it is set, the key maps use at most this fraction of the memory total.
const MEMORY_TOTAL_PART: u64 = 16;

settings! {
    /// The cleaner's broker settings. Those with Kafka's names have its types and bounds.
    pub const CLEANER_OPTIONS;
    struct CleanerSettings {}
    fn resolve(Layers<'_>);

    OptionDef::new("log.cleaner.backoff.ms", Long, "15000", "How often an idle cleaner looks for logs to compact.")
        .unit(Milliseconds).at_least(0).dynamic()
        => backoff_ms: u64,
    OptionDef::new("log.cleaner.dedupe.buffer.size", Long, "134217728",
        "Memory for the key maps of all passes together, at 16 bytes per key. More keys take more passes. Unless it is \
         set, it is at most a sixteenth of the memory total.")
        .unit(Bytes).dynamic()
        => dedupe_bytes: usize = dedupe_bytes,
    OptionDef::new("log.cleaner.enable", Boolean, "true", "False stops compaction on this broker, like 0 threads.")
        => is_enabled: bool,
    OptionDef::new("log.cleaner.io.buffer.load.factor", Double, "0.9",
        "The part of a key map that may fill. Values are limited to the range from 0.1 to 0.95.")
        .dynamic()
        => load_factor: f64,
    OptionDef::new("log.cleaner.io.buffer.size", Int, "524288",
        "A pass reads this much at a time while producers write, and four times this otherwise. At most 4 MiB count.")
        .unit(Bytes).at_least(0).dynamic()
        => buffer_bytes: usize,
    OptionDef::new("log.cleaner.io.max.bytes.per.second", Double, "1.7976931348623157E308",
        "Limit on the reads and writes of all passes of a broker together. The cleaner also yields to producers by \
         itself.")
        .dynamic()
        => bytes_per_s: f64,
    OptionDef::new("log.cleaner.threads", Int, "1",
        "How many passes a broker runs at a time, at most one per shard. 0 stops compaction.")
        .at_least(0).dynamic()
        => threads: usize,
    OptionDef::new("ringlog.cleaner.replica.wait.ms", Long, "600000",
        "How long a leader keeps expired tombstones for an unreachable replica. One that returns later copies the \
         partition again.")
        .unit(Milliseconds).at_least(0)
        => replica_wait_ms: u64,
}

fn dedupe_bytes(value: Value<Layers<'_>>) -> usize {
    let total = BrokerConfig::memory_total_bytes(value.layers).filter(|_| !value.is_set());
    value.limit().unwrap_or(0).min(total.map_or(u64::MAX, |total| total / MEMORY_TOTAL_PART)) as usize
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CleanerConfig {
    pub backoff_ms: u64,
    /// Of the whole broker.
    pub passes_max: usize,
    /// Of one pass.
    pub map_bytes: usize,
    pub map_load_factor: f64,
    pub piece_bytes: usize,
    pub bytes_per_s: f64,
    pub replica_wait_ms: u64,
}

impl CleanerConfig {
    pub fn resolve(layers: Layers<'_>, shards: usize) -> CleanerConfig {
        let settings = CleanerSettings::resolve(layers);
        let positive = |value: f64| (value > 0.0).then_some(value);
        let passes_max = if settings.is_enabled { settings.threads.min(shards) } else { 0 };
        CleanerConfig {
            backoff_ms: settings.backoff_ms,
            passes_max,
            map_bytes: settings.dedupe_bytes / passes_max.max(1),
            map_load_factor: positive(settings.load_factor).unwrap_or(0.0).clamp(0.1, 0.95),
            piece_bytes: settings.buffer_bytes.min(4 << 20) / 2,
            bytes_per_s: positive(settings.bytes_per_s).unwrap_or(f64::MAX).min(1e15),
            replica_wait_ms: settings.replica_wait_ms,
        }
    }
}

/// The settings of a topic with `cleanup.policy=compact`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CompactionConfig {
    pub min_dirty_ratio: f64,
    pub min_lag_ms: i64,
    pub max_lag_ms: i64,
    pub delete_retention_ms: i64,
}

impl From<&TopicConfig> for CompactionConfig {
    fn from(config: &TopicConfig) -> CompactionConfig {
        CompactionConfig {
            min_dirty_ratio: config.min_dirty_ratio,
            min_lag_ms: config.min_compaction_lag_ms,
            max_lag_ms: config.max_compaction_lag_ms,
            delete_retention_ms: config.delete_retention_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::config::Settings;
    use crate::cluster::metadata::Image;

    #[test]
    fn a_disabled_cleaner_runs_no_pass() {
        for (enable, passes_max) in [("true", 1), ("false", 0)] {
            let file = Settings::from([("log.cleaner.enable".to_owned(), enable.to_owned())]);
            assert_eq!(CleanerConfig::resolve(Image::default().layers(1, &file), 2).passes_max, passes_max);
        }
    }
}

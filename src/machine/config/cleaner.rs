//! The settings of log compaction: the cleaner's, and those of a compacted topic.

use super::layers::{Layers, Settings, TopicLayers};
use super::option::Kind::{Boolean, Double, Int, Long};
use super::option::OptionDef;
use super::option::Unit::{Bytes, Milliseconds};

const DEDUPE_BUFFER: &str = "log.cleaner.dedupe.buffer.size";
/// Unless it is set, the key maps use at most this fraction of the memory total.
const MEMORY_TOTAL_PART: usize = 16;

/// The cleaner's broker settings. Those with Kafka's names have its types and bounds.
#[doc(hidden)]
pub const CLEANER_OPTIONS: &[OptionDef] = &[
    OptionDef::new("log.cleaner.backoff.ms", Long, "15000", "How often an idle cleaner looks for logs to compact.")
        .unit(Milliseconds).at_least(0).dynamic(),
    OptionDef::new(DEDUPE_BUFFER, Long, "134217728",
        "Memory for the key maps of all passes together, at 16 bytes per key. More keys take more passes. Unless it is \
         set, it is at most a sixteenth of the memory total.").unit(Bytes).dynamic(),
    OptionDef::new("log.cleaner.enable", Boolean, "true", "False stops compaction on this broker, like 0 threads."),
    OptionDef::new("log.cleaner.io.buffer.load.factor", Double, "0.9",
        "The part of a key map that may fill. Values are limited to the range from 0.1 to 0.95.").dynamic(),
    OptionDef::new("log.cleaner.io.buffer.size", Int, "524288",
        "A pass reads half of this at a time while producers write, and four times this otherwise. At most 4 MiB count.")
        .unit(Bytes).at_least(0).dynamic(),
    OptionDef::new("log.cleaner.io.max.bytes.per.second", Double, "1.7976931348623157E308",
        "Limit on the reads and writes of all passes of a broker together. The cleaner also yields to producers by itself.").dynamic(),
    OptionDef::new("log.cleaner.threads", Int, "1",
        "How many passes a broker runs at a time, at most one per shard. 0 stops compaction.").at_least(0).dynamic(),
    OptionDef::new("ringlog.cleaner.replica.wait.ms", Long, "600000",
        "How long a leader keeps expired tombstones for an unreachable replica. One that returns later copies the \
         partition again.").unit(Milliseconds).at_least(0),
];

fn double(text: &str) -> f64 {
    text.parse().expect("the value passed its check")
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[doc(hidden)]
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
        let number = |name| usize::try_from(layers.number(name)).unwrap_or(0);
        let positive = |name| layers.text(name).map(double).filter(|value| *value > 0.0);
        let memory_bytes = match number("ringlog.memory.total.bytes") {
            total @ 1.. if !layers.is_set(DEDUPE_BUFFER) => {
                number(DEDUPE_BUFFER).min(total / MEMORY_TOTAL_PART)
            }
            _ => number(DEDUPE_BUFFER),
        };
        let passes_max =
            if layers.boolean("log.cleaner.enable") { number("log.cleaner.threads").min(shards) } else { 0 };
        CleanerConfig {
            backoff_ms: number("log.cleaner.backoff.ms") as u64,
            passes_max,
            map_bytes: memory_bytes / passes_max.max(1),
            map_load_factor: positive("log.cleaner.io.buffer.load.factor").unwrap_or(0.0).clamp(0.1, 0.95),
            piece_bytes: number("log.cleaner.io.buffer.size").min(4 << 20) / 2,
            bytes_per_s: positive("log.cleaner.io.max.bytes.per.second").unwrap_or(f64::MAX).min(1e15),
            replica_wait_ms: number("ringlog.cleaner.replica.wait.ms") as u64,
        }
    }
}

/// The settings of a topic with `cleanup.policy=compact`.
#[derive(Clone, Copy, Debug, PartialEq)]
#[doc(hidden)]
pub struct CompactionConfig {
    pub min_dirty_ratio: f64,
    pub min_lag_ms: i64,
    pub max_lag_ms: i64,
    pub delete_retention_ms: i64,
}

impl CompactionConfig {
    pub fn resolve(topic: &Settings, broker: Layers<'_>) -> CompactionConfig {
        let layers = TopicLayers { topic, broker };
        CompactionConfig {
            min_dirty_ratio: double(layers.word("min.cleanable.dirty.ratio")),
            min_lag_ms: layers.number("min.compaction.lag.ms"),
            max_lag_ms: layers.number("max.compaction.lag.ms"),
            delete_retention_ms: layers.number("delete.retention.ms"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::Image;

    #[test]
    fn a_disabled_cleaner_runs_no_pass() {
        for (enable, passes_max) in [("true", 1), ("false", 0)] {
            let file = Settings::from([("log.cleaner.enable".to_owned(), enable.to_owned())]);
            assert_eq!(CleanerConfig::resolve(Image::default().layers(1, &file), 2).passes_max, passes_max);
        }
    }
}

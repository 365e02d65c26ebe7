//! The sizes and traffic of partitions, from the brokers' reports. They are not stored.

use super::shards::ShardId;
use crate::cluster::config::BalanceConfig;
use crate::cluster::metadata::Image;
use crate::cluster::metadata::balancing::PartitionId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The time over which the rate of a copy is averaged.
const COPY_WINDOW_MS: u64 = 3_000;

/// A broker's disk usage and traffic, as its heartbeats report them. Unknown values are zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerLoad {
    /// The size of the file system that holds its records.
    pub disk_bytes: u64,
    /// The free space on it.
    pub disk_free_bytes: u64,
    /// Record bytes received from producers.
    pub received_bytes_per_s: u64,
    /// Record bytes sent to consumers and followers.
    pub sent_bytes_per_s: u64,
}

impl BrokerLoad {
    /// Whether less than a tenth of the disk is free.
    #[must_use]
    pub fn is_crowded(&self) -> bool {
        self.disk_free_bytes < self.disk_bytes / 10
    }
}

/// The state of a replica that leads, or is being added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSample {
    /// The topic's id.
    pub topic: Uuid,
    /// The partition's index.
    pub partition: i32,
    /// The size of the log.
    pub bytes: u64,
    /// The log start offset.
    pub start_offset: i64,
    /// The log end offset.
    pub end_offset: i64,
}

impl LogSample {
    /// Stands for a data directory.
    const DIRECTORY: i32 = -1;
    /// Stands for a shard.
    const SHARD: i32 = -2;

    /// The CPU time of a shard's thread since it started.
    #[must_use]
    pub fn of_shard(shard: usize, cpu_ms: u64) -> LogSample {
        LogSample {
            topic: Uuid::nil(),
            partition: LogSample::SHARD,
            bytes: cpu_ms,
            start_offset: shard as i64,
            end_offset: 0,
        }
    }

    /// The bytes of a directory's file system that are used, but not by logs.
    #[must_use]
    pub fn of_other_files(directory: Uuid, bytes: u64) -> LogSample {
        LogSample { topic: directory, partition: LogSample::DIRECTORY, bytes, start_offset: 0, end_offset: 0 }
    }
}

/// A log's size, and the moving average of the bytes that are appended to it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogLoad {
    pub bytes: u64,
    pub bytes_per_s: u64,
    /// The time and the end offset of the last sample.
    last: Option<(u64, i64)>,
    /// The time that the average covers.
    covered_ms: u64,
}

impl LogLoad {
    fn update(&mut self, now_ms: u64, sample: &LogSample, window_ms: u64) {
        self.bytes = sample.bytes;
        let (then_ms, end_offset) = *self.last.get_or_insert((now_ms, sample.end_offset));
        if now_ms == then_ms {
            return;
        }
        // Offsets, unlike sizes, are not affected by retention or by a change of the leader.
        let records = sample.end_offset.saturating_sub(sample.start_offset).max(1) as f64;
        let appended =
            sample.end_offset.saturating_sub(end_offset).max(0) as f64 * sample.bytes as f64 / records;
        let (elapsed_ms, covered_ms) = (now_ms - then_ms, self.covered_ms.min(window_ms));
        self.covered_ms = covered_ms + elapsed_ms;
        let earlier = self.bytes_per_s as f64 * covered_ms as f64;
        self.bytes_per_s = ((earlier + appended * 1e3) / self.covered_ms as f64) as u64;
        self.last = Some((now_ms, sample.end_offset));
    }
}

/// A shard's last sample, and its CPU usage since the one before.
#[derive(Clone, Copy, Debug)]
struct ShardCpu {
    at_ms: u64,
    cpu_ms: u64,
    percent: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Loads {
    /// By topic and partition index, as the leaders report them.
    leaders: BTreeMap<Uuid, Vec<LogLoad>>,
    /// The replicas that are being added.
    copies: BTreeMap<(PartitionId, i32), LogLoad>,
    /// See [`LogSample::of_other_files`].
    pub other_bytes: BTreeMap<Uuid, u64>,
    shards: BTreeMap<ShardId, ShardCpu>,
}

impl Loads {
    pub fn on_report(
        &mut self,
        now_ms: u64,
        image: &Image,
        from: i32,
        samples: &[LogSample],
        window_ms: u64,
    ) {
        // Deleted topics are forgotten in bulk, because there may be very many topics.
        if self.leaders.len() > 2 * image.topic_count() {
            self.leaders.retain(|topic, _| image.topic(*topic).is_some());
        }
        for sample in samples {
            if sample.partition == LogSample::SHARD {
                let (shard, cpu_ms) = ((from, sample.start_offset as usize), sample.bytes);
                let percent = self.shards.get(&shard).and_then(|last| {
                    cpu_ms.checked_sub(last.cpu_ms)?.saturating_mul(100).checked_div(now_ms - last.at_ms)
                });
                self.shards.insert(shard, ShardCpu { at_ms: now_ms, cpu_ms, percent });
            }
            if sample.partition == LogSample::DIRECTORY && image.directory(from, sample.topic).is_some() {
                self.other_bytes.insert(sample.topic, sample.bytes);
            }
            let Some(partition) = image.partition(sample.topic, sample.partition) else { continue };
            if partition.leader == Some(from) {
                let (loads, index) =
                    (self.leaders.entry(sample.topic).or_default(), sample.partition as usize);
                loads.resize(loads.len().max(index + 1), LogLoad::default());
                loads[index].update(now_ms, sample, window_ms);
            } else if partition.adding.contains(&from) {
                let copy = self.copies.entry(((sample.topic, sample.partition), from)).or_default();
                copy.update(now_ms, sample, COPY_WINDOW_MS);
            }
        }
    }

    pub fn cpu_percent(&self, shard: ShardId) -> Option<u64> {
        self.shards.get(&shard)?.percent
    }

    pub fn busy_shards(&self, config: &BalanceConfig) -> impl Iterator<Item = ShardId> {
        let is_busy =
            |cpu: &ShardCpu| cpu.percent.is_some_and(|percent| percent.min(100) > config.shard_cpu_percent);
        self.shards.iter().filter(move |(_, cpu)| is_busy(cpu)).map(|(shard, _)| *shard)
    }

    pub fn forget_cpu(&mut self) {
        self.shards.clear();
    }

    pub fn forget_ended_copies(&mut self, image: &Image) {
        self.copies.retain(|((topic, index), node), _| {
            image.partition(*topic, *index).is_some_and(|partition| partition.adding.contains(node))
        });
    }

    /// The loads of a topic's partitions, as far as they are known.
    pub fn of_topic(&self, topic: Uuid) -> &[LogLoad] {
        self.leaders.get(&topic).map_or(&[], Vec::as_slice)
    }

    pub fn of(&self, (topic, index): PartitionId) -> LogLoad {
        self.of_topic(topic).get(index as usize).copied().unwrap_or_default()
    }

    /// What a new replica has copied so far, and how fast.
    pub fn copy(&self, id: PartitionId, node: i32) -> LogLoad {
        self.copies.get(&(id, node)).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_follows_offsets_while_retention_keeps_the_size() {
        let mut load = LogLoad::default();
        let mut end_offset = 1_000;
        let mut run = |from_s: u64, to_s: u64, records_per_s: i64| {
            for second in from_s..to_s {
                end_offset += records_per_s;
                let (topic, start_offset) = (Uuid::nil(), end_offset - 1_000);
                let sample = LogSample { topic, partition: 0, bytes: 100_000, start_offset, end_offset };
                load.update(second * 1_000, &sample, 10_000);
            }
            load.bytes_per_s
        };
        assert_eq!(run(0, 3, 50), 5_000);
        assert!(run(3, 100, 0) < 50);
    }
}

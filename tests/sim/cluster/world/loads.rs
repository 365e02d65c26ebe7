//! The sizes, traffic and disks that the brokers of an elastic cluster report. Simulated logs are far too small for the
//! balancer's thresholds, so each partition has a modelled size and rate. Both are constant, as under retention.

use super::World;
use crate::cluster::broker::Replica;
use crate::rng::Rng;
use ringlog_machine::control_plane::balance::LogSample;
use ringlog_machine::control_plane::control::Usage;
use ringlog_storage::PartitionKey;

/// The size of every disk. No partition takes more than 5 % of it.
const DISK_BYTES: u64 = 40 << 30;
const RECORD_BYTES: u64 = 1_000;

pub(super) fn percent_of_disk(percent: u64) -> u64 {
    DISK_BYTES * percent / 100
}

/// A partition's size, and the bytes that it gets each second.
pub(super) fn modelled(key: &PartitionKey) -> (u64, u64) {
    let mut rng = Rng::new(key.topic.as_u64_pair().0 ^ key.partition as u64);
    (rng.pick(&[8, 50, 300, 1_000, 2_000]) << 20, rng.pick(&[0, 100_000, 1_000_000, 5_000_000]))
}

impl World {
    /// The modelled size of a replica. A new one has the share that it has copied of the real log.
    fn replica_bytes(&self, at: usize, replica: Replica<'_>) -> u64 {
        let (key, id) = (replica.partition.key, at as i32);
        let (bytes, _) = modelled(&key);
        match self.image.partition(key.topic, key.partition) {
            Some(record) if record.adding.contains(&id) && !record.isr.contains(&id) => {
                let end = record.leader.map_or(0, |leader| self.nodes[leader as usize].end(&key));
                bytes * replica.end() as u64 / end.max(replica.end()).max(1) as u64
            }
            Some(record) if record.replicas.contains(&id) || replica.end() > 0 => bytes,
            _ => 0,
        }
    }

    pub(super) fn log_samples(&self, at: usize, only_moving: bool) -> Vec<LogSample> {
        let sample = |replica: Replica<'_>| {
            let key = replica.partition.key;
            let record = replica.shard.manager().image().partition(key.topic, key.partition)?;
            let is_reported = replica.partition.is_leader || record.adding.contains(&(at as i32));
            let (bytes, (_, bytes_per_s)) = (self.replica_bytes(at, replica), modelled(&key));
            let start_offset = (bytes_per_s * self.now_us / 1_000_000 / RECORD_BYTES) as i64;
            let end_offset = start_offset + (bytes / RECORD_BYTES) as i64;
            let sample =
                LogSample { topic: key.topic, partition: key.partition, bytes, start_offset, end_offset };
            (is_reported && (record.is_reassigning() || !only_moving)).then_some(sample)
        };
        self.nodes[at].replicas().filter_map(sample).collect()
    }

    fn log_bytes(&self, at: usize) -> u64 {
        self.nodes[at].replicas().map(|replica| self.replica_bytes(at, replica)).sum()
    }

    /// As of the last survey.
    pub(super) fn used_bytes(&self, at: usize) -> u64 {
        let Usage { disk_bytes, disk_free_bytes, .. } = self.nodes[at].control.usage;
        disk_bytes - disk_free_bytes
    }

    /// Adds or deletes other files, so that a disk is this full if its logs allow that.
    pub(super) fn fill_disk(&mut self, at: usize, percent: u64) {
        self.log(|| format!("the disk of broker {at} is {percent} % full"));
        self.nodes[at].filler_bytes = percent_of_disk(percent).saturating_sub(self.log_bytes(at));
    }

    pub(super) fn measure_disks(&mut self) {
        for at in 0..self.nodes.len() {
            if self.nodes[at].shards().is_empty() {
                continue;
            }
            let disk_free_bytes = DISK_BYTES.saturating_sub(self.nodes[at].filler_bytes + self.log_bytes(at));
            let (node, is_full) = (&mut self.nodes[at], disk_free_bytes == 0);
            node.control.usage = Usage { disk_bytes: DISK_BYTES, disk_free_bytes, ..Usage::default() };
            let was_full = node.drives[0].is_low.replace(is_full);
            self.elastic.counts.add("brokers with a full disk", u64::from(is_full && !was_full));
        }
    }
}

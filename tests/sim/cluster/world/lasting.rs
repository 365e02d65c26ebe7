//! One thing goes wrong for good. Nobody waits for it longer than it takes to be noticed.

use super::World;
use super::wires::pair;
use crate::disk::Survives;
use ringlog_machine::cluster::metadata::Partition;
use ringlog_storage::PartitionKey;

/// Until every partition does what it is asked for again: a session or a lag time, and what was under way then.
const NOTICED_US: u64 = 5_000_000;
const LINK_CUT: &str = "links that stayed cut";
const LINK_SILENT: &str = "connections that went silent";
/// Between two attempts.
const AGAIN_US: u64 = 250_000;

impl World {
    /// All was well until now.
    pub(super) fn go_on_without_one(&mut self) {
        let image = std::sync::Arc::clone(&self.image);
        let record = |key: &PartitionKey| image.partition(key.topic, key.partition).expect("it is there");
        let mut keys = self.keys.clone();
        keys.retain(|key| {
            let topic = image.topic(key.topic).expect("it is there");
            !self.is_internal(key) && image.min_insync(topic, record(key)) < record(key).replicas.len()
        });
        if keys.is_empty() {
            return;
        }
        // Nobody writes to one of them, which would tell its leader more: its records are deleted.
        let quiet = keys.swap_remove(self.rng.index(keys.len()));
        let end = self.nodes[record(&quiet).leader.expect("all is well") as usize].end(&quiet);
        let written = |world: &World, key: &PartitionKey| world.history.acknowledged(key).len();
        let before: Vec<(PartitionKey, usize)> = keys.iter().map(|key| (*key, written(self, key))).collect();
        let what = self.fail_for_good(record(keys.first().unwrap_or(&quiet)));
        let until_us = self.now_us + NOTICED_US;
        loop {
            let waits = before.iter().filter(|(key, known)| written(self, key) == *known);
            let waits: Vec<PartitionKey> = waits.map(|(key, _)| *key).collect();
            // Who is only cut off from the leader is in service, and waited for.
            let is_emptied = [LINK_CUT, LINK_SILENT].contains(&what) || self.is_emptied(quiet, end);
            if waits.is_empty() && is_emptied {
                return;
            }
            let key = waits.first().unwrap_or(&quiet);
            let (ail, s) = (self.ail(key), NOTICED_US / 1_000_000);
            assert!(self.now_us < until_us, "{key} does nothing, {s} s after {what} alone: {ail:?}");
            waits.into_iter().for_each(|key| self.write_later(key, 0));
            self.until(AGAIN_US, |_| false);
        }
    }

    /// Something of a partition fails. Returns what.
    fn fail_for_good(&mut self, record: &Partition) -> &'static str {
        let leader = record.leader.expect("all is well") as usize;
        let others = record.replicas.iter().map(|id| *id as usize).filter(|at| *at != leader);
        let other = self.rng.pick(&others.collect::<Vec<_>>());
        let what = match self.rng.below(4) {
            0 => {
                self.cut.insert(pair(leader, other));
                LINK_CUT
            }
            1 => {
                self.silence(leader, other);
                LINK_SILENT
            }
            2 => {
                self.slow_down(leader, u64::MAX);
                "disks that went on hanging"
            }
            _ => {
                self.crash(leader, Survives::Written);
                "brokers that stayed away"
            }
        };
        self.counts.note(what);
        self.log(|| format!("{what}: broker {leader}"));
        what
    }

    /// Deletes what a partition has up to an offset. Returns whether its leader says that this is done.
    fn is_emptied(&mut self, key: PartitionKey, end: i64) -> bool {
        let Some(id) = self.leader(&key) else { return false };
        let low = self.shard(id).replica(&key).expect("the leader has it").low_watermark();
        if low < end {
            self.delete_records(id, key, i64::MAX);
        }
        low >= end
    }
}

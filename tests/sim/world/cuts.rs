//! What a replica does to a log besides appending: cutting it, beginning epochs, noting high watermarks.

use super::World;
use crate::model::{Change, Cutting, Target};
use ringlog_storage::PartitionKey;

impl World {
    /// Cuts a log somewhere, most often near its end, or drops all of it.
    pub(super) fn truncate(&mut self, at: usize, key: PartitionKey) {
        let shard = &mut self.shards[at];
        let (ix, partition) = (shard.parts[&key], self.model.get(&key));
        if shard.store.is_truncating(ix) {
            return;
        }
        let (start, end) = (partition.start(), partition.end());
        if self.rng.percent(10) {
            let restart = self.rng.pick(&[start - start.min(20), start, end, end + 100]);
            shard.store.restart_at(ix, restart);
            partition.cutting = Some(Cutting { target: Target::Restart(restart), lsn: None });
            self.counts.note("restarts");
            self.counts.add("restarts below the log start", u64::from(restart < start));
            return;
        }
        let back =
            if self.rng.percent(70) { self.rng.below(20) } else { self.rng.below((end - start + 1) as u64) };
        let to = (end - back as i64).max(start);
        let holder = shard.store.plan_reads_since(ix, to, i64::MIN).into_iter().next();
        if shard.store.truncate(ix, to) {
            partition.cutting = Some(Cutting { target: Target::Below(to), lsn: None });
            self.counts.note("truncations");
            self.counts.add("truncations into sealed segments", u64::from(holder.is_some_and(|s| s.sealed)));
            self.counts.add("truncations of what is in flight", u64::from(end > partition.acknowledged));
            let (is_checkpointing, is_busy) = (shard.store.is_checkpointing(), shard.store.has_jobs_out());
            self.counts.add("truncations beside a checkpoint", u64::from(is_checkpointing));
            self.counts.add("truncations beside jobs", u64::from(is_busy));
        } else {
            assert_eq!(to, end, "{key}: something lies beyond {to}");
        }
    }

    /// Begins a leader epoch, or notes a high watermark or whether records count in memory.
    pub(super) fn note(&mut self, at: usize, key: PartitionKey) {
        let shard = &mut self.shards[at];
        let (ix, partition) = (shard.parts[&key], self.model.get(&key));
        if self.rng.percent(50) && !shard.store.is_truncating(ix) {
            partition.epoch += 1;
            let lsn = shard.store.start_epoch(ix, partition.epoch).expect("an epoch that never was");
            partition.change(lsn, Change::Epoch(partition.epoch));
            self.counts.note("epochs begun");
            return;
        }
        if self.rng.percent(30) && !shard.store.is_truncating(ix) {
            let counts = !partition.log.in_memory;
            shard.store.note_in_memory(ix, counts);
            let lsn = shard.store.wal().next_lsn() - 1;
            partition.change(lsn, Change::InMemory(counts));
            self.counts.note("promises changed");
            return;
        }
        let offset = self.rng.pick(&[partition.acknowledged, partition.end()]);
        let lsn = shard.store.note_high_watermark(ix, offset);
        assert_eq!(lsn.is_some(), offset > partition.log.watermark, "{key}: the high watermark only rises");
        if let Some(lsn) = lsn {
            partition.change_before(shard.store.gathered_bytes(ix), lsn, Change::Watermark(offset));
            self.counts.note("high watermarks noted");
        }
    }
}

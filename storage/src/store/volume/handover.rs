//! How a log leaves one volume and joins another at the end of a move.

use super::Volume;
use crate::PartitionKey;
use crate::partition::{LogSettings, PartitionLog};
use crate::store::{PartitionIx, ShardState};
use crate::wal::writer::CommitBuffer;

impl<B: CommitBuffer> Volume<B> {
    /// Whether all of a log's frames are durable, all its records are in its files, and no job uses those.
    pub fn is_written_out(&self, ix: PartitionIx, log: &PartitionLog) -> bool {
        log.coverage.last_lsn <= self.wal.durable()
            && log.rolled.is_empty()
            && log.active.written == log.active.bytes
            && !log.flushing
            && !self.last_blocks.is_loading(ix)
    }

    /// Continues a paused log in its complete copy here. Returns what the source has to [`release`](Self::release).
    pub fn adopt(&mut self, ix: PartitionIx, log: &mut PartitionLog) -> PartitionLog {
        let copy = self.cycle.take_complete(&log.key).expect("a move is ready once its target is complete");
        let old = log.switch_volume(self.ix, &copy);
        self.log_count += 1;
        self.cycle.capture_opened(ix, log);
        old
    }

    /// Deletes what log `ix` has left here, under a handle of its own.
    pub fn release(&mut self, shard: &mut ShardState, ix: PartitionIx, old: PartitionLog) {
        let old = shard.logs.insert(old);
        self.cycle.on_log_moved(ix, old);
        self.removals.on_log_moved(ix, old);
        self.flushes.forget(ix);
        self.reuse.forget(ix);
        self.last_blocks.on_log_removed(ix);
        self.delete(shard, old);
    }

    /// Deletes the target of a cancelled move.
    pub fn delete_incoming(&mut self, shard: &mut ShardState, key: PartitionKey) {
        let stored = self.cycle.take_complete(&key);
        let ix = self.insert_log(shard, key, stored, LogSettings::default());
        self.delete(shard, ix);
    }
}

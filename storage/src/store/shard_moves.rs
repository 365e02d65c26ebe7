//! The methods that move a partition's logs to another shard's store. `volume/shard_moves.rs` has the steps.

use super::volume::{ClosedLog, Volume};
use super::{PartitionIx, ShardState, Store};
use crate::PartitionKey;
use crate::wal::writer::CommitBuffer;

/// All copies of one partition in a store. After each call, wait while it [is busy](Self::is_busy).
pub struct MovingLogs<'a, B> {
    key: PartitionKey,
    shard: &'a mut ShardState,
    volumes: &'a mut [Volume<B>],
}

impl<'a, B: CommitBuffer> MovingLogs<'a, B> {
    /// Those of this partition.
    pub fn of(store: &'a mut Store<B>, key: PartitionKey) -> MovingLogs<'a, B> {
        MovingLogs { key, shard: &mut store.shard, volumes: &mut store.volumes }
    }

    /// Makes an open log one of the [unopened](super::VolumeRef::unopened). Its handle is dead from now on.
    pub fn close(store: &mut Store<B>, ix: PartitionIx) {
        assert!(store.move_status(ix).is_none(), "a log does not change its shard and its volume at once");
        store.end_appends(ix);
        let (volume, log) = store.volume_and_log(ix);
        volume.shard_moves.close(log.key, ix);
    }

    /// Whether the last step waits for its checkpoint.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.volumes.iter().any(|volume| volume.shard_moves.has_step(&self.key))
    }

    /// In the source: returns the unopened copies, which can no longer be opened here. `None` while a copy is being deleted,
    /// because the replay of that deletion could remove files of the target.
    pub fn offer(&mut self) -> Option<Vec<ClosedLog>> {
        assert!(self.shard.logs.find(&self.key).is_none(), "an open log does not move");
        if let Some(volume) = self.volumes.iter_mut().find(|volume| !volume.cycle.can_open(&self.key)) {
            volume.removals.prefer_deletions();
            return None;
        }
        Some(self.volumes.iter_mut().filter_map(|volume| volume.offer(&self.key)).collect())
    }

    /// In the target.
    pub fn receive(&mut self, logs: Vec<ClosedLog>) {
        logs.into_iter().for_each(|log| self.volumes[log.volume.index()].shard_moves.receive(log));
    }

    /// In the source, once the target has received them.
    pub fn forget(&mut self) {
        self.volumes.iter_mut().for_each(|volume| volume.forget(self.shard, self.key));
    }

    /// In the target, once the source has forgotten them: they become unopened logs.
    pub fn admit(&mut self) {
        self.volumes.iter_mut().for_each(|volume| volume.cycle.admit(&self.key));
    }

    /// Deletes the unopened copies.
    pub fn discard(&mut self) {
        self.volumes.iter_mut().for_each(|volume| volume.discard(self.shard, &self.key));
    }
}

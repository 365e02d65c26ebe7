//! Checkpoints for moves. A move inserts a delta with one entry into the chain, whatever the cycle is doing. It covers no
//! further frames, so it has to wait for no other log.

use super::{Cycle, Phase};
use crate::PartitionKey;
use crate::checkpoint::{Checkpoint, Entry, INCOMPLETE, Kind, PartitionState};
use crate::store::PartitionIx;

/// The entry for the target of a move.
pub(super) fn entry(key: PartitionKey, state: Option<PartitionState>) -> Entry {
    state.map_or(Entry::Deleted { key, applied: INCOMPLETE }, Entry::State)
}

impl Cycle {
    /// Whether a checkpoint file is being written. The next one has to wait, because the chain must have no gap.
    pub fn is_writing_file(&self) -> bool {
        self.chain.is_lent || matches!(self.phase, Phase::Checkpoint(Some(_)))
    }

    /// Reserves the key for a move, and returns the path and the contents of its delta.
    pub fn begin_insertion(
        &mut self,
        key: PartitionKey,
        state: Option<PartitionState>,
    ) -> (String, Checkpoint) {
        assert!(!self.is_writing_file(), "one checkpoint file is written at a time");
        self.chain.is_lent = true;
        self.incoming.insert(key, state.clone());
        let checkpoint = Checkpoint {
            kind: Kind::Delta,
            generation: self.chain.generation,
            shard: self.chain.shard,
            sequence: self.chain.next,
            covered: self.covered,
            durable: self.covered,
            entries: vec![entry(key, state)],
        };
        (self.chain.path(self.chain.next), checkpoint)
    }

    /// The delta is durable, or the disk was full.
    pub fn end_insertion(&mut self, key: PartitionKey, is_written: bool) {
        assert!(std::mem::take(&mut self.chain.is_lent), "the insertion was begun");
        if is_written {
            self.chain.push(Kind::Delta);
        } else {
            self.incoming.insert(key, None);
        }
    }

    /// Takes a complete target, as [`take_unopened`](Self::take_unopened) does. An incomplete one stays in every base until
    /// its files are removed.
    pub fn take_complete(&mut self, key: &PartitionKey) -> Option<PartitionState> {
        let state = self.incoming.get_mut(key)?.take()?;
        self.incoming.remove(key);
        Some(state)
    }

    /// Log `ix` has moved to another volume, and `old` stands for its frames and its capture here.
    pub fn on_log_moved(&mut self, ix: PartitionIx, old: PartitionIx) {
        self.dirty
            .iter_mut()
            .chain(&mut self.captured)
            .filter(|other| **other == ix)
            .for_each(|other| *other = old);
        self.quiet.retain(|(other, _)| *other != ix);
    }
}

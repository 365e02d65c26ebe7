//! Checkpoints for moves. A move inserts a delta with one entry into the chain, whatever the cycle is doing. It covers no
//! further frames, so it has to wait for no other log.

use super::{Cycle, Phase};
use crate::PartitionKey;
use crate::checkpoint::{Checkpoint, Entry, FORGOTTEN, INCOMPLETE, Kind, PartitionState};
use crate::store::PartitionIx;
use crate::wal::Lsn;

/// The entry for the target of a move.
pub(super) fn entry(key: PartitionKey, state: Option<PartitionState>) -> Entry {
    state.map_or(Entry::Deleted { key, applied: INCOMPLETE }, Entry::State)
}

impl Cycle {
    /// Whether a checkpoint file is being built, written or applied. The next one has to wait: the chain must have no gap,
    /// and a later file must not have an older state.
    pub fn is_writing_file(&self) -> bool {
        use Phase::{Collecting, Covering, Pruning, Releasing, Saving};
        self.chain.is_lent
            || matches!(self.phase, Covering(_) | Collecting(..) | Saving(_) | Releasing(_) | Pruning(_))
    }

    /// Reserves the key for a move, and returns the path and the contents of its delta.
    pub fn begin_insertion(
        &mut self,
        key: PartitionKey,
        state: Option<PartitionState>,
    ) -> (String, Checkpoint) {
        self.incoming.insert(key, state.clone());
        self.lend_chain(entry(key, state))
    }

    fn lend_chain(&mut self, entry: Entry) -> (String, Checkpoint) {
        assert!(!self.is_writing_file(), "one checkpoint file is written at a time");
        self.chain.is_lent = true;
        let checkpoint = Checkpoint {
            kind: Kind::Delta,
            generation: self.chain.generation,
            shard: self.chain.shard,
            sequence: self.chain.next,
            covered: self.covered,
            durable: self.covered,
            entries: vec![entry],
        };
        (self.chain.path(self.chain.next), checkpoint)
    }

    /// The delta is durable, or the disk was full.
    pub fn end_insertion(&mut self, key: PartitionKey, is_written: bool) {
        self.return_chain(is_written);
        if !is_written {
            self.incoming.insert(key, None);
        }
    }

    pub fn return_chain(&mut self, is_written: bool) {
        assert!(std::mem::take(&mut self.chain.is_lent), "the insertion was begun");
        if is_written {
            self.chain.push(Kind::Delta);
        }
    }

    pub fn begin_closing(&mut self, state: PartitionState) -> (String, Checkpoint) {
        self.lend_chain(Entry::State(state))
    }

    pub fn on_closed(&mut self, ix: PartitionIx, state: PartitionState) {
        self.forget_dirty(ix);
        self.unopened.insert(state.key, state);
    }

    /// Keeps an unopened log from being opened or discarded, and returns its state.
    pub fn reserve_unopened(&mut self, key: &PartitionKey) -> Option<PartitionState> {
        let state = self.unopened.remove(key)?;
        self.incoming.insert(*key, Some(state.clone()));
        Some(state)
    }

    pub fn is_reserved(&self, key: &PartitionKey) -> bool {
        self.incoming.contains_key(key)
    }

    /// The entry takes over from the one that has forgotten an earlier stay of the log.
    pub fn begin_receiving(&mut self, state: PartitionState) -> (String, Checkpoint) {
        self.removed.retain(|(key, _)| *key != state.key);
        self.deleted.remove(&state.key);
        self.begin_insertion(state.key, Some(state))
    }

    pub fn admit(&mut self, key: &PartitionKey) {
        if let Some(state) = self.take_complete(key) {
            self.unopened.insert(*key, state);
        }
    }

    pub fn begin_forgetting(&mut self, key: PartitionKey, applied: Lsn) -> (String, Checkpoint) {
        self.lend_chain(Entry::Deleted {
            key,
            applied: if applied > self.covered { applied } else { FORGOTTEN },
        })
    }

    /// Checkpoints repeat the entry for as long as the log's frames could be replayed.
    pub fn on_forgotten(&mut self, key: PartitionKey, applied: Lsn) {
        self.incoming.remove(&key);
        if applied > self.covered {
            self.removed.push((key, applied));
            self.deleted.insert(key);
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
        let candidates = match &mut self.phase {
            Phase::Capturing(candidates) => &mut candidates[..],
            _ => &mut [],
        };
        self.dirty
            .iter_mut()
            .chain(candidates)
            .chain(&mut self.captured)
            .filter(|other| **other == ix)
            .for_each(|other| *other = old);
        self.quiet.retain(|(other, _)| *other != ix);
    }
}

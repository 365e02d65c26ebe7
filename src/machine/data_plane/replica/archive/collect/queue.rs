//! Takes turns among the partitions or archives that need a job.

use crate::tiered::objects::{StoreError, StoreErrorKind};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

/// The most jobs of one queue at a time.
const RUNNING_MAX: usize = 4;
const WARNING_INTERVAL_MS: u64 = 60_000;

/// A key has at most one job at a time. `T` is what the caller needs to interpret its result.
pub(in crate::data_plane::replica::archive) struct JobQueue<K, T> {
    waiting: BTreeSet<K>,
    last: Option<K>,
    running: BTreeMap<u64, (K, T)>,
    next_warning_ms: u64,
}

impl<K, T> Default for JobQueue<K, T> {
    fn default() -> Self {
        JobQueue { waiting: BTreeSet::new(), last: None, running: BTreeMap::new(), next_warning_ms: 0 }
    }
}

impl<K: Copy + Ord, T> JobQueue<K, T> {
    pub fn push(&mut self, key: K) {
        self.waiting.insert(key);
    }

    /// Cancels a key's turn. A running job still has a result.
    pub fn remove(&mut self, key: K) {
        self.waiting.remove(&key);
    }

    /// The next key that may start a job.
    #[inline]
    pub fn pop(&mut self) -> Option<K> {
        if self.running.len() >= RUNNING_MAX {
            return None;
        }
        let later = self.waiting.range((self.last.map_or(Unbounded, Excluded), Unbounded));
        let is_idle = |key: &K| self.running.values().all(|(other, _)| other != key);
        let key = later.chain(&self.waiting).copied().find(is_idle)?;
        self.last = Some(key);
        self.waiting.take(&key)
    }

    pub fn start(&mut self, id: u64, key: K, state: T) {
        self.running.insert(id, (key, state));
    }

    pub fn finish(&mut self, id: u64) -> (K, T) {
        self.running.remove(&id).expect("a job has one result")
    }

    /// Whether to log a failure. The host logs an outage once for the whole broker.
    pub fn should_warn(&mut self, now_ms: u64, error: &StoreError) -> bool {
        let is_due = error.kind != StoreErrorKind::Unavailable && now_ms >= self.next_warning_ms;
        if is_due {
            self.next_warning_ms = now_ms + WARNING_INTERVAL_MS;
        }
        is_due
    }

    pub fn check(&self) {
        let keys: BTreeSet<K> = self.running.values().map(|(key, _)| *key).collect();
        assert!(keys.len() == self.running.len() && keys.len() <= RUNNING_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_take_turns_and_have_one_job_each() {
        let mut queue = JobQueue::default();
        (0..5).for_each(|key| queue.push(key));
        for key in 0..4 {
            assert_eq!(queue.pop(), Some(key));
            queue.start(key, key, ());
            queue.push(key);
        }
        assert_eq!(queue.pop(), None);
        queue.finish(1);
        assert_eq!([queue.pop(), queue.pop(), queue.pop()], [Some(4), Some(1), None]);
    }
}

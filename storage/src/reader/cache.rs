//! The open segments of one directory. The least recently used ones are closed at any of the [`ReadLimits`].
//!
//! Methods return the segments that they remove, so that the caller can close them outside its lock.

use super::segment::Segment;
use super::{MAPPING_IDLE_MS, ReadLimits};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The path, and whether the file is open for direct I/O. A segment can be open both ways.
pub(super) type Key = (String, bool);

struct Entry {
    segment: Arc<Segment>,
    last_used: u64,
    /// As of the last use: a read can complete the index.
    index_bytes: usize,
}

#[derive(Default)]
pub(super) struct Cache {
    entries: BTreeMap<Key, Entry>,
    by_use: BTreeMap<u64, Key>,
    clock: u64,
    index_bytes: usize,
    /// The time of the last sweep, and the clock then.
    swept: (u64, u64),
}

impl Entry {
    /// An index that only this entry has would be scanned again at every visit of a slow consumer.
    fn closes_when_idle(&self) -> bool {
        self.segment.mapped_bytes.load(Ordering::Relaxed) > 0 && !self.segment.has_scanned_index()
    }
}

impl Cache {
    pub fn get(&mut self, key: &Key) -> Option<Arc<Segment>> {
        let entry = self.entries.get_mut(key)?;
        let key = self.by_use.remove(&entry.last_used).expect("every entry is in the order of use");
        self.clock += 1;
        self.by_use.insert(self.clock, key);
        self.index_bytes -= entry.index_bytes;
        (entry.last_used, entry.index_bytes) = (self.clock, entry.segment.index_bytes());
        self.index_bytes += entry.index_bytes;
        Some(Arc::clone(&entry.segment))
    }

    /// The new segment stays even if it exceeds a limit alone.
    pub fn insert(&mut self, key: Key, segment: Arc<Segment>, limits: &ReadLimits) -> Vec<Arc<Segment>> {
        let mut removed = Vec::from_iter(self.remove(&key));
        let index_bytes = segment.index_bytes();
        self.index_bytes += index_bytes;
        while (self.entries.len() >= limits.files || self.index_bytes > limits.index_bytes)
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            removed.extend(self.remove(&oldest));
        }
        self.clock += 1;
        self.by_use.insert(self.clock, key.clone());
        self.entries.insert(key, Entry { segment, last_used: self.clock, index_bytes });
        removed
    }

    pub fn remove(&mut self, key: &Key) -> Option<Arc<Segment>> {
        let entry = self.entries.remove(key)?;
        self.by_use.remove(&entry.last_used);
        self.index_bytes -= entry.index_bytes;
        Some(entry.segment)
    }

    /// Removes the mapped segments that were not used since the last sweep, unless that was recent. Also returns whether
    /// any remain for a later sweep.
    pub fn sweep(&mut self, now_ms: u64) -> (Vec<Arc<Segment>>, bool) {
        if now_ms < self.swept.0 + MAPPING_IDLE_MS {
            return (Vec::new(), true);
        }
        let (_, idle_clock) = std::mem::replace(&mut self.swept, (now_ms, self.clock));
        let idle = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.closes_when_idle() && entry.last_used <= idle_clock);
        let keys: Vec<Key> = idle.map(|(key, _)| key.clone()).collect();
        let removed = keys.iter().filter_map(|key| self.remove(key)).collect();
        (removed, self.entries.values().any(Entry::closes_when_idle))
    }

    pub fn remove_below(&mut self, dir: &str) -> Vec<Arc<Segment>> {
        let first = (format!("{dir}/"), false);
        let keys = self.entries.range(&first..).map(|(key, _)| key);
        let keys: Vec<Key> = keys.take_while(|(path, _)| path.starts_with(&first.0)).cloned().collect();
        keys.iter().filter_map(|key| self.remove(key)).collect()
    }
}

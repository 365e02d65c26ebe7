//! The bounded cache of fetch sessions and whom a new session may push out (`FetchSessionCacheShard` of Kafka).
//!
//! A new session may evict, in this order: the session that was unused for longest, if that is longer than
//! [`EVICT_AFTER_MS`]; else, of those that are older than that, the one with the fewest partitions, and only if it
//! has more itself.

use std::collections::BTreeSet;

use hashbrown::HashMap;

use super::session::Session;
use super::{EVICT_AFTER_MS, NO_SESSION, TopicKey};

#[derive(Debug)]
struct Cached<K> {
    session: Session<K>,
    created_ms: u64,
    used_ms: u64,
    /// Its partitions as of the last use; they may have changed since only between `get_mut` and `touch`.
    size: usize,
}

/// Sessions by id, and in the orders in which they may be evicted.
#[derive(Debug)]
pub(super) struct Cache<K> {
    slots_max: usize,
    partitions_max: usize,
    sessions: HashMap<i32, Cached<K>, foldhash::fast::RandomState>,
    by_use: BTreeSet<(u64, i32)>,
    /// Those old enough to be evicted while in use, by size.
    evictable: BTreeSet<(usize, i32)>,
    partitions: usize,
    evictions: u64,
}

impl<K: TopicKey> Cache<K> {
    pub(super) fn new(slots_max: usize, partitions_max: usize) -> Self {
        Self {
            slots_max,
            partitions_max,
            sessions: HashMap::default(),
            by_use: BTreeSet::new(),
            evictable: BTreeSet::new(),
            partitions: 0,
            evictions: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.sessions.len()
    }

    pub(super) fn partitions(&self) -> usize {
        self.partitions
    }

    pub(super) fn evictions(&self) -> u64 {
        self.evictions
    }

    pub(super) fn get_mut(&mut self, id: i32) -> Option<&mut Session<K>> {
        self.sessions.get_mut(&id).map(|cached| &mut cached.session)
    }

    pub(super) fn remove(&mut self, id: i32) {
        let Some(cached) = self.sessions.remove(&id) else { return };
        assert!(self.by_use.remove(&(cached.used_ms, id)));
        self.evictable.remove(&(cached.size, id));
        self.partitions -= cached.size;
    }

    /// Marks a session as used now and takes its size and age into the eviction orders. False if the session has
    /// grown beyond what the cache holds; the caller then removes it.
    pub(super) fn touch(&mut self, now_ms: u64, id: i32) -> bool {
        let cached = self.sessions.get_mut(&id).expect("only a session that is here is touched");
        assert!(self.by_use.remove(&(cached.used_ms, id)));
        self.evictable.remove(&(cached.size, id));
        self.partitions = self.partitions - cached.size + cached.session.len();
        cached.size = cached.session.len();
        cached.used_ms = now_ms;
        self.by_use.insert((now_ms, id));
        if now_ms.saturating_sub(cached.created_ms) > EVICT_AFTER_MS {
            self.evictable.insert((cached.size, id));
        }
        self.partitions <= self.partitions_max
    }

    /// The id for a new session of so many partitions, with room made for it; none if it has to do without one.
    pub(super) fn make_room(&mut self, now_ms: u64, size: usize, candidates: &[i32]) -> Option<i32> {
        let free = |id: &&i32| **id > NO_SESSION && !self.sessions.contains_key(*id);
        let id = *candidates.iter().find(free)?;
        if self.slots_max == 0 || size > self.partitions_max {
            return None;
        }
        if self.sessions.len() >= self.slots_max {
            let victim = self.victim(now_ms, size)?;
            self.evict(victim);
        }
        while self.partitions + size > self.partitions_max {
            let victim = self.victim(now_ms, size)?;
            self.evict(victim);
        }
        Some(id)
    }

    fn evict(&mut self, id: i32) {
        self.remove(id);
        self.evictions += 1;
    }

    fn victim(&self, now_ms: u64, size: usize) -> Option<i32> {
        let (used_ms, stalest) = *self.by_use.first()?;
        if now_ms.saturating_sub(used_ms) > EVICT_AFTER_MS {
            return Some(stalest);
        }
        let (least, id) = *self.evictable.first()?;
        (size > least).then_some(id)
    }

    /// Keeps a new session under an id from `make_room`.
    pub(super) fn insert(&mut self, now_ms: u64, id: i32, session: Session<K>) {
        let size = session.len();
        self.partitions += size;
        self.by_use.insert((now_ms, id));
        let cached = Cached { session, created_ms: now_ms, used_ms: now_ms, size };
        assert!(self.sessions.insert(id, cached).is_none(), "the id was free");
        assert!(self.touch(now_ms, id), "room was made for it");
        assert!(self.sessions.len() <= self.slots_max);
    }

    pub(super) fn check(&self) {
        assert!(self.sessions.len() <= self.slots_max);
        assert!(self.partitions <= self.partitions_max);
        assert_eq!(self.sessions.len(), self.by_use.len());
        let mut partitions = 0;
        for (id, cached) in &self.sessions {
            cached.session.check();
            assert!(*id > NO_SESSION);
            assert_eq!(cached.size, cached.session.len());
            assert!(self.by_use.contains(&(cached.used_ms, *id)));
            partitions += cached.size;
        }
        assert_eq!(partitions, self.partitions);
        for (size, id) in &self.evictable {
            assert_eq!(self.sessions.get(id).map(|cached| cached.size), Some(*size));
        }
    }
}

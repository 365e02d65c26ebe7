//! What a partition remembers of its idempotent producers (KIP-98, KIP-360), to refuse gaps and to answer
//! duplicates with the offset of the original, as Kafka's `ProducerStateManager` does.
//!
//! For each producer: its epoch and its last five batches. Java's producer has at most five requests in
//! flight, so a retry is always among them.
//!
//! Producers are kept in the order in which they last wrote, in a list threaded through one vector: an append
//! moves its producer to the end, and the one at the front is the next to expire.
//!
//! They expire by the broker's wall clock at their last write, which snapshots keep. The timestamps of their records do
//! not count: a client that copies old records retries too.
//!
//! Compaction removes the last batches of an expired producer, so a replica that copies the log finds an earlier sequence
//! number. See [`Producers::may_be_stale`].

mod error;
mod snapshot;

use hashbrown::HashMap;

use crate::batch::BatchInfo;
pub use error::SequenceError;
pub use snapshot::SnapshotError;

/// Batches remembered of each producer.
pub const BATCHES_KEPT: usize = 5;
/// End of the list of producers.
const NIL: u32 = u32::MAX;
/// The time of a write that is not dated yet. It is later than any clock, so the producer does not expire.
const UNDATED: i64 = i64::MAX >> 1;

/// What is to be done with a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It comes next, or its producer is unknown or none: append it.
    Append,
    /// It was appended before: answer with the original's place, once that is durable.
    Duplicate {
        /// Offset of the original's first record.
        base_offset: i64,
        /// Offset of the original's last record.
        last_offset: i64,
        /// The original's max timestamp, ms since 1970.
        timestamp: i64,
    },
    /// It is refused.
    Refused(SequenceError),
}

/// A producer that is remembered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    /// Its id.
    pub producer_id: i64,
    /// Its epoch.
    pub epoch: i16,
    /// Last sequence number of its newest batch, or -1 if a marker has raised its epoch since.
    pub last_sequence: i32,
    /// Max timestamp of its newest batch, ms since 1970.
    pub last_timestamp: i64,
}

/// One batch of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Appended {
    base_offset: i64,
    timestamp: i64,
    last_sequence: i32,
    last_offset_delta: i32,
}

impl Appended {
    const NONE: Appended = Appended { base_offset: 0, timestamp: 0, last_sequence: -1, last_offset_delta: 0 };

    /// A marker that has raised the epoch. As a batch that sequence number 0 follows, it needs no new snapshot format.
    /// Its timestamp gets the sign bit, which puts it millions of years before that of any record.
    fn marker(offset: i64, timestamp: i64) -> Appended {
        let timestamp = timestamp.clamp(1, i64::MAX / 2) | i64::MIN;
        Appended { base_offset: offset, timestamp, last_sequence: i32::MAX, last_offset_delta: 0 }
    }

    fn is_marker(&self) -> bool {
        *self == Appended::marker(self.base_offset, self.timestamp & i64::MAX)
    }

    fn max_timestamp(&self) -> i64 {
        if self.is_marker() { self.timestamp & i64::MAX } else { self.timestamp }
    }

    fn first_sequence(&self) -> i32 {
        self.last_sequence.wrapping_sub(self.last_offset_delta) & i32::MAX
    }

    fn last_offset(&self) -> i64 {
        self.base_offset + i64::from(self.last_offset_delta)
    }
}

/// One producer. The batches lie inline: an entry never allocates.
#[derive(Clone, Debug)]
struct Entry {
    producer_id: i64,
    /// It has not written after this time, ms since 1970. The times ascend along the list.
    written_ms: i64,
    /// The producer that wrote last before this one did, and the one after it.
    older: u32,
    newer: u32,
    /// That of its last marker, or -1. Snapshots omit it, because no decision depends on it.
    coordinator_epoch: i32,
    epoch: i16,
    kept: u8,
    batches: [Appended; BATCHES_KEPT],
}

impl Entry {
    fn batches(&self) -> &[Appended] {
        &self.batches[..usize::from(self.kept)]
    }

    /// Whether a batch does not lie wholly below `offset`. They ascend.
    fn has_from(&self, offset: i64) -> bool {
        self.batches().last().is_some_and(|batch| batch.last_offset() >= offset)
    }

    /// Whether the next batch displaces one.
    fn is_full(&self) -> bool {
        usize::from(self.kept) == BATCHES_KEPT
    }

    fn push(&mut self, batch: Appended) {
        if self.is_full() {
            self.batches.copy_within(1.., 0);
            self.kept -= 1;
        }
        self.batches[usize::from(self.kept)] = batch;
        self.kept += 1;
    }
}

/// The idempotent producers of one partition.
///
/// At most `max` are remembered, and one more evicts the producer that wrote longest ago. A leader refuses a new producer
/// instead, so only a replica that has missed an expiry evicts one.
#[derive(Clone, Debug)]
pub struct Producers {
    entries: Vec<Entry>,
    /// Seeded at random, as clients choose the ids; nothing ever depends on the map's order.
    by_id: HashMap<i64, u32, foldhash::fast::RandomState>,
    oldest: u32,
    newest: u32,
    max: u32,
    /// A filler follows the batches that begin below this offset.
    filler_offset: i64,
    /// The time of the next writes.
    now_ms: i64,
}

impl Producers {
    /// No producers, and room for `max`.
    ///
    /// # Panics
    /// When `max` is 0 or `u32::MAX`.
    pub fn new(max: u32) -> Producers {
        assert!((1..NIL).contains(&max), "room for at least one producer, and a number for none");
        let by_id = HashMap::with_hasher(foldhash::fast::RandomState::default());
        Producers {
            entries: Vec::new(),
            by_id,
            oldest: NIL,
            newest: NIL,
            max,
            filler_offset: 0,
            now_ms: UNDATED,
        }
    }

    /// Producers remembered.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether no producer is remembered.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Says what to do with a batch that a client sent.
    ///
    /// In this order, as Kafka: a duplicate of one of the five last batches in the same epoch; an older epoch
    /// is refused; a newer one starts with sequence number 0; within an epoch numbers follow one another, 0
    /// after `i32::MAX`. A producer that is not remembered may start anywhere.
    pub fn check(&self, batch: &BatchInfo) -> Verdict {
        let Some(entry) = self.entry(batch.producer_id) else { return Verdict::Append };
        let (epoch, first) = (batch.producer_epoch, batch.base_sequence);
        if epoch < entry.epoch {
            return Verdict::Refused(SequenceError::InvalidEpoch { found: epoch, current: entry.epoch });
        }
        if epoch > entry.epoch {
            return match first {
                0 => Verdict::Append,
                _ => Verdict::Refused(SequenceError::OutOfOrder { found: first, expected: 0 }),
            };
        }
        let last = batch.last_sequence();
        let same = |kept: &&Appended| kept.first_sequence() == first && kept.last_sequence == last;
        if let Some(original) = entry.batches().iter().find(same).filter(|kept| !kept.is_marker()) {
            return Verdict::Duplicate {
                base_offset: original.base_offset,
                last_offset: original.last_offset(),
                timestamp: original.timestamp,
            };
        }
        let newest = entry.batches().last().expect("a producer is remembered by its batches");
        let expected = newest.last_sequence.wrapping_add(1) & i32::MAX;
        if first == expected {
            Verdict::Append
        } else {
            Verdict::Refused(SequenceError::OutOfOrder { found: first, expected })
        }
    }

    /// The base offset of the remembered batch that has the first sequence number of `batch`, in the same epoch.
    pub(crate) fn find_sequence(&self, batch: &BatchInfo) -> Option<i64> {
        let entry = self.entry(batch.producer_id).filter(|entry| entry.epoch == batch.producer_epoch)?;
        let contains = |kept: &&Appended| {
            kept.last_sequence.wrapping_sub(batch.base_sequence) & i32::MAX <= kept.last_offset_delta
        };
        entry.batches().iter().filter(|kept| !kept.is_marker()).find(contains).map(|kept| kept.base_offset)
    }

    /// Takes note of a batch that was appended at `base_offset`, or was found there by recovery or came from
    /// the leader: it is not questioned. Batches without sequence numbers leave no trace, except for a transaction
    /// marker that raises the epoch of a remembered producer.
    pub fn apply(&mut self, batch: &BatchInfo, base_offset: i64) {
        if batch.is_filler() {
            self.filler_offset = base_offset;
        }
        if batch.is_control() {
            return self.apply_marker(batch, base_offset);
        }
        if !batch.has_producer_id() || batch.base_sequence < 0 {
            return;
        }
        let at = match self.by_id.get(&batch.producer_id) {
            Some(at) => *at,
            None => self.insert(batch.producer_id, batch.producer_epoch),
        };
        let entry = &mut self.entries[index(at)];
        entry.written_ms = self.now_ms;
        if entry.epoch != batch.producer_epoch {
            (entry.epoch, entry.kept) = (batch.producer_epoch, 0);
        }
        entry.push(Appended {
            base_offset,
            timestamp: batch.max_timestamp,
            last_sequence: batch.last_sequence(),
            last_offset_delta: batch.last_offset_delta,
        });
        self.unlink(at);
        self.link_newest(at);
    }

    fn apply_marker(&mut self, marker: &BatchInfo, offset: i64) {
        let Some(&at) = self.by_id.get(&marker.producer_id) else { return };
        let entry = self.at_mut(at);
        if marker.producer_epoch > entry.epoch {
            (entry.epoch, entry.kept) = (marker.producer_epoch, 0);
            entry.push(Appended::marker(offset, marker.max_timestamp));
            self.touch(marker.producer_id);
        }
    }

    /// The coordinator epoch of a producer's last marker, or -1 if it has had none since this state was restored.
    pub fn coordinator_epoch(&self, producer_id: i64) -> i32 {
        self.entry(producer_id).map_or(-1, |entry| entry.coordinator_epoch)
    }

    pub(crate) fn set_coordinator_epoch(&mut self, producer_id: i64, epoch: i32) {
        if let Some(&at) = self.by_id.get(&producer_id) {
            self.at_mut(at).coordinator_epoch = epoch;
        }
    }

    /// The producers remembered, the one that wrote longest ago first.
    pub fn active(&self) -> impl Iterator<Item = ActiveProducer> {
        let mut at = self.oldest;
        std::iter::from_fn(move || {
            let entry = self.entries.get(index(at))?;
            at = entry.newer;
            let newest = entry.batches().last().expect("a producer is remembered by its batches");
            Some(ActiveProducer {
                producer_id: entry.producer_id,
                epoch: entry.epoch,
                last_sequence: if newest.is_marker() { -1 } else { newest.last_sequence },
                last_timestamp: newest.max_timestamp(),
            })
        })
    }

    /// Dates the following writes, and the earlier ones that have no time yet. The time never goes back.
    #[inline]
    pub fn set_time(&mut self, wall_ms: i64) {
        if self.now_ms == UNDATED {
            self.reset_time(wall_ms);
        }
        self.now_ms = self.now_ms.max(wall_ms);
    }

    /// Sets the time, and makes it that of all writes that seem later.
    #[cold]
    fn reset_time(&mut self, wall_ms: i64) {
        self.now_ms = wall_ms.max(0);
        let mut at = self.newest;
        while let Some(entry) = self.entries.get_mut(index(at)).filter(|entry| entry.written_ms > self.now_ms)
        {
            entry.written_ms = self.now_ms;
            at = entry.older;
        }
    }

    /// The wall clock has jumped ahead by `ms`, which makes no write older.
    pub(crate) fn postpone(&mut self, ms: i64) {
        let later = |time: &mut i64| *time = time.saturating_add(ms).min(UNDATED);
        self.entries.iter_mut().for_each(|entry| later(&mut entry.written_ms));
        later(&mut self.now_ms);
    }

    /// Forgets the producers that have written nothing for `idle_ms`. Returns how many.
    pub fn expire(&mut self, wall_ms: i64, idle_ms: u64) -> usize {
        self.reset_time(wall_ms);
        let (before, last_ms) = (self.len(), self.now_ms.saturating_sub_unsigned(idle_ms));
        while self.entries.get(index(self.oldest)).is_some_and(|entry| entry.written_ms <= last_ms) {
            self.remove(self.oldest);
        }
        if self.len() < self.entries.capacity() / 4 {
            self.entries.shrink_to_fit();
            self.by_id.shrink_to_fit();
        }
        before - self.len()
    }

    /// Forgets the longest idle producers beyond `kept`, as long as their last records are older than `timestamp`.
    pub(crate) fn expire_by_records(&mut self, kept: usize, timestamp: i64) {
        let is_old =
            |entry: &Entry| entry.batches().last().is_some_and(|batch| batch.max_timestamp() < timestamp);
        while self.len() > kept && is_old(&self.entries[index(self.oldest)]) {
            self.remove(self.oldest);
        }
    }

    /// Gives producers that were rebuilt from a log the times and the order that they have in `known`. The others had
    /// expired, and are the first to expire again.
    pub(crate) fn copy_times(&mut self, known: &Producers) {
        self.entries.iter_mut().for_each(|entry| entry.written_ms = 0);
        let mut at = known.oldest;
        while let Some(entry) = known.entries.get(index(at)) {
            self.now_ms = entry.written_ms;
            self.touch(entry.producer_id);
            at = entry.newer;
        }
        self.now_ms = known.now_ms;
    }

    /// How many producers have their last batch below `offset`, with a max timestamp below `timestamp`.
    #[must_use]
    pub fn count_before(&self, offset: i64, timestamp: i64) -> usize {
        let newest = self.entries.iter().filter_map(|entry| entry.batches().last());
        newest.filter(|batch| batch.base_offset < offset && batch.max_timestamp() < timestamp).count()
    }

    /// Forgets every batch that does not lie wholly below `offset`, and producers of whom nothing is left.
    ///
    /// What a removed batch had displaced (a sixth batch, an older epoch) does not come back: whoever has a
    /// [snapshot](Producers::snapshot) from below `offset` does better to restore it and apply what follows.
    pub fn truncate(&mut self, offset: i64) {
        self.filler_offset = self.filler_offset.min(offset);
        let mut at = 0;
        while let Some(entry) = self.entries.get_mut(index(at)) {
            let kept = entry.batches().iter().take_while(|batch| batch.last_offset() < offset).count();
            entry.kept = u8::try_from(kept).expect("five at most");
            if kept == 0 {
                self.remove(at);
            } else {
                at += 1;
            }
        }
    }

    /// Whether a batch is remembered that does not lie wholly below `offset`.
    #[must_use]
    pub fn has_from(&self, offset: i64) -> bool {
        self.entries.iter().any(|entry| entry.has_from(offset))
    }

    /// Whether these, which were found in the last part of a log before `offset`, have all batches that later ones have displaced
    /// in `later`. Else there may be more further back.
    #[must_use]
    pub fn has_what_was_displaced(&self, later: &Producers, offset: i64) -> bool {
        later.entries.iter().filter(|cut| cut.has_from(offset)).all(|cut| {
            let left = self.entry(cut.producer_id);
            // A sixth batch displaces one, and a new epoch all of the one before.
            let may_have_displaced = cut.is_full() || cut.epoch != left.map_or(0, |left| left.epoch);
            !may_have_displaced || left.is_some_and(Entry::is_full)
        })
    }

    /// The log was cut at `offset`: `known` is a [snapshot](Producers::snapshot) of the producers as they were there,
    /// or empty where none of their batches was cut.
    ///
    /// # Panics
    /// When `known` is neither: it comes from a file or a frame with a right checksum.
    pub fn cut(&mut self, offset: i64, known: &[u8]) {
        if known.is_empty() {
            self.truncate(offset);
        } else {
            *self = Producers::restore(known, self.max).expect("a snapshot, by its checksum");
        }
    }

    /// Asserts what always holds; for tests and simulation, as it visits every producer.
    pub fn assert_invariants(&self) {
        assert!(self.entries.len() <= index(self.max), "no more producers than allowed");
        assert_eq!(self.entries.len(), self.by_id.len(), "each producer is found by its id");
        let (mut at, mut older, mut count, mut written_ms) = (self.oldest, NIL, 0, 0);
        while let Some(entry) = self.entries.get(index(at)) {
            assert_eq!(self.by_id.get(&entry.producer_id), Some(&at), "the map leads to the entry");
            assert_eq!(entry.older, older, "the list reads the same both ways");
            assert!(entry.written_ms >= written_ms, "expiry overlooks none");
            written_ms = entry.written_ms;
            assert!(entry.kept > 0, "a producer is remembered by its batches");
            assert!(entry.batches().is_sorted_by_key(|batch| batch.base_offset), "batches come in order");
            (older, count) = (at, count + 1);
            at = entry.newer;
        }
        assert_eq!((self.newest, count), (older, self.entries.len()), "the list has every producer");
    }

    /// Counts a producer as having written just now, so that it is the last to expire or to be evicted.
    pub(crate) fn touch(&mut self, producer_id: i64) {
        if let Some(&at) = self.by_id.get(&producer_id) {
            self.at_mut(at).written_ms = self.now_ms;
            self.unlink(at);
            self.link_newest(at);
        }
    }

    /// The producer that a new one would evict.
    pub(crate) fn next_evicted(&self) -> Option<i64> {
        (self.len() == index(self.max)).then(|| self.entries[index(self.oldest)].producer_id)
    }

    /// Each producer's id, and the base offset of its oldest remembered batch.
    pub(crate) fn oldest_batches(&self) -> impl Iterator<Item = (i64, i64)> {
        self.entries.iter().map(|entry| (entry.producer_id, entry.batches[0].base_offset))
    }

    /// Whether a producer is remembered.
    #[must_use]
    pub fn knows(&self, producer_id: i64) -> bool {
        self.by_id.contains_key(&producer_id)
    }

    /// Whether a producer may have written batches that this replica has never seen: it has copied a filler after the
    /// producer's last batch, and that batch's timestamp is at most `expired_ms`.
    #[must_use]
    pub fn may_be_stale(&self, producer_id: i64, expired_ms: i64) -> bool {
        let newest = self.entry(producer_id).and_then(|entry| entry.batches().last());
        newest.is_some_and(|batch| {
            batch.base_offset < self.filler_offset && batch.max_timestamp() <= expired_ms
        })
    }

    fn entry(&self, producer_id: i64) -> Option<&Entry> {
        self.by_id.get(&producer_id).map(|at| &self.entries[index(*at)])
    }

    fn at_mut(&mut self, at: u32) -> &mut Entry {
        &mut self.entries[index(at)]
    }

    /// Adds a producer as the newest, without batches; forgets the oldest when there is no room.
    fn insert(&mut self, producer_id: i64, epoch: i16) -> u32 {
        if self.len() == index(self.max) {
            self.remove(self.oldest);
        }
        let at = u32::try_from(self.len()).expect("below `max`, a u32");
        self.entries.push(Entry {
            coordinator_epoch: -1,
            producer_id,
            written_ms: self.now_ms,
            older: NIL,
            newer: NIL,
            epoch,
            kept: 0,
            batches: [Appended::NONE; BATCHES_KEPT],
        });
        self.by_id.insert(producer_id, at);
        self.link_newest(at);
        at
    }

    fn remove(&mut self, at: u32) {
        self.unlink(at);
        let removed = self.entries.swap_remove(index(at));
        self.by_id.remove(&removed.producer_id);
        // The last entry took the place of the removed one: whoever points at it must follow.
        let Some(moved) = self.entries.get(index(at)) else { return };
        let (id, older, newer) = (moved.producer_id, moved.older, moved.newer);
        self.by_id.insert(id, at);
        self.set_newer_of(older, at);
        self.set_older_of(newer, at);
    }

    fn unlink(&mut self, at: u32) {
        let (older, newer) = (self.entries[index(at)].older, self.entries[index(at)].newer);
        self.set_newer_of(older, newer);
        self.set_older_of(newer, older);
    }

    fn link_newest(&mut self, at: u32) {
        let older = self.newest;
        let entry = self.at_mut(at);
        (entry.older, entry.newer) = (older, NIL);
        self.set_newer_of(older, at);
        self.newest = at;
    }

    fn set_newer_of(&mut self, at: u32, newer: u32) {
        match at {
            NIL => self.oldest = newer,
            at => self.at_mut(at).newer = newer,
        }
    }

    fn set_older_of(&mut self, at: u32, older: u32) {
        match at {
            NIL => self.newest = older,
            at => self.at_mut(at).older = older,
        }
    }
}

/// `NIL` becomes an index that no vector has.
fn index(at: u32) -> usize {
    usize::try_from(at).expect("a usize has 32 bits and more")
}

#[cfg(test)]
mod tests;

//! A follower's connection, at the leader: what was sent on it, and what is to be.

use super::Map;
use super::message::FetchFrom;
use super::message::Mark;
use super::path::Path;
use super::quota::Traffic;
use ringlog_storage::store::PartitionIx;
use std::collections::VecDeque;

/// The bounds of a connection's window, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub min: u64,
    pub max: u64,
}

/// A partition that is sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub ix: PartitionIx,
    /// The leadership in which it was asked for.
    pub epoch: i32,
    /// Offset after the last record that was sent.
    pub next: i64,
    /// What the follower was told last.
    pub told: Mark,
    /// It stands in the queue, or among those that wait for a file or for credit.
    pub is_queued: bool,
    /// It stands among those whose marks have moved.
    pub is_marked: bool,
    /// Records of it are being read from a file.
    pub is_reading: bool,
    /// The last records that were sent reached the end of the log.
    pub is_at_end: bool,
}

/// See the file's documentation.
#[derive(Debug)]
pub(super) struct Source {
    /// Who follows.
    pub node: i32,
    /// The registration of its process.
    pub broker_epoch: i64,
    /// By the number that the follower gave each. It is that number which the methods take, not a connection's.
    pub slots: Map<u64, Slot>,
    /// Partitions that have something to be sent, each once, in turn.
    pub queue: VecDeque<u64>,
    /// Those of them whose next records lie in a file, while one is read for another partition: in turn, too.
    pub waiting: VecDeque<u64>,
    /// Slots of paced copies, in turn. They follow all others.
    pub copies: VecDeque<u64>,
    /// Slots whose marks have moved.
    pub marks: Vec<u64>,
    /// Bytes of records sent, and taken by the follower.
    pub sent: u64,
    pub taken: u64,
    /// When the follower has last reported a durable end.
    pub reported_ms: Option<u64>,
    pub path: Path,
    /// A file is read for it: one at a time, so that what lies far back never keeps the tail from being sent.
    pub is_reading: bool,
    /// How the bytes of that read count towards the quota.
    pub read_traffic: Traffic,
    /// That read is for a paced copy.
    pub is_reading_copy: bool,
}

impl Source {
    /// Starts to send a partition whose log ends at `end`.
    pub fn open_slot(
        &mut self,
        &FetchFrom { slot, offset, .. }: &FetchFrom,
        ix: PartitionIx,
        epoch: i32,
        end: i64,
    ) {
        let told = Mark { high_watermark: -1, log_start: -1 };
        self.slots.insert(
            slot,
            Slot {
                ix,
                epoch,
                next: offset,
                told,
                is_queued: false,
                is_marked: false,
                is_reading: false,
                is_at_end: offset == end,
            },
        );
        self.enqueue(slot);
        self.note_mark(slot);
    }

    pub fn new(node: i32, broker_epoch: i64) -> Source {
        Source {
            reported_ms: None,
            node,
            broker_epoch,
            slots: Map::default(),
            queue: VecDeque::new(),
            waiting: VecDeque::new(),
            copies: VecDeque::new(),
            marks: Vec::new(),
            sent: 0,
            taken: 0,
            path: Path::default(),
            is_reading: false,
            read_traffic: Traffic::Unthrottled,
            is_reading_copy: false,
        }
    }

    /// There may be something to send of a partition.
    #[inline]
    pub fn enqueue(&mut self, number: u64) {
        if let Some(slot) = self.slots.get_mut(&number)
            && !slot.is_queued
            && !slot.is_reading
        {
            slot.is_queued = true;
            self.queue.push_back(number);
        }
    }

    /// A partition's next records lie in a file, and one is being read.
    pub fn enqueue_later(&mut self, number: u64) {
        if let Some(slot) = self.slots.get_mut(&number) {
            slot.is_queued = true;
            self.waiting.push_back(number);
        }
    }

    /// A slot's next records are a paced copy.
    pub fn enqueue_copy(&mut self, number: u64) {
        if let Some(slot) = self.slots.get_mut(&number) {
            slot.is_queued = true;
            self.copies.push_back(number);
        }
    }

    /// Whether a copy is queued, and neither this window nor a file read holds it back.
    pub fn can_copy(&self, window_bytes: u64) -> bool {
        !self.copies.is_empty() && !self.is_reading && self.has_room(window_bytes)
    }

    /// Takes the slot of the next copy.
    pub fn next_copy(&mut self) -> u64 {
        let number = self.copies.pop_front().expect("a copy is queued");
        if let Some(slot) = self.slots.get_mut(&number) {
            slot.is_queued = false;
        }
        number
    }

    /// Watermark or log start of a partition have moved.
    #[inline]
    pub fn note_mark(&mut self, number: u64) {
        if let Some(slot) = self.slots.get_mut(&number)
            && !std::mem::replace(&mut slot.is_marked, true)
        {
            self.marks.push(number);
        }
    }

    /// Empties the list of marked slots. Returns the marks that differ from those last sent, and records them as sent.
    pub fn take_marks(&mut self, mark_of: impl Fn(PartitionIx) -> Mark) -> Vec<(u64, Mark)> {
        let changed = |number| {
            let slot = self.slots.get_mut(&number)?;
            let mark = mark_of(slot.ix);
            slot.is_marked = false;
            (std::mem::replace(&mut slot.told, mark) != mark).then_some((number, mark))
        };
        self.marks.drain(..).filter_map(changed).collect()
    }

    /// Twice the rate times the round trip, so that the rate can grow.
    #[inline]
    pub fn window_bytes(&self, window: Window) -> u64 {
        (2 * self.path.product_bytes).clamp(window.min, window.max)
    }

    /// Whether the window allows more records.
    pub fn has_room(&self, window_bytes: u64) -> bool {
        self.sent - self.taken < window_bytes
    }

    /// The next partition to send of, while the window allows more: one that waits for a file whenever none is read, and those in
    /// memory meanwhile.
    #[inline]
    pub fn next(&mut self, window: Window) -> Option<u64> {
        if !self.has_room(self.window_bytes(window)) {
            return None;
        }
        let waiting = if self.is_reading { None } else { self.waiting.pop_front() };
        let number = waiting.or_else(|| self.queue.pop_front())?;
        if let Some(slot) = self.slots.get_mut(&number) {
            slot.is_queued = false;
        }
        Some(number)
    }

    pub fn check(&self) {
        assert!(self.taken <= self.sent, "a follower takes what was sent");
        for number in self.queue.iter().chain(&self.waiting).chain(&self.copies) {
            assert!(self.slots.get(number).is_none_or(|slot| slot.is_queued));
        }
    }
}

//! A shard's memory for archived records and their indexes.
//!
//! Items are identified by offsets, because an archived offset never changes. A commit therefore invalidates nothing.
//! An item counts from the start of its load until its eviction, and is not evicted while it is pinned or in a response.

mod extent;

pub use extent::Extent;

use super::names::Prefix;
use crate::tiered::objects::{Block, Entry, Footer};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What the maps use for an item.
const SLOT_BYTES: usize = 256;
/// Records that their readers have passed keep one part in so many. Reusing memory is cheaper than touching new pages.
const CONSUMED_PARTS: usize = 8;
/// Bounds the time of one call.
const EVICTIONS_MAX: usize = 512;

/// Selects a block by its greatest timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Probe {
    pub at_least: i64,
    /// Whether the greatest timestamp wins, instead of the lowest offset.
    pub wants_greatest: bool,
    /// The block starts below this offset.
    pub end: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Objects,
    Footer,
    Records,
    Probe(Probe),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub prefix: Prefix,
    /// A repair replaces objects, and gives the manifest another [`copy`](crate::tiered::objects::ManifestRef::copy).
    pub copy: u64,
    pub kind: Kind,
    /// The first offset that the item covers.
    pub offset: i64,
}

#[derive(Clone)]
pub(crate) enum Item {
    /// Consecutive objects of a manifest, at least one.
    Objects(Arc<[Entry]>),
    Footer(Arc<Footer>),
    Records(Arc<Extent>),
    Probe(Option<Block>),
}

impl Item {
    fn memory(&self) -> usize {
        match self {
            Item::Objects(objects) => size_of_val(&objects[..]),
            Item::Footer(footer) => size_of_val(&footer.blocks[..]) + size_of_val(&footer.aborted[..]),
            Item::Records(extent) => extent.memory(),
            Item::Probe(_) => 0,
        }
    }
}

enum State {
    Queued,
    Loading,
    Failed,
    Ready(Item),
}

/// An item, and the `L` that loads it.
pub(crate) struct Slot<L> {
    pub load: L,
    /// The offset after those that it covers.
    pub end: i64,
    /// An estimate until it is loaded.
    pub bytes: usize,
    state: State,
    pins: usize,
    is_consumed: bool,
    /// Its place in the queue, or in the order of eviction.
    ticket: u64,
}

impl<L> Slot<L> {
    pub fn item(&self) -> Option<&Item> {
        if let State::Ready(item) = &self.state { Some(item) } else { None }
    }

    /// Its place among the loads that have not started.
    pub fn queue_position(&self) -> Option<u64> {
        matches!(self.state, State::Queued).then_some(self.ticket)
    }

    fn eviction_order(&self) -> (bool, u64) {
        (!self.is_consumed, self.ticket)
    }

    fn consumed_bytes(&self) -> usize {
        if self.is_consumed { self.bytes } else { 0 }
    }
}

pub(crate) struct Cache<L> {
    capacity: usize,
    bytes: usize,
    consumed_bytes: usize,
    slots: BTreeMap<Key, Slot<L>>,
    queue: BTreeMap<u64, Key>,
    /// The loaded items without a pin, in the order of eviction.
    unpinned: BTreeMap<(bool, u64), Key>,
    last_ticket: u64,
    /// The next load frees them, off the shard.
    evicted: Vec<Item>,
}

impl<L> Cache<L> {
    pub fn new(capacity: usize) -> Cache<L> {
        let (slots, queue, unpinned, evicted) = Default::default();
        Cache { capacity, bytes: 0, consumed_bytes: 0, slots, queue, unpinned, last_ticket: 0, evicted }
    }

    /// The memory in use.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// An item that is pinned or being loaded.
    pub fn slot(&self, key: &Key) -> &Slot<L> {
        &self.slots[key]
    }

    pub fn contains(&self, key: &Key) -> bool {
        self.slots.contains_key(key)
    }

    /// The item that covers `at.offset`.
    pub fn find(&self, at: Key) -> Option<Key> {
        let (key, slot) = self.slots.range(Key { offset: i64::MIN, ..at }..=at).next_back()?;
        (at.offset < slot.end).then_some(*key)
    }

    /// Queues the load of a new item, which the caller must pin.
    pub fn insert(&mut self, key: Key, end: i64, bytes: usize, load: L) {
        let (bytes, state) = (bytes + SLOT_BYTES, State::Failed);
        let slot = Slot { load, end, bytes, state, pins: 0, is_consumed: false, ticket: 0 };
        assert!(self.slots.insert(key, slot).is_none(), "the item is new");
        self.retry(key);
    }

    /// Queues a load again, if it has failed.
    pub fn retry(&mut self, key: Key) {
        if let Some(slot @ Slot { state: State::Failed, .. }) = self.slots.get_mut(&key) {
            self.last_ticket += 1;
            (slot.state, slot.ticket) = (State::Queued, self.last_ticket);
            self.queue.insert(slot.ticket, key);
        }
    }

    pub fn pin(&mut self, key: &Key) {
        let slot = self.slots.get_mut(key).expect("the item was found or inserted");
        if slot.pins == 0 && self.unpinned.remove(&slot.eviction_order()).is_some() {
            self.consumed_bytes -= slot.consumed_bytes();
        }
        slot.pins += 1;
    }

    /// Releases the pin of a reader that is at `offset`.
    pub fn unpin(&mut self, key: Key, offset: i64) {
        let slot = self.slots.get_mut(&key).expect("a pinned item stays");
        slot.pins -= 1;
        slot.is_consumed = key.kind == Kind::Records && slot.end <= offset;
        self.release_if_unpinned(key);
    }

    fn release_if_unpinned(&mut self, key: Key) {
        let Some(slot) = self.slots.get_mut(&key).filter(|slot| slot.pins == 0) else { return };
        match slot.state {
            State::Loading => {}
            State::Ready(_) => {
                self.last_ticket += 1;
                slot.ticket = self.last_ticket;
                self.consumed_bytes += slot.consumed_bytes();
                self.unpinned.insert(slot.eviction_order(), key);
            }
            State::Queued | State::Failed => {
                self.queue.remove(&slot.ticket);
                self.slots.remove(&key);
            }
        }
    }

    /// The load that has waited longest.
    pub fn next_queued(&self) -> Option<Key> {
        self.queue.values().next().copied()
    }

    /// Evicts items for a queued load, and returns whether it fits.
    pub fn make_room(&mut self, key: &Key) -> bool {
        let (needed, mut orders) = (self.slots[key].bytes, Vec::new());
        for (order, key) in &self.unpinned {
            let slot = &self.slots[key];
            let is_surplus = slot.is_consumed && self.consumed_bytes > self.capacity / CONSUMED_PARTS;
            if orders.len() == EVICTIONS_MAX || (self.bytes + needed <= self.capacity && !is_surplus) {
                break;
            }
            if !matches!(slot.item(), Some(Item::Records(extent)) if Arc::strong_count(extent) > 1) {
                self.bytes -= slot.bytes;
                self.consumed_bytes -= slot.consumed_bytes();
                self.evicted.extend(slot.item().cloned());
                self.slots.remove(key);
                orders.push(*order);
            }
        }
        orders.iter().for_each(|order| _ = self.unpinned.remove(order));
        self.bytes + needed <= self.capacity
    }

    /// Starts a queued load. Returns the items that it must free first.
    pub fn start(&mut self, key: &Key) -> Vec<Item> {
        let slot = self.slots.get_mut(key).expect("a queued item is pinned");
        self.queue.remove(&slot.ticket).expect("the load is queued");
        slot.state = State::Loading;
        self.bytes += slot.bytes;
        std::mem::take(&mut self.evicted)
    }

    /// Ends a load, with `None` if it has failed.
    pub fn finish(&mut self, key: Key, item: Option<Item>) {
        let slot = self.slots.get_mut(&key).expect("an item stays while it is loaded");
        self.bytes -= slot.bytes;
        if let Some(item) = &item {
            slot.bytes = item.memory() + SLOT_BYTES;
            self.bytes += slot.bytes;
            if let Item::Objects(objects) = item {
                slot.end = objects[objects.len() - 1].offsets.end;
            }
        }
        slot.state = item.map_or(State::Failed, State::Ready);
        self.release_if_unpinned(key);
    }

    /// Asserts the accounting, given the number of pins and of loads in flight.
    pub fn check(&self, pins: usize, loads: usize) {
        let sum = |of: &dyn Fn(&Slot<L>) -> usize| self.slots.values().map(of).sum::<usize>();
        let is_loading = |slot: &Slot<L>| matches!(slot.state, State::Loading);
        assert_eq!((sum(&|slot| slot.pins), sum(&|slot| is_loading(slot).into())), (pins, loads));
        assert_eq!(
            self.bytes,
            sum(&|slot| if is_loading(slot) || slot.item().is_some() { slot.bytes } else { 0 })
        );
        assert_eq!(self.queue.len(), sum(&|slot| slot.queue_position().is_some().into()));
        assert_eq!(self.unpinned.len(), sum(&|slot| (slot.pins == 0 && !is_loading(slot)).into()));
        let consumed = self.unpinned.values().map(|key| self.slots[key].consumed_bytes());
        assert_eq!(self.consumed_bytes, consumed.sum::<usize>());
    }
}

//! One reader's position in an archive, and the items that it pins: those for its next read, and its read-ahead.

use super::job::Load;
use crate::tiered::archive::cache::{self, Extent, Item, Key, Kind, Probe};
use crate::tiered::archive::names::Prefix;
use crate::tiered::objects::{Block, Entry, Footer};
use ringlog_storage::store::PartitionIx;
use std::sync::Arc;

/// The most blocks in one request.
pub(super) const EXTENT_BLOCKS_MAX: usize = 4;
/// A stream reads ahead by so many times the bytes that it has consumed, so a single read loads one block.
const WINDOW_GROWTH: usize = 4;
/// Bounds the read-ahead in small objects.
const PINS_MAX: usize = 64;

pub(super) type Cache = cache::Cache<(PartitionIx, Load)>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub ix: PartitionIx,
    /// Set for a search by timestamp, which reads only the block that the probe selects.
    pub probe: Option<Probe>,
    pub offset: i64,
}

/// The records at a stream's position.
pub(super) struct Head {
    pub footer: Arc<Footer>,
    pub extent: Arc<Extent>,
}

/// A failed load of the item that a stream awaits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    New,
    /// Later requests wait for the next attempt, so that a client does not retry in a busy loop.
    ReportedTo((usize, u64)),
}

/// What a stream may load.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    /// The first offset that is not read from the archive.
    pub end: i64,
    pub window_bytes: usize,
    /// The requests that this stream can expect to run in parallel.
    pub threads: usize,
}

pub(super) struct Stream {
    pub prefix: Prefix,
    pub copy: u64,
    pub position: Position,
    pub pins: Vec<Key>,
    /// The item that the next read lacks.
    pub awaited: Option<Key>,
    pub head: Option<Head>,
    /// The result of the probe.
    pub block: Option<Block>,
    pub failure: Option<Failure>,
    /// The end offset and the size of the longest read from this position. A plan may never reach its client, so records
    /// count as consumed only when the next read arrives.
    pub planned: (i64, usize),
    consumed_bytes: usize,
    pub expires_ms: u64,
}

impl Stream {
    pub fn new(prefix: Prefix, copy: u64, position: Position) -> Stream {
        let (pins, awaited, head, block, failure) = Default::default();
        let planned = (position.offset, 0);
        Stream {
            prefix,
            copy,
            position,
            pins,
            awaited,
            head,
            block,
            failure,
            planned,
            consumed_bytes: 0,
            expires_ms: 0,
        }
    }

    /// The reader has continued at `offset`.
    pub fn advance(&mut self, cache: &mut Cache, offset: i64) {
        self.consumed_bytes += self.planned.1;
        (self.position.offset, self.planned) = (offset, (offset, 0));
        self.pins.retain(|key| {
            let is_needed = offset < cache.slot(key).end;
            if !is_needed {
                cache.unpin(*key, offset);
            }
            is_needed
        });
    }

    /// Whether it pins records that its reader has not passed.
    pub fn has_records(&self) -> bool {
        self.pins.iter().any(|key| key.kind == Kind::Records)
    }

    pub fn close(self, cache: &mut Cache) {
        self.pins.into_iter().for_each(|key| cache.unpin(key, self.position.offset));
    }

    /// Pins all that the loaded indexes can locate, and queues the loads.
    pub fn plan(&mut self, cache: &mut Cache, bounds: Bounds) {
        let awaited = self.awaited.take();
        self.head = None;
        if let Some(offset) = self.first_offset(cache) {
            let window_bytes = bounds.window_bytes.min(self.consumed_bytes.saturating_mul(WINDOW_GROWTH));
            self.pin_window(
                cache,
                offset,
                Bounds { window_bytes, end: bounds.end.max(offset + 1), ..bounds },
            );
        }
        self.failure.take_if(|_| self.awaited != awaited);
    }

    fn first_offset(&mut self, cache: &mut Cache) -> Option<i64> {
        let Position { probe, offset, .. } = self.position;
        let Some(probe) = probe else { return Some(offset) };
        let key = self.pin(cache, Kind::Probe(probe), offset, |_| (offset + 1, 0, Load::Probe(probe)));
        let Item::Probe(block) = cache.slot(&key).item()? else { return None };
        self.block.clone_from(block);
        Some(offset.max(block.as_ref()?.offsets.start))
    }

    /// Also pins the footer of the object after the window, so that the read-ahead does not pause there.
    fn pin_window(&mut self, cache: &mut Cache, mut offset: i64, bounds: Bounds) {
        let mut bytes = 0;
        let has_room = |stream: &Stream, bytes: usize| {
            bytes == 0 || (bytes < bounds.window_bytes && stream.pins.len() < PINS_MAX)
        };
        while offset < bounds.end
            && let Some(object) = self.pin_object(cache, offset)
        {
            let footer = self.pin_footer(cache, &object);
            if !has_room(self, bytes) {
                return;
            }
            if let Some(footer) = footer {
                while offset < object.offsets.end.min(bounds.end) && has_room(self, bytes) {
                    let key = self.pin_records(cache, (&object, &footer), offset, bounds);
                    let slot = cache.slot(&key);
                    if let (0, Some(Item::Records(extent))) = (bytes, slot.item()) {
                        self.head = Some(Head { footer: Arc::clone(&footer), extent: Arc::clone(extent) });
                    }
                    (offset, bytes) = (slot.end, bytes + slot.bytes);
                }
            } else {
                bytes += object.stored_bytes as usize;
            }
            if bounds.window_bytes == 0 {
                return;
            }
            offset = object.offsets.end;
        }
    }

    fn pin_object(&mut self, cache: &mut Cache, offset: i64) -> Option<Entry> {
        let key = self.pin(cache, Kind::Objects, offset, |_| (offset + 1, 0, Load::Objects));
        let Item::Objects(objects) = cache.slot(&key).item()? else { return None };
        objects.iter().find(|object| offset < object.offsets.end).cloned()
    }

    fn pin_footer(&mut self, cache: &mut Cache, object: &Entry) -> Option<Arc<Footer>> {
        let bytes = (object.stored_bytes - object.record_bytes) as usize;
        let load = |_: &Cache| (object.offsets.end, bytes, Load::Footer(object.clone()));
        let key = self.pin(cache, Kind::Footer, object.offsets.start, load);
        let Item::Footer(footer) = cache.slot(&key).item()? else { return None };
        Some(Arc::clone(footer))
    }

    /// A new extent is so large that the threads can load the whole window at once. It overlaps no other.
    fn pin_records(
        &mut self,
        cache: &mut Cache,
        (object, footer): (&Entry, &Footer),
        offset: i64,
        bounds: Bounds,
    ) -> Key {
        let blocks = &footer.blocks[footer.blocks.partition_point(|block| block.offsets.end <= offset)..];
        let (prefix, copy, start) = (self.prefix, self.copy, blocks[0].bytes.start);
        self.pin(cache, Kind::Records, blocks[0].offsets.start, |cache| {
            let extends = |block: &&Block| {
                block.bytes.start - start < (bounds.window_bytes / bounds.threads) as u64
                    && block.offsets.start < bounds.end
                    && !cache.contains(&Key {
                        prefix,
                        copy,
                        kind: Kind::Records,
                        offset: block.offsets.start,
                    })
            };
            let last = blocks.iter().take(EXTENT_BLOCKS_MAX).skip(1).take_while(extends).count();
            let load = Load::Records(object.id, blocks[..=last].to_vec());
            (blocks[last].offsets.end, (blocks[last].bytes.end - start) as usize, load)
        })
    }

    /// Pins the item that covers `offset`. If there is none, `new` returns its end offset, its size and its load.
    fn pin(
        &mut self,
        cache: &mut Cache,
        kind: Kind,
        offset: i64,
        new: impl FnOnce(&Cache) -> (i64, usize, Load),
    ) -> Key {
        let at = Key { prefix: self.prefix, copy: self.copy, kind, offset };
        let key = cache.find(at).unwrap_or_else(|| {
            let (end, bytes, load) = new(cache);
            cache.insert(at, end, bytes, (self.position.ix, load));
            at
        });
        if !self.pins.contains(&key) {
            cache.pin(&key);
            self.pins.push(key);
        }
        if self.head.is_none() && cache.slot(&key).item().is_none() {
            self.awaited.get_or_insert(key);
        }
        key
    }
}

//! The last offset of each key, in a table of fixed size.
//!
//! A key is known only by its 128-bit hash: 32 bits choose the slot, and the slot stores the other 96. The hash has a random
//! key, so a producer cannot construct a collision.

use memmap2::{Advice, MmapMut};
use std::io;
use std::ops::Range;
use zerocopy::{FromBytes, FromZeros};

/// The stored hash bits above the offset's distance from `base`, plus one. An empty slot is 0.
type Slot = u128;

const SLOTS_MIN: usize = 8;
/// The slots that are cleared between two yields: one page.
const CLEAR_SLOTS: usize = 256;

/// Lets other threads use the CPU.
pub(super) type Yield = Box<dyn FnMut() + Send>;

/// Its memory can serve one pass after another.
#[derive(Default)]
pub struct KeyMap {
    /// The slots have their own mapping. The allocator would keep them resident while the next pass fills another map.
    memory: Option<MmapMut>,
    /// The bytes of `memory` that are slots.
    bytes: usize,
    base: i64,
    keys_left: usize,
}

impl KeyMap {
    /// Empties the map for keys at these offsets. It uses at most `memory_bytes`, and fills at most `load_factor` of them.
    pub(super) fn reset(
        &mut self,
        offsets: Range<i64>,
        memory_bytes: usize,
        load_factor: f64,
        mut yield_cpu: Option<&mut Yield>,
    ) -> io::Result<()> {
        let wanted = ((offsets.end - offsets.start) as f64 * 1.5 / load_factor) as usize;
        let slots = wanted.min(memory_bytes / size_of::<Slot>()).clamp(SLOTS_MIN, u32::MAX as usize);
        // One slot stays empty, so that every search ends.
        self.keys_left = ((slots as f64 * load_factor) as usize).clamp(1, slots - 1);
        (self.bytes, self.base) = (slots * size_of::<Slot>(), offsets.start);
        let sizes = self.bytes..=memory_bytes.max(self.bytes);
        if !self.memory.as_ref().is_some_and(|memory| sizes.contains(&memory.len())) {
            // Untouched pages cost nothing, and leave room for a larger pass.
            let memory = MmapMut::map_anon((4 * self.bytes).min(*sizes.end()))?;
            // Only a hint. Huge pages save misses of the TLB, but a fault of one keeps the core for up to milliseconds.
            let advice = if yield_cpu.is_some() { Advice::NoHugePage } else { Advice::HugePage };
            let _ = memory.advise(advice);
            self.memory = Some(memory);
        }
        // New memory is written too: otherwise the first batches would fault all of it in without a yield.
        for page in self.slots_mut().chunks_mut(CLEAR_SLOTS) {
            page.zero();
            yield_cpu.iter_mut().for_each(|yield_cpu| yield_cpu());
        }
        Ok(())
    }

    fn slots(&self) -> &[Slot] {
        let memory = self.memory.as_ref().expect("a running pass has a map");
        <[Slot]>::ref_from_bytes(&memory[..self.bytes]).expect("a mapping is aligned")
    }

    fn slots_mut(&mut self) -> &mut [Slot] {
        let memory = self.memory.as_mut().expect("a running pass has a map");
        <[Slot]>::mut_from_bytes(&mut memory[..self.bytes]).expect("a mapping is aligned")
    }

    fn home(&self, hash: u128) -> usize {
        ((u64::from(hash as u32) * self.slots().len() as u64) >> 32) as usize
    }

    /// The slot that holds a key, or would hold it.
    fn find(&self, hash: u128) -> usize {
        let (slots, mut at) = (self.slots(), self.home(hash));
        while slots[at] != 0 && slots[at] >> 32 != hash >> 32 {
            at = if at + 1 == slots.len() { 0 } else { at + 1 };
        }
        at
    }

    /// Loads the slots of keys into the CPU's cache. These misses overlap, unlike those of one search after another.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = u128>) {
        std::hint::black_box(hashes.fold(0, |bits, hash| bits | self.slots()[self.home(hash)]));
    }

    /// Records a later offset of a key. Returns false, and changes nothing, if the map is full.
    pub(super) fn insert(&mut self, hash: u128, offset: i64) -> bool {
        let Ok(distance) = u32::try_from(offset - self.base + 1) else { return false };
        let at = self.find(hash);
        if self.slots()[at] == 0 {
            let Some(left) = self.keys_left.checked_sub(1) else { return false };
            self.keys_left = left;
        }
        self.slots_mut()[at] = hash >> 32 << 32 | u128::from(distance);
        true
    }

    /// Whether the key has a record after `offset`.
    pub(super) fn supersedes(&self, hash: u128, offset: i64) -> bool {
        let distance = self.slots()[self.find(hash)] as u32;
        distance != 0 && self.base + i64::from(distance) - 1 > offset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reused_memory_holds_no_earlier_key_and_respects_a_lower_limit() {
        let hashes = || (1..=100u128).map(|key| key << 32 | (key * 40_000_000));
        let mut map = KeyMap::default();
        let addresses = [2_000, 500, 4_000].map(|end| {
            map.reset(0..end, 1 << 20, 0.9, None).unwrap();
            assert!(map.slots().iter().all(|slot| *slot == 0));
            assert!(hashes().all(|hash| map.insert(hash, 400)));
            map.slots().as_ptr()
        });
        assert_eq!(addresses, [addresses[0]; 3]);
        map.reset(0..4_000, 4_096, 0.9, None).unwrap();
        assert_eq!(map.memory.unwrap().len(), 4_096);
    }

    #[test]
    fn a_full_map_still_updates_its_keys() {
        // All keys start at the last slot.
        let hash = |key: u128| key << 32 | u128::from(u32::MAX);
        let mut map = KeyMap::default();
        map.reset(100..1_000_000, 160, 0.5, None).unwrap();
        assert_eq!(map.slots().len(), 10);
        assert!((0..5).all(|key| map.insert(hash(key), 100 + key as i64)));
        assert!(!map.insert(hash(5), 105) && !map.supersedes(hash(5), 0));
        assert!(map.insert(hash(0), 106));
        assert!(map.supersedes(hash(0), 105) && !map.supersedes(hash(0), 106));
        assert!(!map.insert(hash(0), 100 + (1 << 32)), "the distance does not fit");
    }
}

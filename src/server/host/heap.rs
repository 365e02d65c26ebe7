//! The process's allocator. It enforces one rule: a shard does not wait for a new huge page.
//!
//! I/O is much cheaper from huge pages. But the first touch of one takes milliseconds in a virtual machine, and cannot be
//! preempted. So a broker's large blocks come from [pools](Pool) of huge pages, and all else from mimalloc on small pages.
//!
//! | The caller | Its pool | If that has nothing ready |
//! |---|---|---|
//! | a shard | its own, which the `heap` thread faults in ahead of it | mimalloc: it pays microseconds for each page |
//! | any other thread | a common one | untouched memory of that pool |
//!
//! The pools share one mapping, so a block's address gives its pool, whichever thread frees it. A pool's own bookkeeping
//! allocates only small blocks, so its lock is never taken twice.

use super::memory::HostMemory;
use super::workers;
use crate::clock::monotonic_ms;
use mimalloc::{MiMalloc, sys};
use ringlog_machine::base::pool::{PAGE_BYTES, Pool};
use ringlog_storage::disk::BLOCK;
use rustix::thread::CpuSet;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ffi::c_int;
use std::ops::Range;
use std::ptr::{null_mut, with_exposed_provenance_mut};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{self, Thread};
use std::time::Duration;

/// Smaller blocks come from mimalloc.
const POOLED_BYTES_MIN: usize = ringlog_storage::store::CHUNK_BYTES_MIN;
/// The time between two checks of the host's free memory: while pools grow, and otherwise.
const CHECK_MS: (u64, u64) = (100, 1_000);

static POOLS: OnceLock<Pools> = OnceLock::new();

thread_local! {
    /// The index of this thread's pool. The common one is first.
    static OWN_POOL: Cell<usize> = const { Cell::new(0) };
}

struct Pools {
    start: usize,
    /// The addresses of each pool.
    span: usize,
    each: Vec<Slot>,
    filler: Thread,
}

#[repr(align(128))]
struct Slot {
    pool: Mutex<Pool>,
    /// Set when the shard starts: CPUs on its NUMA node, if it is pinned. A page lies on the node that touches it first.
    cpus: OnceLock<Option<CpuSet>>,
}

impl Slot {
    fn lock(&self) -> MutexGuard<'_, Pool> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Faults in up to one huge page. Returns false if the pool has no addresses left.
    fn fill(&self) -> bool {
        let Some(range) = self.lock().begin_fill() else { return false };
        for address in range.clone().step_by(BLOCK) {
            // SAFETY: the range is mapped, and belongs to this call.
            unsafe { with_exposed_provenance_mut::<u8>(address).write_volatile(0) };
        }
        self.lock().give(range);
        true
    }

    /// Returns whether it has given memory to the kernel.
    fn release(&self) -> bool {
        let Some(range) = self.lock().begin_release() else { return false };
        // SAFETY: the range belongs to this call.
        unsafe { advise(range.clone(), libc::MADV_DONTNEED) };
        self.lock().released(range);
        true
    }
}

/// A block from the calling thread's pool.
fn take(layout: Layout) -> Option<*mut u8> {
    let pools = POOLS.get().filter(|_| layout.align() <= BLOCK)?;
    let (mut pool, len) = (pools.each[OWN_POOL.get()].lock(), layout.size().next_multiple_of(BLOCK));
    let ready = pool.take(len);
    let start = ready.or_else(|| pool.take_untouched(len));
    // The thread also checks whether the host can afford the growth.
    let grows = pool.is_low() || start != ready;
    drop(pool);
    if grows {
        pools.filler.unpark();
    }
    start.map(with_exposed_provenance_mut)
}

/// The pool that a block is from.
#[inline]
fn owner(block: *mut u8, layout: Layout) -> Option<&'static Slot> {
    let pools = if layout.size() < POOLED_BYTES_MIN { None } else { POOLS.get() }?;
    pools.each.get(block.addr().checked_sub(pools.start)? / pools.span)
}

/// The global allocator. It is mimalloc until a broker starts.
pub struct Heap;

// SAFETY: a pool hands out each address once, in whole aligned blocks, and only `owner` decides where a block returns to.
unsafe impl GlobalAlloc for Heap {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let pooled = if layout.size() < POOLED_BYTES_MIN { None } else { take(layout) };
        // SAFETY: the caller's guarantees.
        pooled.unwrap_or_else(|| unsafe { MiMalloc.alloc(layout) })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let pooled = if layout.size() < POOLED_BYTES_MIN { None } else { take(layout) };
        // SAFETY: the block has that size.
        let zeroed = pooled.inspect(|block| unsafe { block.write_bytes(0, layout.size()) });
        // SAFETY: the caller's guarantees.
        zeroed.unwrap_or_else(|| unsafe { MiMalloc.alloc_zeroed(layout) })
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match owner(block, layout) {
            Some(slot) => {
                slot.lock().give(block.addr()..block.addr() + layout.size().next_multiple_of(BLOCK))
            }
            // SAFETY: the block is mimalloc's.
            None => unsafe { MiMalloc.dealloc(block, layout) },
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that this layout is valid, and that `block` has the old one.
        unsafe {
            let new_layout = Layout::from_size_align_unchecked(new_size, layout.align());
            let moved = match if new_size < POOLED_BYTES_MIN { None } else { take(new_layout) } {
                Some(moved) => moved,
                None if owner(block, layout).is_some() => MiMalloc.alloc(new_layout),
                None => return MiMalloc.realloc(block, layout, new_size),
            };
            if !moved.is_null() {
                moved.copy_from_nonoverlapping(block, layout.size().min(new_size));
                self.dealloc(block, layout);
            }
            moved
        }
    }
}

/// Creates a pool for each shard and the common one, each for its share of `total_bytes`. Returns false if the process
/// may not map so much.
///
/// # Errors
/// The thread cannot be started.
pub(super) fn start(shards: usize, total_bytes: usize) -> std::io::Result<bool> {
    let span = (total_bytes / shards).next_multiple_of(PAGE_BYTES);
    let bytes = span.saturating_mul(shards + 1).saturating_add(PAGE_BYTES);
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
    // SAFETY: a new mapping, at an address that the kernel chooses.
    let mapped = unsafe { libc::mmap(null_mut(), bytes, libc::PROT_READ | libc::PROT_WRITE, flags, -1, 0) };
    if mapped == libc::MAP_FAILED {
        return Ok(false);
    }
    keep_mimalloc_on_small_pages();
    let start = mapped.expose_provenance().next_multiple_of(PAGE_BYTES);
    // SAFETY: this advice changes no contents.
    unsafe { advise(start..start + span * (shards + 1), libc::MADV_HUGEPAGE) };
    let slot = |index: usize| {
        let addresses = start + index * span..start + (index + 1) * span;
        let pool = Pool::new(addresses, index > 0);
        Slot { pool: Mutex::new(pool), cpus: OnceLock::new() }
    };
    let filler = thread::Builder::new().name("heap".into()).spawn(|| run(POOLS.wait()))?.thread().clone();
    let _ = POOLS.set(Pools { start, span, each: (0..=shards).map(slot).collect(), filler });
    Ok(true)
}

/// mimalloc has reserved its first arena before `main`, and has no function that returns its addresses.
fn keep_mimalloc_on_small_pages() {
    mimalloc::option_set_enabled(sys::mi_option_allow_thp, false);
    // In KiB. It would otherwise purge single pages, which are soon needed again.
    mimalloc::option_set(sys::mi_option_arena_purge_min_size, (PAGE_BYTES >> 10) as _);
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap_or_default();
    let mut mappings = maps.lines().filter_map(|line| {
        let (start, end) = line.split_once(' ')?.0.split_once('-')?;
        Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
    });
    if let Some(arena) = mappings.find(|range| range.contains(&maps.as_ptr().addr())) {
        // SAFETY: this advice changes no contents.
        unsafe { advise(arena, libc::MADV_NOHUGEPAGE) };
    }
}

/// Makes the calling thread allocate from a shard's pool. `cpus` are those of the shard's helper threads.
pub(crate) fn enter(shard: usize, cpus: Option<CpuSet>) {
    let Some(pools) = POOLS.get().filter(|pools| shard + 1 < pools.each.len()) else { return };
    pools.each[shard + 1].cpus.get_or_init(|| cpus);
    OWN_POOL.set(shard + 1);
    pools.filler.unpark();
}

/// Adds up to [`PAGE_BYTES`] to a shard's pool, beyond its reserve. It blocks.
pub(crate) fn grow(shard: usize) {
    if let Some(slot) = POOLS.get().and_then(|pools| pools.each.get(shard + 1)) {
        slot.fill();
    }
}

/// The `heap` thread. It never waits for a drive.
fn run(pools: &Pools) {
    workers::set_preemptible(true);
    let mut next_check_ms = 0;
    loop {
        let now_ms = monotonic_ms();
        if now_ms >= next_check_ms {
            next_check_ms = now_ms + CHECK_MS.0;
            let is_short = HostMemory::read().iter().any(|memory| memory.is_short());
            pools.each.iter().for_each(|slot| slot.lock().tick(now_ms, is_short));
        }
        let mut has_worked = false;
        for slot in &pools.each {
            has_worked |= slot.release();
            if let Some(cpus) = slot.cpus.get().filter(|_| slot.lock().is_low()) {
                cpus.iter().for_each(workers::move_to);
                has_worked |= slot.fill();
            }
        }
        if !has_worked {
            thread::park_timeout(Duration::from_millis(CHECK_MS.1));
        }
    }
}

/// A failure leaves the pages as they are.
///
/// # Safety
/// The range is mapped. If the advice discards its contents, it is not in use.
unsafe fn advise(range: Range<usize>, advice: c_int) {
    // SAFETY: the caller's guarantees.
    unsafe { libc::madvise(with_exposed_provenance_mut(range.start), range.len(), advice) };
}

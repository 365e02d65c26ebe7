//! Hints that load memory into the CPU's caches.
//!
//! The state of thousands of active partitions does not fit there, and an append would wait for a dozen cache misses in a
//! row. Prefetching overlaps them. It never changes behaviour.

const CACHE_LINE_BYTES: usize = 64;

/// Prefetches a value, but not what it points to.
#[inline]
pub fn value<T>(value: &T) {
    range(std::ptr::from_ref(value).addr(), size_of::<T>());
}

/// Prefetches the last element of a list, and the place of the next one.
#[inline]
pub(crate) fn list_end<T>(last: Option<&T>) {
    if let Some(last) = last {
        range(std::ptr::from_ref(last).addr(), 2 * size_of::<T>());
    }
}

/// The addresses need not be valid.
#[inline]
pub(crate) fn range(address: usize, len: usize) {
    let mut at = address & !(CACHE_LINE_BYTES - 1);
    while at < address + len {
        #[cfg(target_arch = "x86_64")]
        // SAFETY: every x86-64 processor has SSE, and a prefetch cannot fault.
        unsafe {
            use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
            _mm_prefetch::<_MM_HINT_T0>(std::ptr::without_provenance(at));
        }
        at += CACHE_LINE_BYTES;
    }
}

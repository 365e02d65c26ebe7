//! Copies into memory that is not in the CPU's caches: WAL commits and tail chunks.
//!
//! A plain copy first loads its target into the CPU's caches, which is slow for memory that a device has just read.
//! Non-temporal stores avoid that, but whether they pay depends on the processor. With requests of 64 KiB, a produced GB
//! cost 1.65 CPU seconds instead of 1.94 on an AMD EPYC, and 1.90 instead of 1.44 on an Intel Xeon (medians of five).
//! On that Xeon, prefetching the target lowers the cost of a copy from 0.18 to 0.11 CPU s/GB.

/// Shorter copies are cheaper the usual way.
const PAST_FROM: usize = 4 << 10;
/// Longer ones were no cheaper so: 1.08 CPU seconds instead of 1.00 in requests of 900 KiB.
const PAST_TO: usize = 512 << 10;
/// The bytes copied between two rounds of prefetches. From 2 KiB on, glibc may use `rep movsb`, which is slow to start.
const PIECE_BYTES: usize = 1 << 10;
/// How far the prefetches run ahead of the copy.
const PREFETCH_DISTANCE_BYTES: usize = 2 << 10;

/// Copies as much as there is into a target of that length.
///
/// # Panics
/// Where it has another one.
pub(crate) fn copy(from: &[u8], to: &mut [u8]) {
    assert_eq!(from.len(), to.len(), "the target is as long as the source");
    match from.len() {
        PAST_FROM..=PAST_TO if is_amd() => copy_past_caches(from, to),
        // SAFETY: `to` is an exclusive slice of that length.
        _ => unsafe { copy_prefetching(from, to.as_mut_ptr()) },
    }
}

/// Copies `from` to `to`, and leaves the copy in the caches.
///
/// # Safety
/// `to` must be valid for writes of `from.len()` bytes, which must not overlap `from`.
#[inline]
pub(crate) unsafe fn copy_prefetching(mut from: &[u8], mut to: *mut u8) {
    if cfg!(target_arch = "x86_64") && from.len() >= PAST_FROM && !is_amd() {
        // With a constant length, the compiler could replace the call of `memcpy` with slower code.
        let piece_bytes = std::hint::black_box(PIECE_BYTES);
        while let Some((piece, rest)) = from.split_at_checked(piece_bytes) {
            prefetch_piece(to.wrapping_add(PREFETCH_DISTANCE_BYTES));
            // SAFETY: `to` advances with `from`, so the caller's guarantee covers each piece.
            unsafe { to.copy_from_nonoverlapping(piece.as_ptr(), piece_bytes) };
            (from, to) = (rest, to.wrapping_add(piece_bytes));
        }
    }
    // SAFETY: as above.
    unsafe { to.copy_from_nonoverlapping(from.as_ptr(), from.len()) };
}

#[cfg(target_arch = "x86_64")]
#[inline]
fn prefetch_piece(start: *const u8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    for line in 0..PIECE_BYTES / size_of::<Line>() {
        // SAFETY: every x86-64 processor has SSE, and a prefetch accepts any address.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(start.wrapping_add(line * size_of::<Line>()).cast()) };
    }
}

#[cfg(not(target_arch = "x86_64"))]
fn prefetch_piece(_: *const u8) {}

/// Only AMD's processors have SSE4a.
fn is_amd() -> bool {
    #[cfg(target_arch = "x86_64")]
    return is_x86_feature_detected!("sse4a");
    #[cfg(not(target_arch = "x86_64"))]
    false
}

#[cfg(target_arch = "x86_64")]
fn copy_past_caches(from: &[u8], to: &mut [u8]) {
    use std::arch::x86_64::{__m128i, _mm_loadu_si128, _mm_sfence, _mm_stream_si128};
    const WORD: usize = size_of::<__m128i>();
    assert_eq!(from.len(), to.len(), "a copy is as long as what it is of");
    // SAFETY: whole lines of plain bytes.
    let (before, lines, behind) = unsafe { to.align_to_mut::<Line>() };
    let (first, rest) = from.split_at(before.len());
    let (middle, last) = rest.split_at(size_of_val(lines));
    before.copy_from_slice(first);
    for (line, bytes) in lines.iter_mut().zip(middle.as_chunks::<{ size_of::<Line>() }>().0) {
        for at in (0..size_of::<Line>()).step_by(WORD) {
            // SAFETY: `at` and a word from there on lie within the line and within `bytes`, which is as long. A line is aligned
            // for words.
            unsafe {
                let word = _mm_loadu_si128(bytes.as_ptr().add(at).cast());
                _mm_stream_si128(line.0.as_mut_ptr().add(at).cast(), word);
            }
        }
    }
    behind.copy_from_slice(last);
    // SAFETY: every processor of this kind has it. What was written so is in order with nothing else until then.
    unsafe { _mm_sfence() };
}

#[cfg(not(target_arch = "x86_64"))]
fn copy_past_caches(from: &[u8], to: &mut [u8]) {
    to.copy_from_slice(from);
}

/// A line of the caches.
#[cfg(target_arch = "x86_64")]
#[repr(C, align(64))]
struct Line([u8; 64]);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_is_copied_and_none_beside_them() {
        check(copy);
        check(copy_past_caches);
    }

    fn check(copy: fn(&[u8], &mut [u8])) {
        let from: Vec<u8> = (0..PAST_TO + 200).map(|n| (n * 31 % 251) as u8).collect();
        for len in [0, 1, PAST_FROM - 1, PAST_FROM, PAST_FROM + 77, 65_140, PAST_TO, PAST_TO + 1] {
            for (at, source) in [(0, 0), (1, 0), (63, 7), (64, 1), (100, 100)] {
                let mut to = vec![255; len + 200];
                copy(&from[source..source + len], &mut to[at..at + len]);
                assert!(to[at..at + len] == from[source..source + len], "{len} bytes to {at}");
                assert!(
                    to[..at].iter().chain(&to[at + len..]).all(|byte| *byte == 255),
                    "{len} bytes to {at}"
                );
            }
        }
    }
}

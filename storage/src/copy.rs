//! Copies into memory that only the disk reads.
//!
//! A plain copy first loads its target into the CPU's caches, which is slow for memory that a device has just read.
//! Non-temporal stores avoid that, but whether they pay depends on the processor. With requests of 64 KiB, a produced GB
//! cost 1.65 CPU seconds instead of 1.94 on an AMD EPYC, and 1.90 instead of 1.44 on an Intel Xeon (medians of five).

/// Shorter copies are cheaper the usual way.
const PAST_FROM: usize = 4 << 10;
/// Longer ones were no cheaper so: 1.08 CPU seconds instead of 1.00 in requests of 900 KiB.
const PAST_TO: usize = 512 << 10;

/// Copies as much as there is into a target of that length.
///
/// # Panics
/// Where it has another one.
pub(crate) fn copy(from: &[u8], to: &mut [u8]) {
    match from.len() {
        PAST_FROM..=PAST_TO if is_amd() => copy_past_caches(from, to),
        _ => to.copy_from_slice(from),
    }
}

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
    for (line, bytes) in lines.iter_mut().zip(middle.chunks_exact(size_of::<Line>())) {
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
        let from: Vec<u8> = (0..PAST_TO + 200).map(|n| (n * 31 % 251) as u8).collect();
        for len in [0, 1, PAST_FROM - 1, PAST_FROM, PAST_FROM + 77, 65_140, PAST_TO, PAST_TO + 1] {
            for (at, source) in [(0, 0), (1, 0), (63, 7), (64, 1), (100, 100)] {
                let mut to = vec![255; len + 200];
                copy_past_caches(&from[source..source + len], &mut to[at..at + len]);
                assert!(to[at..at + len] == from[source..source + len], "{len} bytes to {at}");
                assert!(
                    to[..at].iter().chain(&to[at + len..]).all(|byte| *byte == 255),
                    "{len} bytes to {at}"
                );
            }
        }
    }
}

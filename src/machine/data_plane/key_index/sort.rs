//! Sorts entries in place and in short steps. One `sort_unstable` of a full file would run for milliseconds.

/// The most entries that one step sorts.
const SORTED_MAX: usize = 1 << 12;
/// The entries that one step partitions.
const PARTITIONED_MAX: usize = 1 << 15;

/// Sorts entries that differ only in their lowest `bits`.
pub(super) fn sort(entries: &mut [u64], bits: u32, pause: &mut dyn FnMut()) {
    if entries.len() <= SORTED_MAX || bits == 0 {
        entries.sort_unstable();
        return pause();
    }
    let (bit, mut zeros) = (bits - 1, 0);
    for at in 0..entries.len() {
        // Without a branch, because hashes are random.
        let is_zero = (entries[at] >> bit) & 1 == 0;
        entries.swap(at, zeros);
        zeros += usize::from(is_zero);
        if at.is_multiple_of(PARTITIONED_MAX) {
            pause();
        }
    }
    let (low, high) = entries.split_at_mut(zeros);
    sort(low, bit, pause);
    sort(high, bit, pause);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn even_and_skewed_entries_are_sorted_in_steps() {
        for mask in [u64::MAX, 0xf_0003, 0] {
            let mut entries: Vec<u64> =
                (0..20_000_u64).map(|n| (n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16) & mask).collect();
            let (mut expected, mut pauses) = (entries.clone(), 0);
            expected.sort_unstable();
            sort(&mut entries, 48, &mut || pauses += 1);
            assert!(entries == expected && pauses > 4, "mask {mask:x}");
        }
    }
}

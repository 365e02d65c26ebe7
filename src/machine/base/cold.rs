//! Sorting and collecting that generate little code, for paths whose speed does not matter.
//!
//! Each call of `sort_by`, and each `collect` into a `BTreeMap`, instantiates the standard library's whole sort: about
//! 7 kB of code. These functions return the same results, a little more slowly.

use std::cmp::Ordering;

/// Stable sorts that share one instance of the algorithm.
pub(crate) trait ColdSort<T> {
    fn cold_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    fn cold_sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        self.cold_sort_by(|a, b| key(a).cmp(&key(b)));
    }

    fn cold_sort(&mut self)
    where
        T: Ord,
    {
        self.cold_sort_by(T::cmp);
    }
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        sort(self, &compare);
    }
}

fn sort<T>(items: &mut [T], compare: &dyn Fn(&T, &T) -> Ordering) {
    let sources = sorted_indexes(items.len(), &|a, b| compare(&items[a], &items[b]));
    permute(sources, &mut |a, b| items.swap(a, b));
}

/// Empty if the items are in order already.
#[inline(never)]
fn sorted_indexes(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    if (1..len).all(|at| compare(at - 1, at).is_le()) {
        return Vec::new();
    }
    let mut indexes: Vec<usize> = (0..len).collect();
    indexes.sort_by(|a, b| compare(*a, *b));
    indexes
}

/// Moves item `sources[at]` to `at`, one cycle of the permutation at a time.
#[inline(never)]
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut at = start;
        while sources[at] != start {
            swap(at, sources[at]);
            at = std::mem::replace(&mut sources[at], at);
        }
        sources[at] = at;
    }
}

/// Builds a B-tree by insertion, without a sort.
pub(crate) trait ColdCollect: Iterator + Sized {
    fn cold_collect<B: Default + Extend<Self::Item> + FromIterator<Self::Item>>(self) -> B {
        let mut collection = B::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> ColdCollect for I {}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn equal_keys_are_treated_as_by_std(mut items in prop::collection::vec((0..8, 0..100), 0..50)) {
            let mut expected = items.clone();
            let map: BTreeMap<i32, i32> = items.iter().copied().cold_collect();
            assert_eq!(map, items.iter().copied().collect());
            expected.sort_by_key(|item| item.0);
            items.cold_sort_by_key(|item| item.0);
            assert_eq!(items, expected);
        }
    }
}

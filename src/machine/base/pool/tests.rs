//! What a pool hands out, fills and releases.

use super::*;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

const MIB: usize = 1 << 20;
const UNIT: usize = 16 << 10;
const SPAN: usize = 64 * MIB;

/// Fills the reserve, and returns the ranges that it took.
fn fill(pool: &mut Pool) -> Vec<Range<usize>> {
    let next = || {
        let range = if pool.is_low() { pool.begin_fill()? } else { None? };
        pool.give(range.clone());
        Some(range)
    };
    std::iter::from_fn(next).collect()
}

/// Ends a period, and returns the ranges that are then released.
fn release(pool: &mut Pool, is_short: bool) -> Vec<Range<usize>> {
    pool.tick(pool.period_end_ms, is_short);
    std::iter::from_fn(|| pool.begin_release().inspect(|range| pool.released(range.clone()))).collect()
}

fn total(ranges: &[Range<usize>]) -> usize {
    ranges.iter().map(Range::len).sum()
}

/// Takes 32 MiB in pieces of `len`.
fn take_many(pool: &mut Pool, len: usize) -> Vec<Range<usize>> {
    let take = |_| {
        fill(pool);
        pool.take(len).map(|start| start..start + len).unwrap()
    };
    (0..32 * MIB / len).map(take).collect()
}

#[test]
fn only_a_pool_without_a_reserve_hands_out_untouched_memory() {
    let taken = [true, false].map(|has_reserve| Pool::new(0..SPAN, has_reserve).take_untouched(UNIT));
    assert_eq!(taken, [None, Some(0)]);
}

#[test]
fn the_reserve_grows_with_the_memory_in_use() {
    let mut pool = Pool::new(0..16 * SPAN, true);
    let ready_mib = [0, 4, 8].map(|rounds| {
        (0..rounds).for_each(|_| _ = take_many(&mut pool, MIB));
        fill(&mut pool);
        pool.ready.large_bytes() / MIB
    });
    assert_eq!(ready_mib, [8, 16, 32]);
}

#[test]
fn memory_serves_another_size_without_a_fill() {
    let mut pool = Pool::new(0..SPAN, true);
    take_many(&mut pool, UNIT).into_iter().for_each(|range| pool.give(range));
    assert!((0..32).all(|_| pool.take(MIB).is_some()));
}

#[test]
fn memory_is_released_slowly_after_a_whole_period_without_use() {
    let mut pool = Pool::new(0..SPAN, true);
    let mut released = Vec::new();
    for is_used in [true, true, false, false, false, false, false] {
        if is_used {
            take_many(&mut pool, MIB).into_iter().for_each(|range| pool.give(range));
        }
        released.push(total(&release(&mut pool, false)) / MIB);
    }
    assert_eq!(released, [0, 0, 8, 8, 8, 4, 0]);
}

#[test]
fn fragments_are_released_only_if_the_host_is_short() {
    let mut pool = Pool::new(0..SPAN, true);
    take_many(&mut pool, UNIT).into_iter().step_by(2).for_each(|range| pool.give(range));
    let released = [false, false, true].map(|is_short| total(&release(&mut pool, is_short)));
    assert_eq!(released, [0, 0, 16 * MIB]);
}

#[test]
fn what_a_shortage_has_released_is_not_filled_again() {
    let mut pool = Pool::new(0..SPAN, true);
    take_many(&mut pool, UNIT).into_iter().step_by(2).for_each(|range| pool.give(range));
    while pool.take(MIB).is_some() {}
    release(&mut pool, true);
    assert_eq!(total(&fill(&mut pool)), 0, "the host is still short");
    release(&mut pool, false);
    assert_eq!(total(&fill(&mut pool)), 8 * MIB);
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Untouched,
    Ready,
    Used,
}

proptest! {
    #![proptest_config(Config { cases: 40, rng_seed: RngSeed::Fixed(1), ..Config::default() })]

    #[test]
    fn each_byte_has_one_owner_and_is_filled_before_it_is_taken(
        steps in prop::collection::vec((0..12_u8, 1..200_usize), 0..300),
    ) {
        let (mut pool, mut used) = (Pool::new(0..SPAN, true), Vec::new());
        let mut states = vec![State::Untouched; SPAN / UNIT];
        let mut change = |range: &Range<usize>, from, to| {
            assert!(range.start.is_multiple_of(UNIT) && range.end.is_multiple_of(UNIT));
            for state in &mut states[range.start / UNIT..range.end / UNIT] {
                assert_eq!(std::mem::replace(state, to), from);
            }
        };
        for (step, n) in steps {
            match step {
                0..4 => {
                    let taken = pool.take(n * UNIT).map(|start| start..start + n * UNIT);
                    used.extend(taken.inspect(|range| change(range, State::Ready, State::Used)));
                }
                4..7 if !used.is_empty() => {
                    let range = used.swap_remove(n % used.len());
                    change(&range, State::Used, State::Ready);
                    pool.give(range);
                }
                7 | 8 => {
                    let was_low = pool.ready.large_bytes() < pool.reserve_bytes();
                    release(&mut pool, n % 2 == 0).iter().for_each(|it| change(it, State::Ready, State::Untouched));
                    prop_assert!(was_low || !pool.is_low(), "a release must not cause a fill");
                }
                _ => fill(&mut pool).iter().for_each(|range| change(range, State::Untouched, State::Ready)),
            }
        }
        used.into_iter().for_each(|range| pool.give(range));
        while let Some(range) = pool.begin_fill() {
            pool.give(range);
        }
        prop_assert_eq!(pool.take(SPAN), Some(0), "all ranges have merged again");
    }
}

//! Spreads numbered items evenly over numbered bins, and leaves as many as possible where they were.
//!
//! The caller passes each bin's load, which may include items of other spreads.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

#[derive(Clone, Default)]
struct Bin {
    items: Vec<usize>,
    /// So many of the first items were in this bin before.
    kept: usize,
}

impl Bin {
    /// Takes an item that is new here if there is one, because moving it costs nothing. Otherwise `turn` varies the
    /// choice, or a new member would get the same topic from every other member.
    fn take(&mut self, turn: usize) -> usize {
        let count = self.items.len();
        let at = if count > self.kept { count - 1 } else { turn % count };
        self.kept = self.kept.min(count - 1);
        self.items.swap_remove(at)
    }
}

pub(super) struct Spread {
    bins: Vec<Bin>,
    unplaced: Vec<usize>,
}

/// A heap of loads and bins, with the lowest load on top.
fn lightest_first(loads: &[usize]) -> BinaryHeap<Reverse<(usize, usize)>> {
    loads.iter().copied().zip(0..).map(Reverse).collect()
}

impl Spread {
    /// Starts from pairs of a bin and an item. An item that has several bins stays in the first.
    pub fn new(bins: usize, items: usize, previous: impl Iterator<Item = (usize, usize)>) -> Spread {
        let (mut bins, mut is_placed) = (vec![Bin::default(); bins], vec![false; items]);
        for (bin, item) in previous {
            if !std::mem::replace(&mut is_placed[item], true) {
                bins[bin].items.push(item);
                bins[bin].kept += 1;
            }
        }
        Spread { bins, unplaced: (0..items).filter(|item| !is_placed[*item]).collect() }
    }

    /// The bin and the item of each placed item.
    pub fn pairs(&self) -> impl Iterator<Item = (usize, usize)> {
        self.bins.iter().enumerate().flat_map(|(index, bin)| bin.items.iter().map(move |item| (index, *item)))
    }

    /// Puts each unplaced item into the bin with the lowest load.
    pub fn fill(&mut self, loads: &mut [usize]) {
        let mut receivers = lightest_first(loads);
        for item in std::mem::take(&mut self.unplaced) {
            let mut lightest = receivers.peek_mut().expect("there is a bin");
            let Reverse((load, bin)) = &mut *lightest;
            self.bins[*bin].items.push(item);
            *load += 1;
            loads[*bin] = *load;
        }
    }

    /// Moves items until no bin with an item has a load of two more than another bin. Returns the number of moves.
    pub fn level(&mut self, loads: &mut [usize]) -> usize {
        // A bin's entry in the other heap goes stale. That is harmless: the lowest load only rises and the donors'
        // highest only falls, so no bin both donates and receives.
        let mut receivers = lightest_first(loads);
        let mut donors: BinaryHeap<(usize, usize)> = loads.iter().copied().zip(0..).collect();
        let mut moves = 0;
        while let Some((high, from)) = donors.pop() {
            if self.bins[from].items.is_empty() {
                continue;
            }
            let Some(Reverse((low, to))) = receivers.pop().filter(|Reverse((low, _))| low + 1 < high) else {
                break;
            };
            assert_eq!((loads[from], loads[to]), (high, low), "no move follows a stale entry");
            let item = self.bins[from].take(moves);
            self.bins[to].items.push(item);
            (loads[from], loads[to], moves) = (high - 1, low + 1, moves + 1);
            donors.push((high - 1, from));
            receivers.push(Reverse((low + 1, to)));
        }
        moves
    }
}

//! Things that must be over by a time, nearly all of which are over long before: one heap and one look at the clock now
//! and then, instead of a timer for each.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

/// Entries kept before those that are over are swept out.
const SWEEP_MIN: usize = 64;

#[derive(Debug)]
struct Entry<T> {
    deadline_ms: u64,
    what: T,
}

impl<T> Ord for Entry<T> {
    /// The earliest is the greatest, which a heap has on top.
    fn cmp(&self, other: &Entry<T>) -> Ordering {
        other.deadline_ms.cmp(&self.deadline_ms)
    }
}

impl<T> PartialOrd for Entry<T> {
    fn partial_cmp(&self, other: &Entry<T>) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> PartialEq for Entry<T> {
    fn eq(&self, other: &Entry<T>) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T> Eq for Entry<T> {}

/// What waits, each until its deadline. Adding what ends after all others costs the same however many there are. What is over
/// is swept out whenever there are twice as many as the last sweep left, and at least 64.
#[derive(Debug)]
pub struct Deadlines<T> {
    waiting: BinaryHeap<Entry<T>>,
    sweep_at: usize,
}

impl<T> Default for Deadlines<T> {
    fn default() -> Deadlines<T> {
        Deadlines { waiting: BinaryHeap::new(), sweep_at: SWEEP_MIN }
    }
}

impl<T> Deadlines<T> {
    /// Adds what must be over at `deadline_ms`.
    pub fn add(&mut self, deadline_ms: u64, what: T, is_over: impl Fn(&T) -> bool) {
        if self.waiting.len() >= self.sweep_at {
            self.waiting.retain(|other| !is_over(&other.what));
            self.sweep_at = (2 * self.waiting.len()).max(SWEEP_MIN);
        }
        self.waiting.push(Entry { deadline_ms, what });
    }

    /// Takes what is not over although its deadline has come, the earliest first.
    #[inline]
    pub fn due(&mut self, now_ms: u64, is_over: impl Fn(&T) -> bool) -> Vec<T> {
        let mut due = Vec::new();
        while let Some(first) = self.waiting.peek_mut()
            && first.deadline_ms <= now_ms
        {
            let Entry { what, .. } = PeekMut::pop(first);
            if !is_over(&what) {
                due.push(what);
            }
        }
        due
    }

    /// When [`due`](Self::due) is wanted next.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.waiting.peek().map(|first| first.deadline_ms)
    }

    /// Asserts what must always hold.
    pub fn check(&self) {
        assert!(self.waiting.iter().all(|entry| Some(entry.deadline_ms) >= self.next_deadline()));
        assert!(self.waiting.len() <= self.sweep_at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::cell::Cell;
    use std::rc::Rc;

    type Wait = Rc<Cell<bool>>;

    fn is_over(wait: &Wait) -> bool {
        wait.get()
    }

    #[test]
    fn only_what_is_not_over_is_due_and_only_once() {
        let mut deadlines = Deadlines::default();
        let waits: Vec<Wait> = (0..4).map(|_| Wait::default()).collect();
        for (wait, deadline) in waits.iter().zip([30, 10, 20, 10]) {
            deadlines.add(deadline, Rc::clone(wait), is_over);
        }
        assert_eq!(deadlines.next_deadline(), Some(10));
        assert!(deadlines.due(9, is_over).is_empty());
        waits[1].set(true);
        let due = deadlines.due(20, is_over);
        assert!(due.len() == 2 && due.iter().all(|wait| !Rc::ptr_eq(wait, &waits[0])));
        assert_eq!(deadlines.next_deadline(), Some(30));
        assert!(deadlines.due(29, is_over).is_empty());
        assert_eq!(deadlines.due(30, is_over).len(), 1);
        assert_eq!(deadlines.next_deadline(), None);
    }

    #[test]
    fn the_earliest_comes_first() {
        let mut deadlines = Deadlines::default();
        (0..100_u64).map(|n| 37 * n % 100).for_each(|at| deadlines.add(at, at, |_| false));
        assert!(deadlines.due(49, |_| false).into_iter().eq(0..50));
        assert!(deadlines.due(99, |at| *at < 90).into_iter().eq(90..100));
    }

    #[test]
    fn what_is_over_does_not_gather() {
        let mut deadlines = Deadlines::default();
        let slow = Wait::default();
        deadlines.add(1_000_000, Rc::clone(&slow), is_over);
        for n in 0..10_000 {
            let quick = Wait::default();
            deadlines.add(500_000 + n, Rc::clone(&quick), is_over);
            quick.set(true);
            deadlines.check();
            assert!(deadlines.waiting.len() <= SWEEP_MIN + 1);
        }
        assert!(deadlines.due(900_000, is_over).is_empty());
        assert_eq!(deadlines.due(1_000_000, is_over).len(), 1);
    }

    proptest! {
        #[test]
        fn each_wait_is_due_when_its_time_has_come(
            steps in proptest::collection::vec((0u64..50, any::<bool>()), 1..300),
        ) {
            let mut deadlines = Deadlines::default();
            let mut open: Vec<(u64, Wait)> = Vec::new();
            for (now, (patience, ends)) in (0u64..).zip(steps) {
                let wait = Wait::default();
                deadlines.add(now + patience, Rc::clone(&wait), is_over);
                open.push((now + patience, wait));
                if ends {
                    open.remove((patience as usize * 7) % open.len()).1.set(true);
                }
                let due = deadlines.due(now, is_over);
                let (late, rest): (Vec<_>, Vec<_>) = open.into_iter().partition(|(deadline, _)| *deadline <= now);
                prop_assert_eq!(due.len(), late.len());
                prop_assert!(late.iter().all(|(_, late)| due.iter().any(|due| Rc::ptr_eq(due, late))));
                open = rest;
                deadlines.check();
            }
        }
    }
}

//! The slowest of many, minute by minute: a bounded number, found at the price of one comparison for all others.

use std::collections::VecDeque;

/// For so many minutes they are kept, the current one included.
pub const KEPT_MINUTES: u64 = 10;
/// So many of each minute.
const KEPT: usize = 16;
const MINUTE_MS: u64 = 60_000;

/// See the file's documentation. `T` is what is known of one.
#[derive(Debug)]
pub struct Slowest<T> {
    minutes: VecDeque<Minute<T>>,
    /// Only what takes longer is kept, until this time.
    bar: (u32, u64),
}

#[derive(Debug)]
struct Minute<T> {
    ends_ms: u64,
    /// The slowest first.
    all: Vec<(u32, T)>,
}

impl<T> Default for Slowest<T> {
    fn default() -> Slowest<T> {
        Slowest { minutes: VecDeque::new(), bar: (0, 0) }
    }
}

impl<T> Slowest<T> {
    /// Whether one that took so long is among the slowest of this minute, so far.
    #[must_use]
    pub fn takes(&self, now_ms: u64, ticks: u32) -> bool {
        ticks > self.bar.0 || now_ms >= self.bar.1
    }

    /// Adds one.
    pub fn add(&mut self, now_ms: u64, ticks: u32, one: T) {
        if self.minutes.back().is_none_or(|minute| now_ms >= minute.ends_ms) {
            let ends_ms = now_ms - now_ms % MINUTE_MS + MINUTE_MS;
            self.minutes.push_back(Minute { ends_ms, all: Vec::with_capacity(KEPT + 1) });
        }
        self.forget(now_ms);
        let minute = self.minutes.back_mut().expect("there is one of now");
        let at = minute.all.partition_point(|(other, _)| *other >= ticks);
        minute.all.insert(at, (ticks, one));
        minute.all.truncate(KEPT);
        let least = if minute.all.len() < KEPT { 0 } else { minute.all[KEPT - 1].0 };
        self.bar = (least, minute.ends_ms);
    }

    /// Lets go of those that are too old.
    pub fn forget(&mut self, now_ms: u64) {
        while self.minutes.front().is_some_and(|m| m.ends_ms + (KEPT_MINUTES - 1) * MINUTE_MS <= now_ms) {
            self.minutes.pop_front();
        }
    }

    /// All of them, minute by minute.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.minutes.iter().flat_map(|minute| minute.all.iter().map(|(_, one)| one))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(slowest: &mut Slowest<u32>, now_ms: u64, ticks: u32) -> bool {
        let takes = slowest.takes(now_ms, ticks);
        if takes {
            slowest.add(now_ms, ticks, ticks);
        }
        takes
    }

    #[test]
    fn the_slowest_of_each_minute_stay() {
        let mut slowest = Slowest::default();
        for ticks in 1..=1_000 {
            offer(&mut slowest, 5, ticks);
        }
        assert!(!offer(&mut slowest, 6, 984), "sixteen are slower");
        assert_eq!(slowest.iter().copied().collect::<Vec<_>>(), (985..=1_000).rev().collect::<Vec<_>>());
        assert!(offer(&mut slowest, 60_000, 3), "the next minute begins with nothing");
        assert!(offer(&mut slowest, 61_000, 2));
        assert_eq!(slowest.iter().count(), 18);
    }

    #[test]
    fn they_go_after_ten_minutes() {
        let mut slowest = Slowest::default();
        (0..30).for_each(|minute| assert!(offer(&mut slowest, minute * MINUTE_MS, minute as u32)));
        assert_eq!(slowest.iter().copied().collect::<Vec<_>>(), (20..30).collect::<Vec<_>>());
        slowest.forget(38 * MINUTE_MS);
        assert_eq!(slowest.iter().copied().collect::<Vec<_>>(), [29]);
        slowest.forget(40 * MINUTE_MS);
        assert_eq!(slowest.iter().count(), 0);
    }
}

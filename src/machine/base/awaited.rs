//! First batches of idempotent producers that were refused for a reason that passes.
//!
//! A log takes any first batch of a producer that it does not know. Of several that are under way the first may be refused, as
//! while the partition is not known here, and the second taken. Then the first can never follow, and its client may even take it
//! for written (KAFKA-15591). So for a while the others wait for it.

use std::collections::BTreeMap;

/// What was under way beside a refused batch has come by then, ms.
pub(crate) const WAIT_MS: u64 = 60_000;
/// Batches remembered. Beyond it no more are, until some are too old.
const BATCHES_MAX: usize = 10_000;

/// Between two looks for batches that are too old, where there is no room, ms.
const SWEEP_MS: u64 = 1_000;

/// Whose batches are meant: the topic by its name or id, as the client says, the partition, and the producer's id and epoch.
pub type Of<'a> = (&'a str, i32, (i64, i16));

#[derive(Debug)]
struct First {
    sequence: i32,
    refused_ms: u64,
}

impl First {
    /// Whether it may still come.
    fn is_young(&self, now_ms: u64) -> bool {
        now_ms < self.refused_ms + WAIT_MS
    }
}

/// See the file's documentation. Times are of the monotone clock.
#[derive(Debug, Default)]
pub struct Awaited {
    /// The lowest sequence number that was refused of each.
    first: BTreeMap<(String, i32, (i64, i16)), First>,
    /// From then on those that are too old are looked for again.
    sweep_ms: u64,
}

impl Awaited {
    /// A batch that begins with this sequence number was refused, and will come again.
    pub fn refused(&mut self, now_ms: u64, (topic, partition, producer): Of<'_>, sequence: i32) {
        if self.first.len() >= BATCHES_MAX && now_ms >= self.sweep_ms {
            self.sweep_ms = now_ms + SWEEP_MS;
            self.first.retain(|_, first| first.is_young(now_ms));
        }
        let key = (topic.to_owned(), partition, producer);
        if self.first.len() < BATCHES_MAX || self.first.contains_key(&key) {
            let first = self.first.entry(key).or_insert(First { sequence, refused_ms: now_ms });
            // A later batch does not renew it: if it was not written since, it is refused again itself.
            if sequence <= first.sequence || !first.is_young(now_ms) {
                *first = First { sequence, refused_ms: now_ms };
            }
        }
    }

    /// Whether a refused batch may not have been remembered.
    pub(crate) fn is_full(&self) -> bool {
        self.first.len() >= BATCHES_MAX
    }

    /// Whether a batch of this producer was refused, and has not come again.
    pub(crate) fn contains(&self, (topic, partition, producer): Of<'_>) -> bool {
        self.first.contains_key(&(topic.to_owned(), partition, producer))
    }

    /// A batch of a producer that the log does not know begins with this sequence number. Returns that of the batch which must
    /// come first; without one this is taken, and nothing is awaited any more.
    pub fn before(
        &mut self,
        now_ms: u64,
        (topic, partition, producer): Of<'_>,
        sequence: i32,
    ) -> Option<i32> {
        if self.first.is_empty() {
            return None;
        }
        let key = (topic.to_owned(), partition, producer);
        let first = self.first.get(&key)?;
        if first.sequence < sequence && first.is_young(now_ms) {
            return Some(first.sequence);
        }
        self.first.remove(&key);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF: Of<'_> = ("t", 0, (7, 0));

    #[test]
    fn what_was_refused_first_comes_first() {
        let mut awaited = Awaited::default();
        assert_eq!(awaited.before(0, OF, 10), None);
        [10, 0, 20].into_iter().for_each(|sequence| awaited.refused(0, OF, sequence));
        assert_eq!([10, 20].map(|at| awaited.before(0, OF, at)), [Some(0), Some(0)]);
        assert_eq!(awaited.before(0, ("t", 0, (7, 1)), 10), None, "in another epoch it begins anew");
        assert_eq!([0, 10].map(|at| awaited.before(0, OF, at)), [None, None]);
    }

    #[test]
    fn it_is_not_awaited_for_ever() {
        let mut awaited = Awaited::default();
        awaited.refused(5, OF, 0);
        assert_eq!(awaited.before(5 + WAIT_MS - 1, OF, 1), Some(0));
        assert_eq!(awaited.before(5 + WAIT_MS, OF, 1), None);
        (0..=BATCHES_MAX as i64).for_each(|id| awaited.refused(0, ("t", 0, (id, 0)), 0));
        let last = ("t", 0, (BATCHES_MAX as i64, 0));
        assert_eq!(awaited.before(0, last, 1), None, "there are too many");
        awaited.refused(WAIT_MS, last, 0);
        assert_eq!(awaited.before(WAIT_MS, last, 1), Some(0));
    }

    #[test]
    fn later_batches_do_not_renew_it() {
        let mut awaited = Awaited::default();
        awaited.refused(0, OF, 10);
        awaited.refused(WAIT_MS - 1, OF, 20);
        assert_eq!([WAIT_MS - 1, WAIT_MS].map(|now| awaited.before(now, OF, 500)), [Some(10), None]);
        awaited.refused(0, OF, 10);
        awaited.refused(WAIT_MS, OF, 500);
        assert_eq!(awaited.before(WAIT_MS, OF, 500), None);
        assert_eq!(awaited.before(WAIT_MS, OF, 501), None, "it came");
    }
}

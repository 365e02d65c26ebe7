//! How each offset that a member has acquired in one partition is acknowledged.

use std::collections::VecDeque;

use kafka_protocol::messages::share_acknowledge_request::AcknowledgementBatch;
use kafka_protocol::messages::share_fetch_response::AcquiredRecords;

/// Kafka's acknowledgement types.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
pub(super) const RENEW: i8 = 4;

/// The locks from one ShareFetch response.
pub(super) struct Locks {
    /// The first and last offset of each range that is not acknowledged yet, ascending.
    held: VecDeque<(i64, i64)>,
    /// The printed records that are not accepted yet: where each ends in the output, and its offset.
    printed: VecDeque<(u64, i64)>,
    /// Every held record below this offset is printed.
    printed_below: i64,
}

impl Locks {
    pub fn new(acquired: &[AcquiredRecords]) -> Locks {
        let held = acquired.iter().map(|range| (range.first_offset, range.last_offset)).collect();
        Locks { held, printed: VecDeque::new(), printed_below: 0 }
    }

    /// Whether a record is to be printed. Batches arrive whole, so they can include records that other members hold.
    pub fn holds(&self, offset: i64) -> bool {
        let range = self.held.get(self.held.partition_point(|(_, last)| *last < offset));
        offset >= self.printed_below && range.is_some_and(|(first, _)| *first <= offset)
    }

    /// Adds the next record, which ends at the byte `end` of the output.
    pub fn add_printed(&mut self, offset: i64, end: u64) {
        self.printed.push_back((end, offset));
        self.printed_below = offset.saturating_add(1);
    }

    /// There is no further record, so the remaining offsets are gaps.
    pub fn end_records(&mut self) {
        self.printed_below = i64::MAX;
    }

    /// Accepts the records within the first `delivered` bytes of the output, and gives up their locks.
    pub fn accept(&mut self, delivered: u64) -> Vec<AcknowledgementBatch> {
        let undelivered = self.printed.iter().find(|(end, _)| *end > delivered);
        let below = undelivered.map_or(self.printed_below, |(_, offset)| *offset);
        let mut batches = Vec::new();
        while let Some((mut next, last)) = self.held.pop_front_if(|(first, _)| *first < below) {
            if last >= below {
                self.held.push_front((below, last));
            }
            let last = last.min(below - 1);
            while let Some((_, offset)) = self.printed.pop_front_if(|(_, offset)| *offset <= last) {
                add(&mut batches, next, offset - 1, GAP);
                add(&mut batches, offset, offset, ACCEPT);
                next = offset + 1;
            }
            add(&mut batches, next, last, GAP);
        }
        batches
    }

    /// The offsets that are still held, with this acknowledgement type.
    pub fn rest(&self, kind: i8) -> Vec<AcknowledgementBatch> {
        let mut batches = Vec::new();
        self.held.iter().for_each(|(first, last)| add(&mut batches, *first, *last, kind));
        batches
    }
}

fn add(batches: &mut Vec<AcknowledgementBatch>, first: i64, last: i64, kind: i8) {
    if first > last {
        return;
    }
    match batches.last_mut() {
        Some(batch)
            if batch.acknowledge_types == [kind] && batch.last_offset.checked_add(1) == Some(first) =>
        {
            batch.last_offset = last;
        }
        _ => {
            let batch = AcknowledgementBatch::default().with_first_offset(first).with_last_offset(last);
            batches.push(batch.with_acknowledge_types(vec![kind]));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Prints the held ones of `offsets`, with 10 bytes each.
    fn printed(offsets: &[i64], acquired: &[(i64, i64)]) -> Locks {
        let range = |&(first, last): &(i64, i64)| {
            AcquiredRecords::default().with_first_offset(first).with_last_offset(last)
        };
        let (mut locks, mut end) = (Locks::new(&acquired.iter().map(range).collect::<Vec<_>>()), 0);
        for &offset in offsets {
            if locks.holds(offset) {
                end += 10;
                locks.add_printed(offset, end);
            }
        }
        locks
    }

    fn runs(batches: &[AcknowledgementBatch]) -> Vec<(i64, i64, i8)> {
        batches.iter().map(|it| (it.first_offset, it.last_offset, it.acknowledge_types[0])).collect()
    }

    #[test]
    fn records_of_other_members_are_skipped() {
        let mut locks = printed(&[0, 1, 2, 3, 4, 5], &[(1, 2), (4, 4)]);
        assert_eq!(runs(&locks.accept(30)), [(1, 2, ACCEPT), (4, 4, ACCEPT)]);
    }

    #[test]
    fn offsets_without_a_record_are_gaps() {
        let mut locks = printed(&[2], &[(0, 4), (5, 1 << 31)]);
        locks.end_records();
        assert_eq!(runs(&locks.accept(10)), [(0, 1, GAP), (2, 2, ACCEPT), (3, 1 << 31, GAP)]);
    }

    #[test]
    fn records_that_are_read_in_part_or_not_printed_stay_locked() {
        let mut locks = printed(&[0, 1, 2], &[(0, 4)]);
        assert_eq!(runs(&locks.accept(19)), [(0, 0, ACCEPT)]);
        assert_eq!(runs(&locks.rest(RENEW)), [(1, 4, RENEW)]);
        assert_eq!(runs(&locks.accept(30)), [(1, 2, ACCEPT)]);
        assert_eq!(runs(&locks.rest(RELEASE)), [(3, 4, RELEASE)]);
    }
}

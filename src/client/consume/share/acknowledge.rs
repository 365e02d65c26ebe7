//! Which records of a ShareFetch response are printed, and how each acquired offset is acknowledged.

use kafka_protocol::messages::share_acknowledge_request::AcknowledgementBatch;
use kafka_protocol::messages::share_fetch_response::AcquiredRecords;

use crate::client::error::Result as ClientResult;
use crate::client::records::Record;
use crate::failure::Failure;

/// Kafka's acknowledgement types.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;

/// Prints and accepts at most `room` acquired records, and releases the rest. Batches arrive whole, so `records` can include
/// some that other members hold.
pub(super) fn print_acquired(
    mut records: impl Iterator<Item = ClientResult<Record>>,
    acquired: &[AcquiredRecords],
    mut room: u64,
    mut print: impl FnMut(&Record) -> Result<(), Failure>,
) -> Result<Vec<AcknowledgementBatch>, Failure> {
    let mut batches = Vec::new();
    let mut next_record = records.next().transpose()?;
    for range in acquired {
        let mut next_offset = range.first_offset;
        while let Some(record) = next_record.take_if(|record| record.offset <= range.last_offset) {
            if record.offset >= next_offset {
                add(&mut batches, next_offset, record.offset.saturating_sub(1), GAP);
                add(&mut batches, record.offset, record.offset, if room > 0 { ACCEPT } else { RELEASE });
                if room > 0 {
                    print(&record)?;
                    room -= 1;
                }
                next_offset = record.offset.saturating_add(1);
            }
            next_record = records.next().transpose()?;
        }
        add(&mut batches, next_offset, range.last_offset, GAP);
    }
    Ok(batches)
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

    fn run(offsets: &[i64], acquired: &[(i64, i64)], room: u64) -> (Vec<i64>, Vec<(i64, i64, i8)>) {
        let records = offsets.iter().map(|&offset| Ok(Record { offset, ..Record::default() }));
        let range = |&(first, last): &(i64, i64)| {
            AcquiredRecords::default().with_first_offset(first).with_last_offset(last)
        };
        let mut printed = Vec::new();
        let print = |record: &Record| {
            printed.push(record.offset);
            Ok(())
        };
        let batches =
            print_acquired(records, &acquired.iter().map(range).collect::<Vec<_>>(), room, print).unwrap();
        (
            printed,
            batches.iter().map(|it| (it.first_offset, it.last_offset, it.acknowledge_types[0])).collect(),
        )
    }

    #[test]
    fn records_of_other_members_are_skipped() {
        let expected = (vec![1, 2, 4], vec![(1, 2, ACCEPT), (4, 4, ACCEPT)]);
        assert_eq!(run(&[0, 1, 2, 3, 4, 5], &[(1, 2), (4, 4)], 9), expected);
    }

    #[test]
    fn offsets_without_a_record_are_gaps() {
        let expected = vec![(0, 1, GAP), (2, 2, ACCEPT), (3, 1 << 31, GAP)];
        assert_eq!(run(&[2], &[(0, 4), (5, 1 << 31)], 9), (vec![2], expected));
    }

    #[test]
    fn records_beyond_the_count_are_released() {
        assert_eq!(run(&[0, 1, 2], &[(0, 2)], 1), (vec![0], vec![(0, 0, ACCEPT), (1, 2, RELEASE)]));
    }
}

//! Finds stored batches that validation would refuse or correct today.
//!
//! Releases up to 0.5.0 stored compressed batches without validation, and an import stores whatever its source has. Such a
//! batch has a valid checksum and is the same on every replica. So it is reported, but it is not damage, and nothing can
//! repair it.

use super::header::{BatchInfo, HEADER_BYTES, TimestampType, split};
use super::stream::{RecordStream, StreamError};
use crate::compression::{DecodeError, DecodeLimits};
use std::fmt;

/// The invalid batches in a range of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidBatches {
    /// The base offset of the first one.
    pub offset: i64,
    /// What is wrong with the first one.
    pub cause: String,
    /// How many there are.
    pub count: u64,
}

impl InvalidBatches {
    /// Adds those of a later range.
    pub fn add_to(self, earlier: &mut Option<InvalidBatches>) {
        match earlier {
            Some(earlier) => earlier.count += self.count,
            None => *earlier = Some(self),
        }
    }
}

impl fmt::Display for InvalidBatches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let InvalidBatches { offset, cause, count } = self;
        match count {
            1 => write!(f, "the batch at offset {offset} is invalid: {cause}"),
            _ => write!(f, "{count} batches are invalid, the first at offset {offset}: {cause}"),
        }
    }
}

/// Walks the records of whole batches, whose checksums the caller has verified. `limits` apply to all of them together,
/// and records beyond the limits count as valid.
pub fn find_invalid(batches: &[u8], mut limits: DecodeLimits) -> Option<InvalidBatches> {
    let mut found = None;
    for (info, batch) in split(batches) {
        let mut records =
            RecordStream::new(info.compression(), &batch[HEADER_BYTES..], info.record_count, limits).strict();
        if let Some(cause) = defect(&info, &mut records) {
            InvalidBatches { offset: info.base_offset, cause, count: 1 }.add_to(&mut found);
        }
        limits.output_bytes = limits.output_bytes.saturating_sub(records.output_bytes());
    }
    found
}

/// Compaction leaves gaps between the offsets, and may leave a max timestamp that no remaining record has.
fn defect(info: &BatchInfo, records: &mut RecordStream<'_>) -> Option<String> {
    let (mut previous_delta, mut max_timestamp) = (-1, info.max_timestamp);
    while let Some(record) = records.next_summary() {
        let record = match record {
            Ok(record) => record,
            Err(StreamError::Decode(DecodeError::Window(_) | DecodeError::Output(_))) => break,
            Err(StreamError::Decode(error)) => return Some(format!("it {error}")),
            Err(StreamError::Record(error)) => return Some(format!("its records are malformed: {error}")),
        };
        if record.offset_delta <= previous_delta || record.offset_delta > info.last_offset_delta {
            return Some(format!("the offset delta {} is out of order", record.offset_delta));
        }
        previous_delta = record.offset_delta;
        max_timestamp = max_timestamp.max(info.timestamp_of(record.timestamp_delta));
    }
    (info.timestamp_type() == TimestampType::CreateTime && max_timestamp > info.max_timestamp).then(|| {
        format!("its max timestamp is {}, but a record has the timestamp {max_timestamp}", info.max_timestamp)
    })
}

#[cfg(test)]
mod tests {
    use super::super::header::Header;
    use super::super::{BatchBuilder, BatchRecords, Selection, emptied, filler, peek};
    use super::*;
    use crate::compression::Codec;
    use siphasher::sip128::SipHasher13;
    use zerocopy::FromBytes;

    fn batch(codec: Codec, base_offset: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(codec);
        [10, 30, 20].into_iter().for_each(|ms| builder.push(ms, Some(b"k"), Some(&[0; 100]), &[]));
        builder.build(base_offset, 0)
    }

    #[test]
    fn what_compaction_leaves_is_valid() {
        for codec in Codec::ALL {
            let whole = batch(codec, 0);
            let (info, mut selection) = (peek(&whole).unwrap(), Selection::default());
            let records = BatchRecords::new(&info, &whole, DecodeLimits::MAX);
            let scanned = records.scan(&SipHasher13::new(), |records| {
                records.iter().for_each(|record| selection.push(&info, record, record.offset_delta == 2))
            });
            assert!(matches!(scanned, Ok(true)));
            let (header, body) = records.retain(&selection, usize::MAX).unwrap();
            let log = [&header[..], &body, &emptied(&whole), &filler(3..9, 0)].concat();
            assert_eq!(find_invalid(&log, DecodeLimits::MAX), None, "{codec:?}");
        }
    }

    #[test]
    fn a_max_timestamp_that_hides_a_record_is_reported_within_the_limits() {
        let wrong = |base_offset| {
            let mut batch = batch(Codec::Gzip, base_offset);
            Header::mut_from_prefix(&mut batch).unwrap().0.max_timestamp = 20.into();
            batch
        };
        let log = [batch(Codec::Gzip, 0), wrong(3), wrong(6)].concat();
        assert_eq!(
            find_invalid(&log, DecodeLimits::MAX).unwrap().to_string(),
            "2 batches are invalid, the first at offset 3: its max timestamp is 20, but a record has the timestamp 30"
        );
        assert_eq!(find_invalid(&log, DecodeLimits::new(700, 700)).map(|found| found.count), Some(1));
    }
}

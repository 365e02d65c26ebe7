//! Splits fetched bytes into batches, and compares them with their copies.

use ringlog_storage::batch::split;
use ringlog_storage::batch::{BatchInfo, HEADER_BYTES, MAGIC, Record, peek, records_of};
use std::ops::Range;

/// The position of the format version, in every message format.
const MAGIC_AT: usize = 16;
/// Only batches that compaction has changed on one side are decompressed.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;

type Batch<'a> = (BatchInfo, &'a [u8]);

/// The counts of a comparison. Transaction markers count as records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compared {
    /// The records that both clusters have.
    pub equal: u64,
    /// The records of a compacted topic that the destination lacks.
    pub only_in_source: u64,
    /// The records of a compacted topic that the source lacks.
    pub only_in_destination: u64,
}

impl std::ops::AddAssign for Compared {
    fn add_assign(&mut self, other: Compared) {
        self.equal += other.equal;
        self.only_in_source += other.only_in_source;
        self.only_in_destination += other.only_in_destination;
    }
}

/// The offset after a batch.
pub(super) fn end_of(info: &BatchInfo) -> i64 {
    info.last_offset().saturating_add(1)
}

/// Fails if the first batch of a fetch at `offset` cannot be copied.
pub(super) fn check_first(bytes: &[u8], offset: i64) -> Result<(), String> {
    match (bytes.get(MAGIC_AT), peek(bytes)) {
        (Some(magic), _) if *magic < MAGIC => Err(format!(
            "the record at offset {offset} has message format {magic}, which Ringlog cannot store; the source must \
             first delete all such records"
        )),
        (_, Err(error)) if bytes.len() >= HEADER_BYTES => {
            Err(format!("the source's batch at offset {offset} is invalid: {error}"))
        }
        _ => Ok(()),
    }
}

/// Compares the batches that overlap `range`. Returns the first offset that differs as the error.
pub(super) fn compare(
    source: &[u8],
    copy: &[u8],
    range: Range<i64>,
    is_compacted: bool,
) -> Result<Compared, i64> {
    let is_relevant = |(info, _): &Batch<'_>| {
        info.record_count > 0 && end_of(info) > range.start && info.base_offset < range.end
    };
    let mut sources = split(source).filter(is_relevant).peekable();
    let mut copies = split(copy).filter(is_relevant).peekable();
    let mut compared = Compared::default();
    loop {
        let start = |batch: Option<&Batch<'_>>| batch.map_or(i64::MAX, |(info, _)| info.base_offset);
        let (source_start, copy_start) = (start(sources.peek()), start(copies.peek()));
        let offset = source_start.min(copy_start);
        if let Some((info, _)) = sources.next_if(|(info, _)| end_of(info) <= copy_start) {
            compared.only_in_source += count(&info);
        } else if let Some((info, _)) = copies.next_if(|(info, _)| end_of(info) <= source_start) {
            compared.only_in_destination += count(&info);
        } else if let Some((source, copy)) = sources.next().zip(copies.next()) {
            // Ringlog's cleaner clears the flag of committed batches.
            if !is_compacted && source.0.is_transactional() != copy.0.is_transactional() {
                return Err(offset);
            }
            compared += compare_batch(source, copy).ok_or(offset)?;
        } else {
            return Ok(compared);
        }
        if !is_compacted && compared.only_in_source + compared.only_in_destination > 0 {
            return Err(offset);
        }
    }
}

fn count(info: &BatchInfo) -> u64 {
    info.record_count.unsigned_abs().into()
}

/// `None` if the two are not versions of one batch.
fn compare_batch((source, source_bytes): Batch<'_>, (copy, copy_bytes): Batch<'_>) -> Option<Compared> {
    let identity = |it: &BatchInfo| (it.base_offset, it.last_offset(), it.is_control(), it.timestamp_type());
    let encoding = |it: &BatchInfo| (it.attributes, it.base_timestamp, it.max_timestamp, it.record_count);
    if identity(&source) != identity(&copy) {
        return None;
    }
    let mut equal = count(&source);
    if encoding(&source) != encoding(&copy) || source_bytes[HEADER_BYTES..] != copy_bytes[HEADER_BYTES..] {
        let sources = records_of(source_bytes, DECOMPRESSED_BYTES_MAX).ok()?;
        let copies = records_of(copy_bytes, DECOMPRESSED_BYTES_MAX).ok()?;
        let copies: Vec<Record<'_>> = copies.iter().collect::<Result<_, _>>().ok()?;
        equal = 0;
        for record in sources.iter() {
            let record = record.ok()?;
            let Ok(at) = copies.binary_search_by_key(&record.offset_delta, |it| it.offset_delta) else {
                continue;
            };
            let other = &copies[at];
            if (record.key, record.value, record.headers) != (other.key, other.value, other.headers)
                || source.timestamp_of(record.timestamp_delta) != copy.timestamp_of(other.timestamp_delta)
            {
                return None;
            }
            equal += 1;
        }
    }
    let only_in_destination = count(&copy).checked_sub(equal)?;
    Some(Compared { equal, only_in_source: count(&source) - equal, only_in_destination })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use ringlog_storage::batch::{BatchBuilder, filler};
    use ringlog_storage::compression::Codec;

    /// A batch with one record for each letter.
    pub fn batch(offset: i64, epoch: i32, letters: &str) -> Vec<u8> {
        encoded(Codec::None, offset, epoch, letters)
    }

    fn encoded(codec: Codec, offset: i64, epoch: i32, letters: &str) -> Vec<u8> {
        let mut builder = BatchBuilder::new(codec);
        for letter in letters.as_bytes().chunks(1) {
            builder.push(1, Some(letter), Some(letter), &[]);
        }
        builder.build(offset, epoch)
    }

    #[test]
    fn epochs_fillers_and_encodings_are_no_difference() {
        let source = [batch(0, 7, "ab"), encoded(Codec::Gzip, 5, 7, "c")].concat();
        let copy = [batch(0, 0, "ab"), filler(2..5, 0).to_vec(), batch(5, 0, "c"), batch(6, 0, "d")].concat();
        assert_eq!(compare(&source, &copy, 0..6, false), Ok(Compared { equal: 3, ..Compared::default() }));
    }

    #[test]
    fn only_a_compacted_topic_may_lack_records() {
        let source = [batch(2, 0, "c"), batch(3, 0, "d")].concat();
        let copy = [batch(0, 0, "ab"), batch(3, 0, "d")].concat();
        let counts = Compared { equal: 1, only_in_source: 1, only_in_destination: 2 };
        assert_eq!(compare(&source, &copy, 0..4, true), Ok(counts));
        assert_eq!(compare(&source, &copy, 0..4, false), Err(0));
        assert_eq!(compare(&source, &copy, 2..4, false), Err(2));
    }

    #[test]
    fn other_values_or_boundaries_always_differ() {
        for copy in [batch(4, 0, "ax"), batch(4, 0, "a"), batch(5, 0, "b")] {
            assert_eq!(compare(&batch(4, 0, "ab"), &copy, 0..9, true), Err(4));
        }
    }
}

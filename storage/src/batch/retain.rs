//! Removes records from a batch, for compaction. Kept records are copied byte for byte.

use super::header::{
    Attributes, BatchInfo, HEADER_BYTES, Header, MAGIC, NO_PRODUCER_ID, NO_SEQUENCE, NO_TIMESTAMP,
};
use super::stream::{KeyedRecord, RecordStream, StreamError};
use crate::compression::{Codec, DecodeLimits, Decoder, Encoder, decompress};
use siphasher::sip128::SipHasher13;
use std::borrow::Cow;
use std::ops::Range;
use zerocopy::{FromBytes, IntoBytes};

/// A batch that expands to more than this is decompressed again for each scan, instead of being held in memory.
const BUFFERED_BYTES_MAX: usize = 4 << 20;
/// A scan passes on this many records at a time.
const CHUNK_RECORDS: usize = 2048;

/// A batch without records or producer that stands for removed batches of one leader epoch.
///
/// # Panics
/// If `offsets` is empty, or longer than a batch can be.
#[must_use]
pub fn filler(offsets: Range<i64>, leader_epoch: i32) -> [u8; HEADER_BYTES] {
    assert!(!offsets.is_empty(), "a batch has an offset");
    let last_offset_delta =
        i32::try_from(offsets.end - 1 - offsets.start).expect("the caller bounds a filler");
    let header = Header {
        base_offset: offsets.start.into(),
        length: 0.into(),
        leader_epoch: leader_epoch.into(),
        magic: MAGIC,
        crc: 0.into(),
        attributes: 0.into(),
        last_offset_delta: last_offset_delta.into(),
        base_timestamp: NO_TIMESTAMP.into(),
        max_timestamp: NO_TIMESTAMP.into(),
        producer_id: NO_PRODUCER_ID.into(),
        producer_epoch: (-1).into(),
        base_sequence: NO_SEQUENCE.into(),
        record_count: 0.into(),
    };
    finish(header, &[])
}

/// The header of a batch, as a batch without records.
pub(crate) fn emptied(batch: &[u8]) -> [u8; HEADER_BYTES] {
    let mut header = header_of(batch);
    header.attributes = Attributes(header.attributes.get()).with_codec(Codec::None).0.into();
    header.record_count = 0.into();
    finish(header, &[])
}

/// The header of a batch whose transaction is committed.
pub fn committed(batch: &[u8]) -> [u8; HEADER_BYTES] {
    finish(header_of(batch), &batch[HEADER_BYTES..])
}

/// No rewritten batch is transactional.
fn header_of(batch: &[u8]) -> Header {
    let (header, _) = Header::read_from_prefix(batch).expect("the batch was checked");
    Header { attributes: Attributes(header.attributes.get()).with_transactional(false).0.into(), ..header }
}

fn finish(mut header: Header, body: &[u8]) -> [u8; HEADER_BYTES] {
    header.set_size(body.len());
    header.crc = header.crc_with(body).into();
    header.as_bytes().try_into().expect("a header has this size")
}

/// The records of a batch that stay.
#[derive(Default)]
pub(crate) struct Selection {
    /// Where they are among the decompressed bytes.
    ranges: Vec<Range<usize>>,
    position: usize,
    pub count: i32,
    max_timestamp: Option<i64>,
}

impl Selection {
    /// Adds or skips the batch's next record.
    pub fn push(&mut self, info: &BatchInfo, record: &KeyedRecord, is_kept: bool) {
        let range = self.position..self.position + record.bytes;
        self.position = range.end;
        if is_kept {
            self.count += 1;
            self.max_timestamp = self.max_timestamp.max(Some(info.timestamp_of(record.timestamp_delta)));
            match self.ranges.last_mut() {
                Some(last) if last.end == range.start => last.end = range.end,
                _ => self.ranges.push(range),
            }
        }
    }
}

/// A batch cannot be decompressed within the given limits, but may be within higher ones.
pub(crate) struct LimitsTooLow;

/// The records of a batch whose checksum is valid.
pub(crate) struct BatchRecords<'a> {
    info: &'a BatchInfo,
    header: Header,
    /// The codec of `body`.
    codec: Codec,
    body: Cow<'a, [u8]>,
    limits: DecodeLimits,
}

impl<'a> BatchRecords<'a> {
    pub fn new(info: &'a BatchInfo, batch: &'a [u8], limits: DecodeLimits) -> BatchRecords<'a> {
        let (codec, body) = (info.compression(), &batch[HEADER_BYTES..]);
        let bytes_max = BUFFERED_BYTES_MAX.min(limits.window_bytes);
        let plain = (codec != Codec::None).then(|| decompress(codec, body, bytes_max).ok()).flatten();
        let (codec, body) = plain.map_or((codec, body.into()), |plain| (Codec::None, plain.into()));
        BatchRecords { info, header: header_of(batch), codec, body, limits }
    }

    /// Passes all records to `visit`, in order. If any is invalid, it passes none and returns false. It passes none
    /// before an error either.
    pub fn scan(
        &self,
        hasher: &SipHasher13,
        visit: impl FnMut(&[KeyedRecord]),
    ) -> Result<bool, LimitsTooLow> {
        let is_one_chunk = self.info.record_count as usize <= CHUNK_RECORDS;
        Ok((is_one_chunk || self.scan_chunks(hasher, |_| ())?) && self.scan_chunks(hasher, visit)?)
    }

    fn scan_chunks(
        &self,
        hasher: &SipHasher13,
        mut visit: impl FnMut(&[KeyedRecord]),
    ) -> Result<bool, LimitsTooLow> {
        let mut records = RecordStream::new(self.codec, &self.body, self.info.record_count, self.limits);
        let mut chunk = Vec::with_capacity(CHUNK_RECORDS.min(self.info.record_count as usize));
        let mut previous_delta = -1;
        while let Some(record) = records.next_keyed(hasher) {
            let record = match record {
                Ok(record) => record,
                Err(StreamError::Decode(error)) if self.limits.can_raise(&error) => return Err(LimitsTooLow),
                Err(_) => return Ok(false),
            };
            if record.offset_delta <= previous_delta || record.offset_delta > self.info.last_offset_delta {
                return Ok(false);
            }
            previous_delta = record.offset_delta;
            if chunk.len() == CHUNK_RECORDS {
                visit(&chunk);
                chunk.clear();
            }
            chunk.push(record);
        }
        visit(&chunk);
        Ok(true)
    }

    /// The header and the body of the batch with only the selected records, in the same codec. `None` if it would be larger
    /// than `bytes_max`.
    pub fn retain(&self, selection: &Selection, bytes_max: usize) -> Option<([u8; HEADER_BYTES], Vec<u8>)> {
        let (codec, kept_bytes) = (self.info.compression(), selection.ranges.iter().map(Range::len).sum());
        let mut encoder = Encoder::new(codec, codec.default_level(), kept_bytes);
        let (mut decoder, mut position) = (Decoder::new(self.codec, &self.body, self.limits), 0);
        for range in &selection.ranges {
            while position < range.end && encoder.output_bytes() <= bytes_max {
                let piece = decoder.fill().expect("a scan has decoded these bytes");
                let len = piece.len().min(range.end - position);
                encoder.write(&piece[range.start.saturating_sub(position).min(len)..len]);
                decoder.consume(len);
                position += len;
            }
        }
        let body = (encoder.output_bytes() <= bytes_max).then(|| encoder.finish())?;
        let mut header = self.header;
        header.record_count = selection.count.into();
        header.max_timestamp = selection.max_timestamp.expect("a record is selected").into();
        (HEADER_BYTES + body.len() <= bytes_max).then(|| (finish(header, &body), body))
    }
}

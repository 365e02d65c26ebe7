//! The records of a batch, decompressed as they are read. Memory does not depend on how far the batch expands.

use super::header::{BatchInfo, HEADER_BYTES, crc_is_right, peek};
use super::records::{OpenError, Reader, Record, RecordError};
use crate::compression::{Codec, DecodeError, DecodeLimits, Decoder};
use siphasher::sip128::{Hasher128, SipHasher13};
use std::fmt;
use std::hash::Hasher;

/// Bytes of the longest varint and of the longest varlong.
const VARINT_BYTES_MAX: usize = 5;
const VARLONG_BYTES_MAX: usize = 10;

/// Receives a record's offset delta, its encoded size, and the record unless it is too large.
type Visitor<'v> = dyn FnMut(i32, usize, Option<&Record<'_>>) -> bool + 'v;

/// What validation and searches need of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordSummary {
    pub offset_delta: i32,
    pub timestamp_delta: i64,
    pub has_key: bool,
}

impl From<Record<'_>> for RecordSummary {
    fn from(record: Record<'_>) -> RecordSummary {
        let Record { offset_delta, timestamp_delta, key, .. } = record;
        RecordSummary { offset_delta, timestamp_delta, has_key: key.is_some() }
    }
}

/// What compaction needs of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyedRecord {
    pub offset_delta: i32,
    pub timestamp_delta: i64,
    pub key_hash: Option<u128>,
    pub has_value: bool,
    /// Its encoded size, with the length field.
    pub bytes: usize,
}

/// Why the next record could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamError {
    /// Decompression failed.
    Decode(DecodeError),
    /// The decompressed bytes are not a record.
    Record(RecordError),
}

impl From<DecodeError> for StreamError {
    fn from(error: DecodeError) -> StreamError {
        StreamError::Decode(error)
    }
}

impl From<RecordError> for StreamError {
    fn from(error: RecordError) -> StreamError {
        StreamError::Record(error)
    }
}

impl fmt::Display for StreamError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StreamError::Decode(e) => write!(f, "the batch {e}"),
            StreamError::Record(e) => e.fmt(f),
        }
    }
}

/// Reads the records of one batch, and accepts the same bytes as [`RecordIter`](super::RecordIter). It ends after the
/// announced number of records or the first error.
pub struct RecordStream<'a> {
    decoder: Decoder<'a>,
    records_left: u32,
    is_done: bool,
}

impl<'a> RecordStream<'a> {
    /// Reads `count` records from `body`, the bytes after a batch's header.
    pub fn new(codec: Codec, body: &'a [u8], count: i32, limits: DecodeLimits) -> RecordStream<'a> {
        let records_left = u32::try_from(count).unwrap_or(0);
        RecordStream { decoder: Decoder::new(codec, body, limits), records_left, is_done: false }
    }

    /// Also refuses compressed streams that Java's or librdkafka's consumers cannot read.
    pub(super) fn strict(mut self) -> RecordStream<'a> {
        self.decoder.set_strict();
        self
    }

    /// Checks the CRC of the batch at the start of `bytes`, and returns its header and its records.
    ///
    /// # Errors
    /// The batch is truncated or damaged.
    pub fn of_batch(
        bytes: &'a [u8],
        limits: DecodeLimits,
    ) -> Result<(BatchInfo, RecordStream<'a>), OpenError> {
        let info = peek(bytes).map_err(OpenError::Header)?;
        let batch =
            bytes.get(..info.size).ok_or(OpenError::CutShort { size: info.size, present: bytes.len() })?;
        if !crc_is_right(batch) {
            return Err(OpenError::Crc);
        }
        Ok((info, RecordStream::new(info.compression(), &batch[HEADER_BYTES..], info.record_count, limits)))
    }

    /// The next record, which is copied into `buffer`.
    pub fn next_record<'b>(&mut self, buffer: &'b mut Vec<u8>) -> Option<Result<Record<'b>, StreamError>> {
        self.next_with(move |decoder| {
            buffer.clear();
            let mut fields = Fields::begin(decoder)?;
            // The buffer grows with the bytes that exist, not with the length that the record claims.
            fields.read(fields.left, |bytes| buffer.extend_from_slice(bytes))?;
            Ok(Reader(buffer).record_body()?)
        })
    }

    /// Passes each record to `visitor` until that returns false. Only a record that continues beyond the decoder's buffer
    /// is copied, into `spill`, and only up to `spill_bytes_max`.
    ///
    /// # Errors
    /// The next record cannot be read.
    pub fn visit(
        mut self,
        spill: &mut Vec<u8>,
        spill_bytes_max: usize,
        visitor: &mut Visitor<'_>,
    ) -> Result<(), StreamError> {
        let mut visit_next = |decoder: &mut Decoder<'a>| -> Result<bool, StreamError> {
            let buffered = decoder.fill()?;
            let mut reader = Reader(buffered);
            if let Ok(record) = reader.record() {
                let bytes = buffered.len() - reader.0.len();
                let continues = visitor(record.offset_delta, bytes, Some(&record));
                decoder.consume(bytes);
                return Ok(continues);
            }
            let mut fields = Fields::begin(decoder)?;
            let bytes = fields.bytes;
            if bytes > spill_bytes_max {
                return Ok(visitor(fields.summary(|_| ())?.0.offset_delta, bytes, None));
            }
            spill.clear();
            spill.reserve_exact(fields.left);
            fields.read(fields.left, |piece| spill.extend_from_slice(piece))?;
            let record = Reader(spill).record_body()?;
            Ok(visitor(record.offset_delta, bytes, Some(&record)))
        };
        while self.next_with(&mut visit_next).transpose()? == Some(true) {}
        Ok(())
    }

    /// The summary of the next record. Its key, value and headers are validated and skipped, whatever their size.
    pub(crate) fn next_summary(&mut self) -> Option<Result<RecordSummary, StreamError>> {
        self.next_with(|decoder| {
            let buffered = decoder.fill()?;
            let mut reader = Reader(buffered);
            let Ok(summary) = reader.record().map(RecordSummary::from) else {
                // The record continues beyond the buffered bytes, or is invalid.
                return Ok(Fields::begin(decoder)?.summary(|_| ())?.0);
            };
            let bytes = buffered.len() - reader.0.len();
            decoder.consume(bytes);
            Ok(summary)
        })
    }

    /// The next record with the hash of its key. As for a summary, memory does not depend on its size.
    pub(crate) fn next_keyed(&mut self, hasher: &SipHasher13) -> Option<Result<KeyedRecord, StreamError>> {
        self.next_with(|decoder| {
            let (buffered, mut hasher) = (decoder.fill()?, *hasher);
            let mut reader = Reader(buffered);
            let (bytes, (summary, has_value)) = if let Ok(record) = reader.record() {
                hasher.write(record.key.unwrap_or_default());
                let found = (buffered.len() - reader.0.len(), (record.into(), record.value.is_some()));
                decoder.consume(found.0);
                found
            } else {
                let fields = Fields::begin(decoder)?;
                (fields.bytes, fields.summary(|piece| hasher.write(piece))?)
            };
            let RecordSummary { offset_delta, timestamp_delta, has_key } = summary;
            let key_hash = has_key.then(|| hasher.finish128().as_u128());
            Ok(KeyedRecord { offset_delta, timestamp_delta, key_hash, has_value, bytes })
        })
    }

    /// Bytes decompressed so far.
    pub(crate) fn output_bytes(&self) -> usize {
        self.decoder.output_bytes()
    }

    fn next_with<T>(
        &mut self,
        read: impl FnOnce(&mut Decoder<'a>) -> Result<T, StreamError>,
    ) -> Option<Result<T, StreamError>> {
        if self.is_done {
            return None;
        }
        let Some(records_left) = self.records_left.checked_sub(1) else {
            self.is_done = true;
            return self.check_end().err().map(Err);
        };
        let record = read(&mut self.decoder);
        (self.records_left, self.is_done) = (records_left, record.is_err());
        Some(record)
    }

    fn check_end(&mut self) -> Result<(), StreamError> {
        let mut trailing = 0;
        loop {
            match self.decoder.fill()?.len() {
                0 if trailing == 0 => return Ok(()),
                0 => return Err(RecordError::Trailing(trailing).into()),
                bytes => {
                    trailing += bytes;
                    self.decoder.consume(bytes);
                }
            }
        }
    }
}

/// Reads the fields of one record across the decoder's buffers.
struct Fields<'d, 'a> {
    decoder: &'d mut Decoder<'a>,
    /// Bytes of the record that are not read yet.
    left: usize,
    /// The size of the record, with its length field.
    bytes: usize,
}

impl<'d, 'a> Fields<'d, 'a> {
    /// Reads the record's length.
    fn begin(decoder: &'d mut Decoder<'a>) -> Result<Fields<'d, 'a>, StreamError> {
        let mut fields = Fields { decoder, left: VARINT_BYTES_MAX, bytes: 0 };
        let length = fields.varint()?;
        let length = usize::try_from(length).map_err(|_| RecordError::Length(length))?;
        (fields.bytes, fields.left) = (VARINT_BYTES_MAX - fields.left + length, length);
        Ok(fields)
    }

    /// Passes the key to `key_sink`, in pieces. Also returns whether the record has a value.
    fn summary(mut self, key_sink: impl FnMut(&[u8])) -> Result<(RecordSummary, bool), StreamError> {
        // The attributes of a record are unused in this format.
        self.read(1, |_| ())?;
        let timestamp_delta = Reader(&self.varint_bytes::<VARLONG_BYTES_MAX>()?).varlong()?;
        let offset_delta = self.varint()?;
        let has_key = self.nullable(key_sink)?;
        let has_value = self.nullable(|_| ())?;
        let headers = u32::try_from(self.varint()?).map_err(|_| RecordError::Header)?;
        for _ in 0..headers {
            if !self.nullable(|_| ())? {
                return Err(RecordError::Header.into());
            }
            self.nullable(|_| ())?;
        }
        if self.left > 0 {
            return Err(RecordError::RecordLength.into());
        }
        Ok((RecordSummary { offset_delta, timestamp_delta, has_key }, has_value))
    }

    /// Passes the next `bytes` bytes to `sink`, in pieces.
    fn read(&mut self, mut bytes: usize, mut sink: impl FnMut(&[u8])) -> Result<(), StreamError> {
        self.left = self.left.checked_sub(bytes).ok_or(RecordError::CutShort)?;
        while bytes > 0 {
            let buffered = self.decoder.fill()?;
            let piece = buffered.len().min(bytes);
            if piece == 0 {
                return Err(RecordError::CutShort.into());
            }
            sink(&buffered[..piece]);
            self.decoder.consume(piece);
            bytes -= piece;
        }
        Ok(())
    }

    /// The bytes of a varint, up to `N` of them.
    fn varint_bytes<const N: usize>(&mut self) -> Result<[u8; N], StreamError> {
        let mut bytes = [0; N];
        for byte in &mut bytes {
            self.read(1, |read| *byte = read[0])?;
            if *byte < 0x80 {
                break;
            }
        }
        Ok(bytes)
    }

    fn varint(&mut self) -> Result<i32, StreamError> {
        Ok(Reader(&self.varint_bytes::<VARINT_BYTES_MAX>()?).varint()?)
    }

    /// Passes a field with a length to `sink`. Returns false if it is null.
    fn nullable(&mut self, sink: impl FnMut(&[u8])) -> Result<bool, StreamError> {
        let length = self.varint()?;
        if length == -1 {
            return Ok(false);
        }
        let bytes = usize::try_from(length).ok().filter(|bytes| *bytes <= self.left);
        self.read(bytes.ok_or(RecordError::Length(length))?, sink)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{BatchBuilder, RecordIter};
    use crate::compression::compress;
    use proptest::prelude::*;

    fn field() -> impl Strategy<Value = Option<Vec<u8>>> {
        prop::option::of(prop::collection::vec(any::<u8>(), 0..150))
    }

    proptest! {
        /// Concatenated snappy streams put the buffer boundaries anywhere in the records.
        #[test]
        fn a_stream_accepts_and_rejects_what_the_slice_parser_does(
            records in prop::collection::vec((0..1i64 << 40, field(), field(), field()), 1..5),
            damage in prop::option::of((any::<prop::sample::Index>(), any::<u8>())),
            piece in 1usize..300,
        ) {
            let mut builder = BatchBuilder::new(Codec::None);
            for (timestamp, key, value, header) in &records {
                builder.push(*timestamp, key.as_deref(), value.as_deref(), &[(b"h", header.as_deref())]);
            }
            let mut body = builder.build(0, 0).split_off(HEADER_BYTES);
            if let Some((at, byte)) = damage {
                *at.get_mut(&mut body) = byte;
            }
            let packed: Vec<u8> = body.chunks(piece).flat_map(|piece| compress(Codec::Snappy, 0, piece)).collect();
            let count = records.len() as i32;
            let stream = || RecordStream::new(Codec::Snappy, &packed, count, DecodeLimits::MAX);
            let (mut summaries, mut whole, mut buffer) = (stream(), stream(), Vec::new());
            for expected in RecordIter::new(&body, count).map(Result::ok) {
                prop_assert_eq!(summaries.next_summary().unwrap().ok(), expected.map(RecordSummary::from));
                prop_assert_eq!(whole.next_record(&mut buffer).unwrap().ok(), expected);
            }
            prop_assert!(summaries.next_summary().is_none() && whole.next_record(&mut buffer).is_none());
        }
    }
}

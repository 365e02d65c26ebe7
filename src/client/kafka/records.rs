//! Record batches of format v2 (KIP-98): written for produce, read for consume, walked by header for the
//! load generator.
//!
//! ```text
//!  0 base offset i64 | 8 length i32 | 12 leader epoch i32 | 16 magic i8 | 17 CRC-32C u32 | 21 attributes i16
//! 23 last offset delta i32 | 27 base timestamp i64 | 35 max timestamp i64 | 43 producer id i64
//! 51 producer epoch i16 | 53 base sequence i32 | 57 count i32 | 61 records
//! ```
//! The CRC covers everything from the attributes on.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use ringlog_storage::batch::{BatchBuilder, RecordStream};
use ringlog_storage::compression::{Codec, DecodeLimits};

use super::codec;

/// Length of a batch's header.
pub const HEADER_BYTES: usize = 61;
/// What stands before the part that `length` counts.
pub const PREFIX_BYTES: usize = 12;

const MAGIC: u8 = 2;
const TRANSACTIONAL: i16 = 1 << 4;
const CONTROL: i16 = 1 << 5;
const LOG_APPEND_TIME: i16 = 1 << 3;

/// One record.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Record {
    /// Offset in the partition; ignored when written.
    pub offset: i64,
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
    /// Key, if it has one.
    pub key: Option<Bytes>,
    /// Value; none is a tombstone.
    pub value: Option<Bytes>,
    /// Headers in order; names may repeat.
    pub headers: Vec<(String, Option<Bytes>)>,
}

impl Record {
    /// About how many bytes it takes in a batch.
    pub fn size(&self) -> usize {
        let of = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + of(value) + 10).sum();
        of(&self.key) + of(&self.value) + headers + 24
    }
}

/// Who writes a batch, for Kafka's duplicate detection (KIP-98).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerTag {
    /// Producer id, -1 for none.
    pub id: i64,
    /// Producer epoch, -1 for none.
    pub epoch: i16,
    /// Sequence number of the first record, -1 for none.
    pub base_sequence: i32,
}

impl ProducerTag {
    /// A batch without duplicate detection.
    pub const NONE: ProducerTag = ProducerTag { id: -1, epoch: -1, base_sequence: -1 };
}

/// A batch's header, as far as readers need it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchHeader {
    /// Offset of the first record.
    pub base_offset: i64,
    /// Bytes of the whole batch.
    pub size: usize,
    /// Codec, timestamp type, transactional and control bits.
    pub attributes: i16,
    /// Offset of the last record, less the base offset.
    pub last_offset_delta: i32,
    /// Timestamp that the records' deltas count from.
    pub base_timestamp_ms: i64,
    /// Highest timestamp.
    pub max_timestamp_ms: i64,
    /// Number of records.
    pub count: i32,
}

impl BatchHeader {
    /// Offset behind the batch's last record.
    pub fn next_offset(&self) -> i64 {
        self.base_offset + i64::from(self.last_offset_delta) + 1
    }

    /// Reads the header at the start of `bytes`. `None` when the batch is not whole: brokers cut the last one
    /// of an answer where the byte limit falls.
    pub fn parse(bytes: &[u8]) -> Result<Option<BatchHeader>, String> {
        if bytes.len() < HEADER_BYTES {
            return Ok(None);
        }
        let length = i32::from_be_bytes(array(bytes, 8));
        let size = usize::try_from(length).ok().map(|length| length + PREFIX_BYTES);
        let size = size.filter(|size| *size >= HEADER_BYTES).ok_or(format!("a batch of length {length}"))?;
        if bytes[16] != MAGIC {
            return Err(format!("a batch in message format v{}; only v2 is supported", bytes[16]));
        }
        if bytes.len() < size {
            return Ok(None);
        }
        Ok(Some(BatchHeader {
            base_offset: i64::from_be_bytes(array(bytes, 0)),
            size,
            attributes: i16::from_be_bytes(array(bytes, 21)),
            last_offset_delta: i32::from_be_bytes(array(bytes, 23)),
            base_timestamp_ms: i64::from_be_bytes(array(bytes, 27)),
            max_timestamp_ms: i64::from_be_bytes(array(bytes, 35)),
            count: i32::from_be_bytes(array(bytes, 57)),
        }))
    }
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("the caller checked the header's length")
}

/// CRC-32C, which Kafka's batches carry.
fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// One batch of all `records`, which must not be empty.
pub fn encode(records: &[Record], codec: Codec, producer: ProducerTag) -> Bytes {
    let mut batch = BatchBuilder::new(codec).producer(producer.id, producer.epoch, producer.base_sequence);
    let mut headers = Vec::new();
    for record in records {
        headers.clear();
        headers.extend(record.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_deref())));
        batch.push(record.timestamp_ms, record.key.as_deref(), record.value.as_deref(), &headers);
    }
    batch.build(0, -1).into()
}

/// The whole batches of one partition in a fetch response, with their checksums verified.
#[derive(Debug, Default)]
pub struct Batches {
    /// The header and the body of each batch, without control batches.
    batches: Vec<(BatchHeader, Bytes)>,
    /// Offset to fetch next. It skips control batches and what compaction removed.
    pub next_offset: Option<i64>,
    /// The records in all batches, including control records and aborted ones.
    pub record_count: i64,
}

impl Batches {
    /// Splits the records of a fetch response, without the `aborted` transactions: their producer ids and first offsets.
    pub fn parse(bytes: &Bytes, mut aborted: BTreeSet<(i64, i64)>) -> Result<Batches, String> {
        let mut parsed = Batches::default();
        let mut at = 0;
        while let Some(header) = BatchHeader::parse(&bytes[at..])? {
            let batch = bytes.slice(at..at + header.size);
            at += header.size;
            if crc32c(&batch[21..]) != u32::from_be_bytes(array(&batch, 17)) {
                return Err(damaged(&header, "checksum mismatch"));
            }
            parsed.next_offset = Some(header.next_offset());
            parsed.record_count += i64::from(header.count);
            let producer_id = i64::from_be_bytes(array(&batch, 43));
            let begun = (producer_id, i64::MIN)..=(producer_id, header.next_offset() - 1);
            if header.attributes & CONTROL != 0 {
                aborted.extract_if(begun, |_| true).for_each(drop);
                continue;
            }
            if header.attributes & TRANSACTIONAL != 0 && aborted.range(begun).next().is_some() {
                continue;
            }
            if codec::of_attributes(header.attributes).is_none() {
                return Err(damaged(&header, "unknown compression codec"));
            }
            parsed.batches.push((header, batch.slice(HEADER_BYTES..)));
        }
        Ok(parsed)
    }

    /// Whether there is no batch with records.
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// The records from offset `from` on, decompressed one at a time. The first batch may start before `from`.
    pub fn records(&self, from: i64) -> impl Iterator<Item = Result<Record, String>> {
        let all = self.batches.iter().flat_map(|(header, body)| records_of(header, body));
        all.filter(move |record| !record.as_ref().is_ok_and(|record| record.offset < from))
    }

    /// Passes the records at `offsets` to `visitor` until that returns false. None may expand beyond `bytes_max`.
    pub fn visit(&self, offsets: &Range<i64>, bytes_max: usize, visitor: &mut dyn FnMut(Visited) -> bool) {
        let (mut spill, mut continues) = (Vec::new(), true);
        let fits = |record: &&ringlog_storage::batch::Record<'_>| {
            record.headers.count() * size_of::<(String, Option<Bytes>)>() <= bytes_max
        };
        for (header, body) in self.batches.iter().take_while(|(header, _)| header.base_offset < offsets.end) {
            let codec = codec::of_attributes(header.attributes).expect("unknown codecs were refused");
            let mut next = header.base_offset.max(offsets.start);
            let stream = RecordStream::new(codec, body, header.count, DecodeLimits::MAX);
            let result = stream.visit(&mut spill, bytes_max, &mut |delta, _, record| {
                let offset = header.base_offset.wrapping_add(delta.into());
                if (next..offsets.end).contains(&offset) {
                    next = offset + 1;
                    let too_large = || {
                        (offset..next, format!("the record exceeds {bytes_max} bytes; use `ringlog consume`"))
                    };
                    continues =
                        visitor(record.filter(fits).map(|it| owned(header, *it)).ok_or_else(too_large));
                }
                continues && offset < offsets.end
            });
            if let Err(error) = result {
                continues = visitor(Err((next..header.next_offset(), damaged(header, error))));
            }
            if !continues {
                return;
            }
        }
    }
}

/// A record, or offsets that cannot be read and the cause.
pub type Visited = Result<Record, (Range<i64>, String)>;

fn damaged(header: &BatchHeader, what: impl std::fmt::Display) -> String {
    format!("the batch at offset {}: {what}", header.base_offset)
}

fn records_of(header: &BatchHeader, body: &[u8]) -> impl Iterator<Item = Result<Record, String>> {
    let codec = codec::of_attributes(header.attributes).expect("unknown codecs were refused");
    let mut stream = RecordStream::new(codec, body, header.count, DecodeLimits::MAX);
    let mut buffer = Vec::new();
    (0..header.count).map_while(move |_| {
        let record = stream.next_record(&mut buffer)?;
        Some(record.map(|record| owned(header, record)).map_err(|error| damaged(header, error)))
    })
}

fn owned(header: &BatchHeader, record: ringlog_storage::batch::Record<'_>) -> Record {
    let timestamp_ms = match header.attributes & LOG_APPEND_TIME {
        0 => header.base_timestamp_ms.wrapping_add(record.timestamp_delta),
        _ => header.max_timestamp_ms,
    };
    let copy = |bytes: Option<&[u8]>| bytes.map(Bytes::copy_from_slice);
    let headers =
        record.headers.map(|(name, value)| (String::from_utf8_lossy(name).into_owned(), copy(value)));
    Record {
        offset: header.base_offset.wrapping_add(i64::from(record.offset_delta)),
        timestamp_ms,
        key: copy(record.key),
        value: copy(record.value),
        headers: headers.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[derive(Debug, PartialEq)]
    struct Decoded {
        records: Vec<Record>,
        next_offset: Option<i64>,
    }

    fn decode(bytes: &Bytes, from: i64) -> Result<Decoded, String> {
        let batches = Batches::parse(bytes, BTreeSet::new())?;
        let records = batches.records(from).collect::<Result<_, _>>()?;
        Ok(Decoded { records, next_offset: batches.next_offset })
    }

    fn bytes() -> impl Strategy<Value = Option<Bytes>> {
        proptest::option::of(proptest::collection::vec(any::<u8>(), 0..200).prop_map(Bytes::from))
    }

    prop_compose! {
        fn record()(timestamp_ms in 0..1i64 << 45, key in bytes(), value in bytes(),
            headers in proptest::collection::vec((".{0,5}", bytes()), 0..4)) -> Record {
            Record { offset: 0, timestamp_ms, key, value, headers }
        }
    }

    fn rebased(batch: &Bytes, base_offset: i64) -> Bytes {
        let mut copy = batch.to_vec();
        copy[..8].copy_from_slice(&base_offset.to_be_bytes());
        Bytes::from(copy)
    }

    #[test]
    fn a_visit_reports_a_record_that_expands_beyond_its_limit() {
        let records = [1, 1, 8 << 20, 1, 1]
            .map(|size| Record { value: Some(vec![0; size].into()), ..Record::default() });
        let batches =
            Batches::parse(&encode(&records, Codec::Zstd, ProducerTag::NONE), BTreeSet::new()).unwrap();
        let mut seen = Vec::new();
        batches.visit(&(1..4), 1 << 20, &mut |visited| {
            seen.push(visited.map(|record| record.offset).map_err(|gap| gap.0));
            true
        });
        assert_eq!(seen, [Ok(1), Err(2..3), Ok(3)]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn records_survive_the_way_there_and_back(mut records in proptest::collection::vec(record(), 1..20),
            base in 0..1i64 << 60, codec in 0i16..5) {
            let codec = codec::of_attributes(codec).unwrap();
            let batch = rebased(&encode(&records, codec, ProducerTag::NONE), base);
            for (delta, record) in records.iter_mut().enumerate() {
                record.offset = base + delta as i64;
            }
            let next = base + records.len() as i64;
            prop_assert_eq!(decode(&batch, 0).unwrap(), Decoded { records, next_offset: Some(next) });
        }

        #[test]
        fn the_library_reads_what_we_write(records in proptest::collection::vec(record(), 1..20)) {
            // An independent reader; it keeps headers in a map, so compare keys, values and times.
            let mut batch = encode(&records, Codec::None, ProducerTag::NONE);
            let read = kafka_protocol::records::RecordBatchDecoder::decode(&mut batch).unwrap().records;
            prop_assert_eq!(read.len(), records.len());
            for (read, record) in read.iter().zip(&records) {
                prop_assert_eq!(&read.key, &record.key);
                prop_assert_eq!(&read.value, &record.value);
                prop_assert_eq!(read.timestamp, record.timestamp_ms);
            }
        }

        #[test]
        fn a_flipped_bit_is_never_taken_for_data(records in proptest::collection::vec(record(), 1..5),
            bit in any::<prop::sample::Index>()) {
            let mut batch = encode(&records, Codec::None, ProducerTag::NONE).to_vec();
            // Base offset and leader epoch are the broker's to set and lie outside the checksum.
            let bit = 17 * 8 + bit.index((batch.len() - 17) * 8);
            batch[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(decode(&Bytes::from(batch), 0).is_err());
        }

        #[test]
        fn garbage_never_panics(mut data in proptest::collection::vec(any::<u8>(), 0..300), fix in any::<bool>()) {
            if fix && data.len() > HEADER_BYTES {
                let length = (data.len() - PREFIX_BYTES) as i32;
                data[8..12].copy_from_slice(&length.to_be_bytes());
                data[16] = MAGIC;
                let crc = crc32c(&data[21..]);
                data[17..21].copy_from_slice(&crc.to_be_bytes());
            }
            let _ = decode(&Bytes::from(data), 0);
        }
    }

    #[test]
    fn a_cut_batch_at_the_end_is_left_for_the_next_fetch() {
        let record = Record { value: Some(Bytes::from_static(b"v")), ..Record::default() };
        let one = encode(std::slice::from_ref(&record), Codec::None, ProducerTag::NONE);
        let two = rebased(&one, 1);
        let answer = Bytes::from([&one[..], &two[..two.len() - 1]].concat());
        let decoded = decode(&answer, 0).unwrap();
        assert_eq!((decoded.records.len(), decoded.next_offset), (1, Some(1)));
    }

    #[test]
    fn records_before_the_wanted_offset_are_dropped() {
        let records = vec![Record::default(); 5];
        let batch = encode(&records, Codec::None, ProducerTag::NONE);
        let offsets: Vec<i64> = decode(&batch, 3).unwrap().records.iter().map(|r| r.offset).collect();
        assert_eq!(offsets, [3, 4]);
    }

    #[test]
    fn control_batches_are_skipped_and_stepped_over() {
        let mut batch = encode(&[Record::default()], Codec::None, ProducerTag::NONE).to_vec();
        batch[22] |= CONTROL as u8;
        let crc = crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        assert_eq!(
            decode(&Bytes::from(batch), 0).unwrap(),
            Decoded { records: vec![], next_offset: Some(1) }
        );
    }
}

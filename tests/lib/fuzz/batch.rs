//! Record batches: the header, both record readers, the verifier of copies, and the validation of a produced batch.

use super::seed;
use crc_fast::CrcAlgorithm;
use ringlog_storage::batch::{
    self, BatchBuilder, Compression, HEADER_BYTES, Record, RecordStream, Rules, TimestampType, Verifier,
};
use ringlog_storage::compression::{Codec, DecodeLimits, compress};

/// Option bit: the records are plain, and the target compresses them. Mutations of compressed bytes rarely pass the codec.
const COMPRESS: u8 = 1;
const KEYS_REQUIRED: u8 = 2;
const LOG_APPEND_TIME: u8 = 4;
const FROM_COORDINATOR: u8 = 8;
/// As a topic's codec: `compression.type=producer`.
const PRODUCER_CODEC: u8 = 5;

const LENGTH_AT: usize = 8;
const CRC_AT: usize = 17;
const CODEC_AT: usize = 22;
const NOW_MS: i64 = 1_700_000_000_000;
/// The limit of validation.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 10;
/// The limit for reading back. It covers the window of every codec at its default level.
const READ_BYTES_MAX: usize = 8 << 20;

/// A record that outlives its batch: both deltas, then key, value and the parts of its headers.
type OwnedRecord = (i32, i64, Vec<Option<Vec<u8>>>);

/// The input is the option bits, the topic's codec, and a batch.
pub(super) fn run(input: &[u8]) -> bool {
    let [options, topic_codec, bytes @ ..] = input else { return false };
    let rules = rules(*options, *topic_codec);
    if let Ok(stored) = batch::stored(bytes) {
        assert!(stored.info.size <= bytes.len());
    }
    let sealed = seal(bytes, options & COMPRESS != 0);
    // The seeds end at offset 2.
    for first in [&sealed, bytes] {
        verify(&[first, &batch::filler(2..3, 0)].concat(), 1 + usize::from(*options));
    }
    let records = read(&sealed);
    assert_eq!(records, stream(&sealed), "both readers accept the same batches");

    let Ok(checked) = batch::check(&sealed, &rules, NOW_MS) else { return false };
    let stored = [&checked.header(7, 1)[..], checked.body()].concat();
    let info = batch::stored(&stored).expect("a follower accepts what the leader stores").info;
    assert_eq!((info.base_offset, info.leader_epoch, info.size), (7, 1, stored.len()));
    assert!(info.size <= rules.max_message_bytes);
    assert!(records.is_some(), "validated records are readable");
    assert_eq!(read(&stored), records, "storing changes no record");
    assert_eq!(batch::find_invalid(&stored, DecodeLimits::new(READ_BYTES_MAX, READ_BYTES_MAX)), None);
    true
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let build = |codec| {
        let mut builder = BatchBuilder::new(codec).producer(3, 0, 9);
        builder.push(NOW_MS, Some(b"key"), Some(&[b'v'; 200]), &[(b"name", Some(b"value")), (b"null", None)]);
        builder.push(NOW_MS - 1, Some(b""), None, &[]);
        builder.build(0, -1)
    };
    let mut seeds = Vec::new();
    for codec in Codec::ALL {
        let (compressed, mut plain) = (build(codec), build(Codec::None));
        plain[CODEC_AT] |= codec as u8;
        seeds.push(seed(&[KEYS_REQUIRED, PRODUCER_CODEC], &compressed));
        seeds.push(seed(&[LOG_APPEND_TIME, Codec::Lz4 as u8], &compressed));
        seeds.push(seed(&[COMPRESS, Codec::None as u8], &plain));
    }
    seeds
}

fn rules(options: u8, topic_codec: u8) -> Rules {
    let recompress = |codec: Codec| Compression::Codec(codec, codec.default_level());
    Rules {
        max_message_bytes: 16 << 10,
        timestamp_type: match options & LOG_APPEND_TIME {
            0 => TimestampType::CreateTime,
            _ => TimestampType::LogAppendTime,
        },
        before_max_ms: i64::MAX,
        after_max_ms: 3_600_000,
        compression: Codec::from_id(topic_codec).map_or(Compression::Producer, recompress),
        keys_required: options & KEYS_REQUIRED != 0,
        decompressed_max_bytes: DECOMPRESSED_BYTES_MAX,
        zstd_allowed: true,
        from_coordinator: options & FROM_COORDINATOR != 0,
    }
}

/// The batch with the length and the checksum that belong to it.
fn seal(bytes: &[u8], is_plain: bool) -> Vec<u8> {
    let Some((header, body)) = bytes.split_at_checked(HEADER_BYTES) else { return bytes.to_vec() };
    let mut sealed = match Codec::from_id(header[CODEC_AT] & 7) {
        Some(codec) if is_plain && codec != Codec::None => {
            [header, &compress(codec, codec.default_level(), body)].concat()
        }
        _ => bytes.to_vec(),
    };
    let length = (sealed.len() - LENGTH_AT - 4) as u32;
    sealed[LENGTH_AT..LENGTH_AT + 4].copy_from_slice(&length.to_be_bytes());
    let crc = crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &sealed[CRC_AT + 4..]) as u32;
    sealed[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_be_bytes());
    sealed
}

/// The verifier agrees with the reader of whole batches, wherever its pieces end.
fn verify(mut segment: &[u8], piece_bytes: usize) {
    let (mut verifier, mut end) = (Verifier::new(0), 0);
    let mut accepts = |bytes: &[u8]| {
        bytes.chunks(piece_bytes).all(|piece| verifier.update(piece, false).is_ok())
            && verifier.update(&[], true).is_ok()
    };
    let whole = segment;
    while let Some(stored) = batch::stored(segment).ok().filter(|it| it.info.base_offset == end) {
        (segment, end) = (&segment[stored.info.size..], stored.info.last_offset() + 1);
    }
    assert!(accepts(&whole[..whole.len() - segment.len()]));
    assert_eq!(accepts(segment), segment.is_empty());
}

fn owned(record: Record<'_>) -> OwnedRecord {
    let headers = record.headers.flat_map(|(name, value)| [Some(name), value]);
    let fields = [record.key, record.value].into_iter().chain(headers);
    (record.offset_delta, record.timestamp_delta, fields.map(|field| field.map(<[u8]>::to_vec)).collect())
}

/// The records, decompressed at once.
fn read(bytes: &[u8]) -> Option<Vec<OwnedRecord>> {
    let decompressed = batch::records_of(bytes, READ_BYTES_MAX).ok()?;
    decompressed.iter().map(|record| record.ok().map(owned)).collect()
}

/// The records, decompressed one at a time.
fn stream(bytes: &[u8]) -> Option<Vec<OwnedRecord>> {
    let limits = DecodeLimits::new(READ_BYTES_MAX, READ_BYTES_MAX);
    let (_, mut stream) = RecordStream::of_batch(bytes, limits).ok()?;
    let (mut records, mut buffer) = (Vec::new(), Vec::new());
    while let Some(record) = stream.next_record(&mut buffer) {
        records.push(owned(record.ok()?));
    }
    Some(records)
}

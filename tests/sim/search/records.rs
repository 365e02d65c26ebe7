//! Random batches and conditions, and the consumer that a search is compared with.

use super::broker::Broker;
use crate::rng::Rng;
use ringlog_machine::data_plane::search::{
    Binary, Conditions, Content, FieldCondition, HeaderCondition, Match, Operator,
};
use ringlog_storage::batch::{BatchBuilder, BatchInfo, Record, TimestampType, peek, records_of};
use ringlog_storage::compression::Codec;
use ringlog_storage::read_plan::ReadPlan;
use ringlog_storage::transactions::AbortedRange;
use std::ops::Range;

const WORDS: [&str; 4] = ["paid", "refund", "REFUNDED", "sent"];
/// The positions of a batch's checksum, and of the byte with its codec and timestamp type.
const CRC: Range<usize> = 17..21;
const ATTRIBUTES: usize = 22;
const LOG_APPEND_TIME: u8 = 1 << 3;

/// Some keys are common, most are rare, and one is empty.
fn key(rng: &mut Rng) -> Vec<u8> {
    let range = rng.pick(&[3, 40, 40]);
    match rng.below(range) {
        0 => Vec::new(),
        number => format!("k{number}").into_bytes(),
    }
}

/// Timestamps are unordered, but tend to grow.
pub fn batch(rng: &mut Rng, wall_ms: i64, transaction: Option<i64>) -> Vec<u8> {
    let codec = if rng.percent(50) { Codec::None } else { rng.pick(&Codec::ALL) };
    let mut builder = BatchBuilder::new(codec);
    if let Some(producer) = transaction {
        builder = builder.producer(producer, 0, 0).transactional(true, false);
    }
    for _ in 0..rng.between(1, 7) {
        let (word, padding) = (rng.pick(&WORDS), " ".repeat(rng.pick(&[0, 0, 30, 300])));
        let value = match rng.below(10) {
            0 => None,
            1 => Some(word.to_owned()),
            _ => Some(format!(r#"{{"id":{},{padding}"state":"{word}"}}"#, rng.below(4))),
        };
        let header = rng.percent(30).then(|| (&b"trace"[..], Some(rng.pick(&WORDS).as_bytes())));
        let key = rng.percent(90).then(|| key(rng));
        let timestamp = wall_ms - rng.below(1_000) as i64;
        builder.push(timestamp, key.as_deref(), value.as_deref().map(str::as_bytes), header.as_slice());
    }
    let mut batch = builder.build(0, 0);
    match rng.below(25) {
        0..3 => set_attribute(&mut batch, LOG_APPEND_TIME),
        // Undecodable: an import or an earlier release may have stored it.
        3 if codec == Codec::None && transaction.is_none() => set_attribute(&mut batch, Codec::Gzip as u8),
        _ => {}
    }
    batch
}

fn set_attribute(batch: &mut [u8], bits: u8) {
    batch[ATTRIBUTES] |= bits;
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    let crc32c = !batch[CRC.end..].iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift));
    batch[CRC].copy_from_slice(&crc32c.to_be_bytes());
}

pub fn conditions(rng: &mut Rng, wall_ms: i64) -> Conditions {
    let key = rng.percent(75).then(|| Binary(key(rng)));
    let percent = if key.is_some() { 5 } else { 25 };
    let mut word = || rng.percent(percent).then(|| rng.pick(&WORDS).to_owned()).into_iter();
    Conditions {
        key,
        headers: word().map(|word| HeaderCondition { name: "trace".into(), value: Some(word) }).collect(),
        contains: word().collect(),
        regexes: word().map(|word| format!("^{word}$")).collect(),
        fields: word()
            .map(|value| FieldCondition { pointer: "/state".into(), operator: Operator::Equal, value })
            .collect(),
        ignore_case: rng.percent(20),
        since_ms: rng.percent(20).then(|| wall_ms - rng.below(3_000) as i64),
        until_ms: rng.percent(10).then(|| wall_ms - rng.below(1_000) as i64),
    }
}

/// Shares no code with the matcher, and knows only the conditions above.
pub fn holds(conditions: &Conditions, record: &Match) -> bool {
    let Content { key, value, headers } = record.content.as_ref().expect("records are small");
    let fold = |text: &str| if conditions.ignore_case { text.to_lowercase() } else { text.to_owned() };
    let texts = || {
        let parts = [key, value].into_iter().chain(headers.iter().map(|(_, value)| value)).flatten();
        parts.map(|part| fold(&String::from_utf8_lossy(&part.0)))
    };
    let has_header = |header: &HeaderCondition| {
        headers.iter().any(|(_, value)| *value == header.value.clone().map(|text| Binary(text.into())))
    };
    let has_field = |field: &FieldCondition| {
        value.as_ref().is_some_and(|value| value.0.ends_with(format!(r#""{}"}}"#, field.value).as_bytes()))
    };
    (conditions.key.is_none() || conditions.key == *key)
        && (conditions.since_ms.unwrap_or(0)..conditions.until_ms.unwrap_or(i64::MAX))
            .contains(&record.timestamp)
        && conditions.headers.iter().all(has_header)
        && conditions.fields.iter().all(has_field)
        && conditions.contains.iter().all(|word| texts().any(|text| text.contains(&fold(word))))
        && conditions.regexes.iter().all(|regex| texts().any(|text| format!("^{text}$") == fold(regex)))
}

/// What a consumer reads.
#[derive(Default)]
pub struct Consumed {
    pub records: Vec<Match>,
    pub undecodable: Vec<BatchInfo>,
    pub aborted_batches: u64,
}

pub fn consume(broker: &Broker, offsets: Range<i64>, read_committed: bool) -> Consumed {
    let (store, ix, directory) = (broker.replicas.store(), broker.ix(), broker.directory());
    let (mut offset, mut bytes) = (offsets.start.max(store.start_offset(ix)), Vec::new());
    let offsets = offset..offsets.end.max(offset);
    let (mut aborted, limit) = (store.aborted(ix, offsets.clone()), store.end_offset(ix));
    aborted.load(&directory.disk).expect("aborted ranges");
    while offset < offsets.end {
        offset = match store.plan_read(ix, offset, limit, 1 << 20) {
            ReadPlan::Tail(tail) => {
                tail.slices.iter().for_each(|slice| bytes.extend(slice.as_bytes()));
                tail.end_offset
            }
            ReadPlan::Cold(read) => {
                let read = directory.segments.read_records(&directory.disk, &read, offset, limit, 1 << 20);
                let (records, end) = read.expect("a segment");
                bytes.extend(records.as_bytes());
                end
            }
            ReadPlan::Empty | ReadPlan::OutOfRange => panic!("offset {offset} is in the log"),
        };
    }
    let mut consumed = decode(&bytes, &if read_committed { aborted.into_ranges() } else { Vec::new() });
    consumed.records.retain(|record| offsets.contains(&record.offset));
    consumed.undecodable.retain(|info| info.base_offset < offsets.end);
    consumed
}

fn decode(mut bytes: &[u8], aborted: &[AbortedRange]) -> Consumed {
    let mut consumed = Consumed::default();
    while !bytes.is_empty() {
        let info = peek(bytes).expect("a batch");
        let batch = bytes.split_off(..info.size).expect("a whole batch");
        let is_aborted = aborted.iter().any(|range| {
            range.producer_id == info.producer_id
                && (range.first_offset..range.marker_offset).contains(&info.base_offset)
        });
        consumed.aborted_batches += u64::from(is_aborted);
        if is_aborted || info.is_control() || info.record_count == 0 {
            continue;
        }
        match records_of(batch, 1 << 20) {
            Ok(records) => {
                consumed.records.extend(records.iter().map(|it| to_match(&info, it.expect("a record"))))
            }
            Err(_) => consumed.undecodable.push(info),
        }
    }
    consumed
}

fn to_match(info: &BatchInfo, record: Record<'_>) -> Match {
    let binary = |bytes: &[u8]| Binary(bytes.to_vec());
    Match {
        offset: info.base_offset + i64::from(record.offset_delta),
        timestamp: info.timestamp_of(record.timestamp_delta),
        is_log_append_time: info.timestamp_type() == TimestampType::LogAppendTime,
        leader_epoch: info.leader_epoch,
        content: Some(Content {
            key: record.key.map(binary),
            value: record.value.map(binary),
            headers: record.headers.map(|(name, value)| (binary(name), value.map(binary))).collect(),
        }),
    }
}

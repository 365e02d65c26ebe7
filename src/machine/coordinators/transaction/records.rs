//! The records of `__transaction_state`: Kafka's TransactionLogKey 0 and TransactionLogValue 1.
//!
//! Two tagged fields are Ringlog's own, and Kafka's tools skip them: the previous producer epoch, and each topic's id.

use super::{Status, Transaction};
use crate::coordinators::group::codec::{CodecError, Reader, Writer};
use bytes::Bytes;
use ringlog_storage::PartitionKey;
use ringlog_storage::transactions::Producer;
use std::sync::Arc;
use uuid::Uuid;

const KEY_VERSION: i16 = 0;
const VALUE_VERSION: i16 = 1;
const TAG_PREVIOUS_PRODUCER_ID: usize = 0;
const TAG_NEXT_PRODUCER_ID: usize = 1;
const TAG_PREVIOUS_EPOCH: usize = 20_000;
const TAG_TOPIC_ID: usize = 20_000;

pub(super) fn encode_key(id: &str) -> Bytes {
    let mut writer = Writer::new(KEY_VERSION);
    writer.string(id);
    writer.finish()
}

/// `None` for an unknown version.
pub(super) fn decode_key(key: &[u8]) -> Result<Option<String>, CodecError> {
    let mut reader = Reader::new(Bytes::copy_from_slice(key));
    (reader.i16()? == KEY_VERSION).then(|| reader.string()).transpose()
}

pub(super) fn encode_value(transaction: &Transaction) -> Bytes {
    let mut writer = Writer::new(VALUE_VERSION);
    writer.set_flexible();
    writer.i64(transaction.producer.id);
    writer.raw(&transaction.producer.epoch.to_be_bytes());
    writer.i32(transaction.timeout_ms);
    writer.raw(&[transaction.status.id() as u8]);
    let partitions: Vec<_> = transaction.partitions.iter().collect();
    let topics = || partitions.chunk_by(|a, b| a.0.topic == b.0.topic);
    writer.compact_array_length(topics().count());
    for topic in topics() {
        writer.string(topic[0].1);
        writer.compact_array_length(topic.len());
        topic.iter().for_each(|(key, _)| writer.i32(key.partition));
        writer.tagged_field(TAG_TOPIC_ID, topic[0].0.topic.as_bytes());
    }
    writer.i64(transaction.updated_ms);
    writer.i64(transaction.start_ms);
    let tagged = [
        transaction.previous.map(|previous| (TAG_PREVIOUS_PRODUCER_ID, previous.id.to_be_bytes().to_vec())),
        transaction.next_producer_id.map(|id| (TAG_NEXT_PRODUCER_ID, id.to_be_bytes().to_vec())),
        transaction.previous.map(|previous| (TAG_PREVIOUS_EPOCH, previous.epoch.to_be_bytes().to_vec())),
    ];
    writer.tagged_fields(&tagged.into_iter().flatten().collect::<Vec<_>>());
    writer.finish()
}

/// `None` for an unknown version or status.
pub(super) fn decode_value(value: &[u8]) -> Result<Option<Transaction>, CodecError> {
    let mut reader = Reader::new(Bytes::copy_from_slice(value));
    if reader.i16()? != VALUE_VERSION {
        return Ok(None);
    }
    reader.set_flexible();
    let mut transaction =
        Transaction::new(Producer { id: reader.i64()?, epoch: reader.i16()? }, reader.i32()?);
    let Some(&(status, _)) = Status::ALL.get(usize::from(reader.u8()?)) else { return Ok(None) };
    for _ in 0..reader.array_length(3)? {
        let (name, mut topic) = (Arc::from(reader.string()?), Uuid::nil());
        let indexes = (0..reader.array_length(4)?).map(|_| reader.i32()).collect::<Result<Vec<_>, _>>()?;
        reader.tagged_fields(|tag, bytes| {
            topic = Uuid::from_slice(bytes).ok().filter(|_| tag == TAG_TOPIC_ID).unwrap_or(topic)
        })?;
        transaction.partitions.extend(
            indexes.into_iter().map(|partition| (PartitionKey { topic, partition }, Arc::clone(&name))),
        );
    }
    let (updated_ms, start_ms) = (reader.i64()?, reader.i64()?);
    let (mut previous_id, mut previous_epoch, mut next_producer_id) = (None, None, None);
    reader.tagged_fields(|tag, bytes| match tag {
        TAG_PREVIOUS_PRODUCER_ID => previous_id = bytes.try_into().ok().map(i64::from_be_bytes),
        TAG_NEXT_PRODUCER_ID => next_producer_id = bytes.try_into().ok().map(i64::from_be_bytes),
        TAG_PREVIOUS_EPOCH => previous_epoch = bytes.try_into().ok().map(i16::from_be_bytes),
        _ => {}
    })?;
    let previous = previous_id.zip(previous_epoch).map(|(id, epoch)| Producer { id, epoch });
    Ok(Some(Transaction { status, updated_ms, start_ms, previous, next_producer_id, ..transaction }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip() {
        assert_eq!(decode_key(&encode_key("a")), Ok(Some("a".to_owned())));
        let empty = Transaction::new(Producer { id: 7, epoch: 3 }, 1_000);
        let named = |(topic, partition): (u128, i32)| {
            (PartitionKey { topic: Uuid::from_u128(topic), partition }, topic.to_string().into())
        };
        let partitions = [(1, 0), (1, 5), (2, 0)].map(named).into();
        let full = Transaction {
            previous: Some(Producer { id: 7, epoch: 2 }),
            next_producer_id: Some(8),
            partitions,
            start_ms: 4,
            ..empty.clone()
        };
        for transaction in
            Status::ALL.map(|(status, _)| Transaction { status, ..full.clone() }).into_iter().chain([empty])
        {
            assert_eq!(decode_value(&encode_value(&transaction)), Ok(Some(transaction)));
        }
    }
}

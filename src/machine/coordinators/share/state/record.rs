//! The record of one share group and partition in `__consumer_offsets`. Kafka has no such record.
//!
//! ```text
//! key    20000 i16, group (i16 length), topic id 16 bytes, partition i32
//! value  0 i16, then `stored` as in `share::codec`
//! ```

use crate::base::time::Time;
use crate::coordinators::group::StateRecord;
use crate::coordinators::group::codec::{CodecError, Reader, Writer};
use crate::coordinators::share::codec::Field;
use crate::data_plane::call::share::Stored;
use bytes::Bytes;
use ringlog_storage::PartitionKey;

pub(super) const KEY_VERSION: i16 = 20_000;
const VALUE_VERSION: i16 = 0;
/// The size of a key and a value, without the group id and the ranges.
pub(super) const FIXED_BYTES: usize = 70;

/// The record of a state, or its tombstone.
pub(super) fn record(
    now: Time,
    group: &str,
    partition: &PartitionKey,
    stored: Option<&Stored>,
) -> StateRecord {
    let mut key = Writer::new(KEY_VERSION);
    key.string(group);
    partition.write(&mut key);
    let value = stored.map(|stored| {
        let mut value = Writer::new(VALUE_VERSION);
        stored.write(&mut value);
        value.finish()
    });
    StateRecord { key: key.finish(), value, timestamp_ms: now.wall_ms }
}

/// Returns the group, the partition and, unless the record is a tombstone, the state.
///
/// # Errors
/// The record is of another kind, or is malformed.
pub fn decode_record(
    key: &[u8],
    value: Option<&[u8]>,
) -> Result<(String, PartitionKey, Option<Stored>), CodecError> {
    let mut key = reader(key, KEY_VERSION)?;
    let stored = value.map(|value| Stored::read(&mut reader(value, VALUE_VERSION)?)).transpose()?;
    Ok((key.string()?, PartitionKey::read(&mut key)?, stored))
}

fn reader(bytes: &[u8], expected: i16) -> Result<Reader, CodecError> {
    let mut reader = Reader::new(Bytes::copy_from_slice(bytes));
    let version = reader.i16()?;
    if version == expected { Ok(reader) } else { Err(CodecError::UnknownVersion(version)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_plane::call::Stamp;
    use crate::data_plane::call::share::{Snapshot, StoredRange, StoredState, Version};
    use uuid::Uuid;

    #[test]
    fn the_stored_bytes_are_fixed() {
        let partition = PartitionKey { topic: Uuid::from_u128(1), partition: 2 };
        let range = StoredRange { first: 8, last: 9, state: StoredState::Acknowledged, delivery_count: 10 };
        let stored = Stored {
            version: Version {
                state_epoch: Stamp { coordinator_epoch: 3, append: 4 },
                leader_epoch: 5,
                sequence: 6,
            },
            snapshot: Snapshot { start_offset: 7, ranges: vec![range] },
            initial_partitions: 11,
            written_epoch: 12,
        };
        let record = record(Time { monotonic_ns: 0, wall_ms: 0 }, "g", &partition, Some(&stored));
        let (key, value) = (record.key, record.value.unwrap());
        assert_eq!(
            format!("{key:x}"),
            "4e20 0001 67 00000000000000000000000000000001 00000002".replace(' ', "")
        );
        let expected = "0000 00000003 0000000000000004 00000005 0000000000000006 0000000000000007 \
                        00000013 0000000000000008 0000000000000009 02 000a 0000000b 0000000c";
        assert_eq!(format!("{value:x}"), expected.replace(' ', ""));
        assert_eq!(key.len() + value.len(), FIXED_BYTES + 1 + 0x13);
        assert_eq!(decode_record(&key, Some(&value)), Ok(("g".to_owned(), partition, Some(stored))));
        assert_eq!(decode_record(&key, Some(&[0, 1])), Err(CodecError::UnknownVersion(1)));
    }
}

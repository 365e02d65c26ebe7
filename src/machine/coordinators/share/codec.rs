//! The bytes of a [`ShareCall`]. Numbers are big-endian, and arrays and byte strings have an `i32` length, because the state
//! record in `__consumer_offsets` stores `key` and `stored` in the same form.
//!
//! ```text
//! type i16: 1 load         route, [load]                 2 loaded    route, [load, error i16, stored if no error]
//!           3 write        route, [key, version, snapshot]    4 written   route, [key, version, error i16]
//!           5 dead letter  letter, batch                 6 done      letter, error i16
//!
//! route     node i32, shard i32, coordinator partition i32, group
//! letter    node i32, shard i32, group, source key, leader epoch i32, ticket u64, target key
//! key       topic 16 bytes, partition i32
//! load      key, leader epoch i32, ticket u64
//! stored    version, snapshot, initial partitions i32, written epoch i32
//! version   state epoch (i32, u64), leader epoch i32, sequence u64
//! snapshot  start offset i64, a byte string of ranges: first i64, last i64, state u8, delivery count i16
//! ```

use crate::base::error::ErrorCode;
use crate::coordinators::group::codec::{CodecError, Reader, Writer};
use crate::data_plane::call::share::{
    DeadLetter, Load, Loaded, Route, ShareCall, Snapshot, Stored, StoredRange, StoredState, Version, Write,
    Written,
};
use crate::data_plane::call::{Address, Stamp};
use bytes::{Buf, Bytes};
use ringlog_storage::PartitionKey;
use std::sync::Arc;
use uuid::Uuid;

const RANGE_BYTES: usize = 19;
/// Every element of an array has a key.
const KEY_BYTES: usize = 20;

impl ShareCall {
    /// The body of the peer frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        fn body(kind: i16, head: &impl Field, rest: &impl Field) -> Bytes {
            let mut writer = Writer::new(kind);
            head.write(&mut writer);
            rest.write(&mut writer);
            writer.finish()
        }
        match self {
            ShareCall::Load(route, all) => body(1, route, all),
            ShareCall::Loaded(route, all) => body(2, route, all),
            ShareCall::Write(route, all) => body(3, route, all),
            ShareCall::Written(route, all) => body(4, route, all),
            ShareCall::DeadLetter(letter, batch) => body(5, letter, batch),
            ShareCall::DeadLetterDone(letter, result) => body(6, letter, result),
        }
    }

    /// The inverse of [`encode`](Self::encode).
    ///
    /// # Errors
    /// The body is malformed.
    pub fn decode(body: &[u8]) -> Result<ShareCall, CodecError> {
        let reader = &mut Reader::new(Bytes::copy_from_slice(body));
        let call = match reader.i16()? {
            1 => ShareCall::Load(Field::read(reader)?, Field::read(reader)?),
            2 => ShareCall::Loaded(Field::read(reader)?, Field::read(reader)?),
            3 => ShareCall::Write(Field::read(reader)?, Field::read(reader)?),
            4 => ShareCall::Written(Field::read(reader)?, Field::read(reader)?),
            5 => ShareCall::DeadLetter(Field::read(reader)?, Field::read(reader)?),
            6 => ShareCall::DeadLetterDone(Field::read(reader)?, Field::read(reader)?),
            kind => return Err(CodecError::UnknownVersion(kind)),
        };
        if reader.remaining() == 0 { Ok(call) } else { Err(CodecError::BadLength) }
    }
}

/// A part of a call or of a state record.
pub(in crate::coordinators::share) trait Field: Sized {
    fn write(&self, writer: &mut Writer);
    fn read(reader: &mut Reader) -> Result<Self, CodecError>;
}

/// Encodes each struct as its fields, in the order given here.
macro_rules! structs {
    ($($name:ident { $($field:ident),* })*) => {$(
        impl Field for $name {
            fn write(&self, writer: &mut Writer) {
                $(self.$field.write(writer);)*
            }

            fn read(reader: &mut Reader) -> Result<$name, CodecError> {
                Ok($name { $($field: Field::read(reader)?),* })
            }
        }
    )*};
}

structs! {
    PartitionKey { topic, partition }
    Stamp { coordinator_epoch, append }
    Version { state_epoch, leader_epoch, sequence }
    Stored { version, snapshot, initial_partitions, written_epoch }
    Route { from, coordinator, group }
    Load { key, leader_epoch, ticket }
    Loaded { load, result }
    Write { key, version, snapshot }
    Written { key, version, result }
    DeadLetter { from, group, source, leader_epoch, ticket, target }
}

impl Field for Snapshot {
    fn write(&self, writer: &mut Writer) {
        writer.i64(self.start_offset);
        writer.array_length(self.ranges.len() * RANGE_BYTES);
        for range in &self.ranges {
            let [high, low] = range.delivery_count.to_be_bytes();
            writer.i64(range.first);
            writer.i64(range.last);
            writer.raw(&[range.state as u8, high, low]);
        }
    }

    fn read(reader: &mut Reader) -> Result<Snapshot, CodecError> {
        let start_offset = reader.i64()?;
        let ranges: Option<Vec<_>> = reader.bytes()?.chunks(RANGE_BYTES).map(read_range).collect();
        let snapshot = ranges.map(|ranges| Snapshot { start_offset, ranges });
        snapshot.filter(Snapshot::is_valid).ok_or(CodecError::BadLength)
    }
}

fn read_range(bytes: &[u8]) -> Option<StoredRange> {
    use StoredState::{Acknowledged, Archived, Archiving, Available};
    let mut bytes = bytes.get(..RANGE_BYTES)?;
    let (first, last, number) = (bytes.get_i64(), bytes.get_i64(), bytes.get_u8());
    let state = [Available, Acknowledged, Archiving, Archived].into_iter().find(|it| *it as u8 == number)?;
    Some(StoredRange { first, last, state, delivery_count: bytes.get_i16() })
}

impl Field for Address {
    fn write(&self, writer: &mut Writer) {
        writer.i32(self.node);
        writer.i32(i32::try_from(self.shard).expect("shards are few"));
    }

    fn read(reader: &mut Reader) -> Result<Address, CodecError> {
        Ok(Address {
            node: reader.i32()?,
            shard: reader.i32()?.try_into().map_err(|_| CodecError::BadLength)?,
        })
    }
}

impl<T: Field> Field for Vec<T> {
    fn write(&self, writer: &mut Writer) {
        writer.array_length(self.len());
        self.iter().for_each(|element| element.write(writer));
    }

    fn read(reader: &mut Reader) -> Result<Self, CodecError> {
        (0..reader.array_length(KEY_BYTES)?).map(|_| T::read(reader)).collect()
    }
}

impl<T: Field> Field for Result<T, ErrorCode> {
    fn write(&self, writer: &mut Writer) {
        writer.raw(&self.as_ref().err().map_or(0, |error| error.0).to_be_bytes());
        self.iter().for_each(|value| value.write(writer));
    }

    fn read(reader: &mut Reader) -> Result<Self, CodecError> {
        match reader.i16()? {
            0 => T::read(reader).map(Ok),
            error => Ok(Err(ErrorCode(error))),
        }
    }
}

impl Field for () {
    fn write(&self, _: &mut Writer) {}

    fn read(_: &mut Reader) -> Result<(), CodecError> {
        Ok(())
    }
}

impl Field for i32 {
    fn write(&self, writer: &mut Writer) {
        writer.i32(*self);
    }

    fn read(reader: &mut Reader) -> Result<i32, CodecError> {
        reader.i32()
    }
}

impl Field for u64 {
    fn write(&self, writer: &mut Writer) {
        writer.i64(self.cast_signed());
    }

    fn read(reader: &mut Reader) -> Result<u64, CodecError> {
        reader.i64().map(i64::cast_unsigned)
    }
}

impl Field for Uuid {
    fn write(&self, writer: &mut Writer) {
        writer.raw(self.as_bytes());
    }

    fn read(reader: &mut Reader) -> Result<Uuid, CodecError> {
        Ok(Uuid::from_u64_pair(u64::read(reader)?, u64::read(reader)?))
    }
}

impl Field for Bytes {
    fn write(&self, writer: &mut Writer) {
        writer.bytes(self);
    }

    fn read(reader: &mut Reader) -> Result<Bytes, CodecError> {
        reader.bytes()
    }
}

impl Field for Arc<str> {
    fn write(&self, writer: &mut Writer) {
        writer.bytes(self.as_bytes());
    }

    fn read(reader: &mut Reader) -> Result<Arc<str>, CodecError> {
        std::str::from_utf8(&reader.bytes()?).map(Arc::from).map_err(|_| CodecError::BadString)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn calls() -> Vec<ShareCall> {
        let (from, key) =
            (Address { node: 1, shard: 2 }, PartitionKey { topic: Uuid::from_u128(3), partition: 4 });
        let route = || Route { from, coordinator: 5, group: "é".into() };
        let load = Load { key, leader_epoch: 6, ticket: u64::MAX };
        let version =
            Version { state_epoch: Stamp { coordinator_epoch: 7, append: 8 }, leader_epoch: 6, sequence: 9 };
        let range =
            StoredRange { first: 11, last: 1 << 40, state: StoredState::Archiving, delivery_count: 12 };
        let snapshot = Snapshot { start_offset: 10, ranges: vec![range] };
        let stored = Stored { version, snapshot: snapshot.clone(), initial_partitions: 13, written_epoch: 5 };
        let (target, error) = (PartitionKey { partition: 14, ..key }, ErrorCode::NOT_COORDINATOR);
        let letter =
            DeadLetter { from, group: "é".into(), source: key, leader_epoch: 6, ticket: 15, target };
        vec![
            ShareCall::Load(route(), vec![load; 2]),
            ShareCall::Loaded(route(), [Err(error), Ok(stored)].map(|result| Loaded { load, result }).into()),
            ShareCall::Write(route(), vec![Write { key, version, snapshot }]),
            ShareCall::Written(
                route(),
                [Ok(()), Err(error)].map(|result| Written { key, version, result }).into(),
            ),
            ShareCall::DeadLetter(letter.clone(), Bytes::from_static(b"batch")),
            ShareCall::DeadLetterDone(letter, Err(error)),
        ]
    }

    #[test]
    fn every_call_round_trips_and_a_wrong_length_is_refused() {
        for call in calls() {
            let bytes = call.encode();
            assert_eq!(ShareCall::decode(&bytes), Ok(call));
            assert!((0..bytes.len()).all(|length| ShareCall::decode(&bytes[..length]).is_err()));
            assert!(ShareCall::decode(&[&bytes[..], &[0]].concat()).is_err());
        }
    }

    #[test]
    fn a_changed_byte_is_refused_or_encodes_to_itself() {
        for bytes in calls().iter().map(ShareCall::encode) {
            for (at, flip) in (0..bytes.len()).flat_map(|at| [(at, 1), (at, 0x80)]) {
                let mut changed = bytes.to_vec();
                changed[at] ^= flip;
                assert!(ShareCall::decode(&changed).ok().is_none_or(|call| call.encode() == changed));
            }
        }
    }
}

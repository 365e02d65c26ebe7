//! The body of a frame with a transaction's [`Call`]. All types have one layout, with zero in the fields that they lack.
//!
//! ```text
//! type u8 (1 verify, 2 verified, 3 marker, 4 marker done) | flag u8 (adds the partition; commits)
//! | result i16 (verified: error code; marker done: 1 if committed) | node i32 | shard u32 | coordinator partition i32
//! | producer id i64 | producer epoch i16 | topic 16 bytes | partition i32 | leader epoch i32 | ticket u64
//! | stamp: coordinator epoch i32, append u64 | transactional id, to the end of the frame
//! ```

use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::data_plane::call::{Address, Call, Marker, Stamp, Verify};
use ringlog_storage::PartitionKey;
use ringlog_storage::transactions::{Outcome, Producer};
use uuid::Uuid;
use zerocopy::little_endian::{I16, I32, I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes};

const VERIFY: u8 = 1;
const VERIFIED: u8 = 2;
const MARKER: u8 = 3;
const MARKER_DONE: u8 = 4;
const NO_STAMP: Stamp = Stamp { coordinator_epoch: 0, append: 0 };

#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct Fields {
    kind: u8,
    flag: u8,
    result: I16,
    node: I32,
    shard: U32,
    coordinator: I32,
    producer_id: I64,
    producer_epoch: I16,
    topic: [u8; 16],
    partition: I32,
    leader_epoch: I32,
    ticket: U64,
    coordinator_epoch: I32,
    append: U64,
}

pub(super) fn encode(call: &Call) -> Vec<u8> {
    let (kind, result, stamp) = match call {
        Call::Verify(_) => (VERIFY, 0, NO_STAMP),
        Call::Verified(_, Ok(stamp)) => (VERIFIED, 0, *stamp),
        Call::Verified(_, Err(error)) => (VERIFIED, error.0, NO_STAMP),
        Call::Marker(marker) => (MARKER, 0, marker.stamp),
        Call::MarkerDone(marker, is_committed) => (MARKER_DONE, i16::from(*is_committed), marker.stamp),
        Call::Share(_) | Call::Repair(_) => unreachable!("it has its own kind of frame"),
    };
    let (from, coordinator, id, producer, key, leader_epoch, flag, ticket) = match call {
        Call::Verify(it) | Call::Verified(it, _) => {
            (it.from, it.coordinator, &it.id, it.producer, it.key, it.leader_epoch, it.adds, it.ticket)
        }
        Call::Marker(it) | Call::MarkerDone(it, _) => {
            let commits = it.outcome == Outcome::Commit;
            (it.from, it.coordinator, &it.id, it.producer, it.key, it.leader_epoch, commits, 0)
        }
        Call::Share(_) | Call::Repair(_) => unreachable!("it has its own kind of frame"),
    };
    let fields = Fields {
        kind,
        flag: flag.into(),
        result: result.into(),
        node: from.node.into(),
        shard: u32::try_from(from.shard).expect("shards are few").into(),
        coordinator: coordinator.into(),
        producer_id: producer.id.into(),
        producer_epoch: producer.epoch.into(),
        topic: key.topic.into_bytes(),
        partition: key.partition.into(),
        leader_epoch: leader_epoch.into(),
        ticket: ticket.into(),
        coordinator_epoch: stamp.coordinator_epoch.into(),
        append: stamp.append.into(),
    };
    [fields.as_bytes(), id.as_bytes()].concat()
}

pub(super) fn decode(body: &[u8]) -> Option<Call> {
    let (fields, id) = Fields::read_from_prefix(body).ok()?;
    let id = std::str::from_utf8(id).ok()?;
    let from = Address { node: fields.node.get(), shard: fields.shard.get() as usize };
    let producer = Producer { id: fields.producer_id.get(), epoch: fields.producer_epoch.get() };
    let key = PartitionKey { topic: Uuid::from_bytes(fields.topic), partition: fields.partition.get() };
    let stamp = Stamp { coordinator_epoch: fields.coordinator_epoch.get(), append: fields.append.get() };
    let (coordinator, leader_epoch, ticket) =
        (fields.coordinator.get(), fields.leader_epoch.get(), fields.ticket.get());
    let (adds, outcome) =
        *[(false, Outcome::Abort), (true, Outcome::Commit)].get(usize::from(fields.flag))?;
    let verify = || Verify { from, coordinator, id: id.into(), producer, key, leader_epoch, adds, ticket };
    let marker = || Marker { from, coordinator, id: id.into(), producer, key, leader_epoch, outcome, stamp };
    Some(match (fields.kind, fields.result.get(), stamp, ticket) {
        (VERIFY, 0, NO_STAMP, _) => Call::Verify(verify()),
        (VERIFIED, 0, _, _) => Call::Verified(verify(), Ok(stamp)),
        (VERIFIED, error, NO_STAMP, _) => Call::Verified(verify(), Err(ErrorCode(error))),
        (MARKER, 0, _, 0) => Call::Marker(marker()),
        (MARKER_DONE, result @ 0..=1, _, 0) => Call::MarkerDone(marker(), result == 1),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_call_round_trips_and_a_short_one_is_refused() {
        let (from, producer) = (Address { node: 1, shard: 2 }, Producer { id: 3 << 40, epoch: 4 });
        let key = PartitionKey { topic: Uuid::from_u128(5), partition: 6 };
        let (stamp, coordinator, leader_epoch) = (Stamp { coordinator_epoch: 7, append: 8 }, 9, 10);
        for (adds, outcome) in [(false, Outcome::Commit), (true, Outcome::Abort)] {
            let verify =
                Verify { from, coordinator, id: "é".into(), producer, key, leader_epoch, adds, ticket: 11 };
            let marker =
                Marker { from, coordinator, id: "é".into(), producer, key, leader_epoch, outcome, stamp };
            for call in [
                Call::Verified(verify.clone(), Ok(stamp)),
                Call::Verified(verify.clone(), Err(ErrorCode::PRODUCER_FENCED)),
                Call::Verify(verify),
                Call::MarkerDone(marker.clone(), adds),
                Call::Marker(marker),
            ] {
                let bytes = encode(&call);
                assert_eq!((bytes.len(), decode(&bytes)), (72, Some(call)));
                assert_eq!([69, 71].map(|len| decode(&bytes[..len])), [None, None]);
            }
        }
    }
}

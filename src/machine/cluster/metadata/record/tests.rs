//! Records round-trip, and their bytes do not change.

use super::*;
use crate::base::capacity::Capacity;
use crate::cluster::metadata::reserved::tests::examples;
use proptest::prelude::*;
use uuid::Uuid;

fn id() -> impl Strategy<Value = Uuid> {
    any::<u128>().prop_map(Uuid::from_u128)
}

fn partition() -> impl Strategy<Value = Partition> {
    let ids = || prop::collection::vec(any::<i32>(), 0..5);
    let moving = (ids(), ids());
    (ids(), ids(), ids(), moving, any::<[Option<i32>; 2]>(), any::<(i32, i32)>()).prop_map(
        |(replicas, isr, elr, moving, [last_known_leader, leader], epochs)| Partition {
            replicas,
            isr,
            elr,
            adding: moving.0,
            removing: moving.1,
            last_known_leader,
            leader,
            leader_epoch: epochs.0,
            partition_epoch: epochs.1,
        },
    )
}

fn broker() -> impl Strategy<Value = Broker> {
    let endpoint = (".{0,9}", ".{0,9}", any::<u16>()).prop_map(|(listener, host, port)| Endpoint {
        listener,
        host,
        port,
    });
    let state = prop::sample::select(vec![BrokerState::Fenced, BrokerState::Unfenced, BrokerState::Stopping]);
    (
        (any::<i32>(), id(), id(), 0..3u64, any::<i64>()),
        prop::collection::vec(endpoint, 0..3),
        prop::option::of(".{0,9}"),
        prop::collection::btree_map("[a-z.]{0,9}", any::<(i16, i16)>(), 0..3),
        any::<(u32, u64, u64)>(),
        (state, prop::collection::btree_set((id(), 0..i32::MAX), 0..3)),
    )
        .prop_map(
            |(
                (id, directory, incarnation, start, epoch),
                endpoints,
                rack,
                features,
                capacity,
                (state, lost),
            )| {
                Broker {
                    id,
                    directory,
                    incarnation,
                    start,
                    epoch,
                    endpoints,
                    rack,
                    features,
                    capacity: Capacity {
                        cores: capacity.0,
                        disk_bytes: capacity.1,
                        network_bytes_per_s: capacity.2,
                    },
                    state,
                    lost,
                }
            },
        )
}

pub(crate) fn record() -> impl Strategy<Value = Record> {
    let value = || prop::option::of(".{0,9}");
    prop_oneof![
        prop::sample::select(examples()).prop_map(|(record, _)| record),
        id().prop_map(|id| Record::Cluster { id }),
        (".{0,9}", any::<i16>()).prop_map(|(name, level)| Record::Feature { name, level }),
        broker().prop_map(Record::Broker),
        (id(), ".{0,9}").prop_map(|(id, name)| Record::Topic { id, name }),
        (id(), 0..i32::MAX, partition()).prop_map(|(topic, index, partition)| Record::Partition {
            topic,
            index,
            partition
        }),
        id().prop_map(|id| Record::TopicDeleted { id }),
        (id(), ".{0,9}", value()).prop_map(|(topic, name, value)| Record::TopicSetting {
            topic,
            name,
            value
        }),
        (any::<Option<i32>>(), ".{0,9}", value()).prop_map(|(broker, name, value)| Record::BrokerSetting {
            broker,
            name,
            value
        }),
        any::<i64>().prop_map(|next| Record::ProducerIds { next }),
        any::<i64>().prop_map(|next| Record::BrokerEpochs { next }),
        any::<i32>().prop_map(|id| Record::BrokerUnregistered { id }),
        (any::<i32>(), id(), any::<(u64, u64)>(), any::<Vec<u8>>()).prop_map(
            |(node, incarnation, (sequence, low), reply)| Record::Outcome {
                origin: Origin { node, incarnation, sequence, low },
                reply: reply.into(),
            }
        ),
    ]
}

pub(crate) fn encoded(record: &Record) -> Vec<u8> {
    let mut bytes = Vec::new();
    record.encode(&mut bytes);
    bytes
}

proptest! {
    #[test]
    fn records_round_trip(record in record()) {
        prop_assert_eq!(Record::decode(&encoded(&record)), Ok(record));
    }

    #[test]
    fn a_record_cut_short_or_made_longer_is_an_error(record in record(), cut: prop::sample::Index) {
        let mut bytes = encoded(&record);
        let keep = cut.index(bytes.len());
        prop_assert!(Record::decode(&bytes[..keep]).is_err());
        bytes.push(0);
        prop_assert!(Record::decode(&bytes).is_err());
    }

    #[test]
    fn garbage_never_panics(kind in 0..=KIND_MAX + 1, version in 0..3u8, mut bytes: Vec<u8>) {
        bytes.splice(0..0, [kind, version]);
        if let Ok(record) = Record::decode(&bytes) {
            // What is accepted is a record: it survives another round.
            prop_assert_eq!(Record::decode(&encoded(&record)), Ok(record));
        }
    }
}

#[test]
fn newer_kinds_and_versions_are_named() {
    let newer = Record::decode(&[KIND_MAX + 1, 0]).unwrap_err();
    assert_eq!(newer, DecodeError::Newer { what: "record kind", found: 37, known: 36 });
    let mut bytes = encoded(&Record::ProducerIds { next: 5 });
    bytes[1] = 1;
    let newer = Record::decode(&bytes).unwrap_err();
    assert_eq!(newer, DecodeError::Newer { what: "record version", found: 1, known: 0 });
    assert_eq!(Record::decode(&[0, 0]), Err(DecodeError::Invalid("record kind")));
}

#[test]
fn the_bytes_of_a_group_setting() {
    for (value, bytes) in [(Some("v"), &b"\x11\0\x01g\x01n\x01\x01v"[..]), (None, b"\x11\0\x01g\x01n\0")] {
        let record =
            Record::GroupSetting { group: "g".into(), name: "n".into(), value: value.map(String::from) };
        assert_eq!(encoded(&record), bytes);
        assert_eq!(Record::decode(bytes), Ok(record));
    }
}

#[test]
fn the_bytes_of_a_log_end() {
    let key = ringlog_storage::PartitionKey { topic: Uuid::from_bytes([7; 16]), partition: 1 };
    let end = crate::cluster::metadata::durability::LogEnd { offset: 3, last_epoch: 4 };
    let record = Record::Durability(DurabilityRecord::LogEnd { key, node: 2, end });
    let bytes = [&[33, 0][..], &[7; 16], &[2, 4, 6, 8]].concat();
    assert_eq!(encoded(&record), bytes);
    assert_eq!(Record::decode(&bytes), Ok(record));
}

#[test]
fn the_bytes_of_a_broker_failure() {
    let (record, bytes) = (Record::BrokerFailed { id: 2, at_ms: 5 }, [34, 0, 4, 10]);
    assert_eq!(encoded(&record), bytes);
    assert_eq!(Record::decode(&bytes), Ok(record));
}

#[test]
fn the_bytes_of_a_role() {
    let role = |member: Option<&str>, exists| Record::Role {
        role: "r".into(),
        member: member.map(Into::into),
        exists,
    };
    for (record, bytes) in [
        (role(None, true), &b"\x23\0\x01r\0\x01"[..]),
        (role(Some("User:a"), false), b"\x23\0\x01r\x01\x06User:a\0"),
    ] {
        assert_eq!(encoded(&record), bytes);
        assert_eq!(Record::decode(bytes), Ok(record));
    }
}

/// The bytes are on disks: a change that breaks this breaks them.
#[test]
fn the_format_stands() {
    let topic = Uuid::from_u128(0x0102);
    let partition = Partition {
        replicas: vec![1],
        isr: vec![1],
        elr: vec![],
        adding: vec![],
        removing: vec![],
        last_known_leader: None,
        leader: Some(1),
        leader_epoch: 3,
        partition_epoch: 64,
    };
    let mut expected = vec![PARTITION, 0];
    expected.extend([0; 14]);
    expected.extend([1, 2]); // topic
    expected.extend([4]); // index 2, zigzagged
    expected.extend([1, 2, 1, 2, 0]); // replicas, isr, elr
    expected.extend([0, 1, 2]); // no last known leader, leader 1
    expected.extend([6, 0x80, 1]); // leader epoch 3, partition epoch 64
    assert_eq!(encoded(&Record::Partition { topic, index: 2, partition }), expected);
}

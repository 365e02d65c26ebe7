//! Records as bytes.
//!
//! ```text
//! record    kind u8 | version u8 | fields
//! ```
//!
//! A field added later raises the version of its kind; older versions stay readable. A kind or version that is not
//! known here is an error, never skipped: what a record says cannot be ignored.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::codec::{DecodeError, Reader, Writer};
use super::origin::Origin;
use super::record::{Broker, BrokerState, Capacity, Endpoint, Partition, Record};

const CLUSTER: u8 = 1;
const FEATURE: u8 = 2;
const BROKER: u8 = 3;
const TOPIC: u8 = 4;
const PARTITION: u8 = 5;
const TOPIC_DELETED: u8 = 6;
const TOPIC_SETTING: u8 = 7;
const BROKER_SETTING: u8 = 8;
const PRODUCER_IDS: u8 = 9;
const OUTCOME: u8 = 10;
const BROKER_UNREGISTERED: u8 = 11;
const BROKER_EPOCHS: u8 = 12;
const KIND_MAX: u8 = BROKER_EPOCHS;

/// The version of every kind at first. A record that says nothing beyond it is still written so, which keeps the
/// many partitions of a snapshot short.
const FIRST: u8 = 0;
/// A broker with the count of its folder's starts, and what it lost.
const BROKER_WITH_START: u8 = 1;
/// A partition with the replicas that a reassignment adds and takes away.
const PARTITION_REASSIGNED: u8 = 1;

/// The highest version known of a kind.
fn version_max(kind: u8) -> u8 {
    match kind {
        BROKER => BROKER_WITH_START,
        PARTITION => PARTITION_REASSIGNED,
        _ => FIRST,
    }
}

impl Record {
    /// Appends the record's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let w = &mut Writer(out);
        let start_as = |w: &mut Writer<'_>, kind, version| {
            w.u8(kind);
            w.u8(version);
        };
        let start = |w: &mut Writer<'_>, kind| start_as(w, kind, FIRST);
        match self {
            Record::Cluster { id } => {
                start(w, CLUSTER);
                w.id(*id);
            }
            Record::Feature { name, level } => {
                start(w, FEATURE);
                w.text(name);
                w.signed(i64::from(*level));
            }
            Record::Broker(broker) => {
                start_as(w, BROKER, if has_start(broker) { BROKER_WITH_START } else { FIRST });
                write_broker(w, broker);
            }
            Record::Topic { id, name } => {
                start(w, TOPIC);
                w.id(*id);
                w.text(name);
            }
            Record::Partition { topic, index, partition } => {
                start_as(w, PARTITION, if partition.is_reassigning() { PARTITION_REASSIGNED } else { FIRST });
                w.id(*topic);
                w.signed(i64::from(*index));
                write_partition(w, partition);
            }
            Record::TopicDeleted { id } => {
                start(w, TOPIC_DELETED);
                w.id(*id);
            }
            Record::TopicSetting { topic, name, value } => {
                start(w, TOPIC_SETTING);
                w.id(*topic);
                w.text(name);
                w.option(value.as_deref(), Writer::text);
            }
            Record::BrokerSetting { broker, name, value } => {
                start(w, BROKER_SETTING);
                w.option(*broker, |w, id| w.signed(i64::from(id)));
                w.text(name);
                w.option(value.as_deref(), Writer::text);
            }
            Record::ProducerIds { next } => {
                start(w, PRODUCER_IDS);
                w.signed(*next);
            }
            Record::BrokerUnregistered { id } => {
                start(w, BROKER_UNREGISTERED);
                w.signed(i64::from(*id));
            }
            Record::BrokerEpochs { next } => {
                start(w, BROKER_EPOCHS);
                w.signed(*next);
            }
            Record::Outcome { origin, reply } => {
                start(w, OUTCOME);
                w.signed(i64::from(origin.node));
                w.id(origin.incarnation);
                w.unsigned(origin.sequence);
                w.unsigned(origin.low);
                w.bytes(reply);
            }
        }
    }

    /// Reads the record that these bytes are, all of them.
    ///
    /// # Errors
    /// The bytes are no record, or one of a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Record, DecodeError> {
        let r = &mut Reader(bytes);
        let (kind, version) = (r.u8()?, r.u8()?);
        if kind > KIND_MAX {
            let (found, known) = (kind.into(), KIND_MAX.into());
            return Err(DecodeError::Newer { what: "record kind", found, known });
        }
        if version > version_max(kind) {
            let (found, known) = (version.into(), version_max(kind).into());
            return Err(DecodeError::Newer { what: "record version", found, known });
        }
        let record = match kind {
            CLUSTER => Record::Cluster { id: r.id()? },
            FEATURE => Record::Feature { name: r.text()?, level: r.small()? },
            BROKER => Record::Broker(read_broker(r, version)?),
            TOPIC => Record::Topic { id: r.id()?, name: r.text()? },
            PARTITION => {
                let (topic, index) = (r.id()?, index(r)?);
                Record::Partition { topic, index, partition: read_partition(r, version)? }
            }
            TOPIC_DELETED => Record::TopicDeleted { id: r.id()? },
            TOPIC_SETTING => {
                Record::TopicSetting { topic: r.id()?, name: r.text()?, value: r.option(Reader::text)? }
            }
            BROKER_SETTING => Record::BrokerSetting {
                broker: r.option(Reader::small)?,
                name: r.text()?,
                value: r.option(Reader::text)?,
            },
            PRODUCER_IDS => Record::ProducerIds { next: r.signed()? },
            OUTCOME => {
                let (node, incarnation) = (r.small()?, r.id()?);
                let (sequence, low) = (r.unsigned()?, r.unsigned()?);
                let origin = Origin { node, incarnation, sequence, low };
                Record::Outcome { origin, reply: Bytes::copy_from_slice(r.bytes()?) }
            }
            BROKER_UNREGISTERED => Record::BrokerUnregistered { id: r.small()? },
            BROKER_EPOCHS => Record::BrokerEpochs { next: r.signed()? },
            _ => return Err(DecodeError::Invalid("record kind")),
        };
        r.end()?;
        Ok(record)
    }
}

fn index(r: &mut Reader<'_>) -> Result<i32, DecodeError> {
    let index = r.small()?;
    if index < 0 { Err(DecodeError::Invalid("partition index")) } else { Ok(index) }
}

fn write_partition(w: &mut Writer<'_>, partition: &Partition) {
    for ids in [&partition.replicas, &partition.isr, &partition.elr] {
        w.list(ids.iter(), |w, id| w.signed(i64::from(*id)));
    }
    for id in [partition.last_known_leader, partition.leader] {
        w.option(id, |w, id| w.signed(i64::from(id)));
    }
    w.signed(i64::from(partition.leader_epoch));
    w.signed(i64::from(partition.partition_epoch));
    if partition.is_reassigning() {
        for ids in [&partition.adding, &partition.removing] {
            w.list(ids.iter(), |w, id| w.signed(i64::from(*id)));
        }
    }
}

fn read_partition(r: &mut Reader<'_>, version: u8) -> Result<Partition, DecodeError> {
    let mut partition = Partition {
        replicas: r.list(Reader::small)?,
        isr: r.list(Reader::small)?,
        elr: r.list(Reader::small)?,
        adding: Vec::new(),
        removing: Vec::new(),
        last_known_leader: r.option(Reader::small)?,
        leader: r.option(Reader::small)?,
        leader_epoch: r.small()?,
        partition_epoch: r.small()?,
    };
    if version >= PARTITION_REASSIGNED {
        (partition.adding, partition.removing) = (r.list(Reader::small)?, r.list(Reader::small)?);
    }
    Ok(partition)
}

fn write_broker(w: &mut Writer<'_>, broker: &Broker) {
    w.signed(i64::from(broker.id));
    w.id(broker.directory);
    w.id(broker.incarnation);
    w.signed(broker.epoch);
    w.list(broker.endpoints.iter(), |w, endpoint| {
        w.text(&endpoint.listener);
        w.text(&endpoint.host);
        w.unsigned(u64::from(endpoint.port));
    });
    w.option(broker.rack.as_deref(), Writer::text);
    w.list(broker.features.iter(), |w, (name, (low, high))| {
        w.text(name);
        w.signed(i64::from(*low));
        w.signed(i64::from(*high));
    });
    w.unsigned(u64::from(broker.capacity.cores));
    w.unsigned(broker.capacity.disk_bytes);
    w.unsigned(broker.capacity.network_bytes_per_s);
    w.u8(match broker.state {
        BrokerState::Fenced => 0,
        BrokerState::Unfenced => 1,
        BrokerState::Stopping => 2,
    });
    if has_start(broker) {
        w.unsigned(broker.start);
        w.list(broker.lost.iter(), |w, (topic, index)| {
            w.id(*topic);
            w.signed(i64::from(*index));
        });
    }
}

fn has_start(broker: &Broker) -> bool {
    broker.start > 0 || !broker.lost.is_empty()
}

fn read_broker(r: &mut Reader<'_>, version: u8) -> Result<Broker, DecodeError> {
    let mut broker = Broker {
        id: r.small()?,
        directory: r.id()?,
        incarnation: r.id()?,
        start: 0,
        epoch: r.signed()?,
        endpoints: r.list(|r| {
            let (listener, host) = (r.text()?, r.text()?);
            let port = u16::try_from(r.unsigned()?).map_err(|_| DecodeError::Invalid("port"))?;
            Ok(Endpoint { listener, host, port })
        })?,
        rack: r.option(Reader::text)?,
        features: r.list(|r| Ok((r.text()?, (r.small()?, r.small()?))))?,
        capacity: Capacity {
            cores: u32::try_from(r.unsigned()?).map_err(|_| DecodeError::Invalid("cores"))?,
            disk_bytes: r.unsigned()?,
            network_bytes_per_s: r.unsigned()?,
        },
        state: match r.u8()? {
            0 => BrokerState::Fenced,
            1 => BrokerState::Unfenced,
            2 => BrokerState::Stopping,
            _ => return Err(DecodeError::Invalid("broker state")),
        },
        lost: BTreeSet::new(),
    };
    if version >= BROKER_WITH_START {
        broker.start = r.unsigned()?;
        broker.lost = r.list(|r| Ok((r.id()?, index(r)?)))?;
    }
    Ok(broker)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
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
        let state =
            prop::sample::select(vec![BrokerState::Fenced, BrokerState::Unfenced, BrokerState::Stopping]);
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
            (any::<Option<i32>>(), ".{0,9}", value())
                .prop_map(|(broker, name, value)| Record::BrokerSetting { broker, name, value }),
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

    fn encoded(record: &Record) -> Vec<u8> {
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
        assert_eq!(newer, DecodeError::Newer { what: "record kind", found: 13, known: 12 });
        let mut bytes = encoded(&Record::ProducerIds { next: 5 });
        bytes[1] = 1;
        let newer = Record::decode(&bytes).unwrap_err();
        assert_eq!(newer, DecodeError::Newer { what: "record version", found: 1, known: 0 });
        assert_eq!(Record::decode(&[0, 0]), Err(DecodeError::Invalid("record kind")));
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
}

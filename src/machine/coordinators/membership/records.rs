//! The records of consumer, share and streams groups in `__consumer_offsets`, in Kafka's schemas.
//!
//! ```text
//! part                 consumer  share  streams  key after the group id
//! group epoch                 3     11       17
//! member profile              5     10       19  member id
//! target epoch                6     12       20
//! member target               7     13       21  member id
//! current assignment          8     14       22  member id
//! resolved pattern           16                  pattern
//! topology                                   23
//! ```
//!
//! Keys are not flexible. Values have version 0 and are flexible.

use super::member::{ClassicProfile, Current, MemberState, Owned, Profile};
use super::streams::{Topology, records as streams};
use super::subscriptions::{Names, names};
use super::{GroupType, Partitions};
use crate::coordinators::group::StateRecord;
use crate::coordinators::group::codec::{CodecError, Reader, Writer};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

const VALUE_VERSION: i16 = 0;
/// The only tagged field that is used, in any struct.
const TAG: usize = 0;

/// Replay relies on this order: a group precedes its members, and members precede their patterns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Epoch,
    TargetEpoch,
    Topology,
    Profile(Arc<str>),
    Target(Arc<str>),
    Current(Arc<str>),
    Pattern(Arc<str>),
}

impl Part {
    pub fn of_member(id: &Arc<str>) -> [Part; 3] {
        [Part::Profile(Arc::clone(id)), Part::Target(Arc::clone(id)), Part::Current(Arc::clone(id))]
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub group: Arc<str>,
    pub group_type: GroupType,
    pub part: Part,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Epoch { epoch: i32, topics_hash: i64 },
    TargetEpoch(i32),
    Topology(Arc<Topology>),
    Profile(Arc<Profile>),
    Target(Partitions),
    Current(Current),
    Pattern(Names),
}

impl Key {
    /// `None` for a key of another kind.
    pub fn decode(key: &[u8]) -> Result<Option<Key>, CodecError> {
        let group_type = match key {
            [0, 3 | 5..=8 | 16, ..] => GroupType::Consumer,
            [0, 10..=14, ..] => GroupType::Share,
            [0, 17 | 19..=23, ..] => GroupType::Streams,
            _ => return Ok(None),
        };
        let mut reader = Reader::new(Bytes::copy_from_slice(key));
        let (kind, group) = (reader.i16()?, reader.string()?.into());
        let part = match kind {
            3 | 11 | 17 => Part::Epoch,
            6 | 12 | 20 => Part::TargetEpoch,
            23 => Part::Topology,
            5 | 10 | 19 => Part::Profile(reader.string()?.into()),
            7 | 13 | 21 => Part::Target(reader.string()?.into()),
            8 | 14 | 22 => Part::Current(reader.string()?.into()),
            _ => Part::Pattern(reader.string()?.into()),
        };
        Ok(Some(Key { group, group_type, part }))
    }

    pub fn record(&self, value: Option<&Value>, timestamp_ms: i64) -> StateRecord {
        let either = |consumer, share, streams| match self.group_type {
            GroupType::Consumer => consumer,
            GroupType::Share => share,
            GroupType::Streams => streams,
        };
        let (kind, name) = match &self.part {
            Part::Epoch => (either(3, 11, 17), None),
            Part::TargetEpoch => (either(6, 12, 20), None),
            Part::Profile(id) => (either(5, 10, 19), Some(id)),
            Part::Target(id) => (either(7, 13, 21), Some(id)),
            Part::Current(id) => (either(8, 14, 22), Some(id)),
            Part::Pattern(pattern) => (16, Some(pattern)),
            Part::Topology => (23, None),
        };
        let mut key = Writer::new(kind);
        [&self.group].into_iter().chain(name).for_each(|text| key.string(text));
        StateRecord {
            key: key.finish(),
            value: value.map(|value| value.encode(self.group_type)),
            timestamp_ms,
        }
    }
}

impl Value {
    fn encode(&self, group_type: GroupType) -> Bytes {
        let (is_consumer, is_streams) = (group_type == GroupType::Consumer, group_type == GroupType::Streams);
        let mut writer = flexible_writer();
        let mut tagged = None;
        match self {
            Value::Epoch { epoch, topics_hash } => {
                writer.i32(*epoch);
                if !is_consumer {
                    writer.i64(*topics_hash);
                } else if *topics_hash != 0 {
                    tagged = Some(field(|writer| writer.i64(*topics_hash)));
                }
            }
            Value::TargetEpoch(epoch) => writer.i32(*epoch),
            Value::Topology(topology) => streams::write_topology(&mut writer, topology),
            Value::Profile(profile) if is_streams => streams::write_profile(&mut writer, profile),
            Value::Target(tasks) if is_streams => streams::write_tasks(&mut writer, tasks, None),
            Value::Current(current) if is_streams => streams::write_current(&mut writer, current),
            Value::Profile(profile) => {
                write_profile(&mut writer, profile, is_consumer);
                tagged = is_consumer.then(|| field(|writer| write_classic(writer, profile.classic.as_ref())));
            }
            Value::Target(partitions) => write_partitions(&mut writer, partitions, None),
            Value::Current(Current { epoch, previous_epoch, state, assigned, revoking }) => {
                writer.i32(*epoch);
                writer.i32(*previous_epoch);
                writer.raw(&[*state as u8]);
                write_partitions(&mut writer, &assigned.partitions, is_consumer.then_some(&*assigned.epochs));
                if is_consumer {
                    write_partitions(&mut writer, &revoking.partitions, Some(&revoking.epochs));
                }
            }
            Value::Pattern(topics) => {
                writer.list(topics, |writer, name| writer.string(name));
                // Version and Timestamp. A new coordinator resolves every pattern again.
                writer.i64(0);
                writer.i64(0);
            }
        }
        end_struct(&mut writer, tagged);
        writer.finish()
    }

    pub fn decode(key: &Key, value: &[u8]) -> Result<Value, CodecError> {
        let is_consumer = key.group_type == GroupType::Consumer;
        let is_streams = key.group_type == GroupType::Streams;
        let reader = &mut flexible_reader(value);
        match reader.i16()? {
            VALUE_VERSION => {}
            version => return Err(CodecError::UnknownVersion(version)),
        }
        Ok(match key.part {
            Part::Epoch if is_consumer => Value::Epoch {
                epoch: reader.i32()?,
                topics_hash: read_tagged(reader, Reader::i64)?.unwrap_or(0),
            },
            Part::Epoch => Value::Epoch { epoch: reader.i32()?, topics_hash: reader.i64()? },
            Part::TargetEpoch => Value::TargetEpoch(reader.i32()?),
            Part::Topology => Value::Topology(Arc::new(streams::read_topology(reader)?)),
            Part::Profile(_) if is_streams => Value::Profile(Arc::new(streams::read_profile(reader)?)),
            Part::Target(_) if is_streams => Value::Target(streams::read_tasks(reader, 0)?.partitions),
            Part::Current(_) if is_streams => Value::Current(streams::read_current(reader)?),
            Part::Profile(_) => Value::Profile(Arc::new(read_profile(reader, is_consumer)?)),
            Part::Target(_) => Value::Target(read_partitions(reader, 0)?.partitions),
            Part::Current(_) => Value::Current(read_current(reader, is_consumer)?),
            Part::Pattern(_) => Value::Pattern(names(reader.list(Reader::string)?)),
        })
    }
}

fn flexible_writer() -> Writer {
    let mut writer = Writer::new(VALUE_VERSION);
    writer.set_flexible();
    writer
}

fn flexible_reader(bytes: &[u8]) -> Reader {
    let mut reader = Reader::new(Bytes::copy_from_slice(bytes));
    reader.set_flexible();
    reader
}

/// The bytes of a tagged field, which has no version.
pub(super) fn field(write: impl FnOnce(&mut Writer)) -> Bytes {
    let mut writer = flexible_writer();
    write(&mut writer);
    writer.finish().slice(size_of::<i16>()..)
}

pub(super) fn end_struct(writer: &mut Writer, tagged: Option<Bytes>) {
    match tagged {
        Some(bytes) => writer.tagged_field(TAG, &bytes),
        None => writer.tagged_fields(&[]),
    }
}

pub(super) fn read_tagged<T>(
    reader: &mut Reader,
    read: impl FnOnce(&mut Reader) -> Result<T, CodecError>,
) -> Result<Option<T>, CodecError> {
    let mut field = None;
    reader.tagged_fields(|tag, bytes| {
        if tag == TAG {
            field = Some(flexible_reader(bytes));
        }
    })?;
    field.as_mut().map(read).transpose()
}

fn write_profile(writer: &mut Writer, profile: &Profile, is_consumer: bool) {
    if is_consumer {
        writer.nullable_string(profile.instance_id.as_deref());
    }
    writer.nullable_string(profile.rack_id.as_deref());
    writer.string(&profile.client_id);
    writer.string(&profile.client_host);
    writer.list(&profile.topics, |writer, name| writer.string(name));
    if is_consumer {
        writer.string(profile.pattern.as_deref().unwrap_or_default());
        writer.i32(profile.rebalance_timeout_ms);
        writer.nullable_string(profile.assignor.as_deref());
    }
}

fn read_profile(reader: &mut Reader, is_consumer: bool) -> Result<Profile, CodecError> {
    let mut profile = Profile {
        instance_id: if is_consumer { reader.nullable_string()? } else { None },
        rack_id: reader.nullable_string()?,
        client_id: reader.string()?,
        client_host: reader.string()?,
        topics: names(reader.list(Reader::string)?),
        ..Profile::default()
    };
    if is_consumer {
        profile.pattern = reader.nullable_string()?.filter(|pattern| !pattern.is_empty()).map(Arc::from);
        profile.rebalance_timeout_ms = reader.i32()?;
        profile.assignor = reader.nullable_string()?;
        profile.classic = read_tagged(reader, read_classic)?.flatten();
    }
    Ok(profile)
}

fn write_classic(writer: &mut Writer, classic: Option<&ClassicProfile>) {
    // A nullable struct starts with whether it is present. Kafka reads a missing field as an empty struct, not as null.
    writer.raw(&[u8::from(classic.is_some())]);
    let Some(classic) = classic else { return };
    writer.i32(classic.session_timeout_ms);
    writer.list(&classic.protocols, |writer, (name, metadata)| {
        writer.string(name);
        writer.bytes(metadata);
        end_struct(writer, None);
    });
    end_struct(writer, None);
}

fn read_classic(reader: &mut Reader) -> Result<Option<ClassicProfile>, CodecError> {
    if reader.u8()? == 0 {
        return Ok(None);
    }
    let session_timeout_ms = reader.i32()?;
    let protocols = reader.list(|reader| {
        let protocol = (reader.string()?, reader.bytes()?);
        reader.tagged_fields(|_, _| ()).map(|()| protocol)
    })?;
    Ok(Some(ClassicProfile { session_timeout_ms, protocols }))
}

fn write_partitions(writer: &mut Writer, partitions: &Partitions, epochs: Option<&[i32]>) {
    let write_ints = |writer: &mut Writer, ints: &[i32]| writer.list(ints, |writer, int| writer.i32(*int));
    let mut written = 0;
    writer.list(&partitions.by_topic().collect::<Vec<_>>(), |writer, (topic, indexes)| {
        writer.raw(topic.as_bytes());
        write_ints(writer, indexes);
        let epochs = epochs.map(|epochs| &epochs[written..written + indexes.len()]);
        end_struct(writer, epochs.map(|epochs| field(|writer| write_ints(writer, epochs))));
        written += indexes.len();
    });
}

fn read_partitions(reader: &mut Reader, default_epoch: i32) -> Result<Owned, CodecError> {
    let mut since = BTreeMap::new();
    for _ in 0..reader.array_length(size_of::<Uuid>())? {
        let (topic, indexes) = (Uuid::from_bytes(reader.array()?), reader.list(Reader::i32)?);
        let epochs = read_tagged(reader, |reader| reader.list(Reader::i32))?.unwrap_or_default();
        let epochs = epochs.into_iter().chain(std::iter::repeat(default_epoch));
        since.extend(indexes.into_iter().map(|index| (topic, index)).zip(epochs));
    }
    Ok(Owned { partitions: since.keys().copied().collect(), epochs: since.into_values().collect() })
}

fn read_current(reader: &mut Reader, is_consumer: bool) -> Result<Current, CodecError> {
    let (epoch, previous_epoch) = (reader.i32()?, reader.i32()?);
    let state = MemberState::from_code(reader.u8()?);
    let assigned = read_partitions(reader, epoch)?;
    let revoking = if is_consumer { read_partitions(reader, epoch)? } else { Owned::default() };
    Ok(Current { epoch, previous_epoch, state, assigned, revoking })
}

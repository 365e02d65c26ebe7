//! The values of a streams group's records, in Kafka's schemas. The two epochs are stored like those of a share group.

use super::task::{Role, subtopology_id};
use super::{CopartitionGroup, Endpoint, InternalTopic, StreamsProfile, Subtopology, Topology, validate};
use crate::coordinators::group::codec::{CodecError, Reader, Writer};
use crate::coordinators::membership::Partitions;
use crate::coordinators::membership::member::{Current, MemberState, Owned, Profile};
use crate::coordinators::membership::records::{end_struct, field, read_tagged};
use std::collections::BTreeMap;

/// The byte before a nullable struct.
const NULL: u8 = 0xff;
const PRESENT: u8 = 1;

fn write_structs<T>(writer: &mut Writer, items: &[T], write: impl Fn(&mut Writer, &T)) {
    writer.list(items, |writer, item| {
        write(writer, item);
        end_struct(writer, None);
    });
}

fn read_struct<T>(
    reader: &mut Reader,
    read: fn(&mut Reader) -> Result<T, CodecError>,
) -> Result<T, CodecError> {
    let item = read(reader)?;
    reader.tagged_fields(|_, _| ()).map(|()| item)
}

fn read_structs<T>(
    reader: &mut Reader,
    read: fn(&mut Reader) -> Result<T, CodecError>,
) -> Result<Vec<T>, CodecError> {
    reader.list(|reader| read_struct(reader, read))
}

fn write_pairs(writer: &mut Writer, pairs: &[(String, String)]) {
    write_structs(writer, pairs, |writer, (key, value)| {
        writer.string(key);
        writer.string(value);
    });
}

fn read_pairs(reader: &mut Reader) -> Result<Vec<(String, String)>, CodecError> {
    read_structs(reader, |reader| Ok((reader.string()?, reader.string()?)))
}

pub(in crate::coordinators::membership) fn write_profile(writer: &mut Writer, profile: &Profile) {
    let streams = profile.streams.as_ref().expect("a streams member joins with these fields");
    writer.nullable_string(profile.instance_id.as_deref());
    writer.nullable_string(profile.rack_id.as_deref());
    writer.string(&profile.client_id);
    writer.string(&profile.client_host);
    writer.i32(profile.rebalance_timeout_ms);
    writer.i32(streams.topology_epoch);
    writer.string(&streams.process_id);
    writer.raw(&[if streams.endpoint.is_some() { PRESENT } else { NULL }]);
    if let Some(endpoint) = &streams.endpoint {
        writer.string(&endpoint.host);
        writer.raw(&endpoint.port.to_be_bytes());
        end_struct(writer, None);
    }
    write_pairs(writer, &streams.client_tags);
}

pub(in crate::coordinators::membership) fn read_profile(reader: &mut Reader) -> Result<Profile, CodecError> {
    let endpoint =
        |it: &mut Reader| Ok(Endpoint { host: it.string()?, port: u16::from_be_bytes(it.array()?) });
    Ok(Profile {
        instance_id: reader.nullable_string()?,
        rack_id: reader.nullable_string()?,
        client_id: reader.string()?,
        client_host: reader.string()?,
        rebalance_timeout_ms: reader.i32()?,
        streams: Some(Box::new(StreamsProfile {
            topology_epoch: reader.i32()?,
            process_id: reader.string()?,
            endpoint: if reader.u8()? == NULL { None } else { Some(read_struct(reader, endpoint)?) },
            client_tags: read_pairs(reader)?,
        })),
        ..Profile::default()
    })
}

/// Writes the active, standby and warm-up tasks.
pub(crate) fn write_tasks(writer: &mut Writer, tasks: &Partitions, mut epochs: Option<&[i32]>) {
    let write_ints = |writer: &mut Writer, ints: &[i32]| writer.list(ints, |writer, int| writer.i32(*int));
    for role in [Role::Active, Role::Standby] {
        writer.list(&role.select(tasks).by_topic().collect::<Vec<_>>(), |writer, (key, indexes)| {
            writer.string(&subtopology_id(*key));
            write_ints(writer, indexes);
            let own = epochs.as_mut().and_then(|rest| rest.split_off(..indexes.len()));
            // Only an active task commits offsets, and so needs its epoch.
            let own = own.filter(|_| role == Role::Active);
            end_struct(writer, own.map(|own| field(|writer| write_ints(writer, own))));
        });
    }
    writer.compact_array_length(0);
}

pub(in crate::coordinators::membership) fn read_tasks(
    reader: &mut Reader,
    default_epoch: i32,
) -> Result<Owned, CodecError> {
    let mut since = BTreeMap::new();
    for role in [Role::Active, Role::Standby, Role::Standby] {
        for _ in 0..reader.array_length(1)? {
            let key = role.key(&reader.string()?).ok_or(CodecError::BadLength)?;
            let indexes = reader.list(Reader::i32)?;
            let epochs = read_tagged(reader, |reader| reader.list(Reader::i32))?.unwrap_or_default();
            let epochs = epochs.into_iter().chain(std::iter::repeat(default_epoch));
            since.extend(indexes.into_iter().map(|index| (key, index)).zip(epochs));
        }
    }
    Ok(Owned { partitions: since.keys().copied().collect(), epochs: since.into_values().collect() })
}

pub(in crate::coordinators::membership) fn write_current(writer: &mut Writer, current: &Current) {
    writer.i32(current.epoch);
    writer.i32(current.previous_epoch);
    // The states of streams members count from 1.
    writer.raw(&[current.state as u8 + 1]);
    for owned in [&current.assigned, &current.revoking] {
        write_tasks(writer, &owned.partitions, Some(&owned.epochs));
    }
}

pub(in crate::coordinators::membership) fn read_current(reader: &mut Reader) -> Result<Current, CodecError> {
    let (epoch, previous_epoch) = (reader.i32()?, reader.i32()?);
    let state = MemberState::from_code(reader.u8()?.wrapping_sub(1));
    let (assigned, revoking) = (read_tasks(reader, epoch)?, read_tasks(reader, epoch)?);
    Ok(Current { epoch, previous_epoch, state, assigned, revoking })
}

pub(crate) fn write_topology(writer: &mut Writer, topology: &Topology) {
    let write_names =
        |writer: &mut Writer, names: &[String]| writer.list(names, |writer, it| writer.string(it));
    let write_topic = |writer: &mut Writer, topic: &InternalTopic| {
        writer.string(&topic.name);
        writer.i32(topic.partitions);
        writer.raw(&topic.replication_factor.to_be_bytes());
        write_pairs(writer, &topic.configs);
    };
    writer.i32(topology.epoch);
    write_structs(writer, &topology.subtopologies, |writer, part| {
        writer.string(&part.id);
        write_names(writer, &part.source_topics);
        write_names(writer, &part.source_patterns);
        write_structs(writer, &part.changelog_topics, write_topic);
        write_names(writer, &part.repartition_sinks);
        write_structs(writer, &part.repartition_sources, write_topic);
        write_structs(writer, &part.copartition_groups, |writer, group| {
            for indexes in [&group.source_topics, &group.source_patterns, &group.repartition_sources] {
                writer.list(indexes, |writer, index| writer.raw(&index.to_be_bytes()));
            }
        });
    });
}

pub(crate) fn read_topology(reader: &mut Reader) -> Result<Topology, CodecError> {
    let topology = Topology { epoch: reader.i32()?, subtopologies: read_structs(reader, read_subtopology)? };
    // A layout relies on a valid topology.
    validate::topology(&topology).map_err(|_| CodecError::BadLength)?;
    Ok(topology)
}

fn read_subtopology(reader: &mut Reader) -> Result<Subtopology, CodecError> {
    let read_topic = |reader: &mut Reader| {
        let (name, partitions, replication_factor) = (reader.string()?, reader.i32()?, reader.i16()?);
        Ok(InternalTopic { name, partitions, replication_factor, configs: read_pairs(reader)? })
    };
    Ok(Subtopology {
        id: reader.string()?,
        source_topics: reader.list(Reader::string)?,
        source_patterns: reader.list(Reader::string)?,
        changelog_topics: read_structs(reader, read_topic)?,
        repartition_sinks: reader.list(Reader::string)?,
        repartition_sources: read_structs(reader, read_topic)?,
        copartition_groups: read_structs(reader, |reader| {
            Ok(CopartitionGroup {
                source_topics: reader.list(Reader::i16)?,
                source_patterns: reader.list(Reader::i16)?,
                repartition_sources: reader.list(Reader::i16)?,
            })
        })?,
    })
}

//! The records of tiered storage.
//!
//! ```text
//! 21 enabled    topic id | archive id
//! 22 pointer    topic id | index | archive id | version | log start | end | last epoch | bytes | max timestamp
//!               | optional manifest | unconfirmed
//! 23 tombstone  archive id | topic id | partitions | version | optional empty since ms
//! 24 dropped    archive id
//! 25 marker     id
//! 26 claim      generation and id, 16 bytes | state
//!
//! manifest      version | random | bytes | copy | start | end
//! ```

use super::{Record, index};
use crate::cluster::metadata::codec::{DecodeError, Reader, Writer};
use crate::tiered::archive::owner::{Claim, ClaimState};
use crate::tiered::archive::pointer::{Pointer, Tombstone};
use crate::tiered::objects::{ManifestRef, ObjectId};
use ringlog_storage::PartitionKey;
use serde_json::{Value, json};
use uuid::Uuid;

pub(super) const ENABLED: u8 = 21;
const POINTER: u8 = 22;
const TOMBSTONE: u8 = 23;
const TOMBSTONE_DROPPED: u8 = 24;
const MARKER: u8 = 25;
pub(super) const CLAIM: u8 = 26;

/// A change to the archives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveRecord {
    /// A topic is tiered, and has no pointers yet.
    Enabled { topic: Uuid, archive: Uuid },
    /// Sets a partition's pointer.
    Pointer { key: PartitionKey, pointer: Pointer },
    /// Sets a tombstone, and removes the archive with its pointers.
    Tombstone(Tombstone),
    /// Removes a tombstone. If no archive and no tombstone remains, it also removes the marker id.
    TombstoneDropped { archive: Uuid },
    /// Sets the id of the store's marker object.
    Marker { id: Uuid },
    /// Sets the claim to the archives.
    Claim(Claim),
}

impl From<ArchiveRecord> for Record {
    fn from(record: ArchiveRecord) -> Record {
        Record::Archive(record)
    }
}

impl ArchiveRecord {
    /// Writes the kind, the version and the fields.
    pub(super) fn write(&self, w: &mut Writer<'_>) {
        let mut start = |kind: u8, id: Uuid| {
            w.0.extend([kind, super::FIRST]);
            w.id(id);
        };
        match *self {
            ArchiveRecord::Enabled { topic, archive } => {
                start(ENABLED, topic);
                w.id(archive);
            }
            ArchiveRecord::Pointer { key, pointer } => {
                start(POINTER, key.topic);
                w.signed(key.partition.into());
                write_pointer(w, &pointer);
            }
            ArchiveRecord::Tombstone(Tombstone { archive, topic, partitions, version, empty_since_ms }) => {
                start(TOMBSTONE, archive);
                w.id(topic);
                w.signed(partitions.into());
                w.unsigned(version);
                w.option(empty_since_ms, Writer::signed);
            }
            ArchiveRecord::TombstoneDropped { archive } => start(TOMBSTONE_DROPPED, archive),
            ArchiveRecord::Marker { id } => start(MARKER, id),
            ArchiveRecord::Claim(Claim { generation, id, state }) => {
                start(CLAIM, Uuid::from_u64_pair(generation, id));
                w.u8(state as u8);
            }
        }
    }

    pub(super) fn read(r: &mut Reader<'_>, kind: u8) -> Result<ArchiveRecord, DecodeError> {
        let id = r.id()?;
        Ok(match kind {
            ENABLED => ArchiveRecord::Enabled { topic: id, archive: r.id()? },
            POINTER => ArchiveRecord::Pointer {
                key: PartitionKey { topic: id, partition: index(r)? },
                pointer: read_pointer(r)?,
            },
            TOMBSTONE => ArchiveRecord::Tombstone(Tombstone {
                archive: id,
                topic: r.id()?,
                partitions: index(r)?,
                version: r.unsigned()?,
                empty_since_ms: r.option(Reader::signed)?,
            }),
            TOMBSTONE_DROPPED => ArchiveRecord::TombstoneDropped { archive: id },
            MARKER => ArchiveRecord::Marker { id },
            _ => {
                let (generation, id) = id.as_u64_pair();
                let state = match r.u8()? {
                    0 => ClaimState::Held,
                    1 => ClaimState::Pending,
                    _ => ClaimState::Lost,
                };
                ArchiveRecord::Claim(Claim { generation, id, state })
            }
        })
    }

    pub(super) fn to_json(&self) -> Value {
        match self {
            ArchiveRecord::Enabled { topic, archive } => {
                json!({ "kind": "archive", "topic_id": topic, "archive_id": archive })
            }
            ArchiveRecord::Pointer { key, pointer } => {
                json!({ "kind": "archive_pointer", "topic_id": key.topic, "partition": key.partition, "pointer": pointer })
            }
            ArchiveRecord::Tombstone(Tombstone { archive, topic, partitions, version, empty_since_ms }) => {
                json!({ "kind": "archive_tombstone", "archive_id": archive, "topic_id": topic,
                    "partitions": partitions, "version": version, "empty_since_ms": empty_since_ms })
            }
            ArchiveRecord::TombstoneDropped { archive } => {
                json!({ "kind": "archive_tombstone_dropped", "archive_id": archive })
            }
            ArchiveRecord::Marker { id } => json!({ "kind": "archive_marker", "marker_id": id }),
            ArchiveRecord::Claim(claim) => json!({ "kind": "archive_claim", "claim": claim }),
        }
    }
}

fn write_pointer(w: &mut Writer<'_>, pointer: &Pointer) {
    let Pointer {
        archive,
        version,
        log_start,
        end,
        last_epoch,
        bytes,
        max_timestamp,
        manifest,
        is_unconfirmed,
    } = *pointer;
    w.id(archive);
    w.unsigned(version);
    for number in [log_start, end, last_epoch.into()] {
        w.signed(number);
    }
    w.unsigned(bytes);
    w.signed(max_timestamp);
    w.option(manifest, |w, ManifestRef { id, bytes, copy, start, end }| {
        for number in [id.version, id.random, bytes, copy] {
            w.unsigned(number);
        }
        w.signed(start);
        w.signed(end);
    });
    w.u8(is_unconfirmed.into());
}

fn read_pointer(r: &mut Reader<'_>) -> Result<Pointer, DecodeError> {
    Ok(Pointer {
        archive: r.id()?,
        version: r.unsigned()?,
        log_start: r.signed()?,
        end: r.signed()?,
        last_epoch: r.small()?,
        bytes: r.unsigned()?,
        max_timestamp: r.signed()?,
        manifest: r.option(|r| {
            let id = ObjectId { version: r.unsigned()?, random: r.unsigned()? };
            Ok(ManifestRef {
                id,
                bytes: r.unsigned()?,
                copy: r.unsigned()?,
                start: r.signed()?,
                end: r.signed()?,
            })
        })?,
        is_unconfirmed: r.u8()? != 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_each_kind() {
        let (topic, archive) =
            (Uuid::from_bytes(*b"the tiered topic"), Uuid::from_bytes(*b"its archive's id"));
        let manifest =
            Some(ManifestRef { id: ObjectId { version: 2, random: 5 }, bytes: 6, copy: 7, start: 1, end: 4 });
        let pointer = Pointer {
            archive,
            version: 3,
            log_start: 2,
            end: 4,
            last_epoch: -1,
            bytes: 9,
            max_timestamp: 8,
            manifest,
            is_unconfirmed: true,
        };
        for (record, bytes) in [
            (ArchiveRecord::Enabled { topic, archive }, &b"\x15\0the tiered topicits archive's id"[..]),
            (
                ArchiveRecord::Pointer { key: PartitionKey { topic, partition: 1 }, pointer },
                b"\x16\0the tiered topic\x02its archive's id\x03\x04\x08\x01\x09\x10\x01\x02\x05\x06\x07\x02\x08\x01",
            ),
            (
                ArchiveRecord::Tombstone(Tombstone {
                    archive,
                    topic,
                    partitions: 2,
                    version: 5,
                    empty_since_ms: Some(3),
                }),
                b"\x17\0its archive's idthe tiered topic\x04\x05\x01\x06",
            ),
            (ArchiveRecord::TombstoneDropped { archive }, b"\x18\0its archive's id"),
            (ArchiveRecord::Marker { id: Uuid::from_bytes(*b"a store's marker") }, b"\x19\0a store's marker"),
        ] {
            let (record, mut encoded) = (Record::from(record), Vec::new());
            record.encode(&mut encoded);
            assert_eq!(encoded, bytes);
            assert_eq!(Record::decode(bytes), Ok(record));
        }
    }
}

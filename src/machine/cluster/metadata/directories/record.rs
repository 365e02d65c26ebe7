//! The records of a node's directories, and their encoding.
//!
//! ```text
//! 13 table        node | original id | count x (id | path | state u8 | start | total bytes | flags u8)
//! 14 assignment   node | topic id | directory id | count x index
//! 15 move         node | topic id | index | 0 u8, or 1 u8 | move id | target id
//! 16 preference   node | topic id | index | directory id
//! ```

use super::{Directory, DirectoryMove, DirectoryState};
use crate::cluster::metadata::codec::{DecodeError, Reader, Writer};
use crate::cluster::metadata::record::{Record, index};
use ringlog_storage::PartitionKey;
use serde_json::{Value, json};
use uuid::Uuid;

pub const TABLE: u8 = 13;
const ASSIGNMENT: u8 = 14;
const MOVE: u8 = 15;
pub const PREFERENCE: u8 = 16;

const DRAINING: u8 = 1;
const FULL: u8 = 2;
const RETRY_REQUESTED: u8 = 4;

/// A change to the directories of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectoryRecord {
    /// The whole table. `original` never changes.
    Table { original: Uuid, directories: Vec<Directory> },
    /// Puts replicas into a directory, and ends their moves. It follows the records of their partitions.
    Assignment { topic: Uuid, directory: Uuid, indexes: Vec<i32> },
    /// Starts a replica's move, or cancels it.
    Move { key: PartitionKey, started: Option<DirectoryMove> },
    /// The directory for a replica that the node does not have yet.
    Preference { key: PartitionKey, directory: Uuid },
}

impl DirectoryRecord {
    /// The metadata record that applies it to a node.
    #[must_use]
    pub fn of(self, node: i32) -> Record {
        Record::Directory { node, record: self }
    }

    /// The assignment of one replica.
    pub(crate) fn assignment(key: PartitionKey, directory: Uuid) -> DirectoryRecord {
        DirectoryRecord::Assignment { topic: key.topic, directory, indexes: vec![key.partition] }
    }

    pub(in crate::cluster::metadata) fn kind(&self) -> u8 {
        match self {
            DirectoryRecord::Table { .. } => TABLE,
            DirectoryRecord::Assignment { .. } => ASSIGNMENT,
            DirectoryRecord::Move { .. } => MOVE,
            DirectoryRecord::Preference { .. } => PREFERENCE,
        }
    }

    pub(in crate::cluster::metadata) fn write(&self, w: &mut Writer<'_>, node: i32) {
        w.signed(i64::from(node));
        match self {
            DirectoryRecord::Table { original, directories } => {
                w.id(*original);
                w.list(directories.iter(), write_directory);
            }
            DirectoryRecord::Assignment { topic, directory, indexes } => {
                w.id(*topic);
                w.id(*directory);
                w.list(indexes.iter(), |w, index| w.signed(i64::from(*index)));
            }
            DirectoryRecord::Move { key, started } => {
                write_key(w, key);
                w.option(*started, |w, started| {
                    w.id(started.id);
                    w.id(started.target);
                });
            }
            DirectoryRecord::Preference { key, directory } => {
                write_key(w, key);
                w.id(*directory);
            }
        }
    }

    pub(in crate::cluster::metadata) fn read(r: &mut Reader<'_>, kind: u8) -> Result<Record, DecodeError> {
        let node = r.small()?;
        let record = match kind {
            TABLE => DirectoryRecord::Table { original: r.id()?, directories: r.list(read_directory)? },
            ASSIGNMENT => {
                DirectoryRecord::Assignment { topic: r.id()?, directory: r.id()?, indexes: r.list(index)? }
            }
            MOVE => DirectoryRecord::Move {
                key: read_key(r)?,
                started: r.option(|r| Ok(DirectoryMove { id: r.id()?, target: r.id()? }))?,
            },
            PREFERENCE => DirectoryRecord::Preference { key: read_key(r)?, directory: r.id()? },
            _ => return Err(DecodeError::Invalid("record kind")),
        };
        Ok(record.of(node))
    }

    pub(in crate::cluster::metadata) fn to_json(&self, node: i32) -> Value {
        match self {
            DirectoryRecord::Table { original, directories } => {
                let directories: Vec<Value> = directories.iter().map(directory_json).collect();
                json!({ "kind": "directories", "node_id": node, "original_id": original, "directories": directories })
            }
            DirectoryRecord::Assignment { topic, directory, indexes } => {
                json!({ "kind": "directory_assignment", "node_id": node, "topic_id": topic,
                    "directory_id": directory, "partitions": indexes })
            }
            DirectoryRecord::Move { key, started } => {
                json!({ "kind": "directory_move", "node_id": node, "topic_id": key.topic, "partition": key.partition,
                    "move_id": started.map(|it| it.id), "target_id": started.map(|it| it.target) })
            }
            DirectoryRecord::Preference { key, directory } => {
                json!({ "kind": "directory_preference", "node_id": node, "topic_id": key.topic,
                    "partition": key.partition, "directory_id": directory })
            }
        }
    }
}

fn write_key(w: &mut Writer<'_>, key: &PartitionKey) {
    w.id(key.topic);
    w.signed(i64::from(key.partition));
}

fn read_key(r: &mut Reader<'_>) -> Result<PartitionKey, DecodeError> {
    Ok(PartitionKey { topic: r.id()?, partition: index(r)? })
}

fn write_directory(w: &mut Writer<'_>, directory: &Directory) {
    w.id(directory.id);
    w.text(&directory.path);
    w.u8(match directory.state {
        DirectoryState::Online => 0,
        DirectoryState::Missing => 1,
        DirectoryState::Failed => 2,
        DirectoryState::Dropped => 3,
    });
    w.unsigned(directory.start);
    w.unsigned(directory.total_bytes);
    let flag = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
    w.u8(flag(directory.is_draining, DRAINING)
        | flag(directory.is_full, FULL)
        | flag(directory.is_retry_requested, RETRY_REQUESTED));
}

fn read_directory(r: &mut Reader<'_>) -> Result<Directory, DecodeError> {
    let (id, path) = (r.id()?, r.text()?);
    let state = match r.u8()? {
        0 => DirectoryState::Online,
        1 => DirectoryState::Missing,
        2 => DirectoryState::Failed,
        3 => DirectoryState::Dropped,
        _ => return Err(DecodeError::Invalid("directory state")),
    };
    let (start, total_bytes, flags) = (r.unsigned()?, r.unsigned()?, r.u8()?);
    if flags & !(DRAINING | FULL | RETRY_REQUESTED) != 0 {
        return Err(DecodeError::Invalid("directory flag"));
    }
    let [is_draining, is_full, is_retry_requested] =
        [DRAINING, FULL, RETRY_REQUESTED].map(|bit| flags & bit != 0);
    Ok(Directory { id, path, state, start, total_bytes, is_draining, is_full, is_retry_requested })
}

fn directory_json(it: &Directory) -> Value {
    json!({ "directory_id": it.id, "path": it.path, "state": it.state.name(), "start": it.start,
        "total_bytes": it.total_bytes, "draining": it.is_draining, "full": it.is_full,
        "retry_requested": it.is_retry_requested })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::record::tests::encoded;

    #[test]
    fn directory_records_have_these_bytes() {
        let (a, b, t) = ([0xa; 16], [0xb; 16], [0xc; 16]);
        let [id, target, topic] = [a, b, t].map(Uuid::from_bytes);
        let key = PartitionKey { topic, partition: 3 };
        let directory = Directory {
            id,
            path: "/d".into(),
            state: DirectoryState::Failed,
            start: 7,
            total_bytes: 300,
            is_draining: true,
            is_full: false,
            is_retry_requested: true,
        };
        let check = |record: DirectoryRecord, parts: &[&[u8]]| {
            let (record, bytes) = (record.of(1), parts.concat());
            assert_eq!(encoded(&record), bytes);
            assert_eq!(record.to_json()["node_id"], 1);
            assert_eq!(Record::decode(&bytes), Ok(record));
            assert!((0..bytes.len()).all(|len| Record::decode(&bytes[..len]).is_err()));
        };
        let table = DirectoryRecord::Table { original: id, directories: vec![directory] };
        check(table, &[&[13, 0, 2], &a, &[1], &a, b"\x02/d", &[2, 7, 0xac, 2, 5]]);
        check(DirectoryRecord::assignment(key, id), &[&[14, 0, 2], &t, &a, &[1, 6]]);
        let started = Some(DirectoryMove { id, target });
        check(DirectoryRecord::Move { key, started }, &[&[15, 0, 2], &t, &[6, 1], &a, &b]);
        check(DirectoryRecord::Move { key, started: None }, &[&[15, 0, 2], &t, &[6, 0]]);
        check(DirectoryRecord::Preference { key, directory: id }, &[&[16, 0, 2], &t, &[6], &a]);
    }
}

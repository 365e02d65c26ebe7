//! The records of [`durability`](crate::cluster::metadata::durability).
//!
//! ```text
//! 27 defaults to quorum
//! 28 unverified  topic id | index | node | optional { leader epoch | end offset | last epoch }
//! 29 verified    topic id | index | node
//! 30 emptied     topic id | index | node
//! 33 log end     topic id | index | node | end offset | last epoch
//! ```

use super::{FIRST, index};
use crate::cluster::metadata::codec::{DecodeError, Reader, Writer};
use crate::cluster::metadata::durability::LogEnd;
use ringlog_storage::PartitionKey;
use serde_json::{Value, json};

pub(super) const DEFAULTS_TO_QUORUM: u8 = 27;
const UNVERIFIED: u8 = 28;
const VERIFIED: u8 = 29;
pub(super) const EMPTIED: u8 = 30;
pub(super) const LOG_END: u8 = 33;

/// A replica's record follows that of its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DurabilityRecord {
    DefaultsToQuorum,
    Unverified { key: PartitionKey, node: i32, end: Option<(i32, LogEnd)> },
    Verified { key: PartitionKey, node: i32 },
    Emptied { key: PartitionKey, node: i32 },
    LogEnd { key: PartitionKey, node: i32, end: LogEnd },
}

impl DurabilityRecord {
    pub(super) fn write(&self, w: &mut Writer<'_>) {
        let (kind, key, node) = match *self {
            DurabilityRecord::DefaultsToQuorum => return w.0.extend([DEFAULTS_TO_QUORUM, FIRST]),
            DurabilityRecord::Unverified { key, node, .. } => (UNVERIFIED, key, node),
            DurabilityRecord::Verified { key, node } => (VERIFIED, key, node),
            DurabilityRecord::Emptied { key, node } => (EMPTIED, key, node),
            DurabilityRecord::LogEnd { key, node, .. } => (LOG_END, key, node),
        };
        w.0.extend([kind, FIRST]);
        w.id(key.topic);
        w.signed(key.partition.into());
        w.signed(node.into());
        match *self {
            DurabilityRecord::Unverified { end, .. } => w.option(end, |w, (epoch, end)| {
                w.signed(epoch.into());
                write_end(w, end);
            }),
            DurabilityRecord::LogEnd { end, .. } => write_end(w, end),
            _ => {}
        }
    }

    pub(super) fn read(r: &mut Reader<'_>, kind: u8) -> Result<DurabilityRecord, DecodeError> {
        if kind == DEFAULTS_TO_QUORUM {
            return Ok(DurabilityRecord::DefaultsToQuorum);
        }
        let (key, node) = (PartitionKey { topic: r.id()?, partition: index(r)? }, r.small()?);
        Ok(match kind {
            UNVERIFIED => {
                let end = r.option(|r| Ok((r.small()?, read_end(r)?)))?;
                DurabilityRecord::Unverified { key, node, end }
            }
            LOG_END => DurabilityRecord::LogEnd { key, node, end: read_end(r)? },
            VERIFIED => DurabilityRecord::Verified { key, node },
            _ => DurabilityRecord::Emptied { key, node },
        })
    }

    pub(super) fn to_json(self) -> Value {
        let (kind, key, node, end) = match self {
            DurabilityRecord::DefaultsToQuorum => return json!({ "kind": "defaults_to_quorum" }),
            DurabilityRecord::Unverified { key, node, end } => ("replica_unverified", key, node, json!(end)),
            DurabilityRecord::LogEnd { key, node, end } => ("replica_log_end", key, node, json!(end)),
            DurabilityRecord::Verified { key, node } => ("replica_verified", key, node, Value::Null),
            DurabilityRecord::Emptied { key, node } => ("replica_emptied", key, node, Value::Null),
        };
        json!({ "kind": kind, "topic_id": key.topic, "partition": key.partition, "node_id": node, "end": end })
    }
}

fn write_end(w: &mut Writer<'_>, end: LogEnd) {
    w.signed(end.offset);
    w.signed(end.last_epoch.into());
}

fn read_end(r: &mut Reader<'_>) -> Result<LogEnd, DecodeError> {
    Ok(LogEnd { offset: r.signed()?, last_epoch: r.small()? })
}

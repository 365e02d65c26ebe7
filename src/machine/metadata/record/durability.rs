//! The records of [`durability`](crate::metadata::durability).
//!
//! ```text
//! 27 defaults to quorum
//! 28 unverified  topic id | index | node | optional { leader epoch | end offset | last epoch }
//! 29 verified    topic id | index | node
//! 30 emptied     topic id | index | node
//! ```

use super::{FIRST, index};
use crate::metadata::codec::{DecodeError, Reader, Writer};
use crate::metadata::durability::LogEnd;
use ringlog_storage::PartitionKey;
use serde_json::{Value, json};

pub(super) const DEFAULTS_TO_QUORUM: u8 = 27;
const UNVERIFIED: u8 = 28;
const VERIFIED: u8 = 29;
pub(super) const EMPTIED: u8 = 30;

/// A replica's record follows that of its partition.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DurabilityRecord {
    DefaultsToQuorum,
    Unverified { key: PartitionKey, node: i32, end: Option<(i32, LogEnd)> },
    Verified { key: PartitionKey, node: i32 },
    Emptied { key: PartitionKey, node: i32 },
}

impl DurabilityRecord {
    pub(super) fn write(&self, w: &mut Writer<'_>) {
        let (kind, key, node) = match *self {
            DurabilityRecord::DefaultsToQuorum => return w.0.extend([DEFAULTS_TO_QUORUM, FIRST]),
            DurabilityRecord::Unverified { key, node, .. } => (UNVERIFIED, key, node),
            DurabilityRecord::Verified { key, node } => (VERIFIED, key, node),
            DurabilityRecord::Emptied { key, node } => (EMPTIED, key, node),
        };
        w.0.extend([kind, FIRST]);
        w.id(key.topic);
        w.signed(key.partition.into());
        w.signed(node.into());
        if let DurabilityRecord::Unverified { end, .. } = *self {
            w.option(end, |w, (epoch, end)| {
                w.signed(epoch.into());
                w.signed(end.offset);
                w.signed(end.last_epoch.into());
            });
        }
    }

    pub(super) fn read(r: &mut Reader<'_>, kind: u8) -> Result<DurabilityRecord, DecodeError> {
        if kind == DEFAULTS_TO_QUORUM {
            return Ok(DurabilityRecord::DefaultsToQuorum);
        }
        let (key, node) = (PartitionKey { topic: r.id()?, partition: index(r)? }, r.small()?);
        Ok(match kind {
            UNVERIFIED => {
                let end =
                    r.option(|r| Ok((r.small()?, LogEnd { offset: r.signed()?, last_epoch: r.small()? })))?;
                DurabilityRecord::Unverified { key, node, end }
            }
            VERIFIED => DurabilityRecord::Verified { key, node },
            _ => DurabilityRecord::Emptied { key, node },
        })
    }

    pub(super) fn to_json(self) -> Value {
        let (kind, key, node, end) = match self {
            DurabilityRecord::DefaultsToQuorum => return json!({ "kind": "defaults_to_quorum" }),
            DurabilityRecord::Unverified { key, node, end } => ("replica_unverified", key, node, end),
            DurabilityRecord::Verified { key, node } => ("replica_verified", key, node, None),
            DurabilityRecord::Emptied { key, node } => ("replica_emptied", key, node, None),
        };
        json!({ "kind": kind, "topic_id": key.topic, "partition": key.partition, "node_id": node, "end": end })
    }
}

//! What the metadata hold about archives, and the changes that brokers propose to it.
//!
//! The controller gives a topic a new *archive id* whenever tiering is enabled. Each partition's leader then creates a
//! [`Pointer`]. Deleting the topic or disabling tiering replaces all its pointers by one [`Tombstone`].

use super::owner::Claim;
use crate::tiered::objects::ManifestRef;
use ringlog_storage::PartitionKey;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The committed state of one partition's archive, which holds the offsets `log_start..end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pointer {
    /// The archive id, which all partitions of the topic share.
    pub archive: Uuid,
    /// The number of commits.
    pub version: u64,
    /// The log start offset that clients see. It never decreases.
    pub log_start: i64,
    /// The first offset that is not archived. It never decreases, and is at least `log_start`.
    pub end: i64,
    /// The leader epoch of the offset before `end`. It may be -1 while the archive is empty.
    pub last_epoch: i32,
    /// The size of the archived batches. It may include some below `log_start`, but is 0 while the archive is empty.
    pub bytes: u64,
    /// No archived record has a greater timestamp.
    pub max_timestamp: i64,
    /// The last committed manifest. Unless the archive is empty, it covers `log_start..end` and ends at `end`.
    pub manifest: Option<ManifestRef>,
    /// A quorum recovery may have rolled it back. No replica leads until [`PointerChange::Adopt`].
    pub is_unconfirmed: bool,
}

impl Pointer {
    /// The first pointer of a partition.
    pub(crate) fn empty(archive: Uuid, log_start: i64) -> Pointer {
        Pointer {
            archive,
            version: 0,
            log_start,
            end: log_start,
            last_epoch: -1,
            bytes: 0,
            max_timestamp: -1,
            manifest: None,
            is_unconfirmed: false,
        }
    }

    /// See [`PointerChange::AdvanceStart`].
    pub(crate) fn advance_start(&mut self, log_start: i64) {
        self.log_start = self.log_start.max(log_start);
        if log_start > self.end {
            (self.end, self.last_epoch) = (log_start, -1);
        }
    }

    /// Whether no offset is archived.
    pub fn is_empty(&self) -> bool {
        self.log_start == self.end
    }

    /// Whether the manifest lists every archived offset.
    pub(crate) fn is_consistent(&self) -> bool {
        let covers = |manifest: ManifestRef| manifest.start <= self.log_start && manifest.end == self.end;
        (0..=self.end).contains(&self.log_start) && (self.is_empty() || self.manifest.is_some_and(covers))
    }
}

/// A deleted archive whose objects may still be in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tombstone {
    /// The archive id.
    pub archive: Uuid,
    /// The id of its topic.
    pub topic: Uuid,
    /// The topic's number of partitions.
    pub partitions: i32,
    /// The highest version of its pointers.
    pub version: u64,
    /// The wall-clock time at which its prefix was found empty.
    pub empty_since_ms: Option<i64>,
}

/// A change that a broker proposes. Each is decided by itself, and is idempotent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveChange {
    /// Refused with UNKNOWN_TOPIC_ID if the partition no longer has this archive id, and with FENCED_LEADER_EPOCH unless
    /// the leader epoch is current.
    Pointer { topic: Uuid, partition: i32, archive: Uuid, leader_epoch: i32, change: PointerChange },
    /// Sets the id of the store's marker object. Refused with INVALID_UPDATE_VERSION if another id is set. The id is
    /// forgotten with the last archive and tombstone, so that the cluster can change to another store.
    SetMarker(Uuid),
    /// Sets [`Tombstone::empty_since_ms`].
    SetEmptySince { archive: Uuid, time_ms: Option<i64> },
    /// Removes the tombstone with this archive id.
    DropTombstone(Uuid),
    /// Replaces the claim if it is still `from`, or is refused with INVALID_UPDATE_VERSION.
    SetClaim { from: Claim, to: Claim },
}

/// A leader's change to its partition's pointer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PointerChange {
    /// Creates an empty pointer with version 0, unless the partition has a pointer.
    Create { log_start: i64 },
    /// Replaces version `manifest.id.version` by the next, or is refused with INVALID_UPDATE_VERSION. Refused with
    /// INVALID_REQUEST if the manifest starts above the log start, or lacks offsets that are archived.
    Commit { manifest: ManifestRef, last_epoch: i32, bytes: u64, max_timestamp: i64 },
    /// Raises the log start, and keeps the version. A start beyond the end raises that too, and sets the last epoch to -1.
    AdvanceStart {
        log_start: i64,
        /// A version, and its size from `log_start` on. It lowers [`Pointer::bytes`] if that version is current, even if
        /// the log start does not move.
        bytes: Option<(u64, u64)>,
    },
    /// Replaces the pointer by what the store has, if it is unconfirmed.
    Adopt(Pointer),
    /// Replaces this version by what another copy of the cluster has archived, and raises the leader epoch above that copy's.
    CatchUp { version: u64, found: Pointer, leader_epoch: i32 },
}

impl ArchiveChange {
    /// A change to a partition's pointer.
    pub fn pointer(
        key: PartitionKey,
        archive: Uuid,
        leader_epoch: i32,
        change: PointerChange,
    ) -> ArchiveChange {
        ArchiveChange::Pointer { topic: key.topic, partition: key.partition, archive, leader_epoch, change }
    }
}

//! The data directories of brokers that have several, and the directory of each replica.
//!
//! A broker gets a *table* when it first registers with any directory other than that of its identity, and keeps it until it
//! is unregistered. A replica without an assignment is in the *original* directory, so a new table assigns nothing.
//!
//! A directory of the table that the last registration did not report online is *offline*. Its replicas are treated like
//! those of a fenced broker: they can stay in the ELR, but neither lead nor join the ISR. Only a drop loses them.
//!
//! | file | what it does |
//! |---|---|
//! | `mod` | the types, and the queries of an image |
//! | `table` | the state in the image: applying records, snapshots, invariants |
//! | `record` | the records and their encoding |
//! | `choice` | the directory of a new replica |
//! | `mutant` | deliberate bugs for the simulator |
//!
//! Registrations and changes are decided in `decide/directories/`.

pub(super) mod choice;
pub mod mutant;
pub(super) mod record;
pub(super) mod table;

pub use choice::choose;
pub use record::DirectoryRecord;

use super::image::{CORDONED, Image};
use crate::cluster::config::split_list;
use mutant::Mutant;
use ringlog_storage::PartitionKey;
use serde::{Deserialize, Serialize};
use std::path::Path;
use uuid::Uuid;

/// The most directories that a registration can report.
pub const DIRECTORIES_MAX: usize = 256;

/// Whether a broker uses a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DirectoryState {
    /// In use.
    Online,
    /// Not found at the last start. It is used again when it is back.
    Missing,
    /// It had an I/O error, and is used again only after a retry.
    Failed,
    /// The operator has given it up. Its id is never accepted again.
    Dropped,
}

impl DirectoryState {
    /// The name that commands print.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            DirectoryState::Online => "online",
            DirectoryState::Missing => "missing",
            DirectoryState::Failed => "failed",
            DirectoryState::Dropped => "dropped",
        }
    }
}

/// One directory in a registration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryReport {
    /// Its id.
    pub id: Uuid,
    /// Its path on the broker.
    pub path: String,
    /// Whether the process uses it.
    pub state: DirectoryState,
    /// How often it was started. Ignored unless it is online.
    pub start: u64,
    /// The size of its file system, or 0 if unknown. Ignored unless it is online.
    pub total_bytes: u64,
    /// The partitions (topic id, index) whose log was not found in their assigned directory, and is here. In an offline
    /// directory it only may be.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub misplaced: Vec<(Uuid, i32)>,
}

/// One directory in a broker's table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    /// Its id.
    pub id: Uuid,
    /// Its path when it was last online.
    pub path: String,
    /// Whether the registered process uses it.
    pub state: DirectoryState,
    /// Its start count when it was last online.
    pub start: u64,
    /// The size of its file system, or 0 if unknown.
    pub total_bytes: u64,
    /// The operator wants it empty.
    pub is_draining: bool,
    /// It has no space for appends.
    pub is_full: bool,
    /// The next start is to use it although it has failed.
    pub is_retry_requested: bool,
}

impl Directory {
    /// Whether the registered process uses it.
    #[must_use]
    pub fn is_online(&self) -> bool {
        self.state == DirectoryState::Online
    }
}

/// A replica's move to another directory of its broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryMove {
    /// Differs from that of every earlier move of the replica.
    pub id: Uuid,
    /// The directory that receives the replica.
    pub target: Uuid,
}

/// One item of [`super::Command::AlterDirectories`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectoryChange {
    /// Starts a move, or cancels one if `target` is the current directory. If the node has no such replica yet, `target` is
    /// remembered for it and the result is REPLICA_NOT_AVAILABLE.
    Move { node: i32, topic: Uuid, index: i32, target: Uuid },
    /// Commits or aborts the move with this id, for the process with this broker epoch.
    EndMove { node: i32, epoch: i64, topic: Uuid, index: i32, id: Uuid, is_complete: bool },
    /// Records whether a directory is full. A full one hands its leaderships to other ISR members.
    SetFull { node: i32, epoch: i64, directory: Uuid, is_full: bool },
    /// Starts or stops emptying a directory.
    Drain { node: i32, directory: Uuid, is_draining: bool },
    /// Lets the broker's next start use a failed directory.
    Retry { node: i32, directory: Uuid },
    /// Gives up a directory that is offline, empty or on a fenced broker.
    Drop { node: i32, directory: Uuid, accept_data_loss: bool },
}

/// The topics in which a node's assignments or moves differ between two images, sorted by id. Some may be deleted.
#[must_use]
pub fn changed_topics(before: &Image, after: &Image, node: i32) -> Vec<Uuid> {
    before.directories.changed_topics(&after.directories, node)
}

impl Image {
    /// A node's directories, including the dropped ones. Empty without a table.
    pub fn directories(&self, node: i32) -> &[Directory] {
        self.directories.of(node).map_or(&[], |table| &table.directories)
    }

    /// One directory of a node's table.
    pub fn directory(&self, node: i32, id: Uuid) -> Option<&Directory> {
        self.directories(node).iter().find(|directory| directory.id == id)
    }

    /// The directory of a replica. `None` only without a table.
    pub fn directory_of(&self, node: i32, key: &PartitionKey) -> Option<Uuid> {
        Some(self.directories.of(node)?.directory_of(key))
    }

    /// A replica's move, if one is in progress.
    pub fn directory_move(&self, node: i32, key: &PartitionKey) -> Option<DirectoryMove> {
        self.directories.of(node)?.moves.get(key).copied()
    }

    /// All moves in progress, sorted by node and partition.
    pub fn directory_moves(&self) -> impl Iterator<Item = (i32, PartitionKey, DirectoryMove)> {
        self.directories
            .iter()
            .flat_map(|(node, table)| table.moves.iter().map(move |(key, it)| (node, *key, *it)))
    }

    /// Whether a replica is in an offline directory. The node must be a replica of the partition.
    pub fn is_replica_offline(&self, node: i32, key: &PartitionKey) -> bool {
        self.directories.of(node).is_some_and(|table| table.is_in(key, |it| !it.is_online()))
    }

    /// Whether a replica is in a full directory. It then leads only as a last resort.
    pub fn is_replica_full(&self, node: i32, key: &PartitionKey) -> bool {
        self.directories.of(node).is_some_and(|table| table.is_in(key, |it| it.is_full))
    }

    /// Whether a directory is online, and neither full, draining nor cordoned.
    pub fn accepts_replicas(&self, node: i32, directory: Uuid) -> bool {
        self.directory(node, directory).is_some_and(|it| self.is_directory_open(node, it) && !it.is_full)
    }

    /// How many replicas are assigned to a directory of a table.
    pub fn directory_replicas(&self, node: i32, directory: Uuid) -> u64 {
        self.directories.of(node).map_or(0, |table| table.replicas(directory, self.load(node).replicas))
    }

    /// Whether `cordoned.log.dirs` covers a directory.
    pub fn is_directory_cordoned(&self, node: i32, directory: &Directory) -> bool {
        let covers = |entry: &str| entry == "*" || Path::new(entry) == Path::new(&directory.path);
        self.broker_settings(node).get(CORDONED).is_some_and(|entries| split_list(entries).any(covers))
    }

    /// Whether a directory would accept replicas if it had space.
    pub(super) fn is_directory_open(&self, node: i32, directory: &Directory) -> bool {
        directory.is_online() && !directory.is_draining && !self.is_directory_cordoned(node, directory)
    }

    /// Whether a replica's directory and log allow its election.
    pub(super) fn is_electable(&self, node: i32, key: &PartitionKey) -> bool {
        (!self.is_replica_offline(node, key) || mutant::on(Mutant::OfflineReplicaLeads))
            && !self.health().is_unverified(node, key)
    }

    /// Whether both a replica's broker and its directory allow its election.
    pub(super) fn can_lead(&self, node: i32, topic: Uuid, partition: i32) -> bool {
        self.is_unfenced(node) && self.is_electable(node, &PartitionKey { topic, partition })
    }

    /// Whether a replica may take over from a working leader, if it is in the ISR.
    pub(super) fn can_take_over(&self, node: i32, topic: Uuid, partition: i32) -> bool {
        self.is_unfenced(node) && !self.health().is_last_resort(node, &PartitionKey { topic, partition })
    }
}

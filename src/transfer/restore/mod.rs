//! `ringlog restore` as a pure machine. It only reads the store. Its whole state is in the destination's importing topics, so
//! another run resumes at any step.
//!
//! | file | what it does |
//! |---|---|
//! | `machine` | the order of the steps |
//! | `plan` | chooses the point and the topics |
//! | `salvage`, `footers` | finds the topics in a lost cluster's archives, in place of a point |
//! | `survey` | reads group offsets and expiry times before anything changes |
//! | `replay` | replays `__consumer_offsets` |
//! | `reader` | reads records from the store |
//! | `copy` | passes them to the destination, within the memory budget |
//! | `access` | ACLs and roles |
//! | `metadata` | group settings, users and quotas |

mod access;
mod copy;
mod footers;
mod machine;
mod metadata;
mod plan;
mod reader;
mod replay;
mod salvage;
mod survey;
#[cfg(test)]
mod tests;

pub use machine::Restore;

use crate::contract::Selection;
use crate::sink::WriterOptions;
use ringlog_machine::cluster::config::Settings;
use ringlog_machine::cluster::metadata::GivenSettings;
use uuid::Uuid;

/// Which point is restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum At {
    /// That of an unfinished restore of the selected topics, or else the newest.
    #[default]
    Newest,
    /// The last at or before this time, in ms since 1970.
    Time(i64),
    /// The one with this id.
    Point(u64),
    /// None: the store is a cluster's tiered storage, and its archives are restored.
    Archives,
}

/// The sizes of the pipeline.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The records that are being read or are unacknowledged. One read may exceed it.
    pub memory_bytes: usize,
    /// One read from the store, unless a block is larger.
    pub read_bytes: usize,
    /// The requests to the destination.
    pub writer: WriterOptions,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { memory_bytes: 64 << 20, read_bytes: 2 << 20, writer: WriterOptions::default() }
    }
}

/// What to restore. The default is everything.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The point.
    pub at: At,
    /// For [`At::Archives`]: the only archive id to consider.
    pub archive: Option<Uuid>,
    /// For [`At::Archives`]: whether a partition that lacks objects is restored in part.
    pub allow_partial: bool,
    /// The topics. Without a pattern, groups, users, quotas and ACLs are restored too.
    pub selection: Selection,
    /// The new name of the one selected topic.
    pub rename: Option<String>,
    /// Whether group offsets are restored although topics are selected.
    pub groups: bool,
    /// Overrides the settings of every topic.
    pub settings: Settings,
    /// Overrides the replication factor of every new topic.
    pub replication_factor: Option<i16>,
    /// Whether retention may delete records right after the restore.
    pub allow_expiry: bool,
    /// Whether users, quotas and ACLs are left out.
    pub skip_security: bool,
    /// Whether the command ends after its checks.
    pub dry_run: bool,
    /// The sizes of the pipeline.
    pub limits: Limits,
}

impl Options {
    fn restores_security(&self) -> bool {
        self.selection.is_all() && !self.skip_security
    }

    fn given_settings(&self) -> GivenSettings {
        self.settings.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect()
    }
}

/// What a restore has done, or a dry run would do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restored {
    /// The id of the point, or 0 for archives.
    pub point: u64,
    /// Its time, in ms since 1970.
    pub time_ms: i64,
    /// Whether every transaction in it is whole or absent.
    pub is_atomic: bool,
    /// The selected topics.
    pub topics: Vec<RestoredTopic>,
    /// The record bytes that this run has copied.
    pub copied_bytes: u64,
    /// The markers that abort the transactions which were open at the point.
    pub abort_markers: u64,
    /// The groups whose offsets were written.
    pub groups: usize,
    /// The users of the point, including those that existed.
    pub users: usize,
    /// The entities with quotas.
    pub quotas: usize,
    /// The ACLs.
    pub acls: usize,
    /// The roles.
    pub roles: usize,
    /// The ACLs that are left out, because their principals match no client.
    pub skipped_acls: Vec<String>,
}

/// A topic in [`Restored`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredTopic {
    /// The name in the backup.
    pub source: String,
    /// The name in the destination.
    pub name: String,
    /// The number of partitions.
    pub partitions: i32,
    /// About how many bytes it has in the backup.
    pub bytes: u64,
    /// `new`, `resumed`, or `unchanged` if an earlier run has finished it.
    pub state: &'static str,
}

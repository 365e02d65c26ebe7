//! A backup's commits and restore points.
//!
//! ```text
//! commits/N --> the newest points --------> root --> metadata: topics, settings, ACLs, roles, quotas, credentials
//!           --> pages of older points --^        --> pages of partitions --> manifests --> objects
//!           --> progress ---------------^
//! ```
//!
//! Commit `N + 1` is written with put-if-absent. It may reference only what commit `N` references, and new objects of
//! version `N`. Commits are never deleted, so a paused writer cannot reuse a number.
//!
//! [`LoadCatalog`], [`LoadPoint`] and [`CommitCatalog`] are submachines. Each starts its calls in `new`, retries by itself
//! and has no deadline. Its `reply` ignores the calls of others, and returns `Some` once, at the end.

mod commit;
mod file;
mod load;
mod point;
mod queue;
#[cfg(test)]
pub(super) mod tests;

pub use commit::{CommitCatalog, Outcome};
pub use file::{commit_name, seal};
pub use load::{LoadCatalog, LoadPoint};
pub use point::{Partition, Point, Settings, StoredAcl, StoredCredential, StoredQuota, Topic};
pub(crate) use queue::StoreQueue;

use ringlog_machine::tiered::objects::ObjectId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The contents of one commit. To change a backup, edit the public fields and pass it to [`CommitCatalog`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    /// The number of the commit, or 0 if the store has no backup.
    pub version: u64,
    /// The cluster that is backed up.
    pub cluster_id: String,
    /// The restore points, oldest first.
    pub points: Vec<PointInfo>,
    /// The root of the [`Point`] that the next backup continues. Unless it is also in `points`, it cannot be restored.
    pub progress: Option<ObjectId>,
    pages: Vec<(ObjectId, Vec<PointInfo>)>,
}

/// The summary of a restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointInfo {
    /// The number of the commit that introduced it.
    pub id: u64,
    /// The time just after its cut, in ms since 1970. It comes from the clock of the command.
    pub time_ms: i64,
    /// Whether every transaction is whole or absent.
    pub is_atomic: bool,
    /// Whether a selected topic was being restored or migrated, and is missing or incomplete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_imports: bool,
    /// The number of its topics, without internal ones.
    pub topics: u32,
    /// The number of their partitions.
    pub partitions: u32,
    /// About how many bytes a restore reads.
    pub bytes: u64,
    /// The argument of [`LoadPoint::new`].
    pub root: ObjectId,
}

/// The files of a stored [`Point`], by the SHA-256 of their contents. The next point reuses those that it shares.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parts {
    ids: Vec<ObjectId>,
    by_digest: BTreeMap<Vec<u8>, ObjectId>,
}

impl Catalog {
    /// The catalog's own objects.
    pub fn references(&self) -> impl Iterator<Item = ObjectId> {
        self.pages.iter().map(|(id, _)| *id)
    }

    /// The roots of the points and of the progress, oldest first.
    pub fn roots(&self) -> impl DoubleEndedIterator<Item = ObjectId> {
        let newest = self.points.last().map(|point| point.root);
        self.points.iter().map(|point| point.root).chain(self.progress.filter(|root| Some(*root) != newest))
    }

    /// The last point at or before a time.
    #[must_use]
    pub fn point_at(&self, time_ms: i64) -> Option<&PointInfo> {
        self.points.iter().rfind(|point| point.time_ms <= time_ms)
    }
}

impl Parts {
    /// The files, including the root. Manifests are not among them.
    pub fn ids(&self) -> impl Iterator<Item = ObjectId> {
        self.ids.iter().copied()
    }

    fn insert(&mut self, digest: Vec<u8>, id: ObjectId) {
        self.ids.push(id);
        self.by_digest.insert(digest, id);
    }
}

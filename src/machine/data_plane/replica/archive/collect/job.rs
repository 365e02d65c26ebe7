//! The only code that deletes from an archive. A job handles one page of a listing, so its memory is bounded.

use super::tree::Tree;
use crate::tiered::archive::mutant::{self, Mutant};
use crate::tiered::archive::names::{self, Prefix};
use crate::tiered::archive::pointer::{Pointer, Tombstone};
use crate::tiered::archive::{Remote, delete, invalid, marker, starts};
use crate::tiered::objects::{ObjectId, ObjectName, StoreError, StoreReply, StoreRequest};
use std::collections::BTreeSet;
use uuid::Uuid;

/// Lists a page of names, and deletes the garbage among them.
pub struct CollectJob {
    pub(super) marker: Uuid,
    pub(super) after: Option<ObjectName>,
    pub(super) limit: usize,
    pub(super) target: Target,
}

pub(super) enum Target {
    Partition(Box<Live>),
    Deleted { tombstone: Tombstone, deletes: bool },
}

/// A partition's archive. Both pointers may be outdated.
#[derive(Clone, Copy)]
pub(super) struct Live {
    pub prefix: Prefix,
    /// A pointer that is older than the delay of deletions.
    pub pointer: Pointer,
    /// A repair may have brought back objects that `pointer` lacks.
    pub current: Pointer,
    /// Whether the listing ends with the version of the first referenced object.
    pub only_expired: bool,
    /// Whether a later version in the store is an error.
    pub expects_latest: bool,
}

/// The result of a [`CollectJob`].
pub struct CollectOutput {
    pub(super) is_deleted_archive: bool,
    pub(super) result: Result<Progress, StoreError>,
}

#[derive(Debug)]
pub(super) struct Progress {
    /// Where the listing continues, unless it is complete.
    pub after: Option<ObjectName>,
    pub found_garbage: bool,
}

/// The objects and the log starts that Ringlog wrote, and where the listing continues.
type Page = (Vec<(Prefix, ObjectId)>, Vec<ObjectName>, Option<ObjectName>);

impl CollectJob {
    pub(in crate::data_plane::replica::archive) fn run(self, remote: &mut Remote<'_>) -> CollectOutput {
        let result = marker::check(remote, self.marker).and_then(|()| match self.target {
            Target::Partition(ref live) => self.collect(remote, live),
            Target::Deleted { tombstone, deletes } => self.empty(remote, &tombstone, deletes),
        });
        CollectOutput { is_deleted_archive: matches!(self.target, Target::Deleted { .. }), result }
    }

    fn list(&self, remote: &mut Remote<'_>, directory: ObjectName) -> Result<Page, StoreError> {
        let request = StoreRequest::List { directory, after: self.after.clone(), limit: self.limit };
        let StoreReply::Listed(page) = remote(request)? else { unreachable!("a listing returns names") };
        let after = page.last().filter(|_| page.len() >= self.limit).map(|last| last.name.clone());
        let objects = page.iter().filter_map(|listed| names::parse(&listed.name)).collect();
        Ok((
            objects,
            page.into_iter().map(|it| it.name).filter(|name| starts::parse(name).is_some()).collect(),
            after,
        ))
    }

    fn collect(&self, remote: &mut Remote<'_>, live: &Live) -> Result<Progress, StoreError> {
        let Live { prefix, pointer, current, .. } = *live;
        if live.expects_latest {
            marker::load_current(remote, prefix, current.version, current.manifest)?;
        }
        let directory = ObjectName::new(&prefix.to_string()).expect("a prefix is a valid name");
        let (listed, _, after) = self.list(remote, directory)?;
        let mut garbage: BTreeSet<ObjectId> = listed.iter().map(|(_, id)| *id).collect();
        let end_version = live.remove_referenced(remote, &mut garbage)?;
        garbage.retain(|id| id.version < end_version);
        if current != pointer {
            Live { pointer: current, only_expired: false, ..*live }
                .remove_referenced(remote, &mut garbage)?;
        }
        if (live.only_expired || !garbage.is_empty()) && pointer.log_start > 0 {
            starts::record(remote, prefix, pointer.log_start)?;
        }
        delete(remote, garbage.iter().map(|id| prefix.name(*id)).collect())?;
        let after = after.filter(|_| listed.iter().all(|(_, id)| id.version < end_version));
        Ok(Progress { after, found_garbage: !garbage.is_empty() })
    }

    fn empty(
        &self,
        remote: &mut Remote<'_>,
        tombstone: &Tombstone,
        deletes: bool,
    ) -> Result<Progress, StoreError> {
        let (listed, mut garbage, after) = self.list(remote, names::directory(tombstone.archive))?;
        if let Some((prefix, id)) = listed.iter().find(|(_, id)| id.version > tombstone.version) {
            return Err(invalid(format!(
                "{} is newer than this broker's metadata (the data directories may be an old copy, or a clone \
                 of the cluster uses the store)",
                prefix.name(*id)
            )));
        }
        garbage.extend(listed.iter().map(|(prefix, id)| prefix.name(*id)));
        let found_garbage = !garbage.is_empty();
        if deletes {
            delete(remote, garbage)?;
        }
        Ok(Progress { after, found_garbage })
    }
}

impl Live {
    /// Returns the version below which the remaining `ids` are garbage.
    ///
    /// Versions grow with offsets, and a page is at least as new as its entries. So only the pages around `ids` are read.
    fn remove_referenced(
        &self,
        remote: &mut Remote<'_>,
        ids: &mut BTreeSet<ObjectId>,
    ) -> Result<u64, StoreError> {
        // Invariant A: the next commit may introduce any object of the current version.
        let mut end_version = self.pointer.version + u64::from(mutant::on(Mutant::CollectsUncommitted));
        let (Some(root), Some(&first), Some(&last)) = (self.pointer.manifest, ids.first(), ids.last()) else {
            return Ok(end_version);
        };
        // The root stays even if the archive is empty: its absence marks a pointer as outdated.
        ids.remove(&root.id);
        let mut tree = Tree::load(remote, self.prefix, root)?;
        while let Some(entry) = tree.pop() {
            if entry.offsets.end <= self.pointer.log_start || entry.id.version < first.version {
                continue;
            }
            ids.remove(&entry.id);
            if entry.height > 0 {
                tree.descend(remote, &entry)?;
            } else if entry.id.version > last.version || entry.id.version >= end_version {
                break;
            } else if self.only_expired {
                end_version = entry.id.version + 1;
            }
        }
        Ok(end_version)
    }
}

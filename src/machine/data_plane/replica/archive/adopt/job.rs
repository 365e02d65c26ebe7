//! Derives a pointer from the store. It deletes nothing, and takes no missing object for an expired one.

use crate::cluster::metadata::survivors::EPOCH_GAP;
use crate::data_plane::replica::archive::LogReader;
use crate::data_plane::replica::archive::inspect::{self, Later};
use crate::data_plane::replica::archive::rebuild::{Rebuild, with_age};
use crate::tiered::archive::names::Prefix;
use crate::tiered::archive::pointer::Pointer;
use crate::tiered::archive::{Remote, invalid, marker, optional, read, starts};
use crate::tiered::objects::{ArchiveInfo, IdSource, Manifest, ManifestRef, Source, StoreError, chain};
use ringlog_storage::batch;
use ringlog_storage::read_plan::ReadPlan;
use std::ops::Range;
use uuid::Uuid;

/// A step of an adoption.
pub struct AdoptJob {
    pub(super) prefix: Prefix,
    pub(super) work: Work,
}

pub(super) enum Work {
    Find(Box<Find>),
    /// Checks that the local log and the archive have the same batch at an offset.
    Compare(Box<Found>, i64, ReadPlan),
}

/// Finds what has become of an archive since its pointer.
pub(super) struct Find {
    /// `None` if the metadata are older than the marker.
    pub marker: Option<Uuid>,
    pub pointer: Pointer,
    pub local: Range<i64>,
    /// Whether this cluster has a claim. Its own unfinished uploads are not adopted.
    pub is_owner: bool,
    pub source: Source,
    /// For a manifest that has to be written.
    pub info: ArchiveInfo,
    pub ids: IdSource,
}

/// The newest state of an archive.
#[derive(Clone, Copy)]
pub(in crate::data_plane::replica) struct Found {
    pub pointer: Pointer,
    /// The highest epoch of its writers.
    pub leader_epoch: i32,
    pub is_compared: bool,
}

impl AdoptJob {
    pub(in crate::data_plane::replica::archive) fn run(
        self,
        remote: &mut Remote<'_>,
        logs: &mut dyn LogReader,
    ) -> Result<Found, StoreError> {
        let (found, offset, plan) = match self.work {
            Work::Find(find) => return find.run(remote, self.prefix),
            Work::Compare(found, offset, plan) => (*found, offset, plan),
        };
        let local = match plan {
            ReadPlan::Tail(tail) => Some(logs.copy(&tail)),
            ReadPlan::Cold(read) => logs.read(&read, offset..read.end, 1).ok(),
            ReadPlan::Empty | ReadPlan::OutOfRange => None,
        };
        let archived = match found.pointer.manifest.filter(|_| offset >= found.pointer.log_start) {
            Some(root) => {
                inspect::find_batch(remote, self.prefix, root, &mut |offsets, _| offsets.contains(&offset))?
            }
            None => None,
        };
        if archived.is_none() || archived != local.and_then(|bytes| batch::peek(&bytes).ok()) {
            return Err(invalid(format!(
                "another copy of the cluster has archived other records at offset {offset} (before a take-over, see \
                 docs/operating/tiered-storage.md#clones-and-snapshots)"
            )));
        }
        Ok(Found { is_compared: true, ..found })
    }
}

impl Find {
    fn run(mut self, remote: &mut Remote<'_>, prefix: Prefix) -> Result<Found, StoreError> {
        let before = self.pointer;
        let mut found = Found { pointer: before, leader_epoch: before.last_epoch.max(0), is_compared: false };
        self.marker.map_or(Ok(()), |id| marker::check(remote, id))?;
        let later = Later::read(remote, prefix, before.version)?;
        if !self.is_needed(&later) {
            return Ok(found);
        }
        if let Some((root, manifest, info)) = &later.root {
            found.set_manifest(*root, manifest);
            found.pointer.advance_start(info.log_start);
            found.leader_epoch = found.leader_epoch.max(info.leader_epoch);
        }
        found.pointer.advance_start(starts::read(remote, prefix)?.pop().unwrap_or(0));
        self.complete(remote, prefix, later, &mut found)?;
        // The log has given up records only after it has seen them in the store.
        let is_short = found.pointer.end < self.local.start && before.is_unconfirmed;
        if is_short || !found.pointer.is_consistent() {
            return Err(invalid(format!("{prefix} is missing archived offsets")));
        }
        Ok(found)
    }

    fn is_needed(&self, later: &Later) -> bool {
        let root = later.root.as_ref();
        if self.pointer.is_unconfirmed {
            // Otherwise another recovery of the same cluster has continued the archive, and this one is an old copy.
            return root.is_none_or(|(.., info)| info.leader_epoch <= self.info.leader_epoch - EPOCH_GAP / 2);
        }
        let mut ends = later.objects.iter().map(|it| it.offsets.end).chain(root.map(|it| it.0.end));
        later.version > Some(self.pointer.version)
            || ends.any(|end| end > self.local.end)
            || (root.is_some() && !self.is_owner)
    }

    /// Writes a manifest if the newest one is lost or was never written. To the owner it is an abandoned upload.
    fn complete(
        &mut self,
        remote: &mut Remote<'_>,
        prefix: Prefix,
        later: Later,
        found: &mut Found,
    ) -> Result<(), StoreError> {
        let (pointer, wall_ms) = (found.pointer, self.info.written_ms);
        let (mut entries, mut is_lost) = (Vec::new(), false);
        if let Some(root) = pointer.manifest {
            let manifest =
                optional(read(remote, &prefix.request(root.get()), |bytes| Manifest::decode(&root, bytes)))?;
            is_lost = manifest.is_none() && !pointer.is_empty();
            let local_start =
                if self.local.end >= pointer.end { self.local.start.min(pointer.end) } else { pointer.end };
            entries = match manifest {
                Some(manifest) => manifest
                    .entries()
                    .iter()
                    .filter(|it| it.offsets.end > pointer.log_start)
                    .cloned()
                    .collect(),
                None => Rebuild { prefix, pointer, local_start, wall_ms }.run(remote)?.unwrap_or_default(),
            };
        }
        // The leader repairs the rest from its log.
        if is_lost && entries.last().is_none_or(|last| last.offsets.end < pointer.end) {
            return match later.version {
                None => Ok(()),
                Some(_) => Err(invalid(format!("{prefix} is missing objects below its newest ones"))),
            };
        }
        let mut objects = later.objects;
        objects.retain(|object| entries.is_empty() || object.offsets.start >= pointer.end);
        let added = chain(&objects, pointer.end..i64::MAX);
        let version = added.last().map_or(pointer.version, |last| last.id.version);
        let missing =
            || invalid(format!("the newest manifest in {prefix} is missing, with some of its objects"));
        // A file of a version shows that the previous version was committed.
        if later.version > Some(version + u64::from(!added.is_empty())) {
            return Err(missing());
        }
        if is_lost || !added.is_empty() {
            entries.extend(added.into_iter().map(|object| with_age(object, wall_ms)));
            let mut manifest = Manifest::rebuilt(self.source.clone(), self.ids.issue(0).random, entries);
            // It ranks below any root that the owner writes.
            let written_ms = later.root.map_or(0, |(.., info)| info.written_ms);
            manifest.archive = Some(ArchiveInfo {
                log_start: pointer.log_start,
                leader_epoch: found.leader_epoch,
                written_ms,
                ..self.info
            });
            let (root, puts) = manifest.write(&mut self.ids, version).ok_or_else(missing)?;
            puts.into_iter().try_for_each(|put| remote(prefix.request(put)).map(drop))?;
            found.set_manifest(root, &manifest);
        }
        Ok(())
    }
}

impl Found {
    fn set_manifest(&mut self, root: ManifestRef, manifest: &Manifest) {
        let (pointer, entries) = (&mut self.pointer, manifest.entries());
        if let Some(last) = entries.last().filter(|_| root.end > pointer.end) {
            (pointer.end, pointer.last_epoch) = (root.end, last.last_epoch);
        }
        (pointer.version, pointer.manifest) = (root.id.version.saturating_add(1), Some(root));
        pointer.bytes = entries.iter().map(|entry| entry.record_bytes).sum();
        pointer.max_timestamp = entries.iter().map(|entry| entry.max_timestamp).fold(-1, i64::max);
        self.leader_epoch = self.leader_epoch.max(pointer.last_epoch);
    }
}

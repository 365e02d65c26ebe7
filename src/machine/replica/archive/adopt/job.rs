//! Derives a pointer from the store. It changes nothing there.

use crate::archive::names::Prefix;
use crate::archive::newest::{Newest, Root};
use crate::archive::pointer::Pointer;
use crate::archive::{Remote, invalid, marker};
use crate::metadata::survivors::EPOCH_GAP;
use crate::objects::{StoreError, StoreErrorKind, StoreRequest};
use crate::replica::archive::collect::tree::Tree;
use uuid::Uuid;

/// Finds what has become of an archive since its pointer.
pub struct AdoptJob {
    /// `None` if the metadata are older than the marker.
    pub(super) marker: Option<Uuid>,
    pub(super) prefix: Prefix,
    pub(super) pointer: Pointer,
    pub(super) leader_epoch: i32,
}

impl AdoptJob {
    /// The result has no manifest if nothing is archived.
    pub(in crate::replica::archive) fn run(self, remote: &mut Remote<'_>) -> Result<Pointer, StoreError> {
        // Twice: in a directory that is mounted or unmounted meanwhile, objects would seem to be deleted.
        self.marker.map_or(Ok(()), |id| marker::check(remote, id))?;
        let pointer = self.find(remote)?;
        self.marker.map_or(Ok(()), |id| marker::check(remote, id))?;
        Ok(pointer)
    }

    fn find(&self, remote: &mut Remote<'_>) -> Result<Pointer, StoreError> {
        let (newest, mut pointer) = (Newest::list(remote, self.prefix)?, self.pointer);
        if newest.version.is_none() {
            return Ok(Pointer { manifest: None, ..pointer });
        }
        if let Some(Root { reference, manifest, info }) = newest.root_after(remote, pointer.version)? {
            if info.leader_epoch > self.leader_epoch - EPOCH_GAP / 2 {
                // Another recovery of the same cluster has continued the archive, so this one is an old copy.
                return Ok(pointer);
            }
            let entries = manifest.entries();
            if let Some(last) = entries.last().filter(|_| reference.end > pointer.end) {
                (pointer.end, pointer.last_epoch) = (reference.end, last.last_epoch);
            }
            (pointer.version, pointer.manifest) = (reference.id.version.saturating_add(1), Some(reference));
            pointer.bytes = entries.iter().map(|entry| entry.record_bytes).sum();
            pointer.max_timestamp = entries.iter().map(|entry| entry.max_timestamp).fold(-1, i64::max);
            pointer.advance_start(info.log_start);
        }
        if !pointer.is_consistent() {
            return Err(invalid(format!("the newest manifest in {} lacks archived offsets", self.prefix)));
        }
        match self.skip_deleted(remote, &mut pointer) {
            // A damaged archive does not keep its partition offline.
            Err(error) if !matches!(error.kind, StoreErrorKind::NotFound | StoreErrorKind::Invalid) => {
                Err(error)
            }
            _ => Ok(pointer),
        }
    }

    /// Only Raft had the last log start, so missing objects at the start count as expired.
    fn skip_deleted(&self, remote: &mut Remote<'_>, pointer: &mut Pointer) -> Result<(), StoreError> {
        let Some(root) = pointer.manifest else { return Ok(()) };
        let mut tree = Tree::load(remote, self.prefix, root)?;
        while let Some(entry) = tree.pop() {
            if entry.offsets.end <= pointer.log_start {
                continue;
            }
            pointer.bytes = entry.record_bytes + tree.remaining_bytes();
            let read = match entry.height {
                0 => remote(StoreRequest::Get { name: self.prefix.name(entry.id), range: Some(0..1) })
                    .map(drop),
                _ => tree.descend(remote, &entry),
            };
            match read {
                Err(error) if error.kind == StoreErrorKind::NotFound => {
                    pointer.advance_start(entry.offsets.end)
                }
                Ok(()) if entry.height > 0 => {}
                result => return result,
            }
        }
        Ok(())
    }
}

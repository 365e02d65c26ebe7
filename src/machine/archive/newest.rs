//! Finds a partition's newest manifest without a current pointer.

use super::names::{self, Prefix};
use super::{Remote, get, invalid};
use crate::objects::{ArchiveInfo, LIST_PAGE_MAX, Manifest, ManifestRef, ObjectId};
use crate::objects::{StoreError, StoreReply, StoreRequest};

/// No root of a manifest is larger.
pub const ROOT_BYTES_MAX: u64 = 16 << 10;

/// The end of a partition's listing.
pub(crate) struct Newest {
    prefix: Prefix,
    /// `None` if the partition has no objects.
    pub version: Option<u64>,
    /// The objects of the two highest versions that are small enough to be roots.
    candidates: Vec<ObjectId>,
}

/// The root of a manifest.
pub(crate) struct Root {
    pub reference: ManifestRef,
    pub manifest: Manifest,
    pub info: ArchiveInfo,
}

impl Newest {
    pub fn list(remote: &mut Remote<'_>, prefix: Prefix) -> Result<Newest, StoreError> {
        let (mut newest, mut after) = (Newest { prefix, version: None, candidates: Vec::new() }, None);
        loop {
            let list = StoreRequest::List {
                directory: names::valid(&prefix.to_string()),
                after,
                limit: LIST_PAGE_MAX,
            };
            let StoreReply::Listed(page) = remote(list)? else { unreachable!("a listing returns names") };
            for listed in &page {
                let Some((_, id)) = names::parse(&listed.name) else { continue };
                if newest.version.replace(id.version) != Some(id.version) {
                    newest.candidates.retain(|other| other.version >= id.version.saturating_sub(1));
                }
                newest.candidates.extend((listed.bytes <= ROOT_BYTES_MAX).then_some(id));
            }
            after = page.get(LIST_PAGE_MAX - 1).map(|last| last.name.clone());
            if after.is_none() {
                return Ok(newest);
            }
        }
    }

    /// The last root that was written for a commit after `version`. Fails if that may be missing or damaged.
    ///
    /// A leader writes another root of a version only when the earlier ones can no longer be committed. So no other root
    /// has made the objects of the last one garbage.
    pub fn root_after(&self, remote: &mut Remote<'_>, version: u64) -> Result<Option<Root>, StoreError> {
        let (prefix, mut roots) = (self.prefix, Vec::<Root>::new());
        for &id in self.candidates.iter().rev() {
            if id.version < roots.first().map_or(version, |root| root.reference.id.version) {
                break;
            }
            let bytes = get(remote, StoreRequest::Get { name: prefix.name(id), range: None })?;
            let decoded = Manifest::decode_listed(id, &bytes)
                .map_err(|error| invalid(format!("cannot read {}: {error}", prefix.name(id))))?;
            roots.extend(decoded.and_then(|(reference, manifest)| {
                Some(Root { reference, info: manifest.archive?, manifest })
            }));
        }
        // An object of a version shows that the manifest of the previous version was committed.
        if roots.is_empty() && self.version > Some(version) {
            return Err(invalid(format!("the newest manifest in {prefix} is missing")));
        }
        Ok(roots.into_iter().max_by_key(|it| (it.info.leader_epoch, it.info.written_ms, it.reference.end)))
    }
}

//! The checks before a job writes to an archive or deletes from it.
//!
//! The *marker* is an object whose id is in Raft. It is written before that id is proposed, so a broker that does not find
//! it sees another store: an empty mount point, a directory of its own, or a different bucket. Each broker writes a marker
//! and proposes another broker's, so nothing is ever uploaded to a store that only one of them sees.

use super::names::{self, Prefix, valid};
use super::{Remote, invalid, read};
use crate::tiered::objects::{Manifest, ManifestRef, ObjectId, ObjectName};
use crate::tiered::objects::{StoreError, StoreErrorKind, StoreReply, StoreRequest};
use uuid::Uuid;

const CONTENTS: &[u8] =
    b"This object identifies the tiered storage of a Ringlog cluster. Do not delete it.\n";
const OUTDATED: &str =
    "unless another broker has become leader, the data directories or the store may be an old copy";
/// Foreign names may come before the first object of a later version.
const LATER_NAMES_MAX: usize = 100;

/// Where a marker is stored.
pub fn name(id: Uuid) -> ObjectName {
    valid(&format!("markers/{id}"))
}

/// Writes this broker's marker, and returns the first of `candidates` that the store has.
pub(crate) fn exchange(
    remote: &mut Remote<'_>,
    own: Uuid,
    candidates: &[Uuid],
) -> Result<Option<Uuid>, StoreError> {
    remote(StoreRequest::Put { name: name(own), payload: CONTENTS.to_vec().into() })?;
    for &id in candidates {
        match remote(StoreRequest::Get { name: name(id), range: Some(0..1) }) {
            Err(error) if error.kind == StoreErrorKind::NotFound => {}
            result => return result.map(|_| Some(id)),
        }
    }
    Ok(None)
}

/// Fails unless the store has the cluster's marker.
pub fn check(remote: &mut Remote<'_>, id: Uuid) -> Result<(), StoreError> {
    match remote(StoreRequest::Get { name: name(id), range: Some(0..1) }) {
        Err(error) if error.kind == StoreErrorKind::NotFound => Err(invalid(format!(
            "the store lacks this cluster's marker {} (ringlog.remote.url must name the same store on all \
             brokers, and a directory must be mounted)",
            name(id)
        ))),
        result => result.map(drop),
    }
}

/// Fails if an object was written for a later version than a pointer's.
pub(crate) fn check_version(remote: &mut Remote<'_>, prefix: Prefix, version: u64) -> Result<(), StoreError> {
    let after = Some(ObjectId { version, random: u64::MAX }.name());
    let list = StoreRequest::List { directory: ObjectId::directory(), after, limit: LATER_NAMES_MAX };
    if let StoreReply::Listed(page) = remote(prefix.request(list))?
        && let Some(later) = page.iter().find(|listed| names::parse(&listed.name).is_some())
    {
        return Err(invalid(format!("{} is newer than this broker's metadata ({OUTDATED})", later.name)));
    }
    Ok(())
}

/// Loads the manifest of a pointer that [is current](check_version). Fails with `NotFound` if that is missing or damaged.
pub(crate) fn load_current(
    remote: &mut Remote<'_>,
    prefix: Prefix,
    version: u64,
    manifest: Option<ManifestRef>,
) -> Result<Option<Manifest>, StoreError> {
    check_version(remote, prefix, version)?;
    let Some(reference) = manifest else { return Ok(None) };
    match read(remote, &prefix.request(reference.get()), |bytes| Manifest::decode(&reference, bytes)) {
        Err(StoreError { kind: kind @ StoreErrorKind::NotFound, message }) => {
            Err(StoreError::new(kind, format!("the current manifest is missing: {message} ({OUTDATED})")))
        }
        result => result.map(Some),
    }
}

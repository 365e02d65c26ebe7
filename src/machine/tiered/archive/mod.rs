//! Tiered storage, as far as it is not tied to a shard. The *archive* is the part of a log that is in the object store.
//!
//! The machines that upload, read and delete it are in [`replica::archive`](crate::data_plane::replica::archive).
//! `docs/internals/tiered-storage.md` has the design.

pub mod cache;
pub mod marker;
pub mod mutant;
pub mod names;
pub mod owner;
pub mod pointer;
pub mod starts;
pub mod status;

use crate::tiered::objects::{
    FormatError, LIST_PAGE_MAX, Listed, ObjectName, StoreError, StoreErrorKind, StoreReply, StoreRequest,
};
use bytes::Bytes;

/// Bytes can be corrupted in transit, so a file counts as damaged only after this many reads.
const READS_MAX: usize = 4;

/// The object store, as a job uses it. A call blocks, and is one attempt.
pub type Remote<'a> = dyn FnMut(StoreRequest) -> Result<StoreReply, StoreError> + 'a;

/// Executes a [`StoreRequest::Get`].
pub(crate) fn get(remote: &mut Remote<'_>, request: StoreRequest) -> Result<Bytes, StoreError> {
    match remote(request)? {
        StoreReply::Data(bytes) => Ok(bytes),
        _ => unreachable!("a read returns data"),
    }
}

/// An error that lasts until an operator acts.
pub(crate) fn invalid(message: String) -> StoreError {
    StoreError::new(StoreErrorKind::Invalid, message)
}

/// Reads and decodes a file. Fails with `NotFound` if it is missing or damaged.
pub(crate) fn read<T>(
    remote: &mut Remote<'_>,
    request: &StoreRequest,
    decode: impl Fn(&[u8]) -> Result<T, FormatError>,
) -> Result<T, StoreError> {
    let StoreRequest::Get { name, .. } = request else { unreachable!("only a read has data") };
    let mut reads = 0;
    loop {
        reads += 1;
        let kind = |error| {
            if matches!(error, FormatError::Newer(_)) {
                StoreErrorKind::Invalid
            } else {
                StoreErrorKind::NotFound
            }
        };
        match decode(&get(remote, request.clone())?) {
            Err(_) if reads < READS_MAX => {}
            result => {
                return result
                    .map_err(|error| StoreError::new(kind(error), format!("cannot read {name}: {error}")));
            }
        }
    }
}

/// Turns `NotFound` into `None`.
pub(crate) fn optional<T>(result: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match result {
        Err(error) if error.kind == StoreErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Lists all pages of a directory.
pub(crate) fn list(
    remote: &mut Remote<'_>,
    directory: &ObjectName,
    mut after: Option<ObjectName>,
) -> Result<Vec<Listed>, StoreError> {
    let mut all = Vec::new();
    loop {
        let request = StoreRequest::List { directory: directory.clone(), after, limit: LIST_PAGE_MAX };
        let StoreReply::Listed(page) = remote(request)? else { unreachable!("a listing returns names") };
        after = page.get(LIST_PAGE_MAX - 1).map(|last| last.name.clone());
        all.extend(page);
        if after.is_none() {
            return Ok(all);
        }
    }
}

/// Writes a file whose name is all its information. Returns false if the store is full: that must not keep deletions
/// from making room.
fn put_name(remote: &mut Remote<'_>, name: ObjectName) -> Result<bool, StoreError> {
    match remote(StoreRequest::Put { name, payload: vec![b'\n'].into() }) {
        Err(error) if error.kind == StoreErrorKind::Full => Ok(false),
        result => result.map(|_| true),
    }
}

pub(crate) fn delete(remote: &mut Remote<'_>, names: Vec<ObjectName>) -> Result<(), StoreError> {
    if names.is_empty() { Ok(()) } else { remote(StoreRequest::Delete { names }).map(drop) }
}

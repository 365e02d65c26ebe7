//! Tiered storage, as far as it is not tied to a shard. The *archive* is the part of a log that is in the object store.
//!
//! The machines that upload, read and delete it are in [`replica::archive`](crate::replica::archive).
//! `docs/internals/tiered-storage.md` has the design.

pub mod cache;
pub mod marker;
pub mod mutant;
pub mod names;
pub mod newest;
pub mod pointer;
pub mod status;

use crate::objects::{StoreError, StoreErrorKind, StoreReply, StoreRequest};
use bytes::Bytes;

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

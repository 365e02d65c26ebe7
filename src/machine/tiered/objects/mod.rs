//! What Ringlog keeps in an object store, and the requests that read and write it.
//!
//! An *object* holds an offset range of one partition, and a *manifest* lists a partition's objects. Both are immutable.
//! They refer to each other by [`ObjectId`], never by name, so nothing that is read from a store becomes a path.
//! `docs/internals/backup-format.md` has the bytes.

mod format;
mod listed;
mod manifest;
mod memory;
mod name;
mod object;
mod request;
#[cfg(test)]
mod tests;

pub use format::{FORMAT_VERSION, FormatError, Source};
pub use listed::{Contents, TAIL_BYTES, chain};
pub use manifest::{ArchiveInfo, Entry, Manifest, ManifestRef, PAGE_ENTRIES, Step, Walk};
pub use memory::MemoryStore;
pub use name::{IdSource, ObjectId, ObjectName};
pub use object::{BLOCK_BYTES, Block, Footer, OBJECT_BYTES, ObjectWriter, check_batches, read_object};
pub use request::{
    GET_BYTES_MAX, LIST_PAGE_MAX, Listed, Payload, StoreError, StoreErrorKind, StoreReply, StoreRequest,
};

//! Records that a response sends without copying them.

use crate::tiered::archive::cache::Extent;
use ringlog_storage::chunk::ChunkSlice;
use ringlog_storage::reader::ColdRecords;
use std::ops::Range;
use std::sync::Arc;

/// Record batches on their way to a socket. The handle may be sent to another shard.
pub enum RecordHandle {
    /// In a tail chunk.
    Tail(ChunkSlice),
    /// In a buffer that was read from a file.
    Cold(ColdRecords),
    /// In the cache of tiered storage.
    Archived(Arc<Extent>, Range<usize>),
}

impl RecordHandle {
    /// The bytes.
    #[must_use]
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            RecordHandle::Tail(slice) => slice.as_bytes(),
            RecordHandle::Cold(records) => records.as_bytes(),
            RecordHandle::Archived(extent, range) => &extent.as_bytes()[range.clone()],
        }
    }

    /// A handle to some of its bytes.
    pub(crate) fn part(&self, part: Range<usize>) -> RecordHandle {
        match self {
            RecordHandle::Tail(slice) => RecordHandle::Tail(slice.part(part.start, part.end)),
            RecordHandle::Cold(records) => RecordHandle::Cold(records.part(part)),
            RecordHandle::Archived(extent, all) => {
                RecordHandle::Archived(Arc::clone(extent), all.start + part.start..all.start + part.end)
            }
        }
    }

    /// The bytes of broker memory that it keeps in use.
    #[must_use]
    pub fn memory(&self) -> usize {
        match self {
            RecordHandle::Tail(slice) => slice.len(),
            RecordHandle::Cold(records) => records.memory(),
            RecordHandle::Archived(extent, _) => extent.memory(),
        }
    }
}

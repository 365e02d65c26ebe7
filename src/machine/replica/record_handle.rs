//! Records that a response sends without copying them.

use crate::archive::cache::Extent;
use ringlog_storage::chunk::ChunkSlice;
use ringlog_storage::reader::ColdRecords;
use std::ops::Range;
use std::sync::Arc;

/// Record batches on their way to a socket. The handle may be sent to another shard.
pub enum RecordHandle {
    /// In a tail chunk.
    Tail(ChunkSlice),
    /// In a mapping, or in a buffer that was read from a file.
    Cold(ColdRecords),
    /// In the cache of tiered storage.
    Archived(Arc<Extent>, Range<usize>),
}

impl RecordHandle {
    /// The bytes. Only the kernel may read those of a mapping.
    #[must_use]
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            RecordHandle::Tail(slice) => slice.as_bytes(),
            RecordHandle::Cold(records) => records.as_bytes(),
            RecordHandle::Archived(extent, range) => &extent.as_bytes()[range.clone()],
        }
    }

    /// A handle to some of its bytes. They must not be in a mapping.
    pub(crate) fn part(&self, part: Range<usize>) -> RecordHandle {
        match self {
            RecordHandle::Tail(slice) => RecordHandle::Tail(slice.part(part.start, part.end)),
            RecordHandle::Cold(ColdRecords::Read(buffer, all)) => RecordHandle::Cold(ColdRecords::Read(
                Arc::clone(buffer),
                all.start + part.start..all.start + part.end,
            )),
            RecordHandle::Archived(extent, all) => {
                RecordHandle::Archived(Arc::clone(extent), all.start + part.start..all.start + part.end)
            }
            RecordHandle::Cold(ColdRecords::Mapped(..)) => {
                unreachable!("records that are searched are copied")
            }
        }
    }

    /// The bytes of broker memory that it keeps in use. A mapping uses none.
    #[must_use]
    pub fn memory(&self) -> usize {
        match self {
            RecordHandle::Tail(slice) => slice.len(),
            RecordHandle::Cold(records) => records.memory(),
            RecordHandle::Archived(extent, _) => extent.memory(),
        }
    }
}

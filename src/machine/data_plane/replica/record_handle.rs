//! Records that a response sends without copying them.

use crate::tiered::archive::cache::Extent;
use ringlog_storage::chunk::ChunkSlice;
use ringlog_storage::reader::{ColdRecords, FileRecords, PipedRecords};
use std::ops::Range;
use std::sync::Arc;

/// Record batches on their way to a socket. The handle may be sent to another shard.
pub enum RecordHandle {
    /// In a tail chunk.
    Tail(ChunkSlice),
    /// In a buffer that was read from a file.
    Cold(ColdRecords),
    /// In pipes. Only a caller that has asked for a piped read gets these, and it never looks at their bytes.
    Piped(Box<PipedRecords>),
    /// In the cache of tiered storage.
    Archived(Arc<Extent>, Range<usize>),
}

impl From<FileRecords> for RecordHandle {
    fn from(records: FileRecords) -> RecordHandle {
        match records {
            FileRecords::Copied(records) => RecordHandle::Cold(records),
            FileRecords::Piped(records) => RecordHandle::Piped(records),
        }
    }
}

impl RecordHandle {
    /// The bytes, unless they are in pipes.
    #[must_use]
    #[inline]
    pub fn in_memory(&self) -> Option<&[u8]> {
        match self {
            RecordHandle::Tail(slice) => Some(slice.as_bytes()),
            RecordHandle::Cold(records) => Some(records.as_bytes()),
            RecordHandle::Piped(_) => None,
            RecordHandle::Archived(extent, range) => Some(&extent.as_bytes()[range.clone()]),
        }
    }

    /// The bytes of a read that is not piped.
    #[must_use]
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        self.in_memory().expect("the read is not piped")
    }

    /// The size of the records.
    #[must_use]
    #[inline]
    pub fn bytes(&self) -> usize {
        match self {
            RecordHandle::Piped(records) => records.bytes(),
            _ => self.as_bytes().len(),
        }
    }

    /// An [estimate](ringlog_storage::batch::estimate_records) for the handles of one read.
    #[must_use]
    pub fn record_count(handles: &[RecordHandle]) -> u64 {
        match handles {
            [RecordHandle::Piped(records)] => records.record_count,
            _ => ringlog_storage::batch::estimate_records(handles.iter().filter_map(RecordHandle::in_memory)),
        }
    }

    /// Whether the records were read from a segment.
    #[must_use]
    pub fn is_from_file(&self) -> bool {
        matches!(self, RecordHandle::Cold(_) | RecordHandle::Piped(_))
    }

    /// A handle to some of its bytes.
    pub(crate) fn part(&self, part: Range<usize>) -> RecordHandle {
        match self {
            RecordHandle::Tail(slice) => RecordHandle::Tail(slice.part(part.start, part.end)),
            RecordHandle::Cold(records) => RecordHandle::Cold(records.part(part)),
            RecordHandle::Piped(_) => unreachable!("the read is not piped"),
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
            RecordHandle::Piped(records) => records.memory(),
            RecordHandle::Archived(extent, _) => extent.memory(),
        }
    }
}

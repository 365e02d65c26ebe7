//! Read plans. The [store](crate::store) makes them without I/O, and the [reader](crate::reader) carries them out.

use crate::buffers::size_for;
use crate::disk::{BLOCK, parent};
use crate::epochs::Epochs;
use crate::index::Place;
use crate::partition::TailRead;
use crate::volume_ix::VolumeIx;
use std::fmt;

/// The smallest read of a segment, because the wanted batch may lie behind the index entry. With the blocks at both ends it
/// is 64 KiB.
pub(crate) const READ_BYTES_MIN: usize = (64 << 10) - BLOCK;

/// How a read is served.
pub enum ReadPlan {
    /// The offset is below the log start or beyond the log end.
    OutOfRange,
    /// Nothing there yet.
    Empty,
    /// From memory.
    Tail(TailRead),
    /// From a file, off the shard's thread.
    Cold(ColdRead),
}

/// A read from a segment's file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColdRead {
    /// Where the segment is stored.
    pub location: SegmentLocation,
    /// Base offset of the segment.
    pub base: i64,
    /// Offset after its last record.
    pub end: i64,
    /// Bytes of the file that may be read: all of a sealed segment, what is written of another one.
    pub bytes: u64,
    /// Whether the segment is sealed.
    pub sealed: bool,
    /// Whether the read bypasses the page cache: it is to see what the drive has, or no other reader would want its bytes.
    pub direct: bool,
    /// Bytes of an unsealed segment that its index in memory does not know: an earlier process wrote them.
    pub unindexed: u64,
    /// Where to begin, as the index in memory says.
    pub start: Option<Place>,
    /// Truncations of the partition before the read was planned. The file may be another one after the next.
    pub cuts: u64,
    /// The leader epochs that the segment's batches must have.
    pub epochs: Epochs,
}

impl ColdRead {
    /// The bytes of the file from the start of the read on, or more.
    #[must_use]
    pub fn bytes_left(&self) -> usize {
        let start = self.start.map_or(0, |start| start.position);
        usize::try_from(self.bytes.saturating_sub(start)).unwrap_or(usize::MAX)
    }

    /// Bytes of memory that reading at most `max_bytes` of it takes, unless its first batch is larger.
    #[must_use]
    pub fn memory_for(&self, max_bytes: usize) -> usize {
        // The blocks at both ends are read whole.
        size_for(max_bytes.max(READ_BYTES_MIN).min(self.bytes_left()) + BLOCK)
    }
}

/// Where a segment is stored. Other crates can only compare it, print it and pass it to the reader, so they do not depend on
/// how segments are stored. A segment that compaction has rewritten has a new location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentLocation {
    volume: VolumeIx,
    log_path: String,
    index_path: String,
}

impl SegmentLocation {
    /// Two files, relative to the data directory.
    pub(crate) fn local(volume: VolumeIx, log_path: String, index_path: String) -> SegmentLocation {
        SegmentLocation { volume, log_path, index_path }
    }

    /// The volume that holds the segment.
    #[inline]
    #[must_use]
    pub fn volume(&self) -> VolumeIx {
        self.volume
    }

    pub(crate) fn log_path(&self) -> &str {
        &self.log_path
    }

    pub(crate) fn index_path(&self) -> &str {
        &self.index_path
    }

    pub(crate) fn partition_dir(&self) -> &str {
        parent(&self.log_path)
    }
}

impl fmt::Display for SegmentLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.log_path)
    }
}

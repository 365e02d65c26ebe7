//! Reads the local logs for an upload: as background I/O, past the page cache, and into pooled buffers.

use crate::device::with_class;
use crate::node::DataDirs;
use bytes::Bytes;
use ringlog_machine::io::Class;
use ringlog_machine::replica::archive::LogReader;
use ringlog_storage::disk::Disk;
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::reader::{ColdRecords, Segments};
use ringlog_storage::store::TailRead;
use ringlog_storage::transactions::AbortedLookup;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The most unused buffers that are kept for uploads. New ones cost a page fault per page.
const KEPT_BYTES_MAX: u64 = 128 << 20;

/// By volume.
pub(crate) struct Logs(Vec<(Arc<Segments>, Arc<dyn Disk>)>);

impl Logs {
    /// Enlarges the directories' buffer pools, out of the broker's budget for uploads.
    pub fn keep_buffers(dirs: &DataDirs, budget_bytes: u64) {
        let bytes = KEPT_BYTES_MAX.min(budget_bytes / 2) as usize;
        dirs.online().iter().for_each(|dir| dir.segments.keep_extra_buffers(bytes / dirs.online().len()));
    }

    pub fn new(dirs: &DataDirs) -> Logs {
        Logs(dirs.online().iter().map(|dir| (Arc::clone(&dir.segments), Arc::clone(&dir.disk))).collect())
    }
}

impl LogReader for Logs {
    fn read(&mut self, read: &ColdRead, offsets: Range<i64>, max_bytes: usize) -> io::Result<Bytes> {
        let (segments, disk) = &self.0[read.location.volume().index()];
        let read = ColdRead { direct: true, ..read.clone() };
        let (records, _) = with_class(Class::Upload, || {
            segments.read_records(&**disk, &read, offsets.start, offsets.end, max_bytes)
        })?;
        Ok(Bytes::from_owner(records))
    }

    fn copy(&mut self, tail: &TailRead) -> Bytes {
        let mut buffer = self.0[0].0.buffer(tail.bytes);
        let mut room = &mut buffer[..];
        for slice in &tail.slices {
            room.split_off_mut(..slice.len()).expect("all slices fit").copy_from_slice(slice.as_bytes());
        }
        // A shard may be waiting for this core.
        std::thread::yield_now();
        Bytes::from_owner(ColdRecords::Read(Arc::new(buffer), 0..tail.bytes))
    }

    fn load_aborted(&mut self, lookup: &mut AbortedLookup) -> io::Result<()> {
        let (_, disk) = &self.0[lookup.volume().index()];
        with_class(Class::Upload, || lookup.load(&**disk))
    }
}

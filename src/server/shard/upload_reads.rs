//! Reads the local logs for an upload: as background I/O, past the page cache, and into pooled buffers.

use crate::device::with_class;
use crate::node::DataDirs;
use bytes::Bytes;
use ringlog_machine::data_plane::replica::archive::LogReader;
use ringlog_platform::objects::{Pace, STEP_BYTES};
use ringlog_storage::background::Class;
use ringlog_storage::disk::Disk;
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::reader::{ColdRecords, Segments};
use ringlog_storage::store::TailRead;
use ringlog_storage::transactions::AbortedLookup;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::thread;

/// The most unused buffers that are kept for uploads. New ones cost a page fault per page.
const KEPT_BYTES_MAX: u64 = 128 << 20;

pub(crate) struct Logs {
    volumes: Vec<(Arc<Segments>, Arc<dyn Disk>)>,
    pace: Pace,
}

impl Logs {
    /// Enlarges the directories' buffer pools, out of the broker's budget for uploads.
    pub fn keep_buffers(dirs: &DataDirs, budget_bytes: u64) {
        let bytes = KEPT_BYTES_MAX.min(budget_bytes / 2) as usize;
        dirs.online().iter().for_each(|dir| dir.segments.keep_extra_buffers(bytes / dirs.online().len()));
    }

    pub fn new(dirs: &DataDirs, pace: Pace) -> Logs {
        let volumes = dirs.online().iter().map(|dir| (Arc::clone(&dir.segments), Arc::clone(&dir.disk)));
        Logs { volumes: volumes.collect(), pace }
    }
}

impl LogReader for Logs {
    fn read(&mut self, read: &ColdRead, offsets: Range<i64>, max_bytes: usize) -> io::Result<Bytes> {
        let (segments, disk) = &self.volumes[read.location.volume().index()];
        let read = ColdRead { direct: true, ..read.clone() };
        let (records, _) = with_class(Class::Upload, || {
            segments.read_records(&**disk, &read, offsets.start, offsets.end, max_bytes)
        })?;
        let records = Bytes::from_owner(records);
        thread::sleep((self.pace)(records.len()));
        Ok(records)
    }

    fn copy(&mut self, tail: &TailRead) -> Bytes {
        let mut buffer = self.volumes[0].0.buffer(tail.bytes);
        let mut room = &mut buffer[..];
        for step in tail.slices.iter().flat_map(|slice| slice.as_bytes().chunks(STEP_BYTES)) {
            room.split_off_mut(..step.len()).expect("all slices fit").copy_from_slice(step);
            thread::sleep((self.pace)(step.len()));
        }
        Bytes::from_owner(ColdRecords::new(buffer, 0..tail.bytes))
    }

    fn load_aborted(&mut self, lookup: &mut AbortedLookup) -> io::Result<()> {
        let (_, disk) = &self.volumes[lookup.volume().index()];
        with_class(Class::Upload, || lookup.load(&**disk))
    }
}

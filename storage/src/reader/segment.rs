//! One open segment file and its index.

use super::reading::Window;
use crate::batch::{BatchInfo, HEADER_BYTES, peek};
use crate::buffers::{Buffer, Buffers};
use crate::disk::{Disk, File, Open, is_damage, read_file};
use crate::index::{Place, SCAN_INTERVAL_BYTES, SegmentIndex};
use crate::read_plan::ColdRead;
use crate::reader::Searcher;
use std::borrow::Cow;
use std::io;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

/// The size of a read that looks for headers.
const SCAN_BYTES: u64 = 128 << 10;

/// An open segment file with its index.
pub(super) struct Segment {
    path: String,
    pub file: Arc<dyn File>,
    /// Of a sealed segment, all of it. Of an open one, what its index file covers.
    index: SegmentIndex,
    /// The index of all that an earlier process wrote to an open segment, once a read needs it. The store knows the rest.
    completed: OnceLock<SegmentIndex>,
    /// The bytes that a complete index covers. It ends early at a corrupt batch.
    indexed: u64,
    is_sealed: bool,
    /// For scans of headers. Records go into the buffers of the shard that reads them.
    buffers: Buffers,
}

impl Segment {
    pub fn open(disk: &dyn Disk, read: &ColdRead, buffers: &Buffers) -> io::Result<Segment> {
        let file =
            disk.open(read.location.log_path(), if read.direct { Open::ReadDirect } else { Open::Read })?;
        if !read.direct {
            // No scheduler could pace it.
            file.disable_read_ahead();
        }
        let mut segment = Segment {
            path: read.location.log_path().to_owned(),
            file,
            index: SegmentIndex::new(read.base),
            completed: OnceLock::new(),
            indexed: Segment::indexed_for(read),
            is_sealed: read.sealed,
            buffers: buffers.clone(),
        };
        let stored = segment.stored(disk, read);
        segment.index = if read.sealed { segment.scanned(stored) } else { stored };
        Ok(segment)
    }

    /// A batch boundary shortly before `offset`. Only an offset beyond the index file makes it scan an open segment.
    pub fn floor(&self, offset: i64) -> Place {
        if offset <= self.index.end_offset() {
            self.index.floor(offset)
        } else {
            self.complete_index().floor(offset)
        }
    }

    pub fn complete_index(&self) -> &SegmentIndex {
        if self.is_sealed {
            &self.index
        } else {
            self.completed.get_or_init(|| self.scanned(self.index.clone()))
        }
    }

    pub fn index_bytes(&self) -> usize {
        self.index.encoded_bytes() + self.completed.get().map_or(0, SegmentIndex::encoded_bytes)
    }

    /// Whether this is what a read needs: the segment may have been sealed, or cut, since it was opened.
    pub fn serves(&self, read: &ColdRead) -> bool {
        let needed = Segment::indexed_for(read);
        self.is_sealed == read.sealed && (needed == 0 || self.indexed == needed)
    }

    /// How much of its segment a read needs the index of.
    fn indexed_for(read: &ColdRead) -> u64 {
        match read.start {
            _ if read.sealed => read.bytes,
            Some(_) => 0,
            None => read.unindexed,
        }
    }

    /// What the index file tells of it: all of a sealed segment, and of another one the beginning, if it has one.
    fn stored(&self, disk: &dyn Disk, read: &ColdRead) -> SegmentIndex {
        if self.indexed == 0 {
            return SegmentIndex::new(read.base);
        }
        let bytes = read_file(disk, read.location.index_path()).unwrap_or_default();
        let whole = SegmentIndex::decode(&bytes, read.base, read.bytes).ok().filter(|_| read.sealed);
        let stored = whole.or_else(|| SegmentIndex::decode_beginning(&bytes, read.base, self.indexed));
        stored.map_or_else(|| SegmentIndex::new(read.base), SegmentIndex::thinned)
    }

    /// The index, gone on with by reading the headers of what it does not know, as far as there are batches: what is
    /// damaged is for those who read it.
    fn scanned(&self, mut index: SegmentIndex) -> SegmentIndex {
        let mut scan = Scan::new(self);
        while let Ok(Some(info)) = scan.whole(index.log_bytes(), self.indexed) {
            if !index.try_append(&info, SCAN_INTERVAL_BYTES) {
                break;
            }
        }
        index
    }

    pub fn too_short(&self, at: u64) -> io::Error {
        io::Error::new(
            io::ErrorKind::UnexpectedEof,
            format!("{}: unexpected end of file in the read at byte {at}", self.path),
        )
    }

    pub fn unreadable(&self, at: u64, error: &io::Error) -> io::Error {
        // The disk's own number does not go with the text, and no kind stands for a bad sector.
        let kind = if is_damage(error) { io::ErrorKind::InvalidData } else { error.kind() };
        io::Error::new(kind, format!("{} at byte {at}: {error}", self.path))
    }

    pub fn no_batch(&self, at: u64, why: &dyn std::fmt::Display) -> io::Error {
        let text = format!("{} at byte {at}: no record batch: {why}", self.path);
        io::Error::new(io::ErrorKind::InvalidData, text)
    }

    /// The blocks that hold `from..to`, and where in them that is.
    fn blocks(&self, from: u64, to: u64) -> io::Result<(Buffer, Range<usize>)> {
        let mut window = Window::new(&self.buffers, from, to);
        window.read_on(self, usize::MAX)?;
        Ok(window.into_parts())
    }

    fn bytes(&self, at: u64, len: usize) -> io::Result<Vec<u8>> {
        let (buffer, range) = self.blocks(at, at + len as u64)?;
        Ok(buffer[range].to_vec())
    }

    /// Continues a search with the records at `offsets`.
    pub fn search(&self, read: &ColdRead, offsets: &Range<i64>, searcher: &mut Searcher) -> io::Result<()> {
        let mut at = read.start.unwrap_or_else(|| self.complete_index().time_floor(searcher.timestamp()));
        let mut scan = Scan::new(self);
        let batches = std::iter::from_fn(|| {
            let header = scan.at(at, read).transpose()?;
            Some(header.and_then(|info| {
                let position = at.position;
                read.epochs.verify(&info).map_err(|cause| self.no_batch(position, &cause))?;
                at = behind(position, &info);
                Ok((position, info))
            }))
        });
        searcher.search(batches, offsets, |position, size| self.bytes(position, size).map(Cow::Owned))
    }
}

/// The header of a batch, where its offsets can be right: it must begin with the first of these, and end before the last. The
/// batch's checksum does not cover where it begins.
pub(super) fn in_place(info: BatchInfo, offsets: Range<i64>) -> Result<BatchInfo, String> {
    let (first, last) = (info.base_offset, info.last_offset());
    if info.continues(offsets.start) && last < offsets.end {
        return Ok(info);
    }
    let Range { start, end } = offsets;
    Err(format!(
        "found offsets {first} to {last}, expected base offset {start} and a last offset below {end}"
    ))
}

/// The place behind a batch that starts at a position.
pub(super) fn behind(position: u64, info: &BatchInfo) -> Place {
    Place { offset: info.last_offset() + 1, position: position + info.size as u64 }
}

/// Goes over the headers of a segment's batches.
struct Scan<'a> {
    segment: &'a Segment,
    /// What was read last: its first byte in the file, and where in the buffer it is.
    run: Option<(u64, Buffer, Range<usize>)>,
}

impl Scan<'_> {
    fn new(segment: &Segment) -> Scan<'_> {
        Scan { segment, run: None }
    }

    /// The header of the batch that belongs at a place, if all of the batch lies in what may be read.
    fn at(&mut self, place: Place, read: &ColdRead) -> io::Result<Option<BatchInfo>> {
        let info = self.whole(place.position, read.bytes)?;
        let info = info.map(|info| in_place(info, place.offset..read.end)).transpose();
        info.map_err(|why| self.segment.no_batch(place.position, &why))
    }

    /// The header of the batch at `at`, if all of the batch lies below `bytes`: the written part of an open
    /// segment may end inside one.
    fn whole(&mut self, at: u64, bytes: u64) -> io::Result<Option<BatchInfo>> {
        if at + HEADER_BYTES as u64 > bytes {
            return Ok(None);
        }
        let info = self.header(at, bytes)?;
        Ok(Some(info).filter(|info| at + info.size as u64 <= bytes))
    }

    fn header(&mut self, at: u64, bytes: u64) -> io::Result<BatchInfo> {
        let segment = self.segment;
        let held = |(from, _, range): &(u64, Buffer, Range<usize>)| {
            *from <= at && at + HEADER_BYTES as u64 <= from + range.len() as u64
        };
        if !self.run.as_ref().is_some_and(held) {
            let (buffer, range) = segment
                .blocks(at, (at + SCAN_BYTES).min(bytes))
                // A later block may be unreadable.
                .or_else(|_| segment.blocks(at, at + HEADER_BYTES as u64))?;
            self.run = Some((at, buffer, range));
        }
        let (from, buffer, range) = self.run.as_ref().expect("it was read just now");
        peek(&buffer[range.start + (at - from) as usize..range.end]).map_err(|e| segment.no_batch(at, &e))
    }
}

//! One open segment file and its index.

use super::length::{WRONG_LENGTH, is_length_right};
use super::reading::Window;
use crate::batch::{BatchInfo, HEADER_BYTES, peek};
use crate::buffers::{Buffer, Buffers};
use crate::disk::{BLOCK, Disk, File, MAPPED_SIZES, Open, is_damage, read_file};
use crate::index::{Place, SCAN_INTERVAL_BYTES, SegmentIndex};
use crate::read_plan::ColdRead;
use crate::reader::Searcher;
use std::borrow::Cow;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// The size of a read that looks for headers.
const SCAN_BYTES: u64 = 128 << 10;

/// An open segment file with its index.
pub(super) struct Segment {
    path: String,
    pub file: Arc<dyn File>,
    /// What the index file covers: normally all of a sealed segment, and the beginning of an open one.
    index: SegmentIndex,
    /// The same, extended by scanning headers as far as reads have needed it. It is locked during a scan.
    extended: Mutex<Option<SegmentIndex>>,
    extended_bytes: AtomicUsize,
    /// The bytes that a complete index covers. The store indexes the rest. An index ends early at a corrupt batch.
    indexed: u64,
    is_sealed: bool,
    /// The most that is read through its mapping.
    mappable_bytes: u64,
    /// The size of the batch with which the last read began. Before the first read, any size is possible.
    pub batch_bytes: AtomicUsize,
    /// The bytes that were read through its mapping.
    pub mapped_bytes: AtomicUsize,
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
            extended: Mutex::default(),
            extended_bytes: AtomicUsize::new(0),
            indexed: Segment::indexed_for(read),
            is_sealed: read.sealed,
            mappable_bytes: if read.sealed { read.bytes } else { MAPPED_SIZES * read.bytes },
            batch_bytes: AtomicUsize::new(usize::MAX),
            mapped_bytes: AtomicUsize::new(0),
            buffers: buffers.clone(),
        };
        segment.index = segment.stored(disk, read);
        Ok(segment)
    }

    /// A batch boundary shortly before `offset`. Beyond the index file it scans up to there and no further, so a sequential
    /// reader scans only what it has just read.
    pub fn floor(&self, offset: i64) -> Place {
        self.with_index_to(offset, |index| {
            let is_next = offset == index.end_offset() && index.log_bytes() < self.indexed;
            if is_next { Place { offset, position: index.log_bytes() } } else { index.floor(offset) }
        })
    }

    /// Like [`floor`](Self::floor), but always an index entry: a batch with the right offset was seen there.
    pub fn entry_floor(&self, offset: i64) -> Place {
        self.with_index_to(offset + 1, |index| index.floor(offset))
    }

    pub fn with_complete_index<T>(&self, query: impl FnOnce(&SegmentIndex) -> T) -> T {
        self.with_index_to(i64::MAX, query)
    }

    pub fn has_scanned_index(&self) -> bool {
        self.extended_bytes.load(Ordering::Relaxed) > 0
    }

    /// With the page tables of its mapping.
    pub fn index_bytes(&self) -> usize {
        let mapped_pages =
            self.mapped_bytes.load(Ordering::Relaxed).min(self.mappable_bytes as usize) / BLOCK;
        self.index.encoded_bytes()
            + self.extended_bytes.load(Ordering::Relaxed)
            + mapped_pages * size_of::<u64>()
    }

    fn covers(&self, index: &SegmentIndex, offset: i64) -> bool {
        offset <= index.end_offset() || index.log_bytes() >= self.indexed
    }

    /// Queries an index that reaches `offset`, unless a batch before it is damaged. The read of that batch reports the damage.
    fn with_index_to<T>(&self, offset: i64, query: impl FnOnce(&SegmentIndex) -> T) -> T {
        if self.covers(&self.index, offset) {
            return query(&self.index);
        }
        let mut extended = self.extended.lock().unwrap_or_else(PoisonError::into_inner);
        let (index, mut scan) = (extended.get_or_insert_with(|| self.index.clone()), Scan::new(self));
        while !self.covers(index, offset)
            && let Ok(Some(info)) = scan.whole(index.log_bytes(), self.indexed)
            && index.try_append(&info, SCAN_INTERVAL_BYTES)
        {}
        self.extended_bytes.store(index.encoded_bytes(), Ordering::Relaxed);
        query(index)
    }

    /// Whether this is what a read needs: the segment may have been sealed or truncated, or have outgrown its mapping.
    pub fn serves(&self, read: &ColdRead) -> bool {
        let needed = Segment::indexed_for(read);
        let is_outgrown = read.bytes > self.mappable_bytes && self.mapped_bytes.load(Ordering::Relaxed) > 0;
        !is_outgrown && self.is_sealed == read.sealed && (needed == 0 || self.indexed == needed)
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

    /// See [`is_length_right`].
    pub fn check_length(&self, info: &BatchInfo, rest: Range<u64>, piece_bytes: usize) -> io::Result<()> {
        let read = |part: Range<u64>| self.bytes(part.start, (part.end - part.start) as usize);
        let is_right = is_length_right(info, rest.clone(), piece_bytes, read)?;
        if is_right { Ok(()) } else { Err(self.no_batch(rest.start, &WRONG_LENGTH)) }
    }

    /// Continues a search with the records at `offsets`.
    pub fn search(&self, read: &ColdRead, offsets: &Range<i64>, searcher: &mut Searcher) -> io::Result<()> {
        let time_floor = || self.with_complete_index(|index| index.time_floor(searcher.timestamp()));
        let mut at = read.start.unwrap_or_else(time_floor);
        let mut scan = Scan::new(self);
        let batches = std::iter::from_fn(|| {
            let header = (at.offset < read.end.min(offsets.end)).then(|| scan.at(at, read))?;
            Some(header.and_then(|info| {
                let position = at.position;
                read.epochs.verify(&info).map_err(|cause| self.no_batch(position, &cause))?;
                at = behind(position, &info);
                Ok(((position, info), info))
            }))
        });
        searcher.search(batches, offsets, |(position, info), size| {
            if size as u64 > SCAN_BYTES {
                self.check_length(&info, position..read.bytes, SCAN_BYTES as usize)?;
            }
            self.bytes(position, size).map(Cow::Owned)
        })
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

    /// The header of the batch that belongs at a place. The file must have all of the batch.
    fn at(&mut self, place: Place, read: &ColdRead) -> io::Result<BatchInfo> {
        let info = self.whole(place.position, read.bytes)?;
        let info = info.ok_or_else(|| self.segment.too_short(place.position))?;
        in_place(info, place.offset..read.end).map_err(|why| self.segment.no_batch(place.position, &why))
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

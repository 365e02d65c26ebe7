//! A read of whole batches, done a piece at a time: who writes to the same disk waits for one piece at most.

use super::ColdRecords;
use super::ahead::Role;
use super::segment::{Segment, behind, in_place};
use crate::batch::{BatchInfo, HEADER_BYTES, crc_is_right, peek, split};
use crate::buffers::{Buffer, Buffers, size_for};
use crate::disk::{Shared, block_ceil, block_floor};
use crate::epochs::Epochs;
use crate::index::Place;
use crate::read_plan::{ColdRead, OPEN_READ_BYTES_MIN};
use std::io;
use std::ops::Range;
use std::sync::Arc;

const BAD_CHECKSUM: &str = "its checksum does not match";

/// Checks a whole batch against its checksum and the log's leader epochs.
fn verify(info: &BatchInfo, batch: &[u8], epochs: &Epochs) -> Result<(), &'static str> {
    if crc_is_right(batch) { epochs.verify(info) } else { Err(BAD_CHECKSUM) }
}

/// A read of whole batches, and how far it has come. [`Segments::read_on`](super::Segments::read_on) goes on with it.
pub struct Reading {
    /// The segment. Of an open one `start` moves on with what is found.
    pub(super) read: ColdRead,
    /// Its file, between two pieces: what is removed meanwhile is still read to the end.
    pub(super) opened: Option<Arc<Segment>>,
    pub(super) offset: i64,
    pub(super) limit: i64,
    pub(super) max_bytes: usize,
    pub(super) role: Role,
    /// Selects the buffers and the read-ahead.
    pub(super) shard: usize,
    /// Where the records end, once they have been read from an open segment.
    pub(super) end: Option<Place>,
    /// Bytes of an open segment that are looked at together.
    wanted: u64,
    /// Something could not be read: no more than the first batch is asked for.
    is_narrow: bool,
    /// A sealed segment is copied into a buffer instead of mapped.
    is_copied: bool,
    skips_empty: bool,
    sealed: Option<Sealed>,
    window: Option<Window>,
}

/// The batches that are read of a sealed segment.
struct Sealed {
    /// Receives them, if they are copied.
    copy: Option<Buffer>,
    start: u64,
    end: u64,
    /// The end of the verified batches.
    intact: Place,
    /// They are resident or copied up to here.
    at: u64,
}

impl Sealed {
    /// Verifies the batches that a piece has completed. A mapping is read right after it was made resident, so that a bad
    /// sector gives an error instead of SIGBUS. Returns what is wrong with the first bad batch, at which the read ends.
    fn verify(&mut self, shared: &Shared, epochs: &Epochs) -> Option<&'static str> {
        let Sealed { start, at, intact: Place { position, .. }, .. } = *self;
        let bytes = match &self.copy {
            Some(copy) => &copy[(position - start) as usize..(at - start) as usize],
            None => &(**shared).as_ref()[position as usize..at as usize],
        };
        for (info, batch) in split(bytes) {
            let is_next = self.intact.position == start || info.continues(self.intact.offset);
            if let Err(cause) =
                if is_next { verify(&info, batch, epochs) } else { Err("its offset is wrong") }
            {
                self.end = at;
                return Some(cause);
            }
            self.intact = behind(self.intact.position, &info);
        }
        None
    }
}

impl Reading {
    /// Whole batches from the one that holds `offset`, below `limit`, at least one, in at most `max_bytes` unless the first
    /// is larger.
    #[doc(hidden)]
    #[must_use]
    pub fn planned(read: ColdRead, offset: i64, limit: i64, max_bytes: usize) -> Reading {
        let wanted = max_bytes.max(OPEN_READ_BYTES_MIN) as u64;
        Reading {
            read,
            opened: None,
            offset,
            limit,
            max_bytes,
            role: Role::default(),
            shard: 0,
            end: None,
            wanted,
            is_narrow: false,
            is_copied: false,
            skips_empty: false,
            sealed: None,
            window: None,
        }
    }

    /// If `is_copied`, the records never lie in a mapping, so the caller may read them: a bad sector under a mapping raises SIGBUS.
    #[doc(hidden)]
    #[must_use]
    pub fn copied(self, is_copied: bool) -> Reading {
        Reading { is_copied, ..self }
    }

    /// In a cached read, leaves out the leading batches without records, except for the last batch of the read. They do not
    /// count against the size limit.
    #[doc(hidden)]
    #[must_use]
    pub fn skipping_empty(self) -> Reading {
        Reading { skips_empty: true, ..self }
    }

    /// The memory that a copy of `bytes` of a sealed segment uses.
    #[doc(hidden)]
    #[must_use]
    pub fn memory_for_copy(bytes: usize) -> usize {
        size_for(bytes)
    }

    /// The segment that is read.
    #[doc(hidden)]
    #[must_use]
    pub fn segment(&self) -> &ColdRead {
        &self.read
    }

    fn is_ahead(&self) -> bool {
        matches!(self.role, Role::Ahead { .. })
    }

    /// Reads all that is left. Returns the records and the offset after them.
    pub(super) fn finish(mut self, segment: &Segment, buffers: &Buffers) -> io::Result<(ColdRecords, i64)> {
        loop {
            if let Some(found) = self.go_on(segment, buffers, usize::MAX)? {
                return Ok(found);
            }
        }
    }

    /// See [`Segments::read_on`](super::Segments::read_on).
    pub(super) fn go_on(
        &mut self,
        segment: &Segment,
        buffers: &Buffers,
        piece_bytes: usize,
    ) -> io::Result<Option<(ColdRecords, i64)>> {
        match &segment.shared {
            Some(shared) => self.go_on_sealed(segment, buffers, shared, piece_bytes),
            None => self.go_on_around(segment, buffers, piece_bytes),
        }
    }

    /// Makes more of a sealed segment resident, or copies it.
    fn go_on_sealed(
        &mut self,
        segment: &Segment,
        buffers: &Buffers,
        shared: &Shared,
        piece_bytes: usize,
    ) -> io::Result<Option<(ColdRecords, i64)>> {
        let mut sealed = match self.sealed.take() {
            Some(sealed) => sealed,
            None => {
                let most = if self.is_narrow { 1 } else { self.max_bytes };
                let (start, end, end_offset) =
                    segment.range(&self.read, self.offset, self.limit, most, self.skips_empty)?;
                let copy = self.is_copied.then(|| buffers.get((end - start) as usize));
                Sealed { copy, start, end, intact: Place { offset: end_offset, position: start }, at: start }
            }
        };
        let Sealed { start, end, at, .. } = sealed;
        let to = end.min(at.saturating_add(piece_bytes as u64));
        let result = match &mut sealed.copy {
            Some(copy) => read_exact(segment, at, &mut copy[(at - start) as usize..(to - start) as usize]),
            None => segment.file.make_resident(shared, at, to),
        };
        sealed.at = to;
        match result.map(|()| sealed.verify(shared, &self.read.epochs)) {
            Ok(_) if to < sealed.end => self.sealed = Some(sealed),
            Ok(cause) if start < end && sealed.intact.position == start => {
                return Err(segment.no_batch(start, &cause.unwrap_or(BAD_CHECKSUM)));
            }
            Ok(_) => {
                let Place { position: end, offset: end_offset } = sealed.intact;
                let records = match sealed.copy {
                    Some(copy) => ColdRecords::Read(Arc::new(copy), 0..(end - start) as usize),
                    None => ColdRecords::Mapped(Arc::clone(shared), start as usize..end as usize),
                };
                return Ok(Some((records, end_offset)));
            }
            // What cannot be read further on is an error for the read that begins there.
            Err(_) if !self.is_narrow => self.is_narrow = true,
            Err(e) => return Err(segment.unreadable(start, &e)),
        }
        Ok(None)
    }

    /// Reads more with direct I/O.
    fn go_on_around(
        &mut self,
        segment: &Segment,
        buffers: &Buffers,
        piece_bytes: usize,
    ) -> io::Result<Option<(ColdRecords, i64)>> {
        let from = *self.read.start.get_or_insert_with(|| segment.floor(self.offset));
        let mut window = match self.window.take() {
            Some(window) => window,
            None => {
                let to = (from.position + self.wanted).min(self.read.bytes);
                if from.position + HEADER_BYTES as u64 > to {
                    return Err(segment.too_short(from.position));
                }
                Window::new(buffers, from.position, to)
            }
        };
        match window.read_on(segment, piece_bytes) {
            Ok(true) => {}
            Ok(false) => {
                self.window = Some(window);
                return Ok(None);
            }
            // Something further on, maybe: then it is an error for the read that begins there.
            Err(_) if !self.is_narrow && !self.is_ahead() => {
                (self.wanted, self.is_narrow) = (HEADER_BYTES as u64, true);
                return Ok(None);
            }
            Err(e) => return Err(e),
        }
        let (buffer, part) = window.into_parts();
        let (held, asked) = (from.offset..self.read.end, self.offset..self.limit);
        let cut = Cut::of(&buffer[part.clone()], held, asked, self.max_bytes, &self.read.epochs)
            .map_err(|(at, why)| segment.no_batch(from.position + at as u64, &why))?;
        match cut {
            Cut::Batches { start, end, end_offset } => {
                let found = part.start + start..part.start + end;
                self.end = Some(Place { offset: end_offset, position: from.position + end as u64 });
                Ok(Some((fitted(buffers, buffer, found), end_offset)))
            }
            Cut::Needs { .. } if self.is_ahead() => {
                Err(io::Error::other("the batch is larger than the memory reserved for read-ahead"))
            }
            Cut::Needs { start, offset, bytes } => {
                // What lies before it is not read again.
                let from = Place { offset, position: from.position + start as u64 };
                if from.position + bytes as u64 > self.read.bytes {
                    return Err(segment.too_short(from.position));
                }
                (self.read.start, self.wanted) = (Some(from), self.wanted.max(bytes as u64));
                Ok(None)
            }
        }
    }
}

/// Records in a buffer that is not much larger than they are: they keep it for as long as a client takes to read them.
fn fitted(buffers: &Buffers, buffer: Buffer, found: Range<usize>) -> ColdRecords {
    if 2 * size_for(found.len()) > buffer.memory() {
        return ColdRecords::Read(Arc::new(buffer), found);
    }
    let mut small = buffers.get(found.len());
    small[..found.len()].copy_from_slice(&buffer[found.clone()]);
    ColdRecords::Read(Arc::new(small), 0..found.len())
}

fn read_exact(segment: &Segment, at: u64, buffer: &mut [u8]) -> io::Result<()> {
    if segment.file.read_at(at, buffer)? < buffer.len() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(())
}

/// The blocks that hold a part of a file, read around the page cache.
pub(super) struct Window {
    /// Position of the first.
    start: u64,
    blocks: Buffer,
    /// Bytes of them that are read.
    filled: usize,
    /// Where in them the part is.
    part: Range<usize>,
}

impl Window {
    /// Of the part `from..to`, of which nothing is read yet.
    pub fn new(buffers: &Buffers, from: u64, to: u64) -> Window {
        let start = block_floor(from);
        let blocks = buffers.get((block_ceil(to) - start) as usize);
        Window { start, blocks, filled: 0, part: (from - start) as usize..(to - start) as usize }
    }

    /// Reads at most `piece_bytes` more, which are whole blocks. Returns whether all of the part is there.
    pub fn read_on(&mut self, segment: &Segment, piece_bytes: usize) -> io::Result<bool> {
        let at = self.start + self.filled as u64;
        let to = self.blocks.len().min(self.filled.saturating_add(piece_bytes));
        let piece = &mut self.blocks[self.filled..to];
        let read = segment.file.read_at(at, piece).map_err(|e| segment.unreadable(at, &e))?;
        self.filled += read;
        let is_there = self.filled >= self.part.end;
        if self.filled < to && !is_there {
            return Err(segment.too_short(self.start + self.part.start as u64));
        }
        Ok(is_there)
    }

    /// The blocks, and where in them the part is.
    pub fn into_parts(self) -> (Buffer, Range<usize>) {
        (self.blocks, self.part)
    }
}

/// What part of some bytes, which start with a batch, a read is for.
#[derive(Debug, PartialEq, Eq)]
enum Cut {
    /// The bytes that are read, and the offset after them.
    Batches { start: usize, end: usize, end_offset: i64 },
    /// More has to be seen: so many bytes from `start` on, where the first batch begins, or one before it. Its first record has
    /// this offset.
    Needs { start: usize, offset: i64, bytes: usize },
}

impl Cut {
    /// Whole batches from the one that holds the first offset `asked` for, below the last, at least one. The bytes, and what of
    /// the segment follows them, have the offsets `held`. Where something is no batch, or not the one that belongs there, that
    /// is told with its place.
    fn of(
        bytes: &[u8],
        held: Range<i64>,
        asked: Range<i64>,
        max_bytes: usize,
        epochs: &Epochs,
    ) -> Result<Cut, (usize, String)> {
        let header = |at: usize, offset: i64| -> Result<Option<BatchInfo>, (usize, String)> {
            let Some(header) = bytes.get(at..at + HEADER_BYTES) else { return Ok(None) };
            let info = peek(header).map_err(|e| (at, e.to_string()))?;
            in_place(info, offset..held.end).map(Some).map_err(|why| (at, why))
        };
        let (mut start, mut offset) = (0, held.start);
        let first = loop {
            let Some(info) = header(start, offset)? else {
                return Ok(Cut::Needs { start, offset, bytes: HEADER_BYTES });
            };
            if info.last_offset() >= asked.start {
                break info;
            }
            (start, offset) = (start + info.size, info.last_offset() + 1);
        };
        if first.last_offset() >= asked.end {
            return Ok(Cut::Batches { start, end: start, end_offset: asked.start });
        }
        let (mut end, mut end_offset) = (start + first.size, first.last_offset() + 1);
        if end > bytes.len() {
            return Ok(Cut::Needs { start, offset, bytes: first.size });
        }
        verify(&first, &bytes[start..end], epochs).map_err(|cause| (start, cause.to_owned()))?;
        // What is no batch is an error for the read that begins there.
        while let Ok(Some(next)) = header(end, end_offset) {
            let past = end + next.size;
            if next.last_offset() >= asked.end
                || past > bytes.len()
                || past - start > max_bytes
                || verify(&next, &bytes[end..past], epochs).is_err()
            {
                break;
            }
            (end, end_offset) = (past, next.last_offset() + 1);
        }
        Ok(Cut::Batches { start, end, end_offset })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::BatchBuilder;
    use crate::compression::Codec;

    /// Batches of two records each, from an offset on.
    fn batches(first: i64, count: i64) -> (Vec<u8>, usize) {
        let build = |n: i64| {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(n, None, Some(&[7; 100]), &[]);
            builder.push(n, None, Some(&[7; 100]), &[]);
            builder.build(first + 2 * n, 0)
        };
        let all: Vec<Vec<u8>> = (0..count).map(build).collect();
        (all.concat(), all[0].len())
    }

    fn cut(bytes: &[u8], offset: i64, limit: i64, max: usize) -> Cut {
        let first = peek(bytes).unwrap().base_offset;
        Cut::of(bytes, first..1000, offset..limit, max, &Epochs::new()).unwrap()
    }

    #[test]
    fn a_read_is_whole_batches_from_the_one_that_holds_the_offset() {
        let (all, size) = batches(10, 5);
        let found = |start: usize, end: usize, end_offset| Cut::Batches {
            start: start * size,
            end: end * size,
            end_offset,
        };
        assert_eq!(cut(&all, 10, 100, all.len()), found(0, 5, 20));
        assert_eq!(cut(&all, 13, 100, all.len()), found(1, 5, 20), "the offset lies inside a batch");
        assert_eq!(cut(&all, 12, 100, 2 * size + 5), found(1, 3, 16), "no part of a batch");
        assert_eq!(cut(&all, 12, 100, 1), found(1, 2, 14), "at least one");
        assert_eq!(cut(&all, 12, 17, all.len()), found(1, 3, 16), "nothing at or beyond the limit");
        assert_eq!(cut(&all, 16, 17, all.len()), found(3, 3, 16), "not even the first");
    }

    #[test]
    fn what_is_not_whole_is_asked_for() {
        let (all, size) = batches(0, 3);
        let needs = |start, offset, bytes| Cut::Needs { start, offset, bytes };
        assert_eq!(cut(&all[..size - 1], 0, 9, 1 << 20), needs(0, 0, size));
        assert_eq!(cut(&all[..size + 9], 2, 9, 1 << 20), needs(size, 2, HEADER_BYTES));
        assert_eq!(cut(&all[..2 * size - 1], 2, 9, 1 << 20), needs(size, 2, size));
        assert_eq!(
            cut(&all[..2 * size + 9], 0, 9, 1 << 20),
            Cut::Batches { start: 0, end: 2 * size, end_offset: 4 },
            "the beginning of another batch is left out"
        );
    }

    #[test]
    fn what_is_no_batch_is_named_by_its_place() {
        let (mut all, size) = batches(0, 3);
        all[size + 16] = 9;
        assert_eq!(Cut::of(&all, 0..6, 2..9, 1 << 20, &Epochs::new()).unwrap_err().0, size);
        let before = Cut::Batches { start: 0, end: size, end_offset: 2 };
        assert_eq!(cut(&all, 0, 9, 1 << 20), before, "what lies before it is read");
    }

    #[test]
    fn a_read_ends_before_a_batch_with_a_flipped_bit() {
        let (mut all, size) = batches(0, 3);
        all[2 * size - 5] ^= 8;
        assert_eq!(cut(&all, 0, 9, 1 << 20), Cut::Batches { start: 0, end: size, end_offset: 2 });
        assert_eq!(Cut::of(&all, 0..6, 2..9, 1 << 20, &Epochs::new()), Err((size, BAD_CHECKSUM.into())));
        assert_eq!(cut(&all, 4, 9, 1 << 20), Cut::Batches { start: 2 * size, end: 3 * size, end_offset: 6 });
    }
}

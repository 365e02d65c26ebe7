//! A read of whole batches. It copies a window of the file into a buffer or holds it in pipes, and verifies the batches.

use super::ahead::ReadAhead;
use super::pipes::{PipedWindow, Pipes};
use super::segment::{Segment, behind, in_place};
use super::{ColdRecords, FileRecords};
use crate::batch::{BatchInfo, HEADER_BYTES, crc_is_right, peek};
use crate::buffers::{Buffer, Buffers, size_for};
use crate::disk::{Disk, block_ceil, block_floor};
use crate::epochs::Epochs;
use crate::index::Place;
use crate::read_plan::{ColdRead, READ_BYTES_MIN};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const BAD_CHECKSUM: &str = "its checksum does not match";

/// Checks a whole batch against its checksum and the log's leader epochs.
fn verify(info: &BatchInfo, batch: &[u8], epochs: &Epochs) -> Result<(), &'static str> {
    if crc_is_right(batch) { epochs.verify(info) } else { Err(BAD_CHECKSUM) }
}

/// A read of whole batches, and its progress. [`Segments::read_on`](super::Segments::read_on) continues it.
pub struct Reading {
    read: ColdRead,
    /// The open file, so that the read can finish even if the segment is removed meanwhile.
    pub(super) opened: Option<Arc<Segment>>,
    wanted: Wanted,
    /// Selects the buffer pool.
    pub(super) shard: usize,
    /// A batch boundary at or before the first batch.
    place: Option<Place>,
    /// The size of the next window.
    window_bytes: u64,
    /// A window was unreadable, so only the first batch is read.
    is_narrow: bool,
    has_begun: bool,
    window: Option<Window>,
    may_pipe: bool,
    piped: Option<PipedWindow>,
    /// The part of the file that the read has returned.
    returned: Range<u64>,
}

/// The batches that a read is for.
struct Wanted {
    offsets: Range<i64>,
    max_bytes: usize,
    skips_empty: bool,
    /// Whether a first batch above `max_bytes` is returned.
    allows_oversized: bool,
}

impl Wanted {
    fn window_bytes(&self) -> u64 {
        self.max_bytes.max(READ_BYTES_MIN) as u64
    }
}

impl Reading {
    /// Whole batches from the one that holds `offset`, below `limit`, at least one, in at most `max_bytes` unless the first
    /// is larger.
    #[must_use]
    pub fn planned(read: ColdRead, offset: i64, limit: i64, max_bytes: usize) -> Reading {
        let wanted = Wanted { offsets: offset..limit, max_bytes, skips_empty: false, allows_oversized: true };
        Reading {
            place: read.start,
            window_bytes: wanted.window_bytes(),
            read,
            opened: None,
            wanted,
            shard: 0,
            is_narrow: false,
            has_begun: false,
            window: None,
            may_pipe: false,
            piped: None,
            returned: 0..0,
        }
    }

    /// Leaves out the leading batches without records, except for the last batch of the window. They do not count against
    /// the size limit.
    #[must_use]
    pub fn skipping_empty(mut self) -> Reading {
        self.wanted.skips_empty = true;
        self
    }

    /// Returns nothing if the first batch is above the size limit.
    #[must_use]
    pub fn within_limit(mut self) -> Reading {
        self.wanted.allows_oversized = false;
        self
    }

    /// Returns a large read in pipes, if there are enough.
    #[must_use]
    pub fn piped(self) -> Reading {
        Reading { may_pipe: !self.read.direct, ..self }
    }

    /// Uses the buffers of this shard.
    #[must_use]
    pub fn on_shard(self, shard: usize) -> Reading {
        Reading { shard, ..self }
    }

    /// Starts over with direct I/O.
    pub fn bypass_cache(&mut self) {
        (self.read.direct, self.opened, self.window) = (true, None, None);
        (self.may_pipe, self.piped) = (false, None);
        (self.place, self.window_bytes, self.is_narrow) =
            (self.read.start, self.wanted.window_bytes(), false);
    }

    /// The segment that is read.
    #[must_use]
    pub fn segment(&self) -> &ColdRead {
        &self.read
    }

    /// After the read: what to load for the reader's next one, if anything. Blocks, but reads nothing from the drive.
    #[must_use]
    pub fn read_ahead(&self) -> Option<ReadAhead> {
        let segment = self.opened.as_ref().filter(|_| !self.read.direct && !self.returned.is_empty())?;
        let next_end = self.returned.end.saturating_add(self.wanted.window_bytes()).min(self.read.bytes);
        ReadAhead::after(segment, &self.returned, next_end)
    }

    /// The size of the first batch, if it fills more than half of the window. The rest would then be read for nothing. Its header
    /// is read only if the segment's last read began with such a batch too.
    fn large_batch_at(&self, segment: &Segment, place: Place) -> Option<usize> {
        let is_large = |size: usize| size as u64 > self.wanted.window_bytes() / 2;
        if self.read.direct || !is_large(segment.batch_bytes.load(Ordering::Relaxed)) {
            return None;
        }
        let mut header = [0; HEADER_BYTES];
        let read = segment.file.read_at(place.position, &mut header).ok()?;
        let info = in_place(peek(&header[..read]).ok()?, place.offset..self.read.end).ok()?;
        let is_whole = place.position + info.size as u64 <= self.read.bytes;
        Some(info.size)
            .filter(|size| is_large(*size) && is_whole && info.last_offset() >= self.wanted.offsets.start)
    }

    fn nothing(&self, buffers: &Buffers) -> (FileRecords, i64) {
        (FileRecords::Copied(ColdRecords::new(buffers.get(0), 0..0)), self.wanted.offsets.start)
    }

    /// Continues to fill pipes, and then verifies their batches in a mapping. Unless that gives enough whole batches, the
    /// read continues with a copy, which also reports any error.
    fn pipe_on(
        &mut self,
        segment: &Segment,
        mut window: PipedWindow,
        from: Place,
        piece_bytes: usize,
    ) -> Option<(FileRecords, i64)> {
        self.may_pipe = false;
        if !window.fill(&*segment.file, piece_bytes).ok()? {
            (self.may_pipe, self.piped) = (true, Some(window));
            return None;
        }
        let mapping = segment.file.map(from.position, (window.range.end - from.position) as usize).ok()?;
        let bytes = (*mapping).as_ref();
        segment.mapped_bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        let cut = Cut::of(bytes, from.offset..self.read.end, &self.wanted, &self.read.epochs);
        let Ok(Cut::Batches { start, end, end_offset }) = cut else { return None };
        segment.batch_bytes.store(peek(&bytes[start..end]).ok()?.size, Ordering::Relaxed);
        let count = crate::batch::estimate_records([&bytes[start..end]].into_iter());
        drop(mapping);
        let records = window.into_records(start..end, count)?;
        self.returned = from.position + start as u64..from.position + end as u64;
        Some((FileRecords::Piped(Box::new(records)), end_offset))
    }

    /// See [`Segments::read_on`](super::Segments::read_on).
    pub(super) fn go_on(
        &mut self,
        segment: &Segment,
        (disk, pipes): (&dyn Disk, &Pipes),
        buffers: &Buffers,
        piece_bytes: usize,
    ) -> io::Result<Option<(FileRecords, i64)>> {
        let from = *self.place.get_or_insert_with(|| segment.floor(self.wanted.offsets.start));
        if !std::mem::replace(&mut self.has_begun, true)
            && let Some(size) = self.large_batch_at(segment, from)
        {
            if size > self.wanted.max_bytes && !self.wanted.allows_oversized {
                return Ok(Some(self.nothing(buffers)));
            }
            // A length above the window is checked before it enlarges the buffer.
            self.window_bytes = if size as u64 <= self.window_bytes { size } else { HEADER_BYTES } as u64;
        }
        let to = from.position.saturating_add(self.window_bytes).min(self.read.bytes);
        if from.position + HEADER_BYTES as u64 > to {
            return Err(segment.too_short(from.position));
        }
        if self.may_pipe
            && self.window.is_none()
            && let Some(window) =
                self.piped.take().or_else(|| pipes.window(disk, &self.read, from.position..to))
        {
            let found = self.pipe_on(segment, window, from, piece_bytes);
            if found.is_some() || self.piped.is_some() {
                return Ok(found);
            }
        }
        self.copy_on(segment, buffers, from, to, piece_bytes)
    }

    /// Continues to copy the window up to position `to`, and then verifies its batches.
    fn copy_on(
        &mut self,
        segment: &Segment,
        buffers: &Buffers,
        from: Place,
        to: u64,
        piece_bytes: usize,
    ) -> io::Result<Option<(FileRecords, i64)>> {
        let mut window = self.window.take().unwrap_or_else(|| Window::new(buffers, from.position, to));
        match window.read_on(segment, piece_bytes) {
            Ok(true) => {}
            Ok(false) => {
                self.window = Some(window);
                return Ok(None);
            }
            // The bad block may lie behind the first batch. It is then an error of the read that begins there.
            Err(_) if !self.is_narrow => {
                (self.window_bytes, self.is_narrow) = (HEADER_BYTES as u64, true);
                return Ok(None);
            }
            Err(e) => return Err(e),
        }
        let (buffer, part) = window.into_parts();
        let cut = Cut::of(&buffer[part.clone()], from.offset..self.read.end, &self.wanted, &self.read.epochs)
            .map_err(|(at, why)| segment.no_batch(from.position + at as u64, &why))?;
        let (Cut::Batches { start, .. } | Cut::Needs { start, .. }) = cut;
        if let Some(Ok(first)) = buffer[part.clone()].get(start..).map(peek) {
            segment.batch_bytes.store(first.size, Ordering::Relaxed);
        }
        match cut {
            Cut::Batches { start, end, end_offset } => {
                self.returned = from.position + start as u64..from.position + end as u64;
                let records = fitted(buffers, buffer, part.start + start..part.start + end);
                Ok(Some((FileRecords::Copied(records), end_offset)))
            }
            Cut::Needs { start, offset, bytes } => {
                let from = Place { offset, position: from.position + start as u64 };
                if from.position + bytes as u64 > self.read.bytes {
                    return Err(segment.too_short(from.position));
                }
                if bytes as u64 > self.wanted.window_bytes() {
                    if !self.wanted.allows_oversized {
                        return Ok(Some(self.nothing(buffers)));
                    }
                    let info = peek(&buffer[part.start + start..]).expect("its header gave the size");
                    drop(buffer);
                    let piece_bytes = self.wanted.window_bytes() as usize;
                    // The end of the segment confirms the length of its last batch.
                    if behind(from.position, &info)
                        != (Place { offset: self.read.end, position: self.read.bytes })
                    {
                        segment.check_length(&info, from.position..self.read.bytes, piece_bytes)?;
                    }
                }
                (self.place, self.window_bytes) = (Some(from), self.window_bytes.max(bytes as u64));
                Ok(None)
            }
        }
    }
}

/// Records in a buffer that is not much larger than they are: they keep it for as long as a client takes to read them.
fn fitted(buffers: &Buffers, buffer: Buffer, found: Range<usize>) -> ColdRecords {
    if 2 * size_for(found.len()) > buffer.memory() {
        return ColdRecords::new(buffer, found);
    }
    let mut small = buffers.get(found.len());
    small[..found.len()].copy_from_slice(&buffer[found.clone()]);
    ColdRecords::new(small, 0..found.len())
}

/// The blocks that hold a part of a file.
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
    /// Finds the wanted batches. The bytes and the rest of their segment have the offsets `held`. An error has the position
    /// of the invalid batch, and the cause.
    fn of(bytes: &[u8], held: Range<i64>, wanted: &Wanted, epochs: &Epochs) -> Result<Cut, (usize, String)> {
        let Wanted { offsets: ref asked, max_bytes, skips_empty, allows_oversized } = *wanted;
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
            let next = (start + info.size, info.last_offset() + 1);
            let is_skipped = skips_empty
                && info.size == HEADER_BYTES
                && crc_is_right(&bytes[start..next.0])
                && header(next.0, next.1)
                    .is_ok_and(|next| next.is_some_and(|it| it.last_offset() < asked.end));
            if info.last_offset() >= asked.start && !is_skipped {
                break info;
            }
            (start, offset) = next;
        };
        if first.last_offset() >= asked.end {
            epochs.verify(&first).map_err(|cause| (start, cause.to_owned()))?;
            return Ok(Cut::Batches { start, end: start, end_offset: asked.start });
        }
        let (mut end, mut end_offset) = (start + first.size, first.last_offset() + 1);
        if end > bytes.len() {
            return Ok(Cut::Needs { start, offset, bytes: first.size });
        }
        verify(&first, &bytes[start..end], epochs).map_err(|cause| (start, cause.to_owned()))?;
        if first.size > max_bytes && !allows_oversized {
            return Ok(Cut::Batches { start, end: start, end_offset: asked.start });
        }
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

    fn wanted(offsets: Range<i64>, max_bytes: usize) -> Wanted {
        Wanted { offsets, max_bytes, skips_empty: false, allows_oversized: true }
    }

    fn cut(bytes: &[u8], offset: i64, limit: i64, max: usize) -> Cut {
        let first = peek(bytes).unwrap().base_offset;
        Cut::of(bytes, first..1000, &wanted(offset..limit, max), &Epochs::new()).unwrap()
    }

    #[test]
    fn leading_empty_batches_are_skipped_except_for_the_last_of_a_read() {
        let empty = |offset| crate::batch::filler(offset..offset + 1, 0);
        let all = [&empty(0)[..], &empty(1)[..], &batches(2, 1).0].concat();
        let start = |limit| {
            let wanted = Wanted { skips_empty: true, ..wanted(0..limit, 1) };
            match Cut::of(&all, 0..4, &wanted, &Epochs::new()).unwrap() {
                Cut::Batches { start, .. } => start / HEADER_BYTES,
                needs => panic!("{needs:?}"),
            }
        };
        assert_eq!([1, 2, 4].map(start), [0, 1, 2]);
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
        assert_eq!(Cut::of(&all, 0..6, &wanted(2..9, 1 << 20), &Epochs::new()).unwrap_err().0, size);
        let before = Cut::Batches { start: 0, end: size, end_offset: 2 };
        assert_eq!(cut(&all, 0, 9, 1 << 20), before, "what lies before it is read");
    }

    #[test]
    fn a_read_ends_before_a_batch_with_a_flipped_bit() {
        let (mut all, size) = batches(0, 3);
        all[2 * size - 5] ^= 8;
        assert_eq!(cut(&all, 0, 9, 1 << 20), Cut::Batches { start: 0, end: size, end_offset: 2 });
        assert_eq!(
            Cut::of(&all, 0..6, &wanted(2..9, 1 << 20), &Epochs::new()),
            Err((size, BAD_CHECKSUM.into()))
        );
        assert_eq!(cut(&all, 4, 9, 1 << 20), Cut::Batches { start: 2 * size, end: 3 * size, end_offset: 6 });
    }
}

//! Reads a log for a search: with direct I/O, into buffers of the caller, and past damage.

use super::Segments;
use super::segment::{Segment, behind, in_place};
use crate::batch::{BatchInfo, HEADER_BYTES, peek};
use crate::chunk::AlignedBuffer;
use crate::disk::{BLOCK, Disk, block_ceil, block_floor, is_damage};
use crate::index::Place;
use crate::read_plan::{ColdRead, READ_BYTES_MIN};
use std::io;
use std::ops::Range;

/// What to read into a [`ScanWindow`].
#[derive(Clone, Debug)]
pub struct ScanRead {
    /// Not empty. The first and the last batch may reach beyond them.
    pub offsets: Range<i64>,
    /// Batches that the time index shows to be older may be skipped.
    pub since_ms: Option<i64>,
    /// Only a single batch exceeds this.
    pub bytes: usize,
    pub batch_bytes_max: usize,
}

/// What a read has found from its first offset on.
#[derive(Debug)]
pub enum Scanned {
    /// They are in the window. Their leader epochs are verified, but not their checksums.
    Batches,
    Older,
    /// One batch of this size.
    TooLarge(usize),
    Damaged(io::Error),
}

/// A reusable buffer with whole batches.
#[derive(Default)]
pub struct ScanWindow {
    buffer: Option<AlignedBuffer>,
    batches: Range<usize>,
    /// The part of the file that the buffer holds. It starts at a block boundary.
    held: Range<u64>,
    /// The segment, and the place after the batches.
    next: Option<(ColdRead, Place)>,
}

impl ScanWindow {
    fn bytes(&self) -> &[u8] {
        self.buffer.as_deref().unwrap_or_default()
    }

    pub fn batch_bytes(&self) -> usize {
        self.batches.len()
    }

    pub fn batches(&self) -> impl Iterator<Item = (BatchInfo, &[u8])> {
        let mut rest = &self.bytes()[self.batches.clone()];
        std::iter::from_fn(move || {
            let info = (!rest.is_empty()).then(|| peek(rest).expect("the header was checked"))?;
            Some((info, rest.split_off(..info.size).expect("the batch is whole")))
        })
    }

    /// Forgets the contents, and frees a buffer above `kept_bytes_max`.
    pub fn clear(&mut self, kept_bytes_max: usize) {
        let buffer = self.buffer.take().filter(|buffer| buffer.len() <= kept_bytes_max);
        *self = ScanWindow { buffer, ..ScanWindow::default() };
    }

    /// This part of the buffer. The bytes before it are kept.
    fn room(&mut self, part: Range<usize>) -> &mut [u8] {
        if self.bytes().len() < part.end {
            // Nearly equal reads must not each allocate.
            let mut larger = AlignedBuffer::zeroed(part.end.next_multiple_of(256 << 10));
            larger[..part.start].copy_from_slice(&self.bytes()[..part.start]);
            self.buffer = Some(larger);
        }
        &mut self.buffer.as_deref_mut().unwrap_or_default()[part]
    }

    /// Copies batches from memory, where they may be split between chunks.
    pub fn copy(&mut self, slices: &[&[u8]]) {
        (self.batches, self.next) = (0..slices.iter().map(|slice| slice.len()).sum(), None);
        let mut room = self.room(self.batches.clone());
        for slice in slices {
            room.split_off_mut(..slice.len()).expect("all slices fit").copy_from_slice(slice);
        }
    }

    /// Reads from a segment, but not what `previous` has read beyond its batches. Returns the result and the offset after
    /// it, which is above the first.
    pub fn read(
        &mut self,
        (segments, disk): (&Segments, &dyn Disk),
        plan: &ColdRead,
        read: &ScanRead,
        previous: &ScanWindow,
    ) -> io::Result<(Scanned, i64)> {
        self.clear(usize::MAX);
        let segment = match segments.get(disk, plan) {
            Err(error) if is_damage(&error) => return Ok((Scanned::Damaged(error), plan.end)),
            opened => opened?,
        };
        let first = read.offsets.start;
        if let Some(since_ms) = read.since_ms.filter(|_| plan.start.is_none()) {
            let newer = segment.with_complete_index(|index| index.time_floor(since_ms).offset);
            if newer > first {
                return Ok((Scanned::Older, newer));
            }
        }
        let mut from = plan.start.unwrap_or_else(|| segment.floor(first));
        if let Some((earlier, next)) = &previous.next
            && (&earlier.location, earlier.cuts) == (&plan.location, plan.cuts)
            // After a corrupt length only the index is right.
            && (*next == from || (from.offset + 1..=first).contains(&next.offset))
        {
            from = *next;
            self.held = block_floor(from.position)..block_floor(previous.held.end);
            let carried =
                &previous.bytes()[previous.index_of(self.held.start)..previous.index_of(self.held.end)];
            self.room(0..carried.len()).copy_from_slice(carried);
        }
        match self.read_from(&segment, plan, read, from) {
            Err(error) if is_damage(&error) => {
                let next = segment.with_complete_index(|index| {
                    index.entries().map(|(place, _)| place.offset).find(|offset| *offset > first)
                });
                Ok((Scanned::Damaged(error), next.unwrap_or(plan.end)))
            }
            result => result,
        }
    }

    fn index_of(&self, position: u64) -> usize {
        (position - self.held.start) as usize
    }

    fn read_from(
        &mut self,
        segment: &Segment,
        plan: &ColdRead,
        read: &ScanRead,
        mut at: Place,
    ) -> io::Result<(Scanned, i64)> {
        let first = loop {
            if at.position + HEADER_BYTES as u64 > self.held.end {
                self.held = block_floor(at.position)..block_floor(at.position);
                self.extend(segment, plan, at.position + HEADER_BYTES as u64, read.bytes)?;
            }
            let info = self.header(plan, at).map_err(|cause| segment.no_batch(at.position, &cause))?;
            if info.last_offset() >= read.offsets.start {
                break info;
            }
            at = behind(at.position, &info);
        };
        let mut end = behind(at.position, &first);
        let window_bytes = read.bytes.max(READ_BYTES_MIN);
        if first.size > window_bytes {
            segment.check_length(&first, at.position..plan.bytes, window_bytes)?;
        }
        if first.size > read.batch_bytes_max && end.position <= plan.bytes {
            return Ok((Scanned::TooLarge(first.size), end.offset));
        }
        if let Err(cause) = plan.epochs.verify(&first) {
            return Ok((Scanned::Damaged(segment.no_batch(at.position, &cause)), end.offset));
        }
        self.extend(segment, plan, end.position, read.bytes)?;
        // A bad header is an error of the read that starts there.
        while end.offset < read.offsets.end
            && let Ok(info) = self.header(plan, end)
            && end.position + info.size as u64 <= self.held.end
            && plan.epochs.verify(&info).is_ok()
        {
            end = behind(end.position, &info);
        }
        self.batches = self.index_of(at.position)..self.index_of(end.position);
        self.next = Some((plan.clone(), end));
        Ok((Scanned::Batches, end.offset))
    }

    fn header(&self, plan: &ColdRead, at: Place) -> Result<BatchInfo, String> {
        let info = peek(&self.bytes()[self.index_of(at.position)..self.index_of(self.held.end)]);
        in_place(info.map_err(|error| error.to_string())?, at.offset..plan.end)
    }

    /// Reads up to the position `needed`, and if it can until the buffer holds `wanted_bytes`.
    fn extend(
        &mut self,
        segment: &Segment,
        plan: &ColdRead,
        needed: u64,
        wanted_bytes: usize,
    ) -> io::Result<()> {
        if needed > plan.bytes {
            return Err(segment.too_short(plan.bytes));
        }
        let end = block_ceil(needed.max(self.held.start + wanted_bytes as u64)).min(plan.bytes);
        let mut step = end;
        while self.held.end < end {
            let from = block_floor(self.held.end);
            let to = end.min(from + step);
            match segment.file.read_at(from, self.room(self.index_of(from)..self.index_of(block_ceil(to)))) {
                Ok(bytes) => self.held.end = self.held.end.max(to.min(from + bytes as u64)),
                // The blocks before a bad sector are still readable.
                Err(_) if step > BLOCK as u64 => {
                    step = BLOCK as u64;
                    continue;
                }
                Err(error) if self.held.end < needed => return Err(segment.unreadable(from, &error)),
                Err(_) => {}
            }
            if self.held.end < to {
                break;
            }
        }
        if self.held.end < needed { Err(segment.too_short(self.held.end)) } else { Ok(()) }
    }
}

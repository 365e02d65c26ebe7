//! Reads a sealed segment a piece at a time, past the page cache, and verifies every batch.

use super::Failure;
use crate::batch::{BatchInfo, HEADER_BYTES, crc_is_right, peek};
use crate::checkpoint::SegmentState;
use crate::chunk::AlignedBuffer;
use crate::disk::{BLOCK, Disk, File, Open, block_ceil, block_floor, is_damage};
use crate::epochs::Epochs;
use crate::reader::length::{WRONG_LENGTH, is_length_right_in};
use std::fmt::Display;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The buffer grows for a larger batch only after its length is checked.
const UNCHECKED_BYTES_MAX: usize = 1 << 20;

/// A segment that a pass reads.
#[derive(Clone)]
pub(crate) struct Input {
    pub path: String,
    pub segment: SegmentState,
    pub epochs: Epochs,
}

impl Input {
    fn corrupt(&self, offset: i64, cause: impl Display) -> Failure {
        Failure::Corrupt { offset, cause: format!("{}: {cause}", self.path) }
    }

    fn unreadable(&self, offset: i64, error: &io::Error) -> Failure {
        if is_damage(error) {
            self.corrupt(offset, error)
        } else {
            Failure::Other(format!("{}: {error}", self.path))
        }
    }
}

pub(super) struct InputReader {
    input: Input,
    file: Arc<dyn File>,
    batch_bytes_max: usize,
    /// Holds the file's bytes from `buffer_start`, a block boundary, to `buffer_end`.
    buffer: AlignedBuffer,
    buffer_start: u64,
    buffer_end: u64,
    /// The position and the base offset of the next batch.
    position: u64,
    pub next_offset: i64,
    /// The end position of a batch that was put back.
    pause_at: Option<u64>,
    /// The position of the last batch whose length was checked.
    checked_at: Option<u64>,
}

impl InputReader {
    /// A length field above `batch_bytes_max` counts as corruption.
    pub fn open(disk: &dyn Disk, input: &Input, batch_bytes_max: usize) -> Result<InputReader, Failure> {
        let next_offset = input.segment.base;
        Ok(InputReader {
            file: disk
                .open(&input.path, Open::ReadDirect)
                .map_err(|error| input.unreadable(next_offset, &error))?,
            input: input.clone(),
            batch_bytes_max,
            buffer: AlignedBuffer::zeroed(BLOCK),
            buffer_start: 0,
            buffer_end: 0,
            position: 0,
            next_offset,
            pause_at: None,
            checked_at: None,
        })
    }

    pub fn is_at_end(&self) -> bool {
        self.position == self.input.segment.bytes
    }

    /// Makes the last batch the only one of the next step, so that the higher limits that it needs are held briefly.
    pub fn put_back(&mut self, info: &BatchInfo) {
        self.pause_at = Some(self.position);
        (self.position, self.next_offset) = (self.position - info.size as u64, info.base_offset);
    }

    /// The size of the batch that was put back.
    pub fn put_back_bytes(&self) -> Option<usize> {
        self.pause_at.map(|end| (end - self.position) as usize)
    }

    fn unused(&self) -> Range<usize> {
        (self.position - self.buffer_start) as usize..(self.buffer_end - self.buffer_start) as usize
    }

    /// Reads up to `piece_bytes` more, which are whole blocks, unless a whole batch is left. Returns the bytes read.
    pub fn fill(&mut self, piece_bytes: usize) -> Result<u64, Failure> {
        if peek(&self.buffer[self.unused()]).is_ok_and(|info| info.size <= self.unused().len()) {
            return Ok(0);
        }
        let wanted = (self.input.segment.bytes - self.buffer_end).min(piece_bytes as u64);
        if wanted == 0 {
            return Err(self.input.corrupt(self.next_offset, "the segment ends inside a batch"));
        }
        let start = block_floor(self.position);
        let unused = (start - self.buffer_start) as usize..(self.buffer_end - self.buffer_start) as usize;
        let piece = unused.len()..unused.len() + block_ceil(wanted) as usize;
        if piece.end > self.buffer.len() {
            let mut larger = AlignedBuffer::zeroed(block_ceil(piece.end as u64 / 4 * 5) as usize);
            larger[..piece.start].copy_from_slice(&self.buffer[unused]);
            self.buffer = larger;
        } else if unused.start > 0 {
            self.buffer.copy_within(unused, 0);
        }
        match self.file.read_at(self.buffer_end, &mut self.buffer[piece]) {
            Ok(read) if read as u64 >= wanted => {}
            Ok(_) => return Err(self.input.corrupt(self.next_offset, "unexpected end of file")),
            Err(error) => return Err(self.input.unreadable(self.next_offset, &error)),
        }
        (self.buffer_start, self.buffer_end) = (start, self.buffer_end + wanted);
        Ok(wanted)
    }

    /// The next batch, if all of it has been read.
    pub fn next_batch(&mut self) -> Result<Option<(BatchInfo, &[u8])>, Failure> {
        let (bytes, segment) = (&self.buffer[self.unused()], self.input.segment);
        if self.pause_at.take_if(|end| *end == self.position).is_some() || bytes.len() < HEADER_BYTES {
            return Ok(None);
        }
        let info = peek(bytes).map_err(|error| self.input.corrupt(self.next_offset, error))?;
        let (end, end_offset) = (self.position + info.size as u64, info.last_offset() + 1);
        let is_inside = (end < segment.bytes && end_offset < segment.end)
            || (end, end_offset) == (segment.bytes, segment.end);
        if !info.continues(self.next_offset) || !is_inside || info.size > self.batch_bytes_max {
            return Err(self.input.corrupt(self.next_offset, "a batch has a wrong offset or length"));
        }
        let Some(batch) = bytes.get(..info.size) else {
            if info.size > UNCHECKED_BYTES_MAX && self.checked_at != Some(self.position) {
                let is_right = is_length_right_in(&*self.file, &info, self.position..segment.bytes);
                if !is_right.map_err(|error| self.input.unreadable(self.next_offset, &error))? {
                    return Err(self.input.corrupt(self.next_offset, WRONG_LENGTH));
                }
                self.checked_at = Some(self.position);
            }
            return Ok(None);
        };
        if !crc_is_right(batch) {
            return Err(self.input.corrupt(self.next_offset, "batch checksum mismatch"));
        }
        if self.input.epochs.verify(&info).is_err() {
            return Err(self.input.corrupt(self.next_offset, "a batch has a wrong leader epoch"));
        }
        (self.position, self.next_offset) = (end, end_offset);
        Ok(Some((info, batch)))
    }
}

//! Replaces the damaged batches of a sealed segment with those of another replica, the *donor*, in a copy of its file.
//!
//! Every batch keeps its position and its size. So the index and the checkpoints hold for both files, and a rename swaps them.
//!
//! ```text
//! scan the segment --damage--> NeedsBatch --donate--> copy the file, once --> overwrite the batch --> scan the copy --> Patched
//! ```
//!
//! A donor's batch must have the right offset and leader epoch, and must be what this replica had stored:
//!
//! | The donor's batch | Why it is the same |
//! |---|---|
//! | has the damaged one's checksum, or all of its checksummed bytes | by that checksum |
//! | has a record for each offset, the segment is not compacted, and an intact batch or its end follows | compaction has changed neither copy |
//!
//! A right checksum with a wrong leader epoch needs a donor too. A bit of the epoch may have flipped, but the batch may also
//! be a truncated one that the drive has failed to overwrite. [`Patch::relabel`] is only for a batch that no other replica has.

use super::mutant::{self, Mutant};
use crate::batch::{BatchInfo, CRC_START, crc_is_right, peek, split, stored};
use crate::chunk::AlignedBuffer;
use crate::disk::{Disk, File, Open, block_ceil, block_floor, is_damage, parent, read_blocks};
use crate::index::Place;
use crate::job::remove_if_there;
use crate::read_plan::ColdRead;
use crate::reader::Segments;
use crate::reader::length::is_length_right_in;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The bytes that one step scans or copies, unless a batch is larger.
const STEP_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PatchStatus {
    /// Call [`Patch::step`].
    Running,
    /// Call [`Patch::donate`] with batches from this offset on, [`Patch::relabel`] or [`Patch::finish`].
    NeedsBatch(i64),
    /// The copy is durable, and can be swapped in.
    Patched,
    /// Nothing was replaced.
    Unchanged,
    Failed(String),
}

/// A step never changes the log, so it may run beside anything.
pub struct Patch {
    pub(crate) segment: ColdRead,
    pub(crate) copy_path: String,
    /// A record that compaction has removed here must not return: its tombstone may be gone.
    is_compacted: bool,
    /// The scan begins shortly before this offset.
    offset: i64,
    /// The next batch to check; `None` before the first step.
    next: Option<Place>,
    /// Batches that may belong at `next`.
    donated: Vec<u8>,
    /// The bytes that the copy has, once it exists.
    copied: Option<u64>,
    /// The copy may have zeros for unreadable blocks up to here, so the scan must come this far.
    zeros_end: u64,
    replaced_bytes: u64,
    /// A replacement ends here, and its size is not known to be right yet.
    unconfirmed_end: Option<u64>,
    /// The next scan may correct the leader epoch of the batch at `next`.
    may_relabel: bool,
    is_finishing: bool,
    status: PatchStatus,
}

impl Patch {
    pub(crate) fn new(segment: ColdRead, is_compacted: bool, offset: i64, copy_path: String) -> Patch {
        assert!(segment.sealed, "only a sealed segment is patched");
        Patch {
            // The page cache could hide damage on the drive.
            segment: ColdRead { direct: true, ..segment },
            copy_path,
            is_compacted,
            offset,
            next: None,
            donated: Vec::new(),
            copied: None,
            zeros_end: 0,
            replaced_bytes: 0,
            unconfirmed_end: None,
            may_relabel: false,
            is_finishing: false,
            status: PatchStatus::Running,
        }
    }

    #[must_use]
    pub fn status(&self) -> &PatchStatus {
        &self.status
    }

    /// The offsets that are readable in the copy.
    #[must_use]
    pub fn verified(&self) -> Range<i64> {
        self.offset..self.next.map_or(self.offset, |next| next.offset)
    }

    #[must_use]
    pub fn replaced_bytes(&self) -> u64 {
        self.replaced_bytes
    }

    /// If the first batch does not fit, the next step needs the same offset again.
    pub fn donate(&mut self, batches: Vec<u8>) {
        (self.donated, self.status) = (batches, PatchStatus::Running);
    }

    /// Keeps the needed batch if only its leader epoch is wrong. Otherwise the next step needs the same offset again.
    pub fn relabel(&mut self) {
        (self.may_relabel, self.status) = (true, PatchStatus::Running);
    }

    /// Makes the next step the last. What was replaced so far is kept.
    pub fn finish(&mut self) {
        (self.is_finishing, self.status) = (true, PatchStatus::Running);
    }

    /// Blocks.
    pub fn step(&mut self, segments: &Segments, disk: &dyn Disk) {
        assert_eq!(self.status, PatchStatus::Running);
        self.status = self.advance(segments, disk).unwrap_or_else(|error| {
            // The end of the repair removes it otherwise.
            let _ = disk.remove_file(&self.copy_path);
            PatchStatus::Failed(format!("{}: {error}", self.segment.location))
        });
    }

    fn advance(&mut self, segments: &Segments, disk: &dyn Disk) -> io::Result<PatchStatus> {
        let ColdRead { base, bytes, .. } = self.segment;
        let floor = || segments.floor(disk, &self.segment, self.offset);
        let at = *self.next.get_or_insert_with(|| floor().unwrap_or(Place { offset: base, position: 0 }));
        match self.copied {
            Some(copied) if copied < bytes => {
                self.copy_piece(disk, copied..bytes.min(copied + STEP_BYTES), at)
            }
            _ if at.position == bytes || self.is_finishing => self.end(disk, at),
            _ => self.scan(disk, at),
        }
    }

    /// Advances over the intact batches from `at` on, or replaces the first ones.
    fn scan(&mut self, disk: &dyn Disk, at: Place) -> io::Result<PatchStatus> {
        let may_relabel = std::mem::take(&mut self.may_relabel) || mutant::on(Mutant::RelabelsUnasked);
        let path = if self.copied.is_some() { &self.copy_path } else { self.segment.location.log_path() };
        let read =
            |len: u64| Blocks::read(disk, path, at.position..self.segment.bytes.min(at.position + len));
        let mut blocks = read(STEP_BYTES.max(self.donated.len() as u64))?;
        if let Ok(first) = peek(blocks.part())
            && first.size > blocks.part().len()
            && disk
                .open(path, Open::ReadDirect)
                .and_then(|file| is_length_right_in(&*file, &first, at.position..self.segment.bytes))
                .or_else(|error| if is_damage(&error) { Ok(false) } else { Err(error) })?
        {
            blocks = read(first.size as u64)?;
        }
        let mut next = at;
        while let Some(after) = self.after_intact(next, blocks.readable_from(next.position)) {
            self.unconfirmed_end.take_if(|end| *end == next.position);
            next = after;
        }
        if next != at {
            if peek(&self.donated).is_ok_and(|info| info.base_offset < next.offset) {
                self.donated.clear();
            }
            self.next = Some(next);
            return Ok(PatchStatus::Running);
        }
        if self.donated.is_empty() && may_relabel {
            self.donated = self.with_right_epoch(blocks.part()).unwrap_or_default();
        }
        let (len, is_confirmed) = self.fitting(at, blocks.part());
        if len == 0 {
            self.donated.clear();
            return Ok(PatchStatus::NeedsBatch(at.offset));
        }
        if self.copied.is_none() {
            return self.create_copy(disk);
        }
        blocks.overwrite(&*self.open_copy(disk)?, &std::mem::take(&mut self.donated)[..len])?;
        let end = at.position + len as u64;
        self.unconfirmed_end = (!is_confirmed && end < self.segment.bytes).then_some(end);
        self.replaced_bytes += len as u64;
        Ok(PatchStatus::Running)
    }

    /// The place after the first batch of `bytes`, if that is intact and belongs at `at`.
    fn after_intact(&self, at: Place, bytes: &[u8]) -> Option<Place> {
        let (info, batch) = split(bytes).next().filter(|(info, _)| info.continues(at.offset))?;
        let after = Place { offset: info.last_offset() + 1, position: at.position + info.size as u64 };
        let ColdRead { bytes, end, ref epochs, .. } = self.segment;
        let is_inside =
            (after.position < bytes && after.offset < end) || (after.position, after.offset) == (bytes, end);
        (is_inside && crc_is_right(batch) && epochs.verify(&info).is_ok()).then_some(after)
    }

    /// The first batch of `local` with the log's leader epoch, if its checksum is right.
    fn with_right_epoch(&self, local: &[u8]) -> Option<Vec<u8>> {
        let batch = stored(local).ok()?;
        let header = batch.header(batch.info.base_offset, self.segment.epochs.of_batch(&batch.info)?);
        Some([&header[..], batch.body()].concat())
    }

    /// The size of the donated batches that replace damaged ones in `local`, and whether it is known to be right.
    fn fitting(&self, mut at: Place, local: &[u8]) -> (usize, bool) {
        let (mut len, mut is_confirmed) = (0, self.unconfirmed_end.is_none());
        for (info, batch) in split(&self.donated) {
            let Some(after) = self.after_intact(at, batch) else { break };
            // Empty batches resemble each other, so a match counts only at a known position.
            let is_same = is_confirmed && is_same_batch(&info, batch, &local[len..len + info.size]);
            let is_full = !self.is_compacted
                && i64::from(info.record_count) == after.offset - at.offset
                && self.segment.epochs.of_batch(&info).is_some();
            let is_needed = len == 0 || self.after_intact(at, &local[len..]).is_none();
            if !(is_needed && (is_same || is_full || mutant::on(Mutant::AnyBatchFits))) {
                break;
            }
            (at, len, is_confirmed) = (after, len + info.size, is_same);
        }
        (len, is_confirmed)
    }

    fn create_copy(&mut self, disk: &dyn Disk) -> io::Result<PatchStatus> {
        remove_if_there(disk, &self.copy_path)?;
        // The copy must not take the last of the space from producers.
        let needed = 2 * self.segment.bytes;
        if disk.free_bytes()? < needed {
            return Err(io::Error::other(format!("a patch needs {needed} bytes of free disk space")));
        }
        disk.make_dirs(parent(&self.copy_path))?;
        disk.open(&self.copy_path, Open::Direct)?.allocate(0, block_ceil(self.segment.bytes))?;
        self.copied = Some(0);
        Ok(PatchStatus::Running)
    }

    /// An open would create the copy again if it was removed since the last step.
    fn open_copy(&self, disk: &dyn Disk) -> io::Result<Arc<dyn File>> {
        let file = disk.open(&self.copy_path, Open::Direct)?;
        if Some(file.size()?) < self.copied {
            Err(io::Error::other("the copy was removed"))
        } else {
            Ok(file)
        }
    }

    fn copy_piece(&mut self, disk: &dyn Disk, positions: Range<u64>, at: Place) -> io::Result<PatchStatus> {
        let blocks = Blocks::read(disk, self.segment.location.log_path(), positions.clone())?;
        write_verified(&*self.open_copy(disk)?, blocks.start, &blocks.buffer)?;
        self.copied = Some(positions.end);
        let zeros = blocks.start + blocks.readable as u64;
        if zeros < positions.end {
            self.zeros_end = positions.end;
            if zeros < at.position {
                self.next = Some(Place { offset: self.segment.base, position: 0 });
            }
        }
        Ok(PatchStatus::Running)
    }

    fn end(&self, disk: &dyn Disk, at: Place) -> io::Result<PatchStatus> {
        if self.copied.is_none() {
            return Ok(PatchStatus::Unchanged);
        }
        // A block that was unreadable once may be readable again, so the original stays then.
        if self.unconfirmed_end.is_some() || at.position < self.zeros_end {
            return Err(io::Error::other("the batches of the other replicas do not fill the damaged range"));
        }
        if !mutant::on(Mutant::PatchNotSynced) {
            self.open_copy(disk)?.sync()?;
        }
        Ok(PatchStatus::Patched)
    }
}

fn is_same_batch(info: &BatchInfo, batch: &[u8], damaged: &[u8]) -> bool {
    damaged[..CRC_START].ends_with(&info.crc.to_be_bytes()) || damaged[CRC_START..] == batch[CRC_START..]
}

/// The drive has lost data before, so every write is read back.
fn write_verified(file: &dyn File, position: u64, blocks: &[u8]) -> io::Result<()> {
    file.write_at(position, blocks)?;
    let mut stored = AlignedBuffer::zeroed(blocks.len());
    file.read_at(position, &mut stored)?;
    if *stored == *blocks { Ok(()) } else { Err(io::Error::other("the drive did not store the copy")) }
}

/// The blocks around a part of a file. Those that are missing or unreadable are zeros.
struct Blocks {
    start: u64,
    buffer: AlignedBuffer,
    part: Range<usize>,
    /// The bytes before the first such block. Zeros in its place could pass a checksum.
    readable: usize,
}

impl Blocks {
    fn read(disk: &dyn Disk, path: &str, positions: Range<u64>) -> io::Result<Blocks> {
        let start = block_floor(positions.start);
        let mut buffer = AlignedBuffer::zeroed((block_ceil(positions.end) - start) as usize);
        let read =
            disk.open(path, Open::ReadDirect).and_then(|file| match file.read_at(start, &mut buffer) {
                Err(error) if is_damage(&error) => {
                    let unreadable = read_blocks(&*file, start, &mut buffer, usize::MAX)?;
                    Ok(unreadable.first().map_or(buffer.len(), |position| (position - start) as usize))
                }
                result => result,
            });
        let readable = read.or_else(|error| if is_damage(&error) { Ok(0) } else { Err(error) })?;
        let part = (positions.start - start) as usize..(positions.end - start) as usize;
        Ok(Blocks { start, buffer, readable: readable.min(part.end), part })
    }

    fn part(&self) -> &[u8] {
        &self.buffer[self.part.clone()]
    }

    fn readable_from(&self, position: u64) -> &[u8] {
        self.buffer.get((position - self.start) as usize..self.readable).unwrap_or_default()
    }

    /// Replaces the beginning of the part.
    fn overwrite(mut self, file: &dyn File, bytes: &[u8]) -> io::Result<()> {
        let end = self.part.start + bytes.len();
        self.buffer[self.part.start..end].copy_from_slice(bytes);
        write_verified(file, self.start, &self.buffer[..block_ceil(end as u64) as usize])
    }
}

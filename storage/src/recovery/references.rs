//! Appends that were written to their segments directly: which of those that a log refers to must be whole, and
//! whether they are. Looked at before anything is replayed.
//!
//! A direct append is written beyond the segment's recorded end before the commit that refers to it is, so:
//!
//! | the bytes are | and the frame is | then |
//! |---|---|---|
//! | whole | – | it is replayed |
//! | not whole | cut away, restarted or deleted by a later frame | it is replayed as zeros, which go with what is cut |
//! | not there with their segment | below the log start | as zeros: retention has removed the segment |
//! | not whole otherwise | at or below the durable LSN | **damage**: acknowledged data are gone |
//! | not whole otherwise | above it | **torn tail**: the log ends before the frame |
//!
//! That table is for reference frames. A [direct](Frame::Direct) batch at or below the durable LSN is trusted like any other
//! part of a segment. One above it may have been written beside its commit, so it is read, and ends the log if it differs. A
//! batch that a later frame removes is not read: that frame was written only after the batch was durable. The batches of one
//! frame are accepted or dropped together.

use super::Error;
use crate::PartitionKey;
use crate::batch::{BatchInfo, HEADER_BYTES, crc_is_right, peek};
use crate::chunk::AlignedBuffer;
use crate::disk::{Disk, Open, block_ceil, block_floor, is_damage};
use crate::layout;
use crate::wal::mutant::{self, Mutant};
use crate::wal::{Frame, Lsn};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// A frame that counts here: a reference, or what makes earlier ones void.
struct Mark {
    lsn: Lsn,
    key: PartitionKey,
    what: What,
}

enum What {
    Reference {
        segment: i64,
        position: u64,
        crc: u32,
        info: BatchInfo,
    },
    Direct {
        segment: i64,
        position: u64,
        /// The last batch.
        info: BatchInfo,
        headers: Vec<u8>,
        last_block: Vec<u8>,
    },
    /// Records from here on are gone.
    Cut(i64),
    /// The log starts here: what lies below may be gone.
    Start(i64),
}

/// The references of a log, gathered frame by frame and then judged.
pub(crate) struct References {
    /// The highest durable LSN that the disk states.
    pub durable: Lsn,
    marks: Vec<Mark>,
    /// References whose bytes are whole.
    whole: BTreeSet<Lsn>,
}

impl References {
    pub fn new(durable: Lsn) -> References {
        References { durable, marks: Vec::new(), whole: BTreeSet::new() }
    }

    /// Takes note of a frame that no checkpoint holds.
    pub fn note(&mut self, lsn: Lsn, key: PartitionKey, frame: &Frame<'_>) {
        let info = |header| peek(header).expect("a commit with a right checksum holds whole headers");
        let what = match *frame {
            Frame::Direct { segment, position, headers, last_block } if lsn > self.durable => What::Direct {
                segment,
                position,
                info: info(&headers[headers.len() - HEADER_BYTES..]),
                headers: headers.to_vec(),
                last_block: last_block.to_vec(),
            },
            Frame::Reference { segment, position, crc, header } => {
                What::Reference { segment, position, crc, info: info(header) }
            }
            Frame::Truncate { end, .. } => What::Cut(end),
            Frame::Restart { .. } | Frame::Seed { .. } | Frame::Delete => What::Cut(i64::MIN),
            Frame::LogStart { start } => What::Start(start),
            _ => return,
        };
        self.marks.push(Mark { lsn, key, what });
    }

    /// Reads what must be whole. Returns the last LSN to replay, `end` or less.
    ///
    /// # Errors
    /// [`Error::Damaged`] where acknowledged bytes are not whole, and what the disk says.
    pub fn judge(&mut self, disk: &dyn Disk, mut end: Lsn) -> Result<Lsn, Error> {
        loop {
            match self.first_bad(disk, end)? {
                None => return Ok(end),
                Some((lsn, damage)) if lsn <= self.durable => return Err(damage),
                // What was cut by a frame behind the new end is not cut after all: look again.
                Some((lsn, _)) => end = lsn - 1,
            }
        }
    }

    /// Syncs the segments of the direct batches that were checked. A killed process can leave them readable but volatile, and a
    /// power loss must not shorten the log after its replay has begun.
    pub(super) fn sync_segments(&self, disk: &dyn Disk) -> io::Result<()> {
        let path = |mark: &Mark| match mark.what {
            What::Direct { segment, .. } => Some(layout::segment_file(&mark.key, segment)),
            _ => None,
        };
        for path in self.marks.iter().filter_map(path).collect::<BTreeSet<_>>() {
            match disk.open(&path, Open::ReadDirect) {
                Err(error) if is_damage(&error) => {}
                file => file?.sync()?,
            }
        }
        Ok(())
    }

    /// The batch that a frame appends. For a reference it is read from the segment, or is zeros if it is removed later.
    pub(super) fn batch<'a>(
        &self,
        disk: &dyn Disk,
        lsn: Lsn,
        key: &PartitionKey,
        frame: &Frame<'a>,
    ) -> io::Result<Cow<'a, [u8]>> {
        let (segment, position, header) = match *frame {
            Frame::Append { batch: (whole, []), .. } => return Ok(Cow::Borrowed(whole)),
            Frame::Reference { segment, position, header, .. } => (segment, position, header),
            _ => unreachable!("only decoded appends and references hold a batch"),
        };
        let size = peek(header).expect("a commit with a right checksum holds whole headers").size;
        if self.whole.contains(&lsn) {
            return read(disk, &layout::segment_file(key, segment), position, size).map(Cow::Owned);
        }
        let mut batch = vec![0; size];
        batch[..header.len()].copy_from_slice(header);
        Ok(Cow::Owned(batch))
    }

    /// The first reference up to `end` that must be whole and is not.
    fn first_bad(&mut self, disk: &dyn Disk, end: Lsn) -> Result<Option<(Lsn, Error)>, Error> {
        let (mut cut, mut starts) = (BTreeMap::new(), BTreeMap::new());
        let mut first = None;
        self.whole.clear();
        for Mark { lsn, key, what } in self.marks.iter().rev().filter(|mark| mark.lsn <= end) {
            match what {
                What::Cut(at) => {
                    let known = cut.entry(*key).or_insert(*at);
                    *known = (*known).min(*at);
                }
                What::Start(at) => {
                    let known = starts.entry(*key).or_insert(*at);
                    *known = (*known).max(*at);
                }
                What::Reference { info, .. } | What::Direct { info, .. }
                    if cut.get(key).is_some_and(|at| info.last_offset() >= *at) => {}
                What::Direct { segment, position, info, headers, last_block } => {
                    let path = layout::segment_file(key, *segment);
                    // An interrupted recovery may have recreated a part of a segment that retention had removed.
                    let is_below = starts.get(key).is_some_and(|start| info.last_offset() < *start);
                    if !is_below && !is_intact(disk, &path, *position, headers, last_block)? {
                        first = Some((*lsn, damaged(path, *position, info)));
                    }
                }
                What::Reference { segment, position, crc, info } => {
                    let path = layout::segment_file(key, *segment);
                    let is_below = starts.get(key).is_some_and(|start| info.last_offset() < *start);
                    match read(disk, &path, *position, info.size) {
                        Ok(bytes) if crc32fast::hash(&bytes) == *crc => {
                            self.whole.insert(*lsn);
                        }
                        Err(e) if e.kind() == io::ErrorKind::NotFound && is_below => {}
                        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(Error::Io(e)),
                        _ => first = Some((*lsn, damaged(path, *position, info))),
                    }
                }
            }
        }
        Ok(first)
    }
}

/// Whether a segment holds all batches of a direct frame. A missing or unreadable file is no evidence of a torn write:
/// fetches report it.
fn is_intact(
    disk: &dyn Disk,
    path: &str,
    position: u64,
    headers: &[u8],
    last_block: &[u8],
) -> io::Result<bool> {
    if mutant::on(Mutant::DirectBatchesUnchecked) {
        return Ok(true);
    }
    let size = |header| peek(header).expect("a commit with a right checksum holds whole headers").size;
    let run_bytes: usize = headers.chunks(HEADER_BYTES).map(size).sum();
    let mut run = match read(disk, path, position, run_bytes - last_block.len()) {
        Err(e) if is_damage(&e) => return Ok(true),
        read => read?,
    };
    run.extend_from_slice(last_block);
    let checked = if mutant::on(Mutant::OnlyFirstBatchChecked) { 1 } else { usize::MAX };
    let mut rest = &run[..];
    let is_next = |header| {
        rest.split_off(..size(header)).is_some_and(|batch| batch.starts_with(header) && crc_is_right(batch))
    };
    Ok(run.len() == run_bytes && headers.chunks(HEADER_BYTES).take(checked).all(is_next))
}

fn damaged(path: String, position: u64, info: &BatchInfo) -> Error {
    let what = format!(
        "the acknowledged batch with offsets {} to {} is corrupt, and the WAL has no copy of it",
        info.base_offset,
        info.last_offset()
    );
    Error::damaged(path, Some(position), what)
}

/// Reads bytes of a segment; fewer where the file ends before.
fn read(disk: &dyn Disk, path: &str, position: u64, len: usize) -> io::Result<Vec<u8>> {
    let start = block_floor(position);
    let mut buffer = AlignedBuffer::zeroed((block_ceil(position + len as u64) - start) as usize);
    let read = disk.open(path, Open::ReadDirect)?.read_at(start, &mut buffer)?;
    let skip = (position - start) as usize;
    Ok(buffer[skip.min(read)..(skip + len).min(read)].to_vec())
}

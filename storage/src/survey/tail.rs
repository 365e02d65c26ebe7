//! Verifies a partition's batches that no checkpoint covers, as a replay would leave them.
//!
//! A replay writes the bytes that the WAL holds, and trusts the segment for the rest:
//!
//! ```text
//! batches  | logged            | direct                | logged    |
//! blocks   |       |       |       |       |       |       |       |
//! source   | WAL           | segment               | WAL           |
//! ```
//!
//! So the segment may lack logged batches even before a durable direct batch: a write with FUA flushes no earlier write.

use crate::PartitionKey;
use crate::batch::{HEADER_BYTES, crc_is_right, peek};
use crate::chunk::AlignedBuffer;
use crate::disk::{Disk, Open, block_ceil, block_floor, is_damage};
use crate::layout;
use crate::log_state::LogState;
use crate::wal::Frame;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

/// A segment's base offset, and a position in it.
type Place = (i64, u64);

/// A partition's batches that no checkpoint covers, from its log start on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tail {
    /// Their number.
    pub batches: u64,
    /// Their size.
    pub bytes: u64,
    /// The base offsets of their segments.
    pub segments: BTreeSet<i64>,
    /// Those that a replay does not restore, in offset order.
    pub corrupt: Vec<CorruptBatches>,
}

/// Adjacent batches of one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CorruptBatches {
    /// The segment's base offset.
    pub segment: i64,
    /// The position of the first batch.
    pub position: u64,
    /// The offsets of all.
    pub offsets: Range<i64>,
    /// What is wrong with the first.
    pub what: String,
}

/// What the replayed frames of one partition append.
#[derive(Default)]
pub(super) struct Appends<'a> {
    /// The batch headers of each frame.
    runs: BTreeMap<Place, &'a [u8]>,
    /// The bytes that a replay writes. They do not overlap.
    logged: BTreeMap<Place, &'a [u8]>,
}

impl<'a> Appends<'a> {
    /// Records a frame that has just been applied to `log`.
    pub fn record(&mut self, frame: &Frame<'a>, log: &LogState, is_durable: bool) {
        match *frame {
            Frame::Append { segment, position, batch: (batch, _) } => {
                self.runs.insert((segment, position), &batch[..HEADER_BYTES]);
                self.logged.insert((segment, position), batch);
            }
            Frame::Reference { segment, position, header, .. } => {
                self.runs.insert((segment, position), header);
            }
            Frame::Direct { segment, position, headers, last_block } => {
                self.runs.insert((segment, position), headers);
                // A replay restores the first block only if the write may be torn.
                if is_durable {
                    self.truncate_logged((segment, block_floor(position)));
                }
                self.logged.insert((segment, block_floor(log.position)), last_block);
            }
            Frame::BlockImage { segment, position, bytes } if segment == log.segment => {
                self.truncate_logged((segment, position));
                self.logged.insert((segment, position), bytes);
            }
            Frame::Truncate { segment, position, end, .. } => {
                self.truncate_logged((segment, position));
                drop(self.runs.split_off(&(segment, position)));
                if let Some(headers) = self.runs.values_mut().next_back() {
                    let kept =
                        headers.chunks(HEADER_BYTES).flat_map(peek).filter(|it| it.base_offset < end).count();
                    *headers = &headers[..kept * HEADER_BYTES];
                }
            }
            Frame::Restart { .. } | Frame::Seed { .. } | Frame::Delete => *self = Appends::default(),
            _ => {}
        }
    }

    fn truncate_logged(&mut self, (segment, end): Place) {
        drop(self.logged.split_off(&(segment, end)));
        if let Some((&(_, start), bytes)) = self.logged.range_mut((segment, 0)..).next_back() {
            *bytes = &bytes[..bytes.len().min((end - start) as usize)];
        }
    }

    /// Checks each batch against its checksum, and against its header in the WAL.
    pub fn verify(&self, disk: &dyn Disk, key: &PartitionKey, log_start: i64) -> io::Result<Tail> {
        let mut tail = Tail::default();
        for (&(segment, start), headers) in &self.runs {
            let infos = || headers.chunks(HEADER_BYTES).flat_map(peek);
            // Retention may have removed the segment.
            if infos().all(|info| info.last_offset() < log_start) {
                continue;
            }
            let size: u64 = infos().map(|info| info.size as u64).sum();
            let run = match self.read(disk, key, segment, start..start + size) {
                Err(error) if !is_damage(&error) => return Err(error),
                run => run,
            };
            tail.segments.insert(segment);
            tail.bytes += size;
            let mut end = 0;
            for (info, header) in infos().zip(headers.chunks(HEADER_BYTES)) {
                let at = end;
                end += info.size;
                tail.batches += 1;
                let what = match run.as_ref().map(|run| &run[at..end]) {
                    Ok(batch) if !batch.starts_with(header) => {
                        "the batch header differs from the WAL's".to_owned()
                    }
                    Ok(batch) if !crc_is_right(batch) => {
                        "checksum (CRC-32C) mismatch in the batch".to_owned()
                    }
                    Ok(_) => continue,
                    Err(error) => format!("cannot read the batch: {error}"),
                };
                let (position, offsets) = (start + at as u64, info.base_offset..info.last_offset() + 1);
                match tail.corrupt.last_mut() {
                    Some(last) if (last.segment, last.offsets.end) == (segment, offsets.start) => {
                        last.offsets.end = offsets.end
                    }
                    _ => tail.corrupt.push(CorruptBatches { segment, position, offsets, what }),
                }
            }
        }
        Ok(tail)
    }

    /// The bytes that a segment has after the replay.
    fn read(
        &self,
        disk: &dyn Disk,
        key: &PartitionKey,
        segment: i64,
        range: Range<u64>,
    ) -> io::Result<Vec<u8>> {
        let (mut bytes, mut at) = (Vec::new(), range.start);
        while at < range.end {
            let before = self.logged.range((segment, 0)..=(segment, at)).next_back();
            let logged = before.and_then(|(place, logged)| logged.get((at - place.1) as usize..));
            if let Some(logged) = logged.filter(|it| !it.is_empty()) {
                bytes.extend_from_slice(logged);
            } else {
                let next = self.logged.range((segment, at + 1)..(segment, range.end)).next();
                let (first, end) = (block_floor(at), next.map_or(range.end, |(place, _)| place.1));
                let mut blocks = AlignedBuffer::zeroed((block_ceil(end) - first) as usize);
                let file = disk.open(&layout::segment_file(key, segment), Open::ReadDirect)?;
                let read = file.read_at(first, &mut blocks)?;
                let stored = blocks[..read].get((at - first) as usize..(end - first) as usize);
                bytes.extend_from_slice(stored.ok_or(io::ErrorKind::UnexpectedEof)?);
            }
            at = range.start + bytes.len() as u64;
        }
        bytes.truncate((range.end - range.start) as usize);
        Ok(bytes)
    }
}

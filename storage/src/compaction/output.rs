//! Writes a rewritten segment and its index.

use super::Failure;
use super::mutant::{self, Mutant};
use crate::PartitionKey;
use crate::batch::{BatchInfo, filler, peek};
use crate::chunk::AlignedBuffer;
use crate::disk::{Disk, File, Open, block_ceil, is_full, sync_failed};
use crate::index::{SCAN_INTERVAL_BYTES, SegmentIndex};
use crate::layout::{self, SegmentId};
use crate::partition::encoded;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The most bytes of one write.
const WRITE_BYTES_MAX: usize = 256 << 10;

pub(super) struct OutputWriter {
    key: PartitionKey,
    id: SegmentId,
    file: Arc<dyn File>,
    index: SegmentIndex,
    buffer: AlignedBuffer,
    buffered: usize,
    written: u64,
    /// The offsets and the leader epoch of the removed batches that no filler stands for yet.
    gap: Option<(Range<i64>, i32)>,
}

fn write_failure(error: io::Error) -> Failure {
    if is_full(&error) { Failure::NoSpace } else { Failure::Fatal(error.to_string()) }
}

fn create(disk: &dyn Disk, path: &str, how: Open) -> Result<Arc<dyn File>, Failure> {
    disk.open(path, how).map_err(|error| {
        if is_full(&error) { Failure::NoSpace } else { Failure::Other(format!("{path}: {error}")) }
    })
}

impl OutputWriter {
    pub fn create(
        disk: &dyn Disk,
        key: PartitionKey,
        id: SegmentId,
        piece_bytes: usize,
    ) -> Result<OutputWriter, Failure> {
        Ok(OutputWriter {
            key,
            id,
            file: create(disk, &id.log_file(&key), Open::Direct)?,
            index: SegmentIndex::new(id.base),
            buffer: AlignedBuffer::zeroed(piece_bytes.min(WRITE_BYTES_MAX)),
            buffered: 0,
            written: 0,
            gap: None,
        })
    }

    pub fn bytes(&self) -> u64 {
        self.index.log_bytes()
    }

    /// Appends a batch that is given in two parts. The first has its header.
    pub fn push(&mut self, head: &[u8], rest: &[u8]) -> Result<(), Failure> {
        self.close_gap()?;
        if self.bytes() > u64::from(u32::MAX) {
            return Err(Failure::Other(
                "a segment would exceed 4 GiB when it is compressed again".to_owned(),
            ));
        }
        let info = peek(head).expect("the batch was checked or built here");
        assert!(self.index.try_append(&info, SCAN_INTERVAL_BYTES), "an output's offsets are contiguous");
        for mut bytes in [head, rest] {
            while !bytes.is_empty() {
                let (part, later) = bytes.split_at(bytes.len().min(self.buffer.len() - self.buffered));
                self.buffer[self.buffered..][..part.len()].copy_from_slice(part);
                (self.buffered, bytes) = (self.buffered + part.len(), later);
                if self.buffered == self.buffer.len() {
                    self.flush()?;
                }
            }
        }
        Ok(())
    }

    /// Leaves a batch out. A filler stays within one leader epoch, because followers learn the epochs from the batches.
    pub fn skip(&mut self, info: &BatchInfo) -> Result<(), Failure> {
        let end = info.last_offset() + 1;
        match &mut self.gap {
            Some((gap, epoch)) if *epoch == info.leader_epoch && end - gap.start <= i64::from(i32::MAX) => {
                gap.end = end
            }
            _ => {
                self.close_gap()?;
                self.gap = Some((info.base_offset..end, info.leader_epoch));
            }
        }
        Ok(())
    }

    fn close_gap(&mut self) -> Result<(), Failure> {
        self.gap.take().map_or(Ok(()), |(offsets, epoch)| self.push(&filler(offsets, epoch), &[]))
    }

    fn flush(&mut self) -> Result<(), Failure> {
        let padded = block_ceil(self.buffered as u64) as usize;
        self.buffer[self.buffered..padded].fill(0);
        self.file.write_at(self.written, &self.buffer[..padded]).map_err(write_failure)?;
        self.written += std::mem::take(&mut self.buffered) as u64;
        Ok(())
    }

    /// Makes the segment and its name durable, and returns its size. The index can be rebuilt, so it is not synced.
    pub fn finish(mut self, disk: &dyn Disk) -> Result<u64, Failure> {
        self.close_gap()?;
        if self.buffered > 0 {
            self.flush()?;
        }
        let index = encoded(|out| self.index.encode(out));
        create(disk, &self.id.index_file(&self.key), Open::Replace)?
            .write_at(0, &index)
            .map_err(write_failure)?;
        if !mutant::on(Mutant::OutputNotSynced) {
            self.file.sync().map_err(sync_failed).map_err(write_failure)?;
        }
        disk.sync_dir(&layout::partition_dir(&self.key)).map_err(sync_failed).map_err(write_failure)?;
        Ok(self.bytes())
    }
}

//! Batches that are in a partition's log and tail, but have no WAL frame yet.
//!
//! They are the last bytes of the active segment. Their offsets are assigned, and they are replicated like any others. They
//! get their frames in *runs*, when [the volume](crate::store) gives the partition its turn.
//!
//! ```text
//! segment  | durable | in commits | next run      : gathered       |
//!                                 ^ position      ^ limit, or the end that a checkpoint has captured
//! ```

use super::PartitionLog;
use crate::batch::{BatchInfo, HEADER_BYTES, peek};
use crate::chunk::ChunkSlice;
use crate::disk::block_floor;
use crate::wal::mutant::{self, Mutant};
use crate::wal::writer::{CommitBuffer, WalWriter};
use crate::wal::{Frame, Lsn};
use std::ops::Range;

/// A partition is quiet while it has less than this fraction of its volume's bytes, apart from bursts too small to go direct.
const QUIET_PART: u64 = 512;

#[derive(Default)]
pub(crate) struct Gathered {
    pub bytes: u64,
    /// Its batches are never gathered.
    pub is_exempt: bool,
    /// A leaky bucket of the partition's bytes. It is empty once the volume's appended bytes have reached this count.
    pub(super) busy_until: u64,
}

impl Gathered {
    /// Counts a batch. Returns whether the partition is too quiet to gather a run. `volume_bytes` were appended to all logs.
    pub fn is_quiet_with(&mut self, size: u64, volume_bytes: u64) -> bool {
        let level = self.busy_until.saturating_sub(volume_bytes) + size * QUIET_PART;
        self.busy_until = volume_bytes + level.min(4 * super::DIRECT_BATCH_BYTES_MIN * QUIET_PART);
        level < super::DIRECT_BATCH_BYTES_MIN * QUIET_PART
    }
}

/// The oldest gathered batches of a partition.
pub(crate) struct Run {
    /// In the active segment.
    pub positions: Range<u64>,
    pub batches: Vec<BatchInfo>,
    headers: Vec<u8>,
    /// The tail's bytes from the run's start on, with their positions.
    pieces: Vec<(u64, ChunkSlice)>,
}

impl Run {
    /// Whole batches, until they have `bytes_wanted`. The log must have gathered batches.
    pub fn of(log: &PartitionLog, bytes_wanted: u64) -> Run {
        let start = log.active.bytes - log.direct.gathered.bytes;
        let end = captured_end(log, start).unwrap_or(log.active.bytes);
        let pieces = log.tail.pieces(log.active.base, start, end).into_iter();
        let pieces = pieces.map(|piece| (piece.position, piece.slice)).collect();
        let mut run = Run { positions: start..start, batches: Vec::new(), headers: Vec::new(), pieces };
        let mut headers = Vec::new();
        while run.positions.end < end && (run.batches.is_empty() || run.bytes() < bytes_wanted) {
            let at = run.positions.end;
            run.parts(at..at + HEADER_BYTES as u64).for_each(|part| headers.extend_from_slice(part));
            let info = peek(&headers[headers.len() - HEADER_BYTES..]).expect("the tail holds whole batches");
            run.positions.end += info.size as u64;
            run.batches.push(info);
        }
        Run { headers, ..run }
    }

    pub fn bytes(&self) -> u64 {
        self.positions.end - self.positions.start
    }

    /// The bytes that a direct frame would log.
    pub fn direct_frame_bytes(&self) -> u64 {
        self.headers.len() as u64 + self.positions.end - block_floor(self.positions.end)
    }

    fn parts(&self, range: Range<u64>) -> impl Iterator<Item = &[u8]> {
        let first = self.pieces.partition_point(|(at, slice)| at + slice.len() as u64 <= range.start);
        self.pieces[first..].iter().take_while(move |(at, _)| *at < range.end).map(move |(at, slice)| {
            &slice.as_bytes()
                [range.start.saturating_sub(*at) as usize..slice.len().min((range.end - at) as usize)]
        })
    }

    /// Appends one direct frame for all batches, and returns its LSN.
    pub fn write_direct<B: CommitBuffer>(&self, log: &mut PartitionLog, wal: &mut WalWriter<B>) -> Lsn {
        let Range { start, end } = self.positions;
        assert!(block_floor(end) > start, "a direct run crosses a block boundary");
        let last_block = log.tail.block_before(log.active.base, end);
        log.active.direct.extend_to(end);
        let frame = Frame::Direct {
            segment: log.active.base,
            position: start,
            headers: &self.headers,
            last_block: &last_block,
        };
        let lsn = wal.append_frame(&log.key, &frame, self.bytes());
        on_frame(log, wal, lsn, start..end);
        lsn
    }

    /// Appends the frame of the batch at these positions, and returns its LSN.
    pub fn write_batch<B: CommitBuffer>(
        &self,
        log: &mut PartitionLog,
        wal: &mut WalWriter<B>,
        positions: Range<u64>,
    ) -> Lsn {
        let mut parts = self.parts(positions.clone());
        let (first, second) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let joined =
            parts.next().map(|third| [second, third].into_iter().chain(parts).collect::<Vec<_>>().concat());
        let batch = (first, joined.as_deref().unwrap_or(second));
        let frame = Frame::Append { segment: log.active.base, position: positions.start, batch };
        let lsn = wal.append_frame(&log.key, &frame, 0);
        on_frame(log, wal, lsn, positions);
        lsn
    }
}

/// Whether the checkpoint in progress has captured batches that have no frame yet.
pub(crate) fn is_captured(log: &PartitionLog) -> bool {
    captured_end(log, log.active.bytes - log.direct.gathered.bytes).is_some()
}

/// The end that the checkpoint in progress has captured, if it lies behind this position of the active segment.
fn captured_end(log: &PartitionLog, position: u64) -> Option<u64> {
    let captured = log.coverage.capture.as_ref()?.active;
    (captured.base == log.active.base && captured.bytes > position).then_some(captured.bytes)
}

/// The gathered batches at these positions have got frame `lsn`. The log's state has them already.
fn on_frame<B: CommitBuffer>(
    log: &mut PartitionLog,
    wal: &mut WalWriter<B>,
    lsn: Lsn,
    positions: Range<u64>,
) {
    let bytes = positions.end - positions.start;
    log.direct.gathered.bytes -= bytes;
    wal.set_gathered_bytes(wal.gathered_bytes() - bytes);
    let Some(captured_end) = captured_end(log, positions.start) else { return log.coverage.on_frame(lsn) };
    if mutant::on(Mutant::CaptureBeforeItsFrames) {
        log.coverage.on_frame(lsn);
    } else {
        log.coverage.on_captured_frame(lsn);
    }
    if positions.end == captured_end && log.direct.gathered.bytes > 0 {
        log.active.wants_image &= !mutant::on(Mutant::NoImageBehindGathered);
        log.log_block_image(wal);
    }
}

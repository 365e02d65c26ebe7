//! The part of a scan that computes: it verifies, decompresses and matches batches, and uses the key index.

use super::findings::Findings;
use super::{GapCause, Matcher, Outcome, Request};
use crate::data_plane::key_index::{Io, Session, Step};
use ringlog_storage::batch::{BatchInfo, HEADER_BYTES, RecordStream, StreamError, crc_is_right};
use ringlog_storage::compression::{Codec, DecodeError, DecodeLimits};
use ringlog_storage::disk::Disk;
use ringlog_storage::reader::ScanWindow;
use ringlog_storage::transactions::{AbortedLookup, AbortedRange};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// Bytes of records between two calls of the host.
const PAUSE_BYTES: usize = 4 << 10;
/// Steps of the key index that are looked up together, so that the reads of their blocks overlap matching.
const STEPS_MAX: usize = 64;

/// Whether a request may continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Running,
    /// It ends as soon as it has advanced.
    Late,
    /// Its response is not wanted.
    Cancelled,
}

/// Consecutive offsets of a request.
pub(super) struct Piece {
    pub offsets: Range<i64>,
    pub kind: PieceKind,
}

pub(super) enum PieceKind {
    Batches(Arc<ScanWindow>, AbortedLookup),
    Excluded,
    Gap(GapCause, String),
}

pub struct Examiner {
    /// `None` if the scan only builds the index.
    matcher: Option<Arc<Matcher>>,
    first_offset: i64,
    batch_bytes_max: usize,
    pub(super) session: Option<Session>,
    pub(super) findings: Findings,
    /// The input of the next run: pieces, and then offsets to look up.
    pub(super) pieces: Vec<Piece>,
    pub(super) lookup: Range<i64>,
    /// The result of the lookup.
    pub(super) steps: VecDeque<Step>,
    /// Holds a record that is split between two buffers of the decoder.
    spill: Vec<u8>,
}

impl Examiner {
    pub(super) fn new(
        request: &Request,
        matcher: Option<Arc<Matcher>>,
        batch_bytes_max: usize,
        session: Option<Session>,
    ) -> Examiner {
        let (first_offset, findings) = (request.offsets.start, Findings::new(request));
        let (pieces, lookup, steps, spill) = Default::default();
        Examiner { matcher, first_offset, batch_bytes_max, session, findings, pieces, lookup, steps, spill }
    }

    /// Whether the next run computes. Otherwise it only reads the key index.
    pub fn has_batches(&self) -> bool {
        self.pieces.iter().any(|piece| matches!(piece.kind, PieceKind::Batches(..)))
    }

    /// Blocks. It calls `pause` after every few kilobytes. `disk` is that of the session's volume.
    pub fn run(&mut self, disk: &dyn Disk, pause: &mut dyn FnMut() -> Status) {
        for Piece { offsets, kind } in std::mem::take(&mut self.pieces) {
            if self.findings.is_closed {
                return;
            }
            assert_eq!(offsets.start, self.findings.response.next_offset, "no offset is left out");
            match kind {
                PieceKind::Batches(window, aborted) => {
                    self.examine((disk, pause), &window, aborted, offsets.end)
                }
                PieceKind::Excluded => {
                    self.findings.response.stats.offsets_excluded += offsets.end.abs_diff(offsets.start);
                    self.findings.advance(offsets.end);
                }
                PieceKind::Gap(cause, detail) => self.findings.add_gap(offsets, cause, detail),
            }
        }
        self.look_up(disk, pause);
    }

    fn look_up(&mut self, disk: &dyn Disk, pause: &mut dyn FnMut() -> Status) {
        let mut offsets = std::mem::take(&mut self.lookup);
        let Some(session) = self.session.as_mut().filter(|_| !self.findings.is_closed) else { return };
        let key = self.matcher.as_ref().and_then(|matcher| matcher.conditions().key.as_ref());
        while !offsets.is_empty() && self.steps.len() < STEPS_MAX {
            let step = session.step(
                &mut Io { disk, pause: &mut || _ = pause() },
                key.map(|key| &key.0[..]),
                offsets.start,
            );
            self.steps.push_back(step);
            match step {
                Step::Skip(end) | Step::Candidates(end) if pause() == Status::Running => offsets.start = end,
                _ => return,
            }
        }
    }

    fn examine(
        &mut self,
        (disk, pause): (&dyn Disk, &mut dyn FnMut() -> Status),
        window: &ScanWindow,
        aborted: AbortedLookup,
        end: i64,
    ) {
        let mut aborted = aborted.into_ranges();
        aborted.sort_by_key(|range| range.producer_id);
        for (info, batch) in window.batches() {
            let start = self.findings.response.next_offset;
            self.findings.is_closed |= pause() != Status::Running && start > self.first_offset;
            if self.findings.is_closed || start >= end {
                return;
            }
            let (batch_end, body) = (info.last_offset() + 1, &batch[HEADER_BYTES..]);
            let offsets = start..batch_end.min(end);
            if !crc_is_right(batch) {
                self.findings.add_gap(offsets, GapCause::Corrupt, "batch checksum mismatch".to_owned());
                continue;
            }
            let is_indexed = self.session.as_mut().is_some_and(|session| {
                session.begin_batch(
                    &mut Io { disk, pause: &mut || _ = pause() },
                    start..batch_end,
                    info.record_count as usize,
                )
            });
            let mut has_all_keys = true;
            if !info.is_control() && info.record_count > 0 {
                let is_matched = !is_aborted(&aborted, &info) && self.may_match(&info, body, &offsets);
                if is_matched || is_indexed {
                    let matched = if is_matched { offsets.clone() } else { start..start };
                    let Some(is_whole) = self.visit_records((&info, body), matched, is_indexed, pause) else {
                        self.findings.is_closed = true;
                        return;
                    };
                    has_all_keys = is_whole;
                }
            }
            if let Some(session) = self.session.as_mut().filter(|_| is_indexed) {
                session.end_batch(info.size, has_all_keys);
            }
            self.findings.advance(offsets.end);
        }
    }

    /// Tests a batch without parsing its records. Those of a batch that fails count as examined.
    fn may_match(&mut self, info: &BatchInfo, body: &[u8], offsets: &Range<i64>) -> bool {
        let Some(matcher) = &self.matcher else { return false };
        let fails = matcher.conditions().since_ms.is_some_and(|since| info.max_timestamp < since)
            || (info.compression() == Codec::None && matcher.excludes(body));
        if fails {
            self.findings.response.stats.records_examined +=
                offsets.end.abs_diff(offsets.start).min(info.record_count as u64);
        }
        !fails
    }

    /// Matches the records at `offsets`, and indexes all if `is_indexed`. Returns whether every record that it has
    /// reached was decoded, or `None` if the request is cancelled.
    fn visit_records(
        &mut self,
        (info, body): (&BatchInfo, &[u8]),
        offsets: Range<i64>,
        is_indexed: bool,
        pause: &mut dyn FnMut() -> Status,
    ) -> Option<bool> {
        let (findings, limit) = (&mut self.findings, self.batch_bytes_max);
        let mut session = self.session.as_mut().filter(|_| is_indexed);
        let (mut last_delta, mut unpaused_bytes) = (-1, 0);
        let (mut is_ordered, mut is_whole, mut is_cancelled) = (true, true, false);
        let limits = DecodeLimits::new(limit, DecodeLimits::MAX.output_bytes);
        let stream = RecordStream::new(info.compression(), body, info.record_count, limits);
        let result = stream.visit(&mut self.spill, limit, &mut |delta, bytes, record| {
            // Produce does not check the records of a compressed batch.
            is_ordered = last_delta < delta && delta <= info.last_offset_delta;
            last_delta = delta;
            let offset = info.base_offset + i64::from(delta);
            is_whole &= record.is_some();
            if let (Some(session), Some(key)) = (&mut session, record.and_then(|record| record.key)) {
                session.add_key(key);
            }
            let is_wanted = is_ordered && offsets.contains(&offset) && !findings.is_closed;
            match (self.matcher.as_ref().filter(|_| is_wanted), record) {
                (Some(matcher), Some(record)) => {
                    findings.response.stats.records_examined += 1;
                    match matcher.test(
                        info.timestamp_of(record.timestamp_delta),
                        record.key,
                        record.value,
                        record.headers,
                    ) {
                        Outcome::Match => findings.add_match(info, offset, record),
                        Outcome::NotJson => findings.response.stats.values_not_json += 1,
                        Outcome::Gap(cause, detail) => {
                            findings.add_gap(offset..offset + 1, cause, detail.to_owned())
                        }
                        Outcome::NoMatch => {}
                    }
                }
                (Some(_), None) => {
                    let detail = format!("a record has {bytes} bytes, and the limit is {limit}");
                    findings.add_gap(offset..offset + 1, GapCause::MemoryLimit, detail);
                }
                (None, _) => {}
            }
            unpaused_bytes += bytes;
            if unpaused_bytes >= PAUSE_BYTES {
                (unpaused_bytes, is_cancelled) = (0, pause() == Status::Cancelled);
            }
            is_ordered && !is_cancelled && (is_indexed || (offset < offsets.end && !findings.is_closed))
        });
        let (cause, detail) = match result {
            Ok(()) if is_ordered => return (!is_cancelled).then_some(is_whole),
            Ok(()) => (GapCause::Undecodable, "the records of a batch have wrong offsets".to_owned()),
            Err(error @ StreamError::Decode(DecodeError::Window(_) | DecodeError::Output(_))) => {
                (GapCause::MemoryLimit, error.to_string())
            }
            Err(error) => (GapCause::Undecodable, error.to_string()),
        };
        findings.add_gap(findings.response.next_offset..offsets.end, cause, detail);
        Some(false)
    }
}

/// `ranges` are sorted by producer and then by offset.
fn is_aborted(ranges: &[AbortedRange], batch: &BatchInfo) -> bool {
    let after = ranges
        .partition_point(|it| (it.producer_id, it.first_offset) <= (batch.producer_id, batch.last_offset()));
    batch.is_transactional()
        && ranges[..after]
            .last()
            .is_some_and(|it| it.producer_id == batch.producer_id && batch.base_offset < it.marker_offset)
}

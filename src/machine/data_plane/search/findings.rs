//! A response in the making.

use super::{Binary, Content, Gap, GapCause, MATCH_BYTES_MAX, MATCHER_VERSION, Match, Request, Response};
use ringlog_storage::batch::{BatchInfo, Record, TimestampType};
use std::ops::Range;

/// What a match or a gap, and a header, cost beside their bytes.
const ITEM_BYTES: usize = 160;
const HEADER_BYTES: usize = 64;

pub(super) struct Findings {
    pub response: Response,
    pub bytes: usize,
    /// The response ends at its `next_offset`.
    pub is_closed: bool,
    matches_max: usize,
}

impl Findings {
    pub fn new(request: &Request) -> Findings {
        Findings {
            response: Response {
                next_offset: request.offsets.start,
                matcher_version: MATCHER_VERSION,
                ..Response::default()
            },
            bytes: 0,
            is_closed: false,
            matches_max: request.matches_max.map_or(usize::MAX, |max| max as usize),
        }
    }

    /// Everything below `offset` is accounted for.
    pub fn advance(&mut self, offset: i64) {
        if !self.is_closed {
            assert!(offset >= self.response.next_offset, "offsets are examined in order");
            self.response.next_offset = offset;
            self.is_closed = self.bytes >= MATCH_BYTES_MAX;
        }
    }

    pub fn add_gap(&mut self, offsets: Range<i64>, cause: GapCause, detail: String) {
        if self.is_closed || offsets.is_empty() {
            return;
        }
        let end = offsets.end;
        // Each kind of undecodable record has its own remedy.
        let is_same =
            |last: &Gap| last.cause == cause && (cause != GapCause::Undecodable || last.detail == detail);
        match self.response.gaps.last_mut() {
            Some(last) if last.offsets.end == offsets.start && is_same(last) => last.offsets.end = end,
            _ => {
                self.bytes += ITEM_BYTES + detail.len();
                self.response.gaps.push(Gap { offsets, cause, detail });
            }
        }
        self.advance(end);
    }

    /// A match that does not fit closes the response, and is the first of the next one.
    pub fn add_match(&mut self, batch: &BatchInfo, offset: i64, record: &Record<'_>) {
        let size = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
        let headers = record.headers.map(|(name, value)| HEADER_BYTES + name.len() + size(value));
        let bytes = Some(size(record.key) + size(record.value) + headers.sum::<usize>());
        let bytes = bytes.filter(|bytes| *bytes <= MATCH_BYTES_MAX);
        if self.bytes + bytes.unwrap_or(0) > MATCH_BYTES_MAX {
            self.advance(offset);
            // The next response counts it.
            self.response.stats.records_examined -= 1;
            self.is_closed = true;
            return;
        }
        let copy = |bytes: &[u8]| Binary(bytes.to_vec());
        self.response.matches.push(Match {
            offset,
            timestamp: batch.timestamp_of(record.timestamp_delta),
            is_log_append_time: batch.timestamp_type() == TimestampType::LogAppendTime,
            leader_epoch: batch.leader_epoch,
            content: bytes.map(|_| Content {
                key: record.key.map(copy),
                value: record.value.map(copy),
                headers: record.headers.map(|(name, value)| (copy(name), value.map(copy))).collect(),
            }),
        });
        self.bytes += ITEM_BYTES + bytes.unwrap_or(0);
        self.advance(offset + 1);
        self.is_closed |= self.response.matches.len() >= self.matches_max;
    }
}

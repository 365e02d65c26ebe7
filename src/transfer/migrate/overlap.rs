//! Checks that a leader of the source still has the last batch that was copied.
//!
//! Leader epochs cannot show that: a source that runs from a snapshot repeats them with other records. If the batch
//! differs, a binary search finds the offset at which the logs diverge.

use std::ops::Range;

/// The fetch size for one batch. A larger batch waits until its partition is the first of a fetch.
pub(super) const FETCH_BYTES: i32 = 32 << 10;

/// Below the time after which the client replaces an idle connection without an error.
const SILENCE_MS_MAX: u64 = 30_000;

/// Counts the times that a broker may have restarted. A partition that waits in a queue meanwhile gets no error.
#[derive(Default)]
pub(super) struct Contact {
    outages: u64,
    last_ms: u64,
}

impl Contact {
    pub fn on_response(&mut self, now_ms: u64, has_failed: bool) {
        (self.outages, self.last_ms) = (self.outages + u64::from(has_failed), now_ms);
    }

    /// Returns the count.
    pub fn on_request(&mut self, now_ms: u64) -> u64 {
        self.on_response(now_ms, now_ms - self.last_ms > SILENCE_MS_MAX);
        self.outages
    }
}

/// The state of that check. The default has nothing to compare.
#[derive(Default)]
pub(super) struct Overlap {
    /// The offsets at which the first difference may be, besides `differs_at`.
    unknown: Range<i64>,
    differs_at: Option<i64>,
}

pub(super) fn difference(offset: i64) -> String {
    format!("the copy differs from the source at offset {offset}")
}

impl Overlap {
    pub fn new(copied: Range<i64>) -> Overlap {
        Overlap { unknown: copied, differs_at: None }
    }

    /// An offset of the next batch to compare, until the check has ended.
    pub fn offset(&self) -> Option<i64> {
        let Range { start, end } = self.unknown;
        (start < end).then(|| if self.differs_at.is_some() { start.midpoint(end - 1) } else { end - 1 })
    }

    /// The records below `end` are equal or deleted. Fails if that completes the search for a difference.
    pub fn on_equal(&mut self, end: i64) -> Result<(), String> {
        self.unknown.start = end;
        self.result()
    }

    /// The batch that starts at `offset` differs. Fails if no earlier one can.
    pub fn on_different(&mut self, offset: i64) -> Result<(), String> {
        (self.unknown.end, self.differs_at) = (offset, Some(offset));
        self.result()
    }

    fn result(&self) -> Result<(), String> {
        self.differs_at.filter(|_| self.unknown.is_empty()).map(difference).map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_or_a_pause_is_an_outage_and_a_slow_response_is_not() {
        let mut contact = Contact::default();
        contact.on_response(90_000, false);
        assert_eq!(contact.on_request(90_001), 0);
        contact.on_response(90_002, true);
        assert_eq!([90_003, 200_000, 200_001].map(|ms| contact.on_request(ms)), [1, 2, 2]);
    }
}

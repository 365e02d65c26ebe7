//! Bounds a coordinator's log if its `cleanup.policy` lacks `compact`: the live state is appended again, and
//! the log before it is deleted.
//!
//! ```text
//! the log has grown -> hold requests back -> nothing in flight -> append the state -> committed -> release requests
//!                                                                                              -> later: delete the old log
//! ```
//!
//! Requests are held back because a change between reading the state and appending it would be lost.

use crate::coordinators::group::StateRecord;
use bytes::Bytes;

/// With this many requests held back, the appends in flight seem stuck, and all requests are released.
pub const HELD_REQUESTS_MAX: usize = 10_000;
/// The size of the records in one batch of a snapshot.
const BATCH_BYTES: usize = 512 << 10;

/// When snapshots are written.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotPolicy {
    /// The growth of the log that triggers a snapshot.
    pub growth_bytes: u64,
    /// How long the log before a snapshot stays, so that its consumers do not go out of range.
    pub retention_ms: u64,
    /// How often both are checked.
    pub check_interval_ms: u64,
}

impl SnapshotPolicy {
    /// The broker's policy.
    pub const DEFAULT: SnapshotPolicy =
        SnapshotPolicy { growth_bytes: 64 << 20, retention_ms: 600_000, check_interval_ms: 1_000 };
}

/// Requests that wait for a snapshot, with their ids.
struct Held<R> {
    requests: Vec<(u64, R)>,
    deadline_ms: u64,
}

/// A snapshot whose batches are in flight.
struct Writing {
    base_offset: i64,
    batches_left: usize,
    has_failed: bool,
}

/// The part of the log that a snapshot has replaced.
struct Superseded {
    /// Its end. After a load that is unknown, and this is the log start offset.
    end_offset: i64,
    /// The bytes that were loaded. They count as growth only at `due_ms`: the previous leader may have just written a
    /// snapshot, and every change of leader would write another.
    loaded_bytes: u64,
    due_ms: u64,
}

pub(super) struct Snapshots<R> {
    /// The growth of the log since the last snapshot.
    grown_bytes: u64,
    held: Option<Held<R>>,
    writing: Option<Writing>,
    superseded: Option<Superseded>,
}

impl<R> Default for Snapshots<R> {
    fn default() -> Snapshots<R> {
        Snapshots { grown_bytes: 0, held: None, writing: None, superseded: None }
    }
}

impl<R> Snapshots<R> {
    pub fn on_loaded(&mut self, start_offset: i64, loaded_bytes: u64, due_ms: u64) {
        self.superseded = Some(Superseded { end_offset: start_offset, loaded_bytes, due_ms });
    }

    pub fn on_growth(&mut self, bytes: u64) {
        self.grown_bytes += bytes;
    }

    pub fn is_due(&self, policy: SnapshotPolicy) -> bool {
        self.grown_bytes > policy.growth_bytes && self.held.is_none() && self.writing.is_none()
    }

    /// Holds requests back until `deadline_ms` at the latest.
    pub fn begin(&mut self, deadline_ms: u64) {
        self.held = Some(Held { requests: Vec::new(), deadline_ms });
    }

    pub fn is_holding(&self) -> bool {
        self.held.is_some()
    }

    pub fn is_waiting_to_write(&self) -> bool {
        self.held.is_some() && self.writing.is_none()
    }

    /// Holds a request back. Returns whether the limit is reached.
    pub fn hold(&mut self, id: u64, request: R) -> bool {
        let held = self.held.as_mut().expect("a snapshot has begun");
        held.requests.push((id, request));
        held.requests.len() >= HELD_REQUESTS_MAX
    }

    /// Returns whether requests have been held back for too long, as they are while other brokers are unreachable. The
    /// next attempt then waits until the log has grown again.
    pub fn time_out(&mut self, now_ms: u64) -> bool {
        let is_late = self.held.as_ref().is_some_and(|held| now_ms >= held.deadline_ms);
        if is_late {
            self.grown_bytes = 0;
        }
        is_late
    }

    pub fn release(&mut self) -> Vec<(u64, R)> {
        self.held.take().map_or_else(Vec::new, |held| held.requests)
    }

    pub fn on_write(&mut self, base_offset: i64, batches: usize) {
        assert!(self.is_waiting_to_write());
        self.writing = Some(Writing { base_offset, batches_left: batches, has_failed: false });
    }

    pub fn on_batch(&mut self, is_committed: bool) {
        let writing = self.writing.as_mut().expect("a snapshot is in flight");
        writing.batches_left -= 1;
        writing.has_failed |= !is_committed;
    }

    /// Once every batch has its result: the snapshot's base offset, or `None` if a batch has failed. Either way the next
    /// snapshot waits until the log has grown again.
    pub fn take_result(&mut self) -> Option<Option<i64>> {
        let writing = self.writing.take_if(|writing| writing.batches_left == 0)?;
        self.grown_bytes = 0;
        Some((!writing.has_failed).then_some(writing.base_offset))
    }

    /// The log below `end_offset` may be deleted at `due_ms`.
    pub fn supersede(&mut self, end_offset: i64, due_ms: u64) {
        self.superseded = Some(Superseded { end_offset, loaded_bytes: 0, due_ms });
        self.grown_bytes = 0;
    }

    /// The offset below which the log is deleted now, if that is due.
    pub fn take_superseded(&mut self, now_ms: u64) -> Option<i64> {
        let superseded = self.superseded.take_if(|superseded| now_ms >= superseded.due_ms)?;
        self.grown_bytes += superseded.loaded_bytes;
        Some(superseded.end_offset)
    }

    pub fn held_requests(&self) -> Option<usize> {
        self.held.as_ref().map(|held| held.requests.len())
    }

    pub fn deletion_due_ms(&self) -> Option<u64> {
        self.superseded.as_ref().map(|superseded| superseded.due_ms)
    }
}

/// Splits records into batches of at most [`BATCH_BYTES`], or of one record.
pub(super) fn batches(records: &[StateRecord]) -> impl Iterator<Item = &[StateRecord]> {
    let mut rest = records;
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = rest.iter().take_while(|record| {
            bytes += record.key.len() + record.value.as_ref().map_or(0, Bytes::len) + 16;
            bytes <= BATCH_BYTES
        });
        let (batch, later) = rest.split_at_checked(fitting.count().max(1))?;
        rest = later;
        Some(batch)
    })
}

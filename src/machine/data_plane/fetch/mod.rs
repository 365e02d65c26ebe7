//! The life of one fetch request, from its first plan to its response.
//!
//! ```text
//!           .--- Wait <--- too few bytes
//!           v               |
//! start -> Plan ---------> planned -> Reserve -> ReadFiles -> LoadAborted -> Respond
//!           ^               |            |          |             |
//!           '--- Confirm <--'------------'----------'-------------'
//! ```
//!
//! | A fetch plans again when | Because |
//! |---|---|
//! | it was woken, or its wait has ended | the partitions have changed; the last plan reads all of them |
//! | it has confirmed the leadership | an offset is out of range only on the current leader |
//! | it would be empty while archived records load | it then waits longer than requested |
//! | its reads need more memory than is free | a response shrinks before it waits |
//! | it has waited for memory | it held no records meanwhile |
//! | other fetches have used its quota | each of them could take all that was left |
//! | a read has found only empty batches, or a replaced file | see [`ResumedReads`] |
//!
//! Contract of [`Fetch`]:
//! - every input returns the next [`Step`], and the host answers that with the input which the step names;
//! - after every input, the host releases the response memory beyond [`memory`](Fetch::memory);
//! - [`check`](Fetch::check) asserts the invariants.

mod catch_up;
pub mod mutant;

pub use catch_up::CatchUp;

use crate::base::error::ErrorCode;
use crate::cluster::security::throttle::must_read_again;
use crate::data_plane::replica::{PartitionFetch, PartitionRead, ResumedReads};
use mutant::Mutant;

/// A response does not shrink below this size. It waits for memory instead.
pub const RESPONSE_BYTES_MIN: usize = 64 << 10;
/// A response of up to this size need not keep to its equal share.
const UNSHARED_BYTES_MAX: usize = 4 << 20;
/// A response leaves without the reads that take longer, well before a client's default timeout of 30 s.
pub const READ_DEADLINE_MS: u64 = 10_000;

/// The limits of a request.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub max_wait_ms: u64,
    pub min_bytes: usize,
    pub max_bytes: usize,
    /// How long a response that would be empty waits for archived records, even if the client has requested less.
    pub archive_wait_ms: u64,
}

/// The state of the host at an input.
#[derive(Clone, Copy, Debug)]
pub struct Status {
    pub now_ms: u64,
    /// The client is gone.
    pub is_closed: bool,
    /// The fetch must not wait for records: it holds up other requests, or its login has expired.
    pub must_respond: bool,
    /// What is left of the client's quota.
    pub quota_bytes: usize,
    /// The response memory that can be reserved without waiting.
    pub free_bytes: usize,
    /// What one more response gets if all of them divide half of the response memory equally.
    pub equal_bytes: usize,
}

/// What the host does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Plan the reads of the partitions that have changed, or of all. Input: [`Fetch::on_planned`].
    Plan { max_bytes: usize, reads_all: bool },
    /// Check that this broker's metadata is current. Input: [`Fetch::on_confirmed`].
    Confirm,
    /// Wait until a partition changes, or until the deadline. Input: [`Fetch::on_woken`].
    Wait { max_bytes: usize, deadline_ms: u64 },
    /// Reserve response memory. Input: [`Fetch::on_reserved`], after [`Fetch::on_queued`] if that has to wait.
    Reserve { bytes: usize },
    /// Complete the [reads](Fetch::reads_mut) that have a file, until the deadline. Input: [`Fetch::on_files_read`].
    ReadFiles { deadline_ms: u64 },
    /// Load the files of the reads' aborted ranges. Input: [`Fetch::on_aborted_loaded`].
    LoadAborted,
    /// Send the [reads](Fetch::into_reads).
    Respond,
}

pub struct Fetch {
    request: Request,
    started_ms: u64,
    /// `None` for a backup, which gets the batches as they are stored.
    resumed: Option<ResumedReads>,
    /// The result of [`Step::Confirm`].
    is_confirmed: Option<bool>,
    /// The size limit of the last plan.
    planned_bytes: usize,
    /// Whether the last plan has read all partitions, because the wait was over.
    is_last_plan: bool,
    reads: Vec<PartitionRead>,
    /// The response memory that the host holds, and what it is reserving.
    reserved_bytes: usize,
    requested_bytes: usize,
    /// The reads were dropped to wait for memory.
    is_queued: bool,
}

impl Fetch {
    pub fn start(request: Request, resumed: Option<ResumedReads>, status: Status) -> (Fetch, Step) {
        let mut fetch = Fetch {
            request: Request { max_bytes: request.max_bytes.min(status.quota_bytes), ..request },
            started_ms: status.now_ms,
            resumed,
            is_confirmed: None,
            planned_bytes: 0,
            is_last_plan: false,
            reads: Vec::new(),
            reserved_bytes: 0,
            requested_bytes: 0,
            is_queued: false,
        };
        let step = fetch.plan(status);
        (fetch, step)
    }

    /// What to plan for a partition of the request.
    #[must_use]
    #[inline]
    pub fn adjust(&self, fetch: PartitionFetch) -> PartitionFetch {
        self.resumed.as_ref().map_or(fetch, |resumed| resumed.adjust(fetch))
    }

    /// The response memory that the host keeps for this fetch.
    #[must_use]
    #[inline]
    pub fn memory(&self) -> usize {
        self.reserved_bytes
    }

    #[inline]
    pub fn reads_mut(&mut self) -> &mut [PartitionRead] {
        &mut self.reads
    }

    #[must_use]
    #[inline]
    pub fn into_reads(self) -> Vec<PartitionRead> {
        self.reads
    }

    /// `reads` has a result for every partition of the request.
    pub fn on_planned(&mut self, status: Status, reads: Vec<PartitionRead>) -> Step {
        self.reads = reads;
        if self.is_confirmed.is_none() && self.reads.iter().any(|read| read.needs_confirmation) {
            self.release();
            return Step::Confirm;
        }
        if !PartitionRead::satisfies(&self.reads, self.request.min_bytes.min(self.request.max_bytes)) {
            if !self.is_last_plan && !self.is_over(status) {
                self.release();
                return Step::Wait { max_bytes: self.planned_bytes, deadline_ms: self.deadline_ms() };
            }
            if !self.is_last_plan || self.extend_wait_for_archive() {
                return self.plan(status);
            }
        }
        if self.shrink(status) { self.plan(status) } else { self.advance(status) }
    }

    pub fn on_confirmed(&mut self, status: Status, is_current: bool) -> Step {
        self.is_confirmed = Some(is_current);
        self.plan(status)
    }

    pub fn on_woken(&mut self, status: Status) -> Step {
        self.plan(status)
    }

    /// The memory is not free. No budget covers the records, so they are dropped until it is.
    pub fn on_queued(&mut self) {
        self.is_queued = true;
        // A larger response would not fit the reservation.
        self.request.max_bytes = self.planned_bytes.min(self.total(|read| read.bytes).max(1));
        if !mutant::on(Mutant::WaitsWithRecords) {
            self.release();
        }
    }

    pub fn on_reserved(&mut self, status: Status) -> Step {
        self.reserved_bytes = std::mem::take(&mut self.requested_bytes);
        if std::mem::take(&mut self.is_queued) { self.plan(status) } else { self.advance(status) }
    }

    /// A read that still has its file has missed the deadline.
    pub fn on_files_read(&mut self, status: Status) -> Step {
        self.reads.iter_mut().filter(|read| read.from_file.is_some()).for_each(PartitionRead::leave_out);
        self.advance(status)
    }

    /// `is_complete` is false if a log has moved to another directory.
    pub fn on_aborted_loaded(&mut self, status: Status, is_complete: bool) -> Step {
        if is_complete { Step::Respond } else { self.plan(status) }
    }

    /// Asserts the invariants before the host takes a step. The simulator calls this after every input.
    pub fn check(&self, step: Step) {
        let has_files = self.reads.iter().any(|read| read.from_file.is_some());
        match step {
            Step::Plan { .. } => assert!(self.reads.is_empty()),
            Step::Confirm | Step::Wait { .. } => {
                assert!(
                    self.reads.is_empty() && self.reserved_bytes == 0,
                    "a fetch that waits holds no memory"
                );
            }
            Step::Reserve { .. } => {
                assert_eq!(self.reserved_bytes, 0, "a fetch that waits holds no memory");
                assert!(!self.is_queued || self.reads.is_empty(), "a fetch that waits holds no records");
            }
            Step::ReadFiles { .. } | Step::LoadAborted | Step::Respond => {
                assert!(
                    self.total(|read| read.memory) <= self.reserved_bytes,
                    "the budget covers the records"
                );
                assert_eq!(has_files, matches!(step, Step::ReadFiles { .. }));
            }
        }
    }

    fn total(&self, of: impl Fn(&PartitionRead) -> usize) -> usize {
        self.reads.iter().map(of).sum()
    }

    fn release(&mut self) {
        self.reads.clear();
        self.reserved_bytes = 0;
    }

    fn deadline_ms(&self) -> u64 {
        self.started_ms
            + self.request.max_wait_ms
            + self.resumed.as_ref().map_or(0, ResumedReads::extra_wait_ms)
    }

    fn is_over(&self, status: Status) -> bool {
        status.is_closed || status.must_respond || status.now_ms >= self.deadline_ms()
    }

    /// A response takes at most half of the free memory. So however many slow clients hold theirs, some is left for the next.
    /// Large ones also keep to an equal share, or a few distant consumers would leave a near one only small responses.
    fn share_bytes(&self, status: Status) -> usize {
        if mutant::on(Mutant::NeverShrinks) {
            usize::MAX
        } else {
            (status.free_bytes / 2).min(status.equal_bytes.max(UNSHARED_BYTES_MAX)).max(self.reserved_bytes)
        }
    }

    fn plan(&mut self, status: Status) -> Step {
        self.reads.clear();
        self.is_last_plan = self.is_over(status);
        self.planned_bytes = self.request.max_bytes.min(self.share_bytes(status).max(RESPONSE_BYTES_MIN));
        Step::Plan { max_bytes: self.planned_bytes, reads_all: self.is_last_plan }
    }

    /// Returns whether the wait has become longer.
    fn extend_wait_for_archive(&mut self) -> bool {
        let is_longer = self.request.archive_wait_ms > self.request.max_wait_ms
            && self.reads.iter().any(PartitionRead::is_loading)
            && self.total(|read| read.bytes) == 0;
        if is_longer {
            self.request.max_wait_ms = self.request.archive_wait_ms;
        }
        is_longer
    }

    /// Lowers the size limit if the reads need more memory than is free, and returns whether it has. Small reads of files
    /// and of the archive need much more memory than their size.
    fn shrink(&mut self, status: Status) -> bool {
        let needed = self.total(|read| read.memory);
        if needed <= status.free_bytes.max(self.reserved_bytes) {
            return false;
        }
        let bytes = self.total(|read| read.bytes).min(self.planned_bytes);
        let fitting =
            (bytes as u128 * self.share_bytes(status).min(needed) as u128 / needed as u128) as usize;
        let max_bytes = fitting.max(RESPONSE_BYTES_MIN);
        if max_bytes < bytes {
            self.request.max_bytes = max_bytes;
        }
        max_bytes < bytes
    }

    /// The next step towards the response, once its reads are planned.
    fn advance(&mut self, status: Status) -> Step {
        if status.is_closed {
            self.reads.iter_mut().for_each(PartitionRead::leave_out);
        }
        // A file's first batch can be larger than planned, so this is checked again after the read.
        let needed = self.total(|read| read.memory);
        if needed > self.reserved_bytes {
            (self.reserved_bytes, self.requested_bytes) = (0, needed);
            return Step::Reserve { bytes: needed };
        }
        if self.reads.iter().any(|read| read.from_file.is_some()) {
            return Step::ReadFiles { deadline_ms: status.now_ms + READ_DEADLINE_MS };
        }
        self.reserved_bytes = needed;
        let sizes = self.reads.iter().map(|read| read.bytes);
        if must_read_again(self.request.max_bytes, status.quota_bytes, sizes)
            && !mutant::on(Mutant::IgnoresQuota)
        {
            self.request.max_bytes = status.quota_bytes;
            return self.plan(status);
        }
        if self.resumed.as_mut().is_some_and(|resumed| !resumed.complete(&mut self.reads)) {
            return self.plan(status);
        }
        if self.is_confirmed != Some(true) {
            let unconfirmed = self.reads.iter_mut().filter(|read| read.needs_confirmation);
            unconfirmed.for_each(|read| read.error = ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        if self.reads.iter().any(PartitionRead::lacks_aborted) { Step::LoadAborted } else { Step::Respond }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::budget::{Budget, Class, Limits};
    use crate::data_plane::replica::Tier;
    use std::collections::VecDeque;

    const REQUEST: Request =
        Request { max_wait_ms: 500, min_bytes: 1, max_bytes: 8 << 20, archive_wait_ms: 2_000 };
    const STATUS: Status = Status {
        now_ms: 0,
        is_closed: false,
        must_respond: false,
        quota_bytes: usize::MAX,
        free_bytes: 4 << 20,
        equal_bytes: 2 << 20,
    };

    fn empty() -> PartitionRead {
        PartitionRead::error(0, ErrorCode::NONE)
    }

    fn at(now_ms: u64) -> Status {
        Status { now_ms, ..STATUS }
    }

    #[test]
    fn an_empty_response_waits_longer_for_the_archive() {
        let (mut fetch, _) = Fetch::start(REQUEST, None, STATUS);
        let loading = || vec![PartitionRead { tier: Tier::Loading, ..empty() }];
        for (now_ms, step) in [
            (0, Step::Wait { max_bytes: 2 << 20, deadline_ms: 500 }),
            (500, Step::Plan { max_bytes: 2 << 20, reads_all: true }),
            (500, Step::Plan { max_bytes: 2 << 20, reads_all: false }),
            (500, Step::Wait { max_bytes: 2 << 20, deadline_ms: 2_000 }),
        ] {
            assert_eq!(fetch.on_planned(at(now_ms), loading()), step);
        }
        fetch.on_woken(at(2_000));
        assert_eq!(fetch.on_planned(at(2_000), loading()), Step::Respond);
    }

    #[test]
    fn an_offset_is_out_of_range_only_on_a_confirmed_leader() {
        let beyond = || {
            vec![PartitionRead {
                needs_confirmation: true,
                ..PartitionRead::error(0, ErrorCode::OFFSET_OUT_OF_RANGE)
            }]
        };
        for (is_current, error) in
            [(true, ErrorCode::OFFSET_OUT_OF_RANGE), (false, ErrorCode::NOT_LEADER_OR_FOLLOWER)]
        {
            let (mut fetch, _) = Fetch::start(REQUEST, None, STATUS);
            assert_eq!(fetch.on_planned(STATUS, beyond()), Step::Confirm);
            fetch.on_confirmed(STATUS, is_current);
            assert_eq!(fetch.on_planned(STATUS, beyond()), Step::Respond);
            assert_eq!(fetch.into_reads()[0].error, error);
        }
    }

    #[test]
    fn distant_consumers_get_large_responses_and_leave_room_for_a_near_one() {
        let planned = |budget: &Budget<usize>| {
            let (free_bytes, equal_bytes) = (budget.free_for_responses(), budget.equal_response_share());
            let request = Request { max_bytes: 50 << 20, ..REQUEST };
            let (_, step) = Fetch::start(request, None, Status { free_bytes, equal_bytes, ..STATUS });
            let Step::Plan { max_bytes, .. } = step else { panic!("{step:?}") };
            max_bytes
        };
        for (consumers, distant_mib, near_mib) in [(1, 50, 14), (4, 16, 4), (16, 4, 4)] {
            let mut budget = Budget::new(Limits { produce: 0, responses: 128 << 20, requests: 0, opened: 0 });
            let mut held = VecDeque::new();
            for consumer in (0..consumers).cycle().take(5 * consumers) {
                if held.len() == consumers {
                    budget.release(held.pop_front().unwrap(), &mut Vec::new());
                }
                held.push_back(budget.try_reserve(Class::Responses, consumer, planned(&budget)).unwrap());
            }
            assert_eq!((held[0].bytes() >> 20, planned(&budget) >> 20), (distant_mib, near_mib));
        }
    }

    #[test]
    fn a_response_shrinks_to_its_minimum_before_it_waits() {
        let (mut fetch, _) = Fetch::start(REQUEST, None, STATUS);
        let read = |bytes| vec![PartitionRead { bytes, memory: 8 << 20, ..empty() }];
        let mut bytes = 2 << 20;
        for max_bytes in [512 << 10, 128 << 10, RESPONSE_BYTES_MIN] {
            assert_eq!(fetch.on_planned(STATUS, read(bytes)), Step::Plan { max_bytes, reads_all: false });
            bytes = max_bytes;
        }
        assert_eq!(fetch.on_planned(STATUS, read(bytes)), Step::Reserve { bytes: 8 << 20 });
    }
}

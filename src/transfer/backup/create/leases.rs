//! Leases postpone compaction and deletion in the partitions that are being copied.
//!
//! They only provide progress, so the responses to renewals are ignored: `copy` detects what a lost lease lets happen.

use super::copies::Copies;
use crate::contract::{CallId, Calls};
use ringlog_machine::base::time::Time;
use ringlog_machine::data_plane::export::Action;
use std::collections::BTreeMap;

const RENEWALS_PER_LEASE: u64 = 4;

#[derive(Debug)]
pub(super) struct Leases {
    id: u64,
    duration_ms: u64,
    is_cut: bool,
    /// Ascending.
    held: Vec<usize>,
    pub renewal_ms: u64,
}

impl Leases {
    pub fn new(now: Time, duration_ms: u64, calls: &mut Calls) -> Leases {
        let renewal_ms = now.ms() + duration_ms.div_ceil(RENEWALS_PER_LEASE);
        Leases { id: calls.random(), duration_ms, is_cut: false, held: Vec::new(), renewal_ms }
    }

    /// Leases every partition for a cut, and returns the copies of each call.
    pub fn take_all(&mut self, copies: &Copies, calls: &mut Calls) -> BTreeMap<CallId, Vec<usize>> {
        (self.is_cut, self.held) = (true, copies.select(|_| true));
        copies.send(Action::Lease { id: self.id, duration_ms: self.duration_ms }, &self.held, calls)
    }

    /// Before the cut, only a begun copy of a compacted partition needs a lease: it starts over if the purge offset rises.
    pub fn renew(&mut self, now: Time, copies: &Copies, calls: &mut Calls) {
        if now.ms() < self.renewal_ms {
            return;
        }
        self.renewal_ms = now.ms() + self.duration_ms.div_ceil(RENEWALS_PER_LEASE);
        let needed = copies.select(|copy| {
            !copy.is_finished() && (self.is_cut || (copy.target.compacted_end > 0 && !copy.is_empty()))
        });
        self.held.retain(|copy| needed.binary_search(copy).is_err());
        self.end(copies, calls);
        copies.send(Action::Lease { id: self.id, duration_ms: self.duration_ms }, &needed, calls);
        self.held = needed;
    }

    pub fn end(&mut self, copies: &Copies, calls: &mut Calls) {
        copies.send(Action::Lease { id: self.id, duration_ms: 0 }, &std::mem::take(&mut self.held), calls);
    }
}

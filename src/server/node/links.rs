//! The state of this broker's links to its peers, which the shards and the control executor exchange.

use ringlog_machine::control_plane::control::{Isolation, LinkSample};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Mutex, PoisonError};

#[derive(Default)]
pub(crate) struct Links {
    /// By peer. Each shard adds to them once a second.
    totals: Mutex<BTreeMap<i32, LinkSample>>,
    isolation: AtomicU8,
}

impl Links {
    pub fn add(&self, increments: &[LinkSample]) {
        let mut totals = self.totals.lock().unwrap_or_else(PoisonError::into_inner);
        for LinkSample { peer, sent, lost, stuck } in increments {
            let total = totals.entry(*peer).or_insert(LinkSample::to(*peer));
            (total.sent, total.lost, total.stuck) =
                (total.sent + sent, total.lost + lost, total.stuck + stuck);
        }
    }

    pub fn samples(&self) -> Vec<LinkSample> {
        self.totals.lock().unwrap_or_else(PoisonError::into_inner).values().copied().collect()
    }

    pub fn set_isolation(&self, isolation: Isolation) {
        self.isolation.store(isolation as u8, Ordering::Relaxed);
    }

    #[inline]
    pub fn isolation(&self) -> Isolation {
        let all = [Isolation::None, Isolation::NoController, Isolation::Fenced, Isolation::Stale];
        all[usize::from(self.isolation.load(Ordering::Relaxed))]
    }
}

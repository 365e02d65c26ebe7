//! Defers commit decisions while a backup reads its high watermarks, so that each transaction has all its commit markers
//! below them, or none. Aborts need no hold: a restore aborts whatever is open.
//!
//! A hold is not logged. Its release commits an append, which proves that no other coordinator has taken over meanwhile.

use super::journal::{Caller, Journal};
use super::{Reply, Request};
use crate::base::error::ErrorCode;
use crate::coordinators::coordinator::Output;
use crate::data_plane::export::mutant::{self, Mutant};
use crate::data_plane::export::{HOLD_MS_MAX, HoldStamp};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most requests that share one period.
const HOLDERS_MAX: usize = 16;

/// A time without commit decisions. Later backups join it without extending it, so they cannot starve producers.
struct Period {
    stamp: HoldStamp,
    deadline_ms: u64,
    holders: Vec<u64>,
    /// The transactions that were decided before it, and still have markers in flight.
    prepared: BTreeSet<Arc<str>>,
    /// The tokens of the requests that wait for those.
    waiting: Vec<u64>,
}

#[derive(Default)]
pub(super) struct Hold {
    period: Option<Period>,
    periods: u64,
    /// The deferred EndTxn requests.
    pub commits: Vec<(Caller, Request)>,
}

impl Hold {
    pub fn deadline_ms(&self) -> Option<u64> {
        self.period.as_ref().map(|period| period.deadline_ms)
    }

    pub fn is_active(&self) -> bool {
        self.period.is_some() && !mutant::on(Mutant::CommitsDuringHold)
    }

    /// Begins a period, unless one is running.
    pub fn begin(&mut self, now_ms: u64, leader_epoch: i32, prepared: impl Iterator<Item = Arc<str>>) {
        self.periods += 1;
        self.period.get_or_insert_with(|| Period {
            stamp: HoldStamp { leader_epoch, number: self.periods },
            deadline_ms: now_ms + HOLD_MS_MAX,
            holders: Vec::new(),
            prepared: prepared.filter(|_| !mutant::on(Mutant::PreparedNotAwaited)).collect(),
            waiting: Vec::new(),
        });
    }

    pub fn join(&mut self, holder: u64, token: u64, journal: &mut Journal) {
        let period = self.period.as_mut().expect("a period has begun");
        if period.holders.len().max(period.waiting.len()) >= HOLDERS_MAX {
            journal.push(Output::LimitReached("too many backups hold commits at once", holder.to_string()));
            return journal.fail(Caller::Client(token), ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        period.holders.push(holder);
        period.waiting.push(token);
        period.respond_if_quiet(journal);
    }

    /// All markers of a transaction are committed.
    pub fn on_complete(&mut self, id: &str, journal: &mut Journal) {
        if let Some(period) = &mut self.period {
            period.prepared.remove(id);
            period.respond_if_quiet(journal);
        }
    }

    /// Returns the period's stamp, unless the hold has already ended.
    pub fn release(&mut self, holder: u64, journal: &mut Journal) -> Option<HoldStamp> {
        let period = self.period.as_mut().filter(|period| period.holders.contains(&holder))?;
        period.holders.retain(|other| *other != holder);
        let stamp = period.stamp;
        if period.holders.is_empty() {
            self.end(ErrorCode::REQUEST_TIMED_OUT, journal);
        }
        Some(stamp)
    }

    /// The caller then serves or fails the deferred commits.
    pub fn end(&mut self, error: ErrorCode, journal: &mut Journal) {
        for token in self.period.take().into_iter().flat_map(|period| period.waiting) {
            journal.fail(Caller::Client(token), error);
        }
    }
}

impl Period {
    fn respond_if_quiet(&mut self, journal: &mut Journal) {
        if self.prepared.is_empty() {
            self.waiting
                .drain(..)
                .for_each(|token| journal.push(Output::Reply(token, Reply::Held(self.stamp))));
        }
    }
}

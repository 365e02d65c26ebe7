//! The client's side of a search: which ranges to request from which brokers, and in which order to deliver the matches.
//!
//! | file | what it does |
//! |---|---|
//! | `mod` | the machine, and the merge of partitions |
//! | `call` | its inputs and outputs |
//! | `cursor` | one partition's windows, and their memory |
//! | `routing` | leaders, concurrency and retries |

mod call;
mod cursor;
mod routing;
#[cfg(test)]
mod tests;

pub use call::{Call, Event, Fault, Found, Gap, Order, Plan, Reply, Scan, Scanned, Totals};

use cursor::Cursor;
use ringlog_machine::base::time::Time;
use routing::Routing;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

/// A partition's place in the merge, and its index. The highest is next.
type Rank = (i64, usize);

/// One search. `R` is the host's type of a record, and partitions are indexes into the host's list.
///
/// The host takes all events, then starts all calls, and passes one reply for each call, in any order. It repeats this after
/// each reply and at `next_deadline`, until `is_done`. Then it abandons the calls in flight.
///
/// Invariant: each offset within a partition's bounds is examined once, reported in a gap, or still [`Self::remaining`].
pub struct Search<R> {
    plan: Plan,
    cursors: Vec<Cursor<R>>,
    routing: Routing,
    /// The partitions whose next match is known, by that match.
    heads: BTreeSet<Rank>,
    /// The other unfinished partitions, by the highest rank that their next match can have.
    unknown: BTreeSet<Rank>,
    /// Those of `unknown` that have no call queued. They wait until the merge needs them.
    paused: BTreeSet<Rank>,
    events: VecDeque<Event<R>>,
    matches: u64,
    bytes_read: u64,
}

impl<R> Search<R> {
    /// A search of partitions with these leaders.
    #[must_use]
    pub fn new(plan: Plan, leaders: Vec<Option<i32>>) -> Search<R> {
        let count = leaders.len();
        let unknown: BTreeSet<Rank> = (0..count).map(|partition| (i64::MAX, partition)).collect();
        Search {
            plan,
            cursors: (0..count).map(|_| Cursor::new(&plan, count)).collect(),
            routing: Routing::new(&plan, leaders),
            heads: BTreeSet::new(),
            paused: unknown.clone(),
            unknown,
            events: VecDeque::new(),
            matches: 0,
            bytes_read: 0,
        }
    }

    /// The next match or gap.
    pub fn poll_event(&mut self) -> Option<Event<R>> {
        while self.events.is_empty() && self.matches < self.plan.count {
            if self.plan.order != Order::Arrival && self.unknown.last() > self.heads.last() {
                return None;
            }
            let (_, partition) = self.heads.pop_last()?;
            if let Some(record) = self.cursors[partition].take_match() {
                self.matches += 1;
                self.events.push_back(Event::Match(partition, record));
            }
            self.enter_merge(partition);
        }
        self.events.pop_front()
    }

    /// The next call to start.
    pub fn poll_call(&mut self, now: Time) -> Option<Call> {
        while self.paused.last() > self.heads.last()
            && let Some((_, partition)) = self.paused.pop_last()
        {
            self.routing.enqueue(now, partition, self.cursors[partition].remaining().is_some());
        }
        if let Some(call) = self.routing.poll_lookup(now) {
            return Some(call);
        }
        let (node, partition) = self.routing.poll_scan()?;
        let best = self.heads.last().filter(|_| self.plan.order == Order::Newest);
        let probe_ms =
            best.and_then(|(_, best)| self.cursors[*best].oldest_ms(self.plan.count - self.matches));
        let (offsets, leader_epoch) = self.cursors[partition].next_range();
        Some(Call::Scan(Scan { node, partition, offsets, leader_epoch, probe_ms }))
    }

    /// Handles the result of a call.
    pub fn reply(&mut self, now: Time, reply: Reply<R>) {
        match reply {
            Reply::Leaders(leaders) => {
                for (partition, leader) in self.routing.set_leaders(&leaders) {
                    match leader {
                        Ok(_) => self.update(partition, |_| {}),
                        Err(fault) => self.fail(now, partition, &fault),
                    }
                }
            }
            Reply::Bounds { node, bounds } => {
                self.routing.end_call(node);
                for (partition, result) in bounds {
                    match result {
                        Ok(bounds) => self.succeed(partition, |cursor| cursor.set_bounds(bounds)),
                        Err(fault) => self.fail(now, partition, &fault),
                    }
                }
            }
            Reply::Scan(scan, Ok(scanned)) => {
                self.routing.end_call(scan.node);
                self.bytes_read = self.bytes_read.saturating_add(scanned.bytes_read);
                if scanned.advances(&scan.offsets) {
                    self.succeed(scan.partition, |cursor| cursor.advance(scanned));
                } else {
                    let fault = Fault::Retriable("the leader's log ends before this range".into());
                    self.fail(now, scan.partition, &fault);
                }
            }
            Reply::Scan(scan, Err(fault)) => {
                self.routing.end_call(scan.node);
                self.fail(now, scan.partition, &fault);
                // Otherwise each of a silent broker's partitions would wait for a timeout in turn.
                if matches!(fault, Fault::Network(_)) {
                    self.routing.take_queued(scan.node).into_iter().for_each(|it| self.fail(now, it, &fault));
                }
            }
        }
    }

    /// When `poll_call` has a retry, on the clock of [`Time::ms`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.routing.next_deadline()
    }

    /// Whether all offsets are examined or reported.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.heads.is_empty() && self.unknown.is_empty()
    }

    /// Whether the search is exhausted or has reached its count.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.is_exhausted() || self.matches == self.plan.count
    }

    /// The offsets that the search was to cover. `None` if no leader has reported them.
    #[must_use]
    pub fn bounds(&self, partition: usize) -> Option<Range<i64>> {
        self.cursors[partition].bounds()
    }

    /// The part of [`Self::bounds`] with which another search would continue this one.
    #[must_use]
    pub fn remaining(&self, partition: usize) -> Option<Range<i64>> {
        self.cursors[partition].remaining()
    }

    /// Where the offsets in [`Totals::examined`] end, in the order of the search. A search reads ahead of its last match,
    /// so this can lie within [`Self::remaining`].
    #[must_use]
    pub fn counted_to(&self, partition: usize) -> Option<i64> {
        self.cursors[partition].counted_to
    }

    /// Takes over [`Self::counted_to`] from the search that this one continues, so that their totals add up.
    pub fn set_counted_to(&mut self, partition: usize, offset: Option<i64>) {
        assert!(self.bounds(partition).is_none(), "the search has not started");
        self.cursors[partition].counted_to = offset;
    }

    /// The progress. This visits all partitions.
    #[must_use]
    pub fn totals(&self) -> Totals {
        let mut totals = Totals { matches: self.matches, bytes_read: self.bytes_read, ..Totals::default() };
        self.cursors.iter().for_each(|cursor| cursor.add_to(&mut totals));
        totals
    }

    fn succeed(&mut self, partition: usize, change: impl FnOnce(&mut Cursor<R>)) {
        self.routing.succeed(partition);
        self.update(partition, change);
    }

    fn fail(&mut self, now: Time, partition: usize, fault: &Fault) {
        let (Fault::Network(cause) | Fault::Retriable(cause) | Fault::Final(cause)) = fault;
        if matches!(fault, Fault::Final(_)) || !self.routing.retry(now, partition) {
            self.update(partition, |cursor| cursor.give_up(cause.clone()));
        }
    }

    /// Changes a partition whose call has ended.
    fn update(&mut self, partition: usize, change: impl FnOnce(&mut Cursor<R>)) {
        let cursor = &mut self.cursors[partition];
        assert!(self.unknown.remove(&(cursor.ceiling_ms(), partition)), "each call has one reply");
        change(cursor);
        self.enter_merge(partition);
    }

    fn enter_merge(&mut self, partition: usize) {
        let cursor = &mut self.cursors[partition];
        // A gap beyond the last wanted match does not make the result incomplete.
        while self.matches < self.plan.count
            && let Some(gap) = cursor.take_gap()
        {
            self.events.push_back(Event::Gap(partition, gap));
        }
        if let Some(ms) = cursor.head_ms() {
            self.heads.insert((if self.plan.order == Order::Newest { ms } else { !ms }, partition));
        } else if !cursor.is_finished() {
            self.unknown.insert((cursor.ceiling_ms(), partition));
            self.paused.insert((cursor.ceiling_ms(), partition));
        }
    }
}

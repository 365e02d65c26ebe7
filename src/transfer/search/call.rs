//! The inputs and outputs of a search's client.

use std::ops::Range;

/// The order of matches. Within a partition it is always by offset, since timestamps can be unordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Ascending. No partition waits for another.
    Arrival,
    /// Ascending. Of the partitions' next matches, the oldest comes first.
    Oldest,
    /// Descending. Of the partitions' next matches, the newest comes first.
    Newest,
}

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub order: Order,
    /// The search ends after this many matches.
    pub count: u64,
    /// The memory for matches that wait for their turn. The partitions get equal shares.
    pub buffer_bytes: usize,
    pub calls_per_broker: usize,
    /// A partition that has been failing for this long becomes a gap.
    pub retry_timeout_ms: u64,
}

#[derive(Clone, Debug)]
pub enum Call {
    /// Looks up the leaders of all partitions.
    Leaders,
    /// Looks up the offsets to search. They stay fixed from then on.
    Bounds {
        node: i32,
        partitions: Vec<usize>,
    },
    Scan(Scan),
}

impl Call {
    /// The broker that must get the call.
    #[must_use]
    pub fn node(&self) -> Option<i32> {
        match self {
            Call::Leaders => None,
            Call::Bounds { node, .. } | Call::Scan(Scan { node, .. }) => Some(*node),
        }
    }
}

/// Examines a prefix of `offsets`.
#[derive(Clone, Debug)]
pub struct Scan {
    pub node: i32,
    pub partition: usize,
    pub offsets: Range<i64>,
    /// From the response that this scan continues, or -1.
    pub leader_epoch: i32,
    /// Matches of other partitions wait for [`Scanned::probed`] at this time.
    pub probe_ms: Option<i64>,
}

pub enum Reply<R> {
    Leaders(Vec<Result<i32, Fault>>),
    Bounds { node: i32, bounds: Vec<(usize, Result<Range<i64>, Fault>)> },
    Scan(Scan, Result<Scanned<R>, Fault>),
}

/// Why a call failed for a partition.
#[derive(Clone, Debug)]
pub enum Fault {
    /// The broker did not respond.
    Network(String),
    Retriable(String),
    Final(String),
}

pub struct Scanned<R> {
    /// By ascending offset.
    pub matches: Vec<Found<R>>,
    pub gaps: Vec<(Range<i64>, String)>,
    pub next_offset: i64,
    pub leader_epoch: i32,
    /// A time, and an offset below which all records are older.
    pub probed: Option<(i64, i64)>,
    pub bytes_read: u64,
    pub not_json: u64,
}

impl<R> Scanned<R> {
    /// A result without matches or gaps.
    #[must_use]
    pub fn empty(next_offset: i64) -> Scanned<R> {
        let (matches, gaps) = (Vec::new(), Vec::new());
        Scanned { matches, gaps, next_offset, leader_epoch: -1, probed: None, bytes_read: 0, not_json: 0 }
    }

    pub(super) fn advances(&self, requested: &Range<i64>) -> bool {
        self.next_offset > requested.start
    }
}

pub struct Found<R> {
    pub offset: i64,
    pub timestamp_ms: i64,
    /// The memory that `record` uses.
    pub bytes: usize,
    pub record: R,
}

/// Offsets that were not examined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// `None` for a whole partition whose offsets are unknown.
    pub offsets: Option<Range<i64>>,
    pub cause: String,
}

impl Gap {
    /// Adds `other` if it is adjacent and has the same cause, and returns whether it did.
    pub fn extend(&mut self, other: &Gap) -> bool {
        let (Some(own), Some(added)) = (&mut self.offsets, &other.offsets) else { return false };
        let continues = self.cause == other.cause && (own.end == added.start || own.start == added.end);
        if continues {
            *own = own.start.min(added.start)..own.end.max(added.end);
        }
        continues
    }
}

/// A result, with the index of its partition.
pub enum Event<R> {
    Match(usize, R),
    Gap(usize, Gap),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The offsets within all known bounds.
    pub offsets: u64,
    /// Those that are examined, or lie in gaps.
    pub done: u64,
    /// The offsets that this search has examined, and no search that it continues.
    pub examined: u64,
    pub matches: u64,
    pub bytes_read: u64,
    /// The values among `examined` that a condition on a field could not parse.
    pub not_json: u64,
}

//! What the simulations met. A run of the default size must have met everything that is expected of it.

use ringlog_machine::base::rows::Row;
use std::collections::BTreeMap;

/// Everything that a run of the default size of storage meets.
pub const STORAGE: &[&str] = &[
    "appends",
    "large appends",
    "batches larger than a commit",
    "duplicates",
    "out of order",
    "stale epochs",
    "spoofed commits",
    "tail reads",
    "cold reads of open segments",
    "cold reads by the index of a beginning",
    "sealed reads",
    "late cold reads",
    "backlog cache resized",
    "rolls",
    "log start moved",
    "truncations",
    "truncations into sealed segments",
    "truncations of what is in flight",
    "truncations beside a checkpoint",
    "truncations beside jobs",
    "truncations undone by a crash",
    "unacknowledged truncations kept",
    "reads across a truncation",
    "restarts",
    "restarts below the log start",
    "epochs begun",
    "high watermarks noted",
    "promises changed",
    "partitions deleted",
    "deletions undone by a crash",
    "checkpoints begun",
    "bases written",
    "direct writes",
    "bulk syncs",
    "commits completed out of order",
    "WAL stalled",
    "WAL files recycled",
    "WAL files reused after a restart",
    "late WAL writes",
    "WAL files beyond the limit",
    "WAL files given back",
    "blocks read back",
    "indexes scanned",
    "full disk",
    "lives",
    "clean restarts",
    "process crashes",
    "power losses",
    "crashes at an operation",
    "crashes with commits in flight",
    "crashes in recovery",
    "kills in recovery",
    "power losses in recovery after a kill",
    "power losses after a kill and a restart",
    "shard count changes",
    "torn tails cut",
    "commits discarded",
    "unacknowledged records lost",
    "unacknowledged records kept",
    "frames replayed",
    "frames replayed shard by shard",
    "disk shares set",
    "partitions opened late",
    "damage reported",
];

/// Counters by name.
#[derive(Clone, Debug)]
pub struct Counts {
    expected: &'static [&'static str],
    met: BTreeMap<&'static str, u64>,
    /// Of the machines' decision tables.
    rows: BTreeMap<Row, u64>,
}

impl Counts {
    /// None yet, of what is expected.
    pub fn new(expected: &'static [&'static str]) -> Counts {
        Counts { expected, met: BTreeMap::new(), rows: BTreeMap::new() }
    }

    /// Adds to a counter.
    pub fn add(&mut self, name: &'static str, n: u64) {
        if n > 0 {
            *self.met.entry(name).or_default() += n;
        }
    }

    /// One more.
    pub fn note(&mut self, name: &'static str) {
        self.add(name, 1);
    }

    /// Adds all of another's.
    pub fn merge(&mut self, other: &Counts) {
        for (name, n) in &other.met {
            *self.met.entry(name).or_default() += n;
        }
        self.add_rows(&other.rows);
    }

    /// Adds how often rows of decision tables were met.
    pub fn add_rows(&mut self, rows: &BTreeMap<Row, u64>) {
        for (row, n) in rows {
            *self.rows.entry(*row).or_default() += n;
        }
    }

    /// Those of these rows that were not met.
    pub fn missing_rows(&self, expected: &[Row]) -> Vec<Row> {
        expected.iter().copied().filter(|row| !self.rows.contains_key(row)).collect()
    }

    /// The value of a counter.
    pub fn get(&self, name: &'static str) -> u64 {
        self.met.get(name).copied().unwrap_or(0)
    }

    /// Counters of what was expected and not met.
    pub fn missing(&self) -> Vec<&'static str> {
        self.expected.iter().copied().filter(|name| self.get(name) == 0).collect()
    }
}

impl std::fmt::Display for Counts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.expected.iter().try_for_each(|name| writeln!(f, "{:>12}  {name}", self.get(name)))?;
        self.rows.iter().try_for_each(|((table, row), n)| writeln!(f, "{n:>12}  {table}: {row}"))
    }
}

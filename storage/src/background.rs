//! The kinds of background I/O, and how urgent they are. The I/O scheduler decides by these.

use std::ops::BitOr;

/// WAL commits, direct writes, lookups and the Raft log have no class, and never wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// Segment writes and checkpoints.
    Flush,
    /// Consumers' reads.
    Read,
    /// Copies of replicas that are out of sync, and moves between data directories.
    Copy,
    Compaction,
    /// New WAL files, and blocks for direct writes.
    Preallocation,
    Deletion,
    /// Searches, and scans that build an index.
    Search,
    /// Reads for tiered storage.
    Upload,
    /// Periodic verification of stored records.
    Scrub,
}

impl Class {
    /// In the order of their discriminants.
    pub const ALL: [Class; 9] = [
        Class::Flush,
        Class::Read,
        Class::Copy,
        Class::Compaction,
        Class::Preallocation,
        Class::Deletion,
        Class::Search,
        Class::Upload,
        Class::Scrub,
    ];

    /// The name in metrics and reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Class::Flush => "flush",
            Class::Read => "read",
            Class::Copy => "copy",
            Class::Compaction => "compaction",
            Class::Preallocation => "preallocation",
            Class::Deletion => "deletion",
            Class::Search => "search",
            Class::Upload => "upload",
            Class::Scrub => "scrub",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClassSet(u16);

impl ClassSet {
    pub fn iter(self) -> impl Iterator<Item = Class> {
        Class::ALL.into_iter().filter(move |class| self.0 & (1 << *class as u8) != 0)
    }
}

impl FromIterator<Class> for ClassSet {
    fn from_iter<I: IntoIterator<Item = Class>>(classes: I) -> ClassSet {
        ClassSet(classes.into_iter().fold(0, |bits, class| bits | (1 << class as u8)))
    }
}

impl BitOr for ClassSet {
    type Output = ClassSet;

    fn bitor(self, other: ClassSet) -> ClassSet {
        ClassSet(self.0 | other.0)
    }
}

/// From [`Debt::NONE`], where work keeps up, to [`Debt::FULL`], where producers wait for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Debt(pub u8);

impl Debt {
    pub const NONE: Debt = Debt(0);
    pub const FULL: Debt = Debt(u8::MAX);
    const DOUBLINGS: f64 = 6.0;

    /// No debt while `value` is at most `from`, rising linearly to full debt at `to`.
    #[inline]
    #[must_use]
    pub fn between(value: u64, from: u64, to: u64) -> Debt {
        if value <= from {
            Debt::NONE
        } else if value >= to {
            Debt::FULL
        } else {
            Debt((u128::from(value - from) * u128::from(u8::MAX) / u128::from(to - from)) as u8)
        }
    }

    /// From 0 to 1.
    #[must_use]
    pub fn ratio(self) -> f64 {
        f64::from(self.0) / f64::from(u8::MAX)
    }

    /// The factor by which work with this debt may take more than without: from 1 to 64.
    #[must_use]
    pub fn factor(self) -> f64 {
        (Debt::DOUBLINGS * self.ratio()).exp2()
    }
}

//! The rule for all work that has to catch up with producers: consumers that are behind, copies of replicas, moves between
//! directories, uploads and backups.
//!
//! Debt for the lag alone would hold the lag constant. So such work owes [more](due_bytes) than the producers append. Work
//! that sets its own rate moves that much. Work that waits for a drive keeps a [`Shortfall`], which gives it debt.
//!
//! Compaction and deletion get their work a segment at a time. They have debt once their backlog [grows](growth_debt).

use ringlog_storage::background::Debt;

/// Producers count as active for this long after a write, and their rate is measured over this time.
pub const WINDOW_MS: u64 = 1_000;
/// The size of a piece of a backlog. Producers' records wait for one piece on the network and at a disk.
pub const PIECE_BYTES: u64 = 256 << 10;
/// Debt rises over this range of owed pieces...
const OWED_PIECES: (u64, u64) = (8, 64);
/// ... and over this range of a backlog's growth. By default, a segment has 1 GiB.
const GROWTH_BYTES: (u64, u64) = (2 << 30, 8 << 30);

/// The bytes that are due while producers append `appended_bytes`. The same holds for rates.
#[must_use]
#[inline]
pub fn due_bytes(appended_bytes: u64) -> u64 {
    appended_bytes.saturating_add(appended_bytes / 2)
}

/// The debt of work whose backlog is this much larger than at its smallest. A large backlog that shrinks is no debt.
#[must_use]
pub fn growth_debt(grown_bytes: u64) -> Debt {
    Debt::between(grown_bytes, GROWTH_BYTES.0, GROWTH_BYTES.1)
}

/// The bytes by which work that moves them in pieces is behind. A lead does not count, and neither does more than full debt.
#[derive(Clone, Copy, Debug, Default)]
pub struct Shortfall {
    owed_bytes: u64,
}

impl Shortfall {
    /// Adds the bytes that have become due, less those that were moved meanwhile.
    pub fn settle(&mut self, due_bytes: u64, moved_bytes: u64, piece_bytes: u64) {
        let owed_bytes = self.owed_bytes.saturating_add(due_bytes).saturating_sub(moved_bytes);
        self.owed_bytes = owed_bytes.min(OWED_PIECES.1 * piece_bytes);
    }

    #[must_use]
    #[inline]
    pub fn debt(self, piece_bytes: u64) -> Debt {
        Debt::between(self.owed_bytes, OWED_PIECES.0 * piece_bytes, OWED_PIECES.1 * piece_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_work_that_does_not_gain_has_debt() {
        let mut shortfall = Shortfall::default();
        for (appended, moved, debt) in [
            (0, 0, Debt::NONE),
            (2, 9, Debt::NONE),
            (2, 2, Debt::FULL),
            (2, 3, Debt::FULL),
            (2, 4, Debt::NONE),
        ] {
            (0..100).for_each(|_| shortfall.settle(due_bytes(appended), moved, 1));
            assert_eq!(shortfall.debt(1), debt, "{moved} of {appended}");
        }
    }
}

//! Group commit by partition, for a drive that is short of time.
//!
//! Batches are appended at once, but [wait for their frames](crate::partition::gathered). A volume writes in *turns*, which the
//! host grants. A turn takes the partitions that have waited longest, each with all its batches. So runs grow with the load,
//! as commits do, and no timer is needed.
//!
//! A direct run costs the drive an operation, and a logged one its bytes a second time. A drive limits bytes and operations
//! separately, so the best mix uses up both: the threshold for direct runs rises while operations are ahead of bytes.

use super::{DIRECT_RUN_BYTES, DIRECT_WRITES_MAX, PartitionIx};
use crate::partition::DIRECT_BATCH_BYTES_MIN;
use crate::wal::writer::{CommitBuffer, WalWriter};
use std::collections::VecDeque;

/// Direct runs in one turn. Two turns then fit into the direct writes that may be in progress.
pub const TURN_RUNS_MAX: u64 = 16;
/// This part of a log's unwritten bytes lowers its threshold. Under a regular load the same logs would otherwise be logged in
/// every round, and their large writes would come all at once.
const CARRIED_PART: u64 = 4;

/// How a volume writes. The default is for a drive with time to spare: everything is committed at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pace {
    /// Batches are gathered, and written in turns of this size.
    pub gathering: Option<TurnSize>,
    /// Every commit needs a turn, also one without gathered batches.
    pub commits_take_turns: bool,
}

impl Pace {
    /// Whether anything needs a turn.
    #[must_use]
    pub fn has_turns(self) -> bool {
        self != Pace::default()
    }
}

/// The drive's time that a turn may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TurnSize {
    /// That time, as the bytes that the drive writes in it.
    pub bytes: u64,
    /// The bytes that the drive writes in the time of one operation.
    pub operation_bytes: u64,
    /// Batches are gathered only to leave the drive to readers: the producers could also write everything twice.
    pub is_for_readers: bool,
}

/// The bytes of a volume's batches since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppendTotals {
    /// All of them.
    pub appended: u64,
    /// Those that were written to the WAL, and so are written twice.
    pub logged: u64,
    /// Those that the pace could not gather: their partitions were quiet or exempt.
    pub passed: u64,
}

#[derive(Default)]
pub(super) struct Gather {
    pace: Pace,
    /// Logs with gathered batches, oldest first. An entry is stale if its log has had to write them out of turn.
    pub queue: VecDeque<PartitionIx>,
    /// By how much the drive's time for bytes is ahead of its time for operations, in bytes. The threshold reaches either
    /// end when one is ahead by all the direct writes that may be in progress.
    balance: i64,
    /// For each turn that may be in flight, the number of the first commit after it.
    turns: VecDeque<u64>,
    pub totals: AppendTotals,
}

impl Gather {
    pub fn pace(&self) -> Pace {
        self.pace
    }

    pub fn set_pace<B: CommitBuffer>(&mut self, pace: Pace, wal: &mut WalWriter<B>) {
        self.pace = pace;
        wal.skip_zeros(pace.gathering.is_some());
        self.limit_commits(wal);
    }

    /// The smallest run that is written directly now, if it would also carry these logged bytes.
    pub fn direct_bytes_min(&self, carried_bytes: u64) -> u64 {
        let Some(size) = self.pace.gathering else { return DIRECT_RUN_BYTES };
        let threshold = size.operation_bytes.cast_signed()
            - self.balance / DIRECT_WRITES_MAX as i64
            - (carried_bytes / CARRIED_PART).cast_signed();
        threshold.clamp(DIRECT_BATCH_BYTES_MIN.cast_signed(), DIRECT_RUN_BYTES.cast_signed()).cast_unsigned()
    }

    /// A run of `bytes` was written.
    pub fn charge(&mut self, bytes: u64, is_direct: bool) {
        let operation = self.pace.gathering.map_or(0, |size| size.operation_bytes.cast_signed());
        let change = if is_direct { bytes.cast_signed() - operation } else { 2 * bytes.cast_signed() };
        let most = DIRECT_WRITES_MAX as i64 * operation;
        self.balance = (self.balance + change).clamp(-most, most);
    }

    /// Whether a turn could start a commit now, or has to queue behind commits that need none.
    pub fn wants_turn<B: CommitBuffer>(&self, wal: &WalWriter<B>) -> bool {
        let waiting = wal.waiting_commits();
        let has_work = wal.gathered_bytes() > 0 || (self.pace.commits_take_turns && !waiting.is_empty());
        has_work
            && (wal.has_free_slot() || self.turns_in_flight(wal) == 0)
            && self.last_turn_end() <= waiting.start
    }

    /// The commits that wait now belong to a new turn.
    pub fn end_turn<B: CommitBuffer>(&mut self, wal: &mut WalWriter<B>) {
        while self.turns.pop_front_if(|end| *end <= wal.durable_commits()).is_some() {}
        let waiting = wal.waiting_commits();
        if waiting.end > waiting.start.max(self.last_turn_end()) {
            self.turns.push_back(waiting.end);
            // The commit is an operation too.
            self.charge(0, true);
        }
        self.limit_commits(wal);
    }

    pub fn turns_in_flight<B: CommitBuffer>(&self, wal: &WalWriter<B>) -> usize {
        self.turns.iter().filter(|end| **end > wal.durable_commits()).count()
    }

    fn last_turn_end(&self) -> u64 {
        self.turns.back().copied().unwrap_or(0)
    }

    fn limit_commits<B: CommitBuffer>(&self, wal: &mut WalWriter<B>) {
        wal.limit_commits(if self.pace.commits_take_turns { self.last_turn_end() } else { u64::MAX });
    }
}

#[cfg(test)]
mod tests;

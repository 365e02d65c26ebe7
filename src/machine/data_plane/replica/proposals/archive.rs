//! Batches a shard's changes to archives, and repeats them until the controller has decided them.

use crate::base::error::ErrorCode;
use crate::cluster::metadata::{Command, Reply};
use crate::tiered::archive::pointer::ArchiveChange;
use std::collections::VecDeque;

/// Every shard of the cluster applies a command's pointers in one turn.
const CHANGES_PER_COMMAND_MAX: usize = 256;
const RETRY_MS: u64 = 100;

/// The changes without a result. One command is in flight at a time, so they are decided in order.
///
/// The callers bound the queue: each waits for the result before it proposes the same kind of change for a partition.
#[derive(Default)]
pub(in crate::data_plane::replica) struct ArchiveProposals {
    queue: VecDeque<ArchiveChange>,
    /// This many at the front of the queue are in flight.
    in_flight: usize,
    retry_at_ms: Option<u64>,
    results: VecDeque<(ArchiveChange, Result<(), ErrorCode>)>,
}

impl ArchiveProposals {
    /// Proposes a change. It has exactly one result.
    pub fn push(&mut self, change: ArchiveChange) {
        self.queue.push_back(change);
    }

    /// The next decided change. The shard's image already shows the decision.
    ///
    /// An error does not prove that the change had no effect: an earlier attempt may have succeeded.
    #[inline]
    pub fn next_result(&mut self) -> Option<(ArchiveChange, Result<(), ErrorCode>)> {
        self.results.pop_front()
    }

    #[inline]
    pub(super) fn next_command(&mut self, now_ms: u64) -> Option<Command> {
        if self.queue.is_empty() || self.in_flight > 0 || self.retry_at_ms.is_some_and(|at_ms| now_ms < at_ms)
        {
            return None;
        }
        (self.in_flight, self.retry_at_ms) = (self.queue.len().min(CHANGES_PER_COMMAND_MAX), None);
        Some(Command::AlterArchives(self.queue.range(..self.in_flight).copied().collect()))
    }

    pub(super) fn on_reply(&mut self, now_ms: u64, reply: Result<Reply, ErrorCode>) {
        let count = std::mem::take(&mut self.in_flight);
        match reply {
            Ok(Reply::ArchivesAltered(results)) if results.len() == count => {
                self.results.extend(self.queue.drain(..count).zip(results));
            }
            _ => self.retry_at_ms = Some(now_ms + RETRY_MS),
        }
    }

    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.retry_at_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn changes_are_batched_in_order_and_repeated_until_they_are_decided() {
        let changes: Vec<_> = (0..300).map(|id| ArchiveChange::DropTombstone(Uuid::from_u128(id))).collect();
        let (first, rest) = changes.split_at(CHANGES_PER_COMMAND_MAX);
        let mut proposals = ArchiveProposals::default();
        changes.iter().for_each(|change| proposals.push(*change));
        assert_eq!(proposals.next_command(0), Some(Command::AlterArchives(first.to_vec())));
        assert_eq!(proposals.next_command(0), None);

        proposals.on_reply(0, Err(ErrorCode::REQUEST_TIMED_OUT));
        assert_eq!((proposals.next_result(), proposals.next_command(0)), (None, None));
        assert_eq!(proposals.next_deadline(), Some(RETRY_MS));
        assert_eq!(proposals.next_command(RETRY_MS), Some(Command::AlterArchives(first.to_vec())));

        proposals.on_reply(RETRY_MS, Ok(Reply::ArchivesAltered(vec![Ok(()); first.len()])));
        assert!(
            std::iter::from_fn(|| proposals.next_result()).eq(first.iter().map(|change| (*change, Ok(()))))
        );
        assert_eq!(proposals.next_command(RETRY_MS), Some(Command::AlterArchives(rest.to_vec())));
    }
}

//! The state of one transactional id, and what requests do to it.
//!
//! ```text
//! Empty --add a partition--> Ongoing --EndTxn, timeout, InitProducerId--> Prepare --all markers written--> Complete
//!   ^                           ^------------------------add a partition----------------------------------'  |
//!   '----------------------------------------------------InitProducerId--------------------------------------'
//! ```

use super::TRANSACTION_PARTITIONS_MAX;
use crate::base::error::ErrorCode;
use crate::cluster::metadata::Image;
use ringlog_storage::PartitionKey;
use ringlog_storage::transactions::{Outcome, Producer};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Where a transactional id is in its cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// No transaction has begun since InitProducerId.
    Empty,
    /// A transaction has partitions.
    Ongoing,
    /// It is decided, and its markers are being written.
    Prepare(Outcome),
    /// They are written.
    Complete(Outcome),
}

impl Status {
    /// All, with Kafka's names, in the order of Kafka's ids.
    pub const ALL: [(Status, &str); 6] = [
        (Status::Empty, "Empty"),
        (Status::Ongoing, "Ongoing"),
        (Status::Prepare(Outcome::Commit), "PrepareCommit"),
        (Status::Prepare(Outcome::Abort), "PrepareAbort"),
        (Status::Complete(Outcome::Commit), "CompleteCommit"),
        (Status::Complete(Outcome::Abort), "CompleteAbort"),
    ];

    pub(super) fn id(self) -> usize {
        Status::ALL.iter().position(|(status, _)| *status == self).expect("all are listed")
    }

    /// Kafka's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        Status::ALL[self.id()].1
    }

    /// Whether a transaction has begun and is not complete.
    #[must_use]
    pub fn is_open(self) -> bool {
        matches!(self, Status::Ongoing | Status::Prepare(_))
    }
}

/// The state of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The producer. Markers carry it.
    pub producer: Producer,
    /// The producer before the last bump, until the client uses the new one. A request that names it is a retry.
    pub(super) previous: Option<Producer>,
    /// The producer id that follows once the markers are written, if the epochs are used up.
    pub(super) next_producer_id: Option<i64>,
    /// Its status.
    pub status: Status,
    /// `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// The partitions of the open transaction, with the names of their topics.
    pub partitions: BTreeMap<PartitionKey, Arc<str>>,
    /// When the last transaction began, in ms since 1970, or -1.
    pub start_ms: i64,
    /// When the state last changed.
    pub updated_ms: i64,
}

/// The result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Changed,
    /// It is a retry that succeeds without a change.
    Repeated,
    Refused(ErrorCode),
    /// It is handled again once the transaction is complete.
    Waits,
    /// The same, and the request itself has aborted the transaction.
    AbortsFirst,
    NeedsProducerId,
}

/// What a bump of the epoch may use.
#[derive(Clone, Copy)]
pub(super) struct Epochs {
    /// Only markers carry this epoch. Clients get a new producer id instead, so a transaction can always be fenced.
    pub max: i16,
    pub unused_producer_id: Option<i64>,
}

impl Epochs {
    fn after(self, producer: Producer) -> Option<Producer> {
        if producer.epoch < self.max - 1 {
            return Some(Producer { epoch: producer.epoch + 1, ..producer });
        }
        self.unused_producer_id.map(|id| Producer { id, epoch: 0 })
    }
}

impl Transaction {
    pub(super) fn new(producer: Producer, timeout_ms: i32) -> Transaction {
        Transaction {
            producer,
            previous: None,
            next_producer_id: None,
            status: Status::Empty,
            timeout_ms,
            partitions: BTreeMap::new(),
            start_ms: -1,
            updated_ms: -1,
        }
    }

    /// The producer that the client continues with.
    pub(super) fn current(&self) -> Producer {
        self.next_producer_id.map_or(self.producer, |id| Producer { id, epoch: 0 })
    }

    fn check_current(&self, producer: Producer, epochs: Epochs) -> Result<(), ErrorCode> {
        if producer == self.current() && producer.epoch < epochs.max {
            Ok(())
        } else if self.previous.into_iter().chain([self.current()]).any(|known| known.id == producer.id) {
            Err(ErrorCode::PRODUCER_FENCED)
        } else {
            Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
        }
    }

    /// Runs a request, and asserts that its decision matches a legal transition.
    pub(super) fn transition(&mut self, request: impl FnOnce(&mut Transaction) -> Decision) -> Decision {
        use Status::{Complete, Empty, Ongoing, Prepare};
        let summary = |it: &Transaction| (it.status, it.producer, it.previous, it.partitions.len());
        let (from, before) = (self.status, summary(self));
        let decision = request(self);
        let is_legal = match decision {
            Decision::Changed => matches!(
                (from, self.status),
                (Empty | Complete(_), Empty | Ongoing | Prepare(Outcome::Abort))
                    | (Ongoing, Ongoing | Prepare(_))
            ),
            Decision::AbortsFirst => (from, self.status) == (Ongoing, Prepare(Outcome::Abort)),
            Decision::Waits => matches!(from, Prepare(_)) && summary(self) == before,
            // These append no record, so a change would be lost with the coordinator.
            Decision::Repeated | Decision::Refused(_) | Decision::NeedsProducerId => summary(self) == before,
        };
        assert!(is_legal, "illegal transition: {decision:?} from {before:?} to {:?}", summary(self));
        decision
    }

    /// InitProducerId. One that names no producer always bumps and clears the previous one, so that a zombie never gets
    /// its successor's epoch.
    pub(super) fn init(&mut self, named: Option<Producer>, timeout_ms: i32, epochs: Epochs) -> Decision {
        let is_retry = named.is_some() && named == self.previous;
        match self.status {
            _ if !is_retry && named.is_some_and(|named| named != self.current()) => {
                Decision::Refused(ErrorCode::PRODUCER_FENCED)
            }
            Status::Prepare(_) => Decision::Waits,
            Status::Ongoing => {
                self.fence(named);
                Decision::AbortsFirst
            }
            _ if is_retry && self.producer.epoch < epochs.max => Decision::Repeated,
            Status::Empty | Status::Complete(_) => {
                let Some(next) = epochs.after(self.producer) else { return Decision::NeedsProducerId };
                *self = Transaction {
                    previous: named,
                    updated_ms: self.updated_ms,
                    ..Transaction::new(next, timeout_ms)
                };
                Decision::Changed
            }
        }
    }

    /// Aborts the ongoing transaction with a higher epoch. `previous` may recover with InitProducerId.
    pub(super) fn fence(&mut self, previous: Option<Producer>) {
        assert_eq!(self.status, Status::Ongoing);
        (self.status, self.previous) = (Status::Prepare(Outcome::Abort), previous);
        self.producer.epoch += 1;
    }

    /// Adds partitions that exist in the image, or only checks that they were added.
    pub(super) fn add(
        &mut self,
        (producer, epochs): (Producer, Epochs),
        keys: &[PartitionKey],
        adds: bool,
        image: &Image,
        wall_ms: i64,
    ) -> Decision {
        if let Err(error) = self.check_current(producer, epochs) {
            return Decision::Refused(error);
        }
        let missing = keys.iter().filter(|key| !self.partitions.contains_key(key)).count();
        match self.status {
            Status::Ongoing if missing == 0 => return Decision::Repeated,
            // If a late batch waited, it could become part of the next transaction.
            _ if !adds => return Decision::Refused(ErrorCode::INVALID_TXN_STATE),
            Status::Prepare(_) => return Decision::Waits,
            _ if self.partitions.len() + missing > TRANSACTION_PARTITIONS_MAX => {
                return Decision::Refused(ErrorCode::POLICY_VIOLATION);
            }
            Status::Ongoing => {}
            Status::Empty | Status::Complete(_) => {
                (self.status, self.previous, self.start_ms) = (Status::Ongoing, None, wall_ms)
            }
        }
        let named = |key: &PartitionKey| {
            (*key, Arc::clone(&image.topic(key.topic).expect("the caller has checked it").name))
        };
        self.partitions.extend(keys.iter().map(named));
        assert!(self.partitions.len() <= TRANSACTION_PARTITIONS_MAX, "a transaction's record is bounded");
        Decision::Changed
    }

    /// EndTxn. No row depends on the connection, or on the protocol with which the transaction began.
    pub(super) fn end(
        &mut self,
        producer: Producer,
        outcome: Outcome,
        bumps_epoch: bool,
        epochs: Epochs,
    ) -> Decision {
        let is_logged = [Status::Prepare(outcome), Status::Complete(outcome)].contains(&self.status);
        if Some(producer) == self.previous {
            return match self.status {
                _ if is_logged && self.current().epoch < epochs.max => Decision::Repeated,
                Status::Prepare(Outcome::Commit) | Status::Complete(Outcome::Commit) => {
                    Decision::Refused(ErrorCode::INVALID_TXN_STATE)
                }
                // Also a commit after the timeout. Streams recovers from this error, but not from INVALID_TXN_STATE.
                _ => Decision::Refused(ErrorCode::PRODUCER_FENCED),
            };
        }
        if let Err(error) = self.check_current(producer, epochs) {
            return Decision::Refused(error);
        }
        // Such a client cannot know whether a failed Produce has added its partition. The bump fences that request.
        let always_ends = bumps_epoch && outcome == Outcome::Abort;
        match self.status {
            Status::Ongoing => {}
            Status::Prepare(_) if always_ends => return Decision::Waits,
            _ if always_ends => {}
            // After a bump, the logged outcome is that of an earlier epoch.
            _ if is_logged && self.previous.is_none() => return Decision::Repeated,
            _ => return Decision::Refused(ErrorCode::INVALID_TXN_STATE),
        }
        if bumps_epoch {
            let Some(next) = epochs.after(producer) else { return Decision::NeedsProducerId };
            (self.previous, self.next_producer_id) =
                (Some(producer), (next.id != producer.id).then_some(next.id));
            self.producer.epoch += 1;
        }
        assert!(
            self.status == Status::Ongoing || outcome == Outcome::Abort,
            "only an ongoing transaction commits"
        );
        self.status = Status::Prepare(outcome);
        Decision::Changed
    }

    /// All markers are written.
    pub(super) fn complete(&mut self) {
        let Status::Prepare(outcome) = self.status else { panic!("only a prepared transaction completes") };
        (self.status, self.producer, self.next_producer_id) =
            (Status::Complete(outcome), self.current(), None);
        self.partitions.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{AbortsFirst, Changed, NeedsProducerId, Refused, Repeated, Waits};
    use super::Outcome::{Abort, Commit};
    use super::*;

    const EPOCHS: Epochs = Epochs { max: 4, unused_producer_id: None };
    const FENCED: Decision = Refused(ErrorCode::PRODUCER_FENCED);
    const INVALID: Decision = Refused(ErrorCode::INVALID_TXN_STATE);

    fn producer(epoch: i16) -> Producer {
        Producer { id: 7, epoch }
    }

    fn state(status: Status, epoch: i16) -> Transaction {
        Transaction { status, ..Transaction::new(producer(epoch), 1_000) }
    }

    #[test]
    fn the_table_of_end_txn() {
        // The columns: a classic commit and abort, and the same in version 5. The logged epoch is 2.
        let rows = [
            (Status::Empty, None, 2, [INVALID, INVALID, INVALID, Changed]),
            (Status::Ongoing, None, 2, [Changed; 4]),
            (Status::Ongoing, None, 1, [FENCED; 4]),
            (Status::Prepare(Commit), None, 2, [Repeated, INVALID, Repeated, Waits]),
            (Status::Prepare(Abort), None, 2, [INVALID, Repeated, INVALID, Waits]),
            (Status::Complete(Commit), None, 2, [Repeated, INVALID, Repeated, Changed]),
            (Status::Complete(Commit), Some(1), 2, [INVALID, INVALID, INVALID, Changed]),
            (Status::Prepare(Commit), Some(1), 1, [Repeated, INVALID, Repeated, INVALID]),
            (Status::Complete(Abort), Some(1), 1, [FENCED, Repeated, FENCED, Repeated]),
            (Status::Complete(Abort), None, 1, [FENCED; 4]),
            (Status::Empty, Some(1), 1, [FENCED; 4]),
        ];
        for (status, previous, named, expected) in rows {
            let before = Transaction { previous: previous.map(producer), ..state(status, 2) };
            let found =
                [(Commit, false), (Abort, false), (Commit, true), (Abort, true)].map(|(outcome, bumps)| {
                    let mut after = before.clone();
                    let decision = after.transition(|it| it.end(producer(named), outcome, bumps, EPOCHS));
                    assert_eq!(after != before, decision == Changed);
                    decision
                });
            assert_eq!(found, expected, "{before:?}, epoch {named}");
        }
    }

    #[test]
    #[should_panic(expected = "illegal transition")]
    fn a_prepared_outcome_cannot_change() {
        state(Status::Prepare(Commit), 0).transition(|it| {
            it.status = Status::Prepare(Abort);
            Changed
        });
    }

    #[test]
    fn markers_keep_the_producer_id_whose_epochs_are_used_up() {
        let mut it = state(Status::Ongoing, 3);
        assert_eq!(it.end(producer(3), Commit, true, EPOCHS), NeedsProducerId);
        assert_eq!(
            it.end(producer(3), Commit, true, Epochs { unused_producer_id: Some(8), ..EPOCHS }),
            Changed
        );
        assert_eq!((it.producer, it.current()), (producer(4), Producer { id: 8, epoch: 0 }));
        it.complete();
        assert_eq!(it.end(producer(3), Commit, true, EPOCHS), Repeated);
    }

    #[test]
    fn a_producer_recovers_from_a_timeout_but_not_from_a_successor() {
        let mut it = state(Status::Ongoing, 0);
        it.fence(Some(producer(0)));
        it.complete();
        assert_eq!((it.init(Some(producer(0)), 1_000, EPOCHS), it.current()), (Repeated, producer(1)));
        let mut it = state(Status::Ongoing, 0);
        assert_eq!(it.init(None, 1_000, EPOCHS), AbortsFirst);
        it.complete();
        assert_eq!(it.init(Some(producer(0)), 1_000, EPOCHS), FENCED);
    }
}

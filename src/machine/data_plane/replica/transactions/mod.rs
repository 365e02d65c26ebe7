//! A partition leader's part in transactions: verifies the first write of each with its coordinator, and appends markers.
//!
//! A write waits for its verification before it enters the partition's queue, so that it blocks neither markers nor other
//! producers. The rules in `fence` are checked again in the step that appends.

mod fence;

pub(super) use fence::Fence;

use super::append::{AppendRequest, Failure};
use super::{
    Acks, AppendError, AppendOptions, CoordinatorEvent, Effect, Host, Origin, Partition, Records,
    ReplicaManager,
};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::base::topics::{TRANSACTION_TOPIC, coordinator_partition};
use crate::cluster::metadata::Image;
use crate::data_plane::call::{Address, Call, HOLD_MS, Marker, Stamp, Verify};
use bytes::Bytes;
use fence::Asked;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{self, BatchInfo};
use ringlog_storage::producer::{SequenceError, Verdict};
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::transactions::{OPEN_TRANSACTIONS_MAX, Outcome, Producer, marker_batch};
use std::sync::Arc;

/// A verification without a response fails after this time, with a retriable error.
const VERIFY_TIMEOUT_MS: u64 = HOLD_MS + 500;

/// The transaction that a request names.
#[derive(Clone, Debug)]
pub struct InTransaction {
    /// The transactional id.
    pub id: Arc<str>,
    /// Whether the request adds its partitions to the transaction: Produce 12, TxnOffsetCommit 5, and later versions.
    pub adds: bool,
}

/// A write that may need a verification.
pub(super) struct Write<H: Host> {
    producer: Producer,
    transaction: InTransaction,
    source: Source<H>,
}

enum Source<H: Host> {
    Produce(AppendRequest<H>, Bytes),
    /// The partition's coordinator, with its id for the request.
    Coordinator(u64),
}

/// The error of a Produce request whose verification has failed. All clients retry NOT_ENOUGH_REPLICAS.
fn verification_failure(error: ErrorCode) -> Failure {
    let fatal = |code, message: &str| Failure::Fatal(AppendError::new(code, message));
    match error {
        ErrorCode::PRODUCER_FENCED => fatal(
            ErrorCode::INVALID_PRODUCER_EPOCH,
            "The transaction has timed out, or a newer producer has fenced this one.",
        ),
        ErrorCode::INVALID_TXN_STATE => fatal(error, "The partition is not part of an ongoing transaction."),
        ErrorCode::POLICY_VIOLATION => fatal(error, "The transaction has too many partitions."),
        ErrorCode::INVALID_PRODUCER_ID_MAPPING | ErrorCode::INVALID_REQUEST => fatal(
            ErrorCode::INVALID_PRODUCER_ID_MAPPING,
            "The producer id does not belong to the transactional id.",
        ),
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
            Failure::Retriable(error.into())
        }
        _ => Failure::Retriable(AppendError::new(
            ErrorCode::NOT_ENOUGH_REPLICAS,
            format!("The transaction could not be verified with its coordinator: {error:?}."),
        )),
    }
}

/// Whether the log has a batch's sequence numbers. It is not appended then, and needs no verification.
fn is_repeated(result: Verdict) -> bool {
    matches!(result, Verdict::Duplicate { .. } | Verdict::Refused(SequenceError::Reused { .. }))
}

impl<H: Host> ReplicaManager<H> {
    /// As [`append`](Self::append), for a request with a transactional id. A transactional batch counts as `acks=all`.
    pub fn append_in_transaction(
        &mut self,
        now: Time,
        (key, transaction): (&PartitionKey, &InTransaction),
        records: Records<'_>,
        token: H::AppendToken,
        options: AppendOptions,
    ) {
        let info = batch::peek(records.bytes)
            .ok()
            .filter(|info| info.is_transactional() && !info.is_control() && info.has_producer_id());
        let ix = self.table.find_leader(key, -1).ok().map(|partition| partition.ix);
        let Some((ix, info)) = ix.zip(info) else {
            return self.append(now, key, records, Origin::Client(token), options);
        };
        let request = AppendRequest::in_transaction(
            now,
            token,
            AppendOptions { acks: Acks::All, ..options },
            transaction.adds,
        );
        let (producer, store) = (Producer::of(&info), &self.logs.store);
        if is_repeated(store.judge(ix, &info)) || self.queues.fence.may_write(store, ix, producer) {
            return self.enqueue(now, ix, request, records);
        }
        self.verify(
            now,
            ix,
            Write {
                producer,
                transaction: transaction.clone(),
                source: Source::Produce(request, records.to_bytes()),
            },
        );
    }

    /// Sends [`CoordinatorEvent::Verified`] once the coordinator of a led partition may write for a producer.
    pub fn verify_for_coordinator(
        &mut self,
        now: Time,
        ix: PartitionIx,
        producer: Producer,
        transaction: InTransaction,
        id: u64,
    ) {
        self.verify(now, ix, Write { producer, transaction, source: Source::Coordinator(id) });
    }

    fn verify(&mut self, now: Time, ix: PartitionIx, write: Write<H>) {
        let producer = write.producer;
        if self.queues.fence.may_write(&self.logs.store, ix, producer) {
            return self.release(now, ix, write, Ok(()));
        }
        if let Some(asked) = self.queues.fence.asked.get_mut(&(ix, producer.id)) {
            return asked.waiting.push(write);
        }
        let (image, InTransaction { id, adds }) = (&self.metadata.image, write.transaction.clone());
        let topic = image.topic_id(TRANSACTION_TOPIC).and_then(|topic| image.topic(topic));
        let coordinator = topic.map(|topic| PartitionKey {
            topic: topic.id,
            partition: coordinator_partition(&id, topic.partitions.len()),
        });
        let Some((coordinator, to)) =
            coordinator.and_then(|key| Some((key.partition, Address::of_leader(image, &key)?)))
        else {
            return self.release(now, ix, write, Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
        };
        let &Partition { key, leader_epoch, .. } = self.table.leader(ix).expect("only a leader verifies");
        let verify = Verify {
            from: self.view().address(),
            coordinator,
            id,
            producer,
            key,
            leader_epoch,
            adds,
            ticket: self.queues.fence.next_ticket(),
        };
        self.send_call(to, Call::Verify(verify.clone()));
        let asked =
            Asked { verify, deadline_ms: now.ms() + VERIFY_TIMEOUT_MS, marker: None, waiting: vec![write] };
        let earlier = self.queues.fence.asked.insert((ix, producer.id), asked);
        assert!(earlier.is_none(), "a producer has one verification in flight per partition");
    }

    /// A coordinator has responded to a verification.
    pub(crate) fn on_verification(&mut self, now: Time, verify: &Verify, result: Result<Stamp, ErrorCode>) {
        let Ok(ix) = self.table.find(&verify.key).map(|partition| partition.ix) else { return };
        let key = (ix, verify.producer.id);
        let Some((_, asked)) =
            self.queues.fence.asked.extract_if(key..=key, |_, asked| asked.verify == *verify).next()
        else {
            return;
        };
        let leader_epoch = self.table.leader(ix).map(|partition| partition.leader_epoch);
        assert_eq!(leader_epoch, Ok(asked.verify.leader_epoch), "a verification ends with its leadership");
        assert!(!asked.waiting.is_empty(), "a verification belongs to a write");
        let result = result.and_then(|stamp| {
            self.queues.fence.hear(verify.coordinator, stamp);
            let is_current =
                self.queues.fence.is_current_coordinator(&self.metadata.image, verify.coordinator, stamp);
            is_current
                .then(|| self.queues.fence.on_verified(ix, &asked, stamp))
                .ok_or(ErrorCode::NOT_COORDINATOR)
        });
        for write in asked.waiting {
            if result.is_err() && write.producer == verify.producer && write.transaction.id == verify.id {
                self.release(now, ix, write, result);
            } else {
                self.verify(now, ix, write);
            }
        }
    }

    fn release(&mut self, now: Time, ix: PartitionIx, write: Write<H>, result: Result<(), ErrorCode>) {
        match (write.source, result.map_err(verification_failure)) {
            (Source::Produce(request, batch), Ok(())) => {
                self.enqueue(now, ix, request, Records { bytes: &batch, frame: Some(&batch) })
            }
            (Source::Produce(request, batch), Err(failure)) => self.reject(now, ix, request, &batch, failure),
            (Source::Coordinator(id), result) => {
                let code = |failure| {
                    if let Failure::Fatal(error) = failure {
                        error.code
                    } else {
                        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
                    }
                };
                self.out.notify_coordinator(ix, CoordinatorEvent::Verified(id, result.map_err(code)));
            }
        }
    }

    /// The regular ticks are frequent enough for these deadlines.
    pub(super) fn expire_verifications(&mut self, now: Time) {
        let late: Vec<_> =
            self.queues.fence.asked.extract_if(.., |_, asked| now.ms() >= asked.deadline_ms).collect();
        for ((ix, _), asked) in late {
            asked
                .waiting
                .into_iter()
                .for_each(|write| self.release(now, ix, write, Err(ErrorCode::REQUEST_TIMED_OUT)));
        }
    }

    /// A leadership has ended.
    pub(super) fn fail_verifications(&mut self, now: Time, ix: PartitionIx, error: ErrorCode) {
        self.queues.fence.clear(ix).into_iter().for_each(|write| self.release(now, ix, write, Err(error)));
    }

    /// Appends a coordinator's marker, even if no transaction is open: only its replication proves that this broker leads.
    /// A copy that is resent meanwhile shares the response.
    pub(crate) fn on_marker(&mut self, now: Time, marker: Marker) {
        self.queues.fence.hear(marker.coordinator, marker.stamp);
        let Ok(partition) = self.table.find_leader(&marker.key, marker.leader_epoch) else {
            return self.send_call(marker.from, Call::MarkerDone(marker, false));
        };
        if self.waits.has_marker(partition.ix, &marker) {
            return;
        }
        let batch =
            marker_batch(marker.producer, marker.outcome, marker.stamp.coordinator_epoch, now.wall_ms);
        self.append_marker(now, partition.key, &batch, Origin::Marker(Box::new(marker)));
    }

    /// Aborts a transaction that no coordinator will end, as after an unclean election. It is done once the producer has no
    /// [unsettled](ringlog_storage::transactions::Transactions::is_unsettled) transaction.
    ///
    /// # Errors
    /// This broker does not lead the partition, the topic is importing, or the producer has no open transaction with this epoch.
    pub fn abort_transaction(
        &mut self,
        now: Time,
        key: &PartitionKey,
        producer: Producer,
        coordinator_epoch: i32,
    ) -> Result<(), ErrorCode> {
        let partition = self.table.find_leader(key, -1)?;
        if partition.is_importing() {
            return Err(super::import::REFUSAL);
        }
        let open = self.logs.store.transactions(partition.ix).open_of(producer.id);
        if open.ok_or(ErrorCode::INVALID_TXN_STATE)?.producer.epoch > producer.epoch {
            return Err(ErrorCode::INVALID_PRODUCER_EPOCH);
        }
        self.append_marker(
            now,
            *key,
            &marker_batch(producer, Outcome::Abort, coordinator_epoch, now.wall_ms),
            Origin::ForcedAbort(producer.id),
        );
        Ok(())
    }

    fn append_marker(&mut self, now: Time, key: PartitionKey, batch: &[u8], origin: Origin<H::AppendToken>) {
        let options = AppendOptions { acks: Acks::All, timeout_ms: 0, zstd_allowed: true };
        self.append(now, &key, Records { bytes: batch, frame: None }, origin, options);
    }

    pub fn send_call(&mut self, to: Address, call: Call) {
        self.out.push(Effect::Call(to, Box::new(call)));
    }
}

impl<H: Host> Fence<Write<H>> {
    /// Whether a write needs no verification, and overtakes none that waits for one.
    fn may_write(&self, store: &Store<H::Buffer>, ix: PartitionIx, producer: Producer) -> bool {
        let is_open =
            store.transactions(ix).open_of(producer.id).is_some_and(|open| open.producer == producer);
        (is_open || self.is_verified(ix, producer)) && !self.asked.contains_key(&(ix, producer.id))
    }

    fn is_current_coordinator(&self, image: &Image, coordinator: i32, stamp: Stamp) -> bool {
        let partition =
            image.topic_id(TRANSACTION_TOPIC).and_then(|topic| image.partition(topic, coordinator));
        self.is_current(coordinator, stamp, partition.map(|partition| partition.leader_epoch))
    }

    /// Checks a new batch against its producer's transaction, in the step that appends it.
    pub(super) fn check_transaction(
        &self,
        image: &Image,
        store: &Store<H::Buffer>,
        partition: &Partition,
        origin: &Origin<H::AppendToken>,
        info: &BatchInfo,
    ) -> Result<(), Failure> {
        let (transactions, producer) = (store.transactions(partition.ix), Producer::of(info));
        let open_epoch = transactions.open_of(producer.id).map(|open| open.producer.epoch);
        let fatal = |code, message: &str| Err(Failure::Fatal(AppendError::new(code, message)));
        match origin {
            Origin::Marker(marker)
                if marker.leader_epoch != partition.leader_epoch
                    || !self.is_current_coordinator(image, marker.coordinator, marker.stamp) =>
            {
                fatal(ErrorCode::TRANSACTION_COORDINATOR_FENCED, "The marker is from an earlier epoch.")
            }
            _ if open_epoch > Some(producer.epoch) => Err(verification_failure(ErrorCode::PRODUCER_FENCED)),
            Origin::Marker(marker) if self.is_late((partition.ix, producer.id), marker.stamp) => {
                fatal(ErrorCode::INVALID_TXN_STATE, "The marker is from an earlier transaction.")
            }
            // A coordinator replays only up to the log end that it has found.
            _ if info.is_control() && partition.is_loading => {
                fatal(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, "The partition is loading.")
            }
            _ if info.is_control() || open_epoch == info.is_transactional().then_some(producer.epoch) => {
                Ok(())
            }
            _ if info.is_transactional() && !self.is_verified(partition.ix, producer) => {
                Err(verification_failure(ErrorCode::CONCURRENT_TRANSACTIONS))
            }
            // A deposed leader may lack the marker.
            _ if open_epoch.is_some() => Err(Failure::OutOfSequence(AppendError::new(
                ErrorCode::INVALID_TXN_STATE,
                "The producer has another open transaction in this partition.",
            ))),
            _ if transactions.open().len() >= OPEN_TRANSACTIONS_MAX => fatal(
                ErrorCode::POLICY_VIOLATION,
                &format!(
                    "The partition already has {OPEN_TRANSACTIONS_MAX} open transactions: use more partitions or fewer producers."
                ),
            ),
            _ => Ok(()),
        }
    }
}

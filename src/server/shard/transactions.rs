//! Sends requests to the transaction coordinators, carries out their effects, and delivers the calls between all
//! coordinators and partition leaders.

use super::host::RequestToken;
use super::produce::forward::Item;
use super::{Shard, coordinators, handlers, outbox, peers};
use crate::clock::monotonic_ms;
use crate::logging;
use crate::runtime::task::begin_later;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::latency::Done;
use ringlog_machine::base::topics::TRANSACTION_TOPIC;
use ringlog_machine::coordinators::coordinator::CoordinatorEffect;
use ringlog_machine::coordinators::transaction::{Input, Reply, TransactionCoordinator};
use ringlog_machine::data_plane::call::{Address, Call, HOLD_MS};
use ringlog_machine::data_plane::export;
use ringlog_machine::data_plane::replica::TIMEOUT_RESOLUTION_MS;
use ringlog_storage::PartitionKey;
use ringlog_storage::transactions::Producer;
use std::rc::Rc;
use std::sync::atomic::AtomicU64;

/// After this time a request gets a retriable error. It may still take effect.
const TIMEOUT_MS: i32 = 5_000;
const _: () = assert!(HOLD_MS < TIMEOUT_MS as u64);
const _: () = assert!(export::HOLD_MS_MAX < TIMEOUT_MS as u64);

/// A coordinator's reply, and the times of the append that it waited for, if any.
pub type TransactionResponse = (Reply, Done);

/// Sends a request to the coordinator of a partition of `__transaction_state`.
pub(super) async fn request(
    shard: &Rc<Shard>,
    partition: i32,
    request: Input,
) -> Result<TransactionResponse, ErrorCode> {
    let owner = coordinators::route(shard, TRANSACTION_TOPIC, partition)?;
    let response = shard.call(owner, move |owner, sender| {
        let token = RequestToken::Transaction(sender);
        owner.input().handle_transaction_request(owner.timing.read_time(), partition, token, request);
    });
    shard.timers.within(TIMEOUT_MS, response).await.map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)
}

/// Reads the state of the coordinator of a partition of `__transaction_state`.
pub(super) async fn read<T: Send + 'static>(
    shard: &Rc<Shard>,
    partition: i32,
    read: impl FnOnce(&TransactionCoordinator) -> Result<T, ErrorCode> + Send + 'static,
) -> Result<T, ErrorCode> {
    let on_owner = move |owner: &Rc<Shard>| {
        let machine = owner.driver.machine();
        read(
            machine
                .transactions()
                .machine_of(machine.replicas.table(), partition)
                .ok_or(ErrorCode::NOT_COORDINATOR)?,
        )
    };
    shard.compute(coordinators::route(shard, TRANSACTION_TOPIC, partition)?, on_owner).await
}

/// Aborts a transaction in a partition of this shard without its coordinator, and waits until the marker is committed.
pub(super) async fn force_abort(
    shard: &Shard,
    key: PartitionKey,
    producer: Producer,
    coordinator_epoch: i32,
) -> Result<(), ErrorCode> {
    shard.input().replicas.abort_transaction(shard.timing.read_time(), &key, producer, coordinator_epoch)?;
    let is_unsettled = || {
        let ix = shard.replicas().table().find_leader(&key, -1).map(|partition| partition.ix);
        ix.map(|ix| shard.store().transactions(ix).is_unsettled(producer.id))
    };
    let settled = async {
        while is_unsettled()? {
            shard.timers.sleep(TIMEOUT_RESOLUTION_MS).await;
        }
        Ok(())
    };
    shard.timers.within(TIMEOUT_MS, settled).await?
}

pub(super) fn carry_out(shard: &Rc<Shard>, effect: CoordinatorEffect<RequestToken, Reply>) {
    match effect {
        CoordinatorEffect::Reply(token, reply, timing) => {
            let RequestToken::Transaction(token) = token else {
                unreachable!("`request` has made the token")
            };
            let _ = token.send((reply, timing.map(|timing| shard.timing.done(timing)).unwrap_or_default()));
        }
        CoordinatorEffect::Load(id) => begin_later(coordinators::load(Rc::clone(shard), id)),
        CoordinatorEffect::Job(_) => unreachable!("a transaction coordinator has no jobs"),
        // The loaded transactions have timeouts.
        CoordinatorEffect::Loaded { .. } => shard.timers.note_activity(),
        CoordinatorEffect::LoadFailed { partition, error } => {
            logging::error!(topic = %TRANSACTION_TOPIC, partition, %error, "cannot load transactions");
        }
        CoordinatorEffect::LimitReached { limit, id } => coordinators::log_limit(limit, &id),
        CoordinatorEffect::InvalidRecord { partition, error } => {
            logging::warn!(topic = %TRANSACTION_TOPIC, partition, %error, "skipping invalid transaction record");
        }
    }
}

pub(super) fn send_call(shard: &Rc<Shard>, to: Address, call: Box<Call>) {
    // The sender has a deadline for the response.
    shard.timers.note_activity();
    if to.node != shard.shared.node_id {
        peers::calls::send(shard, to, &call);
    } else if to.shard == shard.id {
        receive_call(shard, *call);
    } else if to.shard < shard.shared.shards {
        // A higher shard is of an earlier registration of this broker.
        outbox::push(shard, to.shard, Item::Call(call));
    }
}

pub(super) fn receive_call(shard: &Shard, call: Call) {
    shard.input().on_call(shard.timing.time(), call);
    // A refused marker is sent again soon.
    shard.timers.note_activity();
}

/// Logs that a limit was hit: most responses have no room for a message.
pub(super) fn log_limit(transactional_id: &str, reason: &str) {
    static DUE_MS: AtomicU64 = AtomicU64::new(0);
    if handlers::is_due(&DUE_MS, monotonic_ms()) {
        logging::warn!(transactional_id, reason, "rejecting transaction: a limit is reached");
    }
}

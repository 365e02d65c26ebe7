//! Transactions. A request goes to the coordinator of its id's partition of `__transaction_state`. Until that topic exists
//! the response is NOT_COORDINATOR, which makes the client send FindCoordinator, which creates the topic.

use super::Call;
use super::groups::create_internal;
use super::producers::producer_id;
use crate::runtime::task;
use crate::shard::{Shard, access, queries, transactions};
use kafka_protocol::messages::*;
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use ringlog_api::access::Authorized;
use ringlog_api::list_transactions::Filter;
use ringlog_api::transactions::{limit_reason, partition_of, partitions};
use ringlog_api::write_txn_markers::Abort;
use ringlog_api::{
    add_offsets_to_txn, add_partitions_to_txn, describe_transactions, end_txn, list_transactions,
    write_txn_markers,
};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::coordinators::transaction::{Reply, Request, TransactionCoordinator};
use ringlog_storage::transactions::Producer;
use std::rc::Rc;
use std::sync::Arc;

/// Calls the coordinator of a planned request. Returns the producer that the client continues with.
pub(super) async fn coordinate(
    call: &Call,
    planned: Result<Request, ErrorCode>,
) -> Result<Producer, ErrorCode> {
    let mut request = planned?;
    let partition = partition_of(&call.shard.image(), request.id())?;
    loop {
        let (reply, written) = transactions::request(&call.shard, partition, request.clone().into()).await?;
        call.record_write(written);
        if reply == Reply::Failed(ErrorCode::POLICY_VIOLATION) {
            transactions::log_limit(request.id(), &limit_reason(&request));
        }
        match reply {
            Reply::Done(producer) => return Ok(producer),
            Reply::Failed(error) => return Err(error),
            Reply::Held(_) => unreachable!("{}", super::MISMATCH),
            Reply::NeedsProducerId => {
                request = request.with_unused_producer_id(producer_id(&call.shard).await?)
            }
        }
    }
}

pub(super) async fn add_partitions_to_txn(
    call: &Call,
    request: Authorized<AddPartitionsToTxnRequest>,
) -> AddPartitionsToTxnResponse {
    let image = call.shard.image();
    let result = coordinate(call, add_partitions_to_txn::plan(&request, &image)).await;
    add_partitions_to_txn::reply(call.version, &request, &image, result)
}

pub(super) async fn add_offsets_to_txn(
    call: &Call,
    request: Authorized<AddOffsetsToTxnRequest>,
) -> AddOffsetsToTxnResponse {
    let topic = add_offsets_to_txn::to_create(call.view(&call.shard.image()), &call.shard.config());
    create_internal(call, topic).await;
    let planned = add_offsets_to_txn::plan(&request, &call.shard.image());
    add_offsets_to_txn::reply(call.version, coordinate(call, planned).await)
}

pub(super) async fn end_txn(call: &Call, request: Authorized<EndTxnRequest>) -> EndTxnResponse {
    end_txn::reply(call.version, coordinate(call, Ok(end_txn::plan(call.version, &request))).await)
}

pub(super) async fn write_txn_markers(
    call: &Call,
    request: Authorized<WriteTxnMarkersRequest>,
) -> WriteTxnMarkersResponse {
    let planned = write_txn_markers::plan(&request, call.view(&call.shard.image()));
    let run = async |owner: &Rc<Shard>, abort: Abort| {
        transactions::force_abort(owner, abort.key, abort.producer, abort.coordinator_epoch).await
    };
    let aborts = planned.iter().flatten().copied().collect();
    let mut results = queries::spread(&call.shard, aborts, |abort: &Abort| abort.key, run).await.into_iter();
    let results =
        planned.iter().map(|abort| abort.and_then(|_| results.next().expect("each abort has a result")));
    write_txn_markers::reply(&request, results)
}

pub(super) async fn describe_transactions(
    call: &Call,
    request: Authorized<DescribeTransactionsRequest>,
) -> DescribeTransactionsResponse {
    let (image, mut states) = (call.shard.image(), Vec::new());
    for id in describe_transactions::ids(&request) {
        let owned = id.clone();
        let describe = move |coordinator: &TransactionCoordinator| coordinator.describe(&owned).cloned();
        let found =
            async { transactions::read(&call.shard, partition_of(&image, id)?, describe).await }.await;
        states.push(describe_transactions::state(id, found, access::of(call, &image)));
        task::yield_if_needed().await;
    }
    DescribeTransactionsResponse::default().with_transaction_states(states)
}

pub(super) async fn list_transactions(
    call: &Call,
    request: Authorized<ListTransactionsRequest>,
) -> ListTransactionsResponse {
    let listed = async {
        let filter = Arc::new(Filter::new(&request, call.shard.timing.read_time().wall_ms)?);
        let (image, mut listed) = (call.shard.image(), Vec::new());
        for partition in (0..).take(partitions(&image).unwrap_or(0)) {
            let shared = Arc::clone(&filter);
            let found =
                match transactions::read(&call.shard, partition, move |state| shared.select(state)).await {
                    Err(ErrorCode::NOT_COORDINATOR) => continue,
                    found => found?,
                };
            for entry in found {
                listed.extend(filter.show(&entry, access::of(call, &image)));
                // A pattern may be slow, and the ids many.
                call.shard.pulse().beat();
                task::yield_if_needed().await;
            }
        }
        Ok(listed)
    };
    list_transactions::reply(&request, listed.await)
}

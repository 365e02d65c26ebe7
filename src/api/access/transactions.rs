//! Authorizes requests about transactions.

use super::{Restrict, Restricted, Scope, split, whole};
use crate::api::{
    add_offsets_to_txn, add_partitions_to_txn, describe_transactions, end_txn, txn_offset_commit,
    write_txn_markers,
};
use kafka_protocol::messages::*;
use ringlog_machine::error::ErrorCode;

/// One denied topic fails the whole request.
impl Restrict for AddPartitionsToTxnRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AddPartitionsToTxnResponse> {
        let id = scope.access.check_transactional_id(&self.v3_and_below_transactional_id);
        let topics = &self.v3_and_below_topics;
        let checks: Vec<_> =
            topics.iter().map(|topic| id.and_then(|()| scope.access.check_topic(&topic.name))).collect();
        whole(id.and(checks.iter().copied().collect()), |_| {
            let results = topics.iter().zip(&checks).map(|(topic, check)| {
                let error = check.err().unwrap_or(ErrorCode::OPERATION_NOT_ATTEMPTED);
                add_partitions_to_txn::topic_result(topic, |_| error)
            });
            AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(results.collect())
        })
    }
}

impl Restrict for AddOffsetsToTxnRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AddOffsetsToTxnResponse> {
        let id = scope.access.check_transactional_id(&self.transactional_id);
        whole(id.and_then(|()| scope.access.check_group(&self.group_id)), |error| {
            add_offsets_to_txn::reply(scope.version, Err(error))
        })
    }
}

impl Restrict for TxnOffsetCommitRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<TxnOffsetCommitResponse> {
        let id = scope.access.check_transactional_id(&self.transactional_id);
        let group = id.and_then(|()| scope.access.check_group(&self.group_id));
        split(
            &mut self.topics,
            |topic| group.and_then(|()| scope.access.check_topic(&topic.name)),
            txn_offset_commit::refused_topic,
            |topics| TxnOffsetCommitResponse::default().with_topics(topics),
        )
    }

    fn merge(response: &mut TxnOffsetCommitResponse, denied: TxnOffsetCommitResponse) {
        response.topics.extend(denied.topics);
    }
}

impl Restrict for EndTxnRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<EndTxnResponse> {
        whole(scope.access.check_transactional_id(&self.transactional_id), |error| {
            end_txn::reply(scope.version, Err(error))
        })
    }
}

impl Restrict for DescribeTransactionsRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeTransactionsResponse> {
        split(
            &mut self.transactional_ids,
            |id| scope.access.check_transactional_id(id),
            |id, error| describe_transactions::state(id, Err(error), scope.access),
            |states| DescribeTransactionsResponse::default().with_transaction_states(states),
        )
    }

    fn merge(response: &mut DescribeTransactionsResponse, denied: DescribeTransactionsResponse) {
        response.transaction_states.extend(denied.transaction_states);
    }
}

impl Restrict for WriteTxnMarkersRequest {
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<WriteTxnMarkersResponse> {
        whole(scope.access.check_cluster(), |error| {
            write_txn_markers::reply(self, std::iter::repeat(Err(error)))
        })
    }
}

//! DescribeTransactions (65): the state of transactional ids (KIP-664).

use crate::Api;
use crate::access::{self, Access, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::wire::{text, topic_name};
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ProducerId, TransactionalId,
};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::security::acl::ResourceType;
use ringlog_machine::coordinators::transaction::Transaction;
use std::collections::{BTreeMap, HashSet};

/// Each id once, because its state may be far longer than the id.
pub fn ids(request: &DescribeTransactionsRequest) -> impl Iterator<Item = &TransactionalId> {
    let mut seen = HashSet::new();
    request.transactional_ids.iter().filter(move |&id| seen.insert(id.as_str()))
}

/// One id's part of the response, without the topics that the client may not describe.
pub fn state(
    id: &TransactionalId,
    found: Result<Transaction, ErrorCode>,
    access: Access<'_>,
) -> TransactionState {
    let state = TransactionState::default().with_transactional_id(id.clone());
    let transaction = match found {
        Ok(transaction) => transaction,
        Err(error) => return state.with_error_code(error.0),
    };
    let mut topics = BTreeMap::<&str, Vec<i32>>::new();
    for (key, name) in &transaction.partitions {
        topics.entry(name).or_default().push(key.partition);
    }
    topics.retain(|name, _| access.shows(ResourceType::Topic, name));
    let topic =
        |(name, partitions)| TopicData::default().with_topic(topic_name(name)).with_partitions(partitions);
    state
        .with_transaction_state(text(transaction.status.name()))
        .with_transaction_timeout_ms(transaction.timeout_ms)
        .with_transaction_start_time_ms(transaction.start_ms)
        .with_producer_id(ProducerId(transaction.producer.id))
        .with_producer_epoch(transaction.producer.epoch)
        .with_topics(topics.into_iter().map(topic).collect())
}

impl Api for DescribeTransactionsRequest {
    const PERMISSIONS: &[Permission] =
        &[permission!(Describe on TransactionalId), permission!(Describe on Topic)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeTransactionsResponse> {
        access::split(
            &mut self.transactional_ids,
            |id| scope.access.check_transactional_id(id),
            |id, error| state(id, Err(error), scope.access),
            |states| DescribeTransactionsResponse::default().with_transaction_states(states),
        )
    }

    fn merge(response: &mut DescribeTransactionsResponse, denied: DescribeTransactionsResponse) {
        response.transaction_states.extend(denied.transaction_states);
    }

    fn set_throttle_ms(response: &mut DescribeTransactionsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &DescribeTransactionsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: transaction_states [code]);
    }
}

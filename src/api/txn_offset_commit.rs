//! TxnOffsetCommit (28): offsets that take effect if a transaction commits. They are checked like those of OffsetCommit.

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::partitions::Outline;
use crate::wire::partition_results;
use crate::{Api, offset_commit};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    OffsetCommitRequest, TopicName, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::coordinators::group::CommitReply;
use ringlog_machine::coordinators::membership::GroupRequest;
use ringlog_machine::coordinators::transaction::TRANSACTION_PARTITIONS_MAX;
use ringlog_machine::data_plane::replica::InTransaction;
use ringlog_storage::transactions::{OPEN_TRANSACTIONS_MAX, Producer};
use uuid::Uuid;

/// Earlier clients do not retry COORDINATOR_LOAD_IN_PROGRESS (KAFKA-7296).
const RETRIES_LOADING_SINCE: i16 = 2;
/// The version that reports a partition that was not added as TRANSACTION_ABORTABLE.
const ABORTABLE_VERSION: i16 = 4;
/// The first version that adds the group's partition to the transaction (KIP-890).
const ADDS_PARTITION_SINCE: i16 = 5;
/// The first version that gives topics by id, and has GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH (KIP-1319).
const TOPIC_IDS_SINCE: i16 = 6;
/// The version of OffsetCommit with the fields and errors of the versions before that.
const COMMIT_VERSION: i16 = 8;

/// The request to the group's coordinator, or the response if no partition is left for it.
pub fn plan(
    version: i16,
    request: &TxnOffsetCommitRequest,
    image: &Image,
) -> Result<(GroupRequest, Outline), TxnOffsetCommitResponse> {
    let commit_version =
        if version >= TOPIC_IDS_SINCE { offset_commit::TOPIC_IDS_SINCE } else { COMMIT_VERSION };
    let (commit, outline) = offset_commit::plan(commit_version, &as_offset_commit(request), image);
    let Some(commit) = commit else { return Err(reply(version, outline, &topic_ids(request), None)) };
    let producer = Producer { id: request.producer_id.0, epoch: request.producer_epoch };
    let transaction =
        InTransaction { id: request.transactional_id.as_str().into(), adds: version >= ADDS_PARTITION_SINCE };
    Ok((GroupRequest::CommitInTransaction(commit, producer, transaction), outline))
}

/// The topic ids of a request, for [`reply`].
pub fn topic_ids(request: &TxnOffsetCommitRequest) -> Vec<Uuid> {
    request.topics.iter().map(|topic| topic.topic_id).collect()
}

fn as_offset_commit(request: &TxnOffsetCommitRequest) -> OffsetCommitRequest {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(partition.partition_index)
                .with_committed_offset(partition.committed_offset)
                .with_committed_leader_epoch(partition.committed_leader_epoch)
                .with_committed_metadata(partition.committed_metadata.clone())
        });
        OffsetCommitRequestTopic::default()
            .with_name(topic.name.clone())
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions.collect())
    });
    OffsetCommitRequest::default()
        .with_group_id(request.group_id.clone())
        .with_generation_id_or_member_epoch(request.generation_id_or_member_epoch)
        .with_member_id(request.member_id.clone())
        .with_group_instance_id(request.group_instance_id.clone())
        .with_topics(topics.collect())
}

pub fn reply(
    version: i16,
    outline: Outline,
    ids: &[Uuid],
    committed: Option<&CommitReply>,
) -> TxnOffsetCommitResponse {
    let error = |code| match ErrorCode(code) {
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS if version < RETRIES_LOADING_SINCE => {
            ErrorCode::COORDINATOR_NOT_AVAILABLE
        }
        ErrorCode::PRODUCER_FENCED => ErrorCode::INVALID_PRODUCER_EPOCH,
        ErrorCode::INVALID_TXN_STATE if version == ABORTABLE_VERSION => ErrorCode::TRANSACTION_ABORTABLE,
        ErrorCode::STALE_MEMBER_EPOCH | ErrorCode::GROUP_ID_NOT_FOUND if version < TOPIC_IDS_SINCE => {
            ErrorCode::ILLEGAL_GENERATION
        }
        error => error,
    };
    let topics = offset_commit::reply_with_ids(outline, ids, committed).topics.into_iter().map(|topic| {
        topic_result(
            topic.name,
            topic.topic_id,
            topic.partitions.iter().map(|it| (it.partition_index, error(it.error_code))),
        )
    });
    response(topics.collect())
}

/// The limits of which one has refused the offsets, if so.
pub fn limit_reason(reply: &CommitReply) -> Option<String> {
    partition_results(reply.topics.iter()).any(|result| result == Err(ErrorCode::POLICY_VIOLATION)).then(|| {
        format!(
            "A transaction has at most {TRANSACTION_PARTITIONS_MAX} partitions, and a partition of __consumer_offsets \
             at most {OPEN_TRANSACTIONS_MAX} open transactions."
        )
    })
}

fn response(topics: Vec<TxnOffsetCommitResponseTopic>) -> TxnOffsetCommitResponse {
    TxnOffsetCommitResponse::default().with_topics(topics)
}

fn refused_topic(topic: &TxnOffsetCommitRequestTopic, error: ErrorCode) -> TxnOffsetCommitResponseTopic {
    topic_result(
        topic.name.clone(),
        topic.topic_id,
        topic.partitions.iter().map(|it| (it.partition_index, error)),
    )
}

fn topic_result(
    name: TopicName,
    topic_id: Uuid,
    errors: impl Iterator<Item = (i32, ErrorCode)>,
) -> TxnOffsetCommitResponseTopic {
    let partitions = errors.map(|(index, error)| {
        TxnOffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(error.0)
    });
    TxnOffsetCommitResponseTopic::default()
        .with_name(name)
        .with_topic_id(topic_id)
        .with_partitions(partitions.collect())
}

impl Api for TxnOffsetCommitRequest {
    const PERMISSIONS: &[Permission] =
        &[permission!(Write on TransactionalId), permission!(Read on Group), permission!(Read on Topic)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<TxnOffsetCommitResponse> {
        let id = scope.access.check_transactional_id(&self.transactional_id);
        let group = id.and_then(|()| scope.access.check_group(&self.group_id));
        access::split(
            &mut self.topics,
            |topic| group.and_then(|()| scope.check_topic(TOPIC_IDS_SINCE, &topic.name, topic.topic_id)),
            refused_topic,
            response,
        )
    }

    fn merge(response: &mut TxnOffsetCommitResponse, denied: TxnOffsetCommitResponse) {
        response.topics.extend(denied.topics);
    }

    fn set_throttle_ms(response: &mut TxnOffsetCommitResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &TxnOffsetCommitResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: topics [partitions [code]]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use crate::wire::topic_name;

    #[test]
    fn version_6_has_topic_ids_and_reports_a_stale_member_epoch() {
        let image = Fixture::new().image;
        for (version, name, topic_id, error) in [
            (5, "orders", Uuid::nil(), ErrorCode::ILLEGAL_GENERATION),
            (6, "", image.topic_id("orders").unwrap(), ErrorCode::STALE_MEMBER_EPOCH),
        ] {
            let topic = TxnOffsetCommitRequestTopic::default()
                .with_name(topic_name(name))
                .with_topic_id(topic_id)
                .with_partitions(vec![Default::default()]);
            let request = TxnOffsetCommitRequest::default().with_topics(vec![topic]);
            let Ok((GroupRequest::CommitInTransaction(commit, ..), outline)) =
                plan(version, &request, &image)
            else {
                panic!("the partition exists")
            };
            let stale = commit.refuse(ErrorCode::STALE_MEMBER_EPOCH);
            let topic = reply(version, outline, &topic_ids(&request), Some(&stale)).topics.remove(0);
            assert_eq!((topic.topic_id, topic.partitions[0].error_code), (topic_id, error.0));
        }
    }
}

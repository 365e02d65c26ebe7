//! What the APIs of transactions share: the coordinators' topic, and error codes.

use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::{TRANSACTION_TOPIC, coordinator_partition};
use ringlog_machine::cluster::config::TransactionLogConfig;
use ringlog_machine::cluster::metadata::{Image, NewTopic};
use ringlog_machine::coordinators::transaction::{Request, TRANSACTION_PARTITIONS_MAX};
use ringlog_net::produce::PartitionResult;
use ringlog_storage::transactions::Producer;

/// `__transaction_state` as it is created. The controller chooses the replication factor.
pub(super) fn new_topic(config: &TransactionLogConfig) -> NewTopic {
    let settings = [
        ("cleanup.policy", "compact".to_owned()),
        ("ringlog.durability", "commit".to_owned()),
        ("compression.type", "uncompressed".to_owned()),
        ("unclean.leader.election.enable", "false".to_owned()),
        ("segment.bytes", config.segment_bytes.to_string()),
    ];
    let min_isr = config.min_isr.map(|count| ("min.insync.replicas", count.to_string()));
    let settings = settings.into_iter().chain(min_isr).map(|(name, value)| (name.to_owned(), Some(value)));
    NewTopic {
        name: TRANSACTION_TOPIC.to_owned(),
        partitions: config.partitions,
        replication_factor: -1,
        assignments: Vec::new(),
        settings: settings.collect(),
    }
}

/// The number of partitions of `__transaction_state`, if it exists.
pub fn partitions(image: &Image) -> Option<usize> {
    Some(image.topic_named(TRANSACTION_TOPIC)?.partitions.len())
}

/// The partition of `__transaction_state` that holds a transactional id.
pub fn partition_of(image: &Image, id: &str) -> Result<i32, ErrorCode> {
    Ok(coordinator_partition(id, partitions(image).ok_or(ErrorCode::NOT_COORDINATOR)?))
}

/// The error code for a client that may predate PRODUCER_FENCED (KIP-588).
pub(super) fn error_code(result: Result<Producer, ErrorCode>, knows_fenced: bool) -> ErrorCode {
    match result {
        Ok(_) => ErrorCode::NONE,
        Err(ErrorCode::PRODUCER_FENCED) if !knows_fenced => ErrorCode::INVALID_PRODUCER_EPOCH,
        Err(error) => error,
    }
}

/// Makes the results of a Produce request for partitions that were not added abortable instead of fatal.
pub fn mark_abortable(results: &mut [PartitionResult]) {
    for result in results.iter_mut().filter(|result| result.error_code == ErrorCode::INVALID_TXN_STATE.0) {
        result.error_code = ErrorCode::TRANSACTION_ABORTABLE.0;
    }
}

/// Why a coordinator has refused a request with POLICY_VIOLATION.
pub fn limit_reason(request: &Request) -> String {
    match request {
        Request::Init { .. } => String::from(
            "The transactional ids that were used within transaction.max.timeout.ms fill \
             ringlog.transactional.ids.max.bytes: raise it, or reuse ids.",
        ),
        _ => format!("A transaction has at most {TRANSACTION_PARTITIONS_MAX} partitions."),
    }
}

//! EndTxn (26): commits or aborts a transaction.

use crate::api::transactions::error_code;
use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse, ProducerId};
use ringlog_machine::error::ErrorCode;
use ringlog_machine::transaction::{Outcome, Producer, Request};

const FENCED_SINCE: i16 = 2;
/// From this version on, every transaction has its own epoch (KIP-890).
const BUMPS_EPOCH_SINCE: i16 = 5;

pub(crate) fn plan(version: i16, request: &EndTxnRequest) -> Request {
    Request::End {
        id: request.transactional_id.as_str().into(),
        producer: Producer { id: request.producer_id.0, epoch: request.producer_epoch },
        outcome: if request.committed { Outcome::Commit } else { Outcome::Abort },
        bumps_epoch: version >= BUMPS_EPOCH_SINCE,
        unused_producer_id: None,
    }
}

pub(crate) fn reply(version: i16, result: Result<Producer, ErrorCode>) -> EndTxnResponse {
    let response = EndTxnResponse::default().with_error_code(error_code(result, version >= FENCED_SINCE).0);
    match result {
        Ok(next) => response.with_producer_id(ProducerId(next.id)).with_producer_epoch(next.epoch),
        Err(_) => response,
    }
}

//! EndTxn (26): commits or aborts a transaction.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::transactions::error_code;
use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse, ProducerId};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::coordinators::transaction::Request;
use ringlog_storage::transactions::{Outcome, Producer};

const FENCED_SINCE: i16 = 2;
/// From this version on, every transaction has its own epoch (KIP-890).
const BUMPS_EPOCH_SINCE: i16 = 5;

pub fn plan(version: i16, request: &EndTxnRequest) -> Request {
    Request::End {
        id: request.transactional_id.as_str().into(),
        producer: Producer { id: request.producer_id.0, epoch: request.producer_epoch },
        outcome: if request.committed { Outcome::Commit } else { Outcome::Abort },
        bumps_epoch: version >= BUMPS_EPOCH_SINCE,
        unused_producer_id: None,
    }
}

pub fn reply(version: i16, result: Result<Producer, ErrorCode>) -> EndTxnResponse {
    let response = EndTxnResponse::default().with_error_code(error_code(result, version >= FENCED_SINCE).0);
    match result {
        Ok(next) => response.with_producer_id(ProducerId(next.id)).with_producer_epoch(next.epoch),
        Err(_) => response,
    }
}

impl Api for EndTxnRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Write on TransactionalId)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<EndTxnResponse> {
        access::whole(scope.access.check_transactional_id(&self.transactional_id), |error| {
            reply(scope.version, Err(error))
        })
    }

    fn set_throttle_ms(response: &mut EndTxnResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &EndTxnResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}

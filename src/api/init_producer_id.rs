//! InitProducerId (22): an id for an idempotent producer, or the next epoch of a transactional id.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::transactions::error_code;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::security::acl::ResourceType;
use ringlog_machine::coordinators::transaction::Request;
use ringlog_storage::transactions::Producer;

const FENCED_SINCE: i16 = 4;

/// Whether the producer gets an id without a coordinator. One that already had one gets a new one, as in Kafka.
///
/// # Errors
/// Why it gets none.
pub fn plan(request: &InitProducerIdRequest) -> Result<(), ErrorCode> {
    match request.transactional_id.as_ref().map(|id| id.as_str()) {
        Some("") => return Err(ErrorCode::INVALID_REQUEST),
        Some(_) => return Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
        None => {}
    }
    current_producer(request).map(drop)
}

/// The request to the coordinator of a transactional id.
pub fn plan_transactional(id: &str, request: &InitProducerIdRequest) -> Result<Request, ErrorCode> {
    if id.is_empty() {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let (timeout_ms, producer) = (request.transaction_timeout_ms, current_producer(request)?);
    Ok(Request::Init { id: id.into(), timeout_ms, producer, unused_producer_id: None })
}

fn current_producer(request: &InitProducerIdRequest) -> Result<Option<Producer>, ErrorCode> {
    match (request.producer_id.0, request.producer_epoch) {
        (-1, -1) => Ok(None),
        (-1, _) | (_, -1) => Err(ErrorCode::INVALID_REQUEST),
        (id, epoch) => Ok(Some(Producer { id, epoch })),
    }
}

/// The response with a new producer id.
#[must_use]
pub fn reply(producer_id: Result<i64, ErrorCode>) -> InitProducerIdResponse {
    respond(FENCED_SINCE, producer_id.map(|id| Producer { id, epoch: 0 }))
}

pub fn respond(version: i16, result: Result<Producer, ErrorCode>) -> InitProducerIdResponse {
    let Producer { id, epoch } = result.unwrap_or(Producer { id: -1, epoch: -1 });
    InitProducerIdResponse::default()
        .with_error_code(error_code(result, version >= FENCED_SINCE).0)
        .with_producer_id(ProducerId(id))
        .with_producer_epoch(epoch)
}

impl Api for InitProducerIdRequest {
    const PERMISSIONS: &[Permission] =
        &[permission!(Write on TransactionalId), permission!(Write on Topic or IdempotentWrite)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<InitProducerIdResponse> {
        let result = match &self.transactional_id {
            Some(id) => scope.access.check(ResourceType::TransactionalId, id),
            None => scope.access.check_any(ResourceType::Topic),
        };
        access::whole(result, |error| reply(Err(error)))
    }

    fn set_throttle_ms(response: &mut InitProducerIdResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &InitProducerIdResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::text;
    use kafka_protocol::messages::TransactionalId;

    #[test]
    fn who_gets_an_id() {
        let request = |transactional: Option<&str>, id, epoch| {
            InitProducerIdRequest::default()
                .with_transactional_id(transactional.map(|id| TransactionalId(text(id))))
                .with_producer_id(ProducerId(id))
                .with_producer_epoch(epoch)
        };
        let invalid = Err(ErrorCode::INVALID_REQUEST);
        assert_eq!(plan(&request(None, -1, -1)), Ok(()));
        assert_eq!(plan(&request(None, 4, 2)), Ok(()));
        assert_eq!(plan(&request(None, 4, -1)), invalid);
        assert_eq!(plan(&request(None, -1, 2)), invalid);
        assert_eq!(plan(&request(Some(""), -1, -1)), invalid);
        let refused = Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
        assert_eq!(plan(&request(Some("t"), -1, -1)), refused);
    }

    #[test]
    fn an_id_begins_with_epoch_zero() {
        let response = reply(Ok(1000));
        assert_eq!((response.error_code, response.producer_id.0, response.producer_epoch), (0, 1000, 0));
        let response = reply(Err(ErrorCode::REQUEST_TIMED_OUT));
        assert_eq!((response.error_code, response.producer_id.0, response.producer_epoch), (7, -1, -1));
    }
}

//! AddOffsetsToTxn (25): adds a group's partition of `__consumer_offsets` to a transaction.

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::find_coordinator::{new_offsets_topic, offsets_partition};
use crate::transactions::error_code;
use crate::{Api, View};
use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::OFFSETS_TOPIC;
use ringlog_machine::cluster::config::BrokerConfig;
use ringlog_machine::cluster::metadata::{Image, NewTopic};
use ringlog_machine::coordinators::transaction::Request;
use ringlog_storage::PartitionKey;
use ringlog_storage::transactions::Producer;

const FENCED_SINCE: i16 = 2;

/// The topic to create before the plan. A producer looks for the group's coordinator only after this request.
pub fn to_create(view: View<'_>, config: &BrokerConfig) -> Option<NewTopic> {
    view.image.topic_id(OFFSETS_TOPIC).is_none().then(|| new_offsets_topic(config))
}

pub fn plan(request: &AddOffsetsToTxnRequest, image: &Image) -> Result<Request, ErrorCode> {
    let found = image.topic_id(OFFSETS_TOPIC).zip(offsets_partition(image, &request.group_id));
    let (topic, partition) = found.ok_or(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)?;
    Ok(Request::Add {
        id: request.transactional_id.as_str().into(),
        producer: Producer { id: request.producer_id.0, epoch: request.producer_epoch },
        partitions: vec![PartitionKey { topic, partition }],
    })
}

pub fn reply(version: i16, result: Result<Producer, ErrorCode>) -> AddOffsetsToTxnResponse {
    AddOffsetsToTxnResponse::default().with_error_code(error_code(result, version >= FENCED_SINCE).0)
}

impl Api for AddOffsetsToTxnRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Write on TransactionalId), permission!(Read on Group)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AddOffsetsToTxnResponse> {
        let id = scope.access.check_transactional_id(&self.transactional_id);
        access::whole(id.and_then(|()| scope.access.check_group(&self.group_id)), |error| {
            reply(scope.version, Err(error))
        })
    }

    fn set_throttle_ms(response: &mut AddOffsetsToTxnResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &AddOffsetsToTxnResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}

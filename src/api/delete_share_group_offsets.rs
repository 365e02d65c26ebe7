//! DeleteShareGroupOffsets (92): deletes the state that an empty share group has for some topics.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::wire::{some_text, topic_name};
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as ResponseTopic;
use kafka_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::coordinators::membership::GroupError;
use ringlog_machine::coordinators::share::state::{OffsetsAction, OffsetsRequest, TopicOffsets};
use serde_json::{Value, json};

pub fn plan(request: &DeleteShareGroupOffsetsRequest) -> OffsetsRequest {
    let topics = request.topics.iter().map(|topic| topic.topic_name.to_string());
    OffsetsRequest { group: request.group_id.to_string(), action: OffsetsAction::Delete(topics.collect()) }
}

pub fn reply(result: Result<Vec<TopicOffsets>, GroupError>) -> DeleteShareGroupOffsetsResponse {
    let response = DeleteShareGroupOffsetsResponse::default();
    match result {
        Ok(topics) => response.with_responses(topics.iter().map(topic_result).collect()),
        Err(error) => {
            response.with_error_code(error.code.0).with_error_message(some_text(error.message.as_deref()))
        }
    }
}

fn topic_result(topic: &TopicOffsets) -> ResponseTopic {
    let message = match topic.error {
        ErrorCode::NONE => None,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION if !topic.id.is_nil() => {
            Some("The group has no offsets for this topic.")
        }
        error => Some(error.message()),
    };
    ResponseTopic::default()
        .with_topic_name(topic_name(&topic.name))
        .with_topic_id(topic.id)
        .with_error_code(topic.error.0)
        .with_error_message(some_text(message))
}

impl Api for DeleteShareGroupOffsetsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Delete on Group), permission!(Read on Topic)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DeleteShareGroupOffsetsResponse> {
        if let Err(error) = scope.access.check_group(&self.group_id) {
            return Restricted::Wholly(reply(Err(error.into())));
        }
        let denied = access::remove_denied(
            &mut self.topics,
            |topic| scope.access.check_topic(&topic.topic_name),
            |topic, error| {
                ResponseTopic::default()
                    .with_topic_name(topic.topic_name.clone())
                    .with_error_code(error.0)
                    .with_error_message(access::message(error))
            },
        );
        Restricted::Partly(DeleteShareGroupOffsetsResponse::default().with_responses(denied))
    }

    fn merge(response: &mut DeleteShareGroupOffsetsResponse, denied: DeleteShareGroupOffsetsResponse) {
        if response.error_code == ErrorCode::NONE.0 {
            response.responses.extend(denied.responses);
        }
    }

    fn set_throttle_ms(response: &mut DeleteShareGroupOffsetsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &DeleteShareGroupOffsetsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: code responses [code]);
    }
}

fn audit_items(request: &DeleteShareGroupOffsetsRequest, visit: &mut dyn FnMut(Value)) {
    for topic in &request.topics {
        visit(json!({"group": request.group_id.as_str(), "topic": topic.topic_name.as_str()}));
    }
}

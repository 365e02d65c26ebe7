//! AlterShareGroupOffsets (91): resets the start offsets of an empty share group.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::{Audit, Listed};
use crate::definition::error_codes;
use crate::wire::{some_text, topic_name};
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as ResponsePartition,
    AlterShareGroupOffsetsResponseTopic as ResponseTopic,
};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::coordinators::membership::GroupError;
use ringlog_machine::coordinators::share::state::{OffsetsAction, OffsetsRequest, TopicOffsets};
use serde_json::{Value, json};

pub fn plan(request: &AlterShareGroupOffsetsRequest) -> OffsetsRequest {
    let topics = request.topics.iter().map(|topic| {
        let offsets = topic.partitions.iter().map(|it| (it.partition_index, it.start_offset));
        (topic.topic_name.to_string(), offsets.collect())
    });
    OffsetsRequest { group: request.group_id.to_string(), action: OffsetsAction::Alter(topics.collect()) }
}

pub fn reply(result: Result<Vec<TopicOffsets>, GroupError>) -> AlterShareGroupOffsetsResponse {
    let response = AlterShareGroupOffsetsResponse::default();
    match result {
        Ok(topics) => response.with_responses(topics.iter().map(topic_result).collect()),
        Err(error) => {
            response.with_error_code(error.code.0).with_error_message(some_text(error.message.as_deref()))
        }
    }
}

fn topic_result(topic: &TopicOffsets) -> ResponseTopic {
    ResponseTopic::default()
        .with_topic_name(topic_name(&topic.name))
        .with_topic_id(topic.id)
        .with_partitions(topic.partitions.iter().map(|it| partition_result(it.index, it.error)).collect())
}

fn partition_result(index: i32, error: ErrorCode) -> ResponsePartition {
    let message = if error.is_error() { access::message(error) } else { None };
    ResponsePartition::default()
        .with_partition_index(index)
        .with_error_code(error.0)
        .with_error_message(message)
}

impl Api for AlterShareGroupOffsetsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Read on Group), permission!(Read on Topic)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AlterShareGroupOffsetsResponse> {
        if let Err(error) = scope.access.check_group(&self.group_id) {
            return Restricted::Wholly(reply(Err(error.into())));
        }
        let denied = access::remove_denied(
            &mut self.topics,
            |topic| scope.access.check_topic(&topic.topic_name),
            |topic, error| {
                let partitions =
                    topic.partitions.iter().map(|it| partition_result(it.partition_index, error));
                ResponseTopic::default()
                    .with_topic_name(topic.topic_name.clone())
                    .with_partitions(partitions.collect())
            },
        );
        Restricted::Partly(AlterShareGroupOffsetsResponse::default().with_responses(denied))
    }

    fn merge(response: &mut AlterShareGroupOffsetsResponse, denied: AlterShareGroupOffsetsResponse) {
        if response.error_code == ErrorCode::NONE.0 {
            response.responses.extend(denied.responses);
        }
    }

    fn set_throttle_ms(response: &mut AlterShareGroupOffsetsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &AlterShareGroupOffsetsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: code responses [partitions [code]]);
    }
}

fn audit_items(request: &AlterShareGroupOffsetsRequest, visit: &mut dyn FnMut(Value)) {
    for topic in &request.topics {
        let partitions = topic
            .partitions
            .iter()
            .map(|it| json!({"partition": it.partition_index, "offset": it.start_offset}));
        visit(json!({
            "group": request.group_id.as_str(),
            "topic": topic.topic_name.as_str(),
            "partitions": partitions.listed(),
        }));
    }
}

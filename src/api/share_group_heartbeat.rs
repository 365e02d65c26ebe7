//! ShareGroupHeartbeat (76): a member joins or leaves a share group, or stays in it and receives its assignment
//! (KIP-932). The coordinator validates the fields.

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::groups::check_subscription;
use crate::wire::{owned, some_text, text};
use crate::{Api, Client};
use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::coordinators::membership::{GroupError, GroupType, Heartbeat, HeartbeatReply};

/// The request to the coordinator.
pub fn plan(request: &ShareGroupHeartbeatRequest, client: Client<'_>) -> Heartbeat {
    Heartbeat {
        group_type: GroupType::Share,
        group: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        member_epoch: request.member_epoch,
        client_id: client.id.unwrap_or_default().to_owned(),
        client_host: client.host.to_owned(),
        rack_id: owned(request.rack_id.as_ref()),
        topics: request
            .subscribed_topic_names
            .as_ref()
            .map(|names| names.iter().map(|name| name.to_string()).collect()),
        ..Heartbeat::default()
    }
}

pub fn reply(result: Result<HeartbeatReply, GroupError>) -> ShareGroupHeartbeatResponse {
    let response = ShareGroupHeartbeatResponse::default();
    let reply = match result {
        Ok(reply) => reply,
        Err(error) => {
            return response
                .with_error_code(error.code.0)
                .with_error_message(some_text(error.message.as_deref()));
        }
    };
    let assignment = reply.assignment.map(|partitions| {
        let topics = partitions
            .by_topic()
            .map(|(id, indexes)| TopicPartitions::default().with_topic_id(id).with_partitions(indexes));
        Assignment::default().with_topic_partitions(topics.collect())
    });
    response
        .with_member_id(Some(text(&reply.member_id)))
        .with_member_epoch(reply.member_epoch)
        .with_heartbeat_interval_ms(reply.heartbeat_interval_ms)
        .with_assignment(assignment)
}

impl Api for ShareGroupHeartbeatRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Read on Group), permission!(Describe on Topic)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<ShareGroupHeartbeatResponse> {
        let allowed =
            check_subscription(scope.access, &self.group_id, self.subscribed_topic_names.as_deref());
        access::whole(allowed, |error| reply(Err(error.into())))
    }

    fn set_throttle_ms(response: &mut ShareGroupHeartbeatResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &ShareGroupHeartbeatResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: code);
    }
}

//! ConsumerGroupHeartbeat (68): a member joins or leaves a consumer group, or stays in it and receives its assignment
//! (KIP-848). The coordinator validates the fields.

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::groups::check_subscription;
use crate::wire::{owned, some_text, text};
use crate::{Api, Client};
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::id_text;
use ringlog_machine::coordinators::membership::{
    GroupError, GroupType, Heartbeat, HeartbeatReply, JOIN_EPOCH, Rights,
};
use uuid::Uuid;

/// The first version in which the client generates its member id (KIP-1082).
const OWN_MEMBER_ID_SINCE: i16 = 1;

/// The request to the coordinator. `new_id` generates a member id.
pub fn plan(
    version: i16,
    request: &ConsumerGroupHeartbeatRequest,
    client: Client<'_>,
    rights: Option<Rights>,
    new_id: impl FnOnce() -> Uuid,
) -> Heartbeat {
    let needs_id =
        version < OWN_MEMBER_ID_SINCE && request.member_id.is_empty() && request.member_epoch == JOIN_EPOCH;
    Heartbeat {
        group_type: GroupType::Consumer,
        streams: None,
        group: request.group_id.to_string(),
        member_id: if needs_id { id_text(new_id()) } else { request.member_id.to_string() },
        member_epoch: request.member_epoch,
        client_id: client.id.unwrap_or_default().to_owned(),
        client_host: client.host.to_owned(),
        rack_id: owned(request.rack_id.as_ref()),
        topics: request
            .subscribed_topic_names
            .as_ref()
            .map(|names| names.iter().map(|name| name.to_string()).collect()),
        pattern: owned(request.subscribed_topic_regex.as_ref()),
        instance_id: owned(request.instance_id.as_ref()),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != -1),
        assignor: owned(request.server_assignor.as_ref()),
        owned: request.topic_partitions.as_ref().map(|topics| {
            topics
                .iter()
                .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
                .collect()
        }),
        rights,
    }
}

pub fn reply(result: Result<HeartbeatReply, GroupError>) -> ConsumerGroupHeartbeatResponse {
    let response = ConsumerGroupHeartbeatResponse::default();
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

impl Api for ConsumerGroupHeartbeatRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Read on Group), permission!(Describe on Topic)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<ConsumerGroupHeartbeatResponse> {
        let allowed =
            check_subscription(scope.access, &self.group_id, self.subscribed_topic_names.as_deref());
        access::whole(allowed, |error| reply(Err(error.into())))
    }

    fn set_throttle_ms(response: &mut ConsumerGroupHeartbeatResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &ConsumerGroupHeartbeatResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: code);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(version: i16, request: &ConsumerGroupHeartbeatRequest) -> Heartbeat {
        plan(version, request, Client { id: None, host: "/127.0.0.1" }, None, Uuid::max)
    }

    #[test]
    fn only_a_join_of_version_0_gets_a_member_id() {
        for (version, epoch, is_generated) in [(0, 0, true), (0, 3, false), (1, 0, false)] {
            let request = ConsumerGroupHeartbeatRequest::default().with_member_epoch(epoch);
            assert_eq!(!planned(version, &request).member_id.is_empty(), is_generated);
        }
    }

    #[test]
    fn unchanged_fields_differ_from_empty_ones() {
        let request = ConsumerGroupHeartbeatRequest::default();
        let unchanged = planned(1, &request);
        assert_eq!((unchanged.topics, unchanged.owned, unchanged.rebalance_timeout_ms), (None, None, None));
        let empty = planned(
            1,
            &request.with_subscribed_topic_names(Some(vec![])).with_topic_partitions(Some(vec![])),
        );
        assert_eq!((empty.topics, empty.owned), (Some(vec![]), Some(Default::default())));
    }
}

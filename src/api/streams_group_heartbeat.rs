//! StreamsGroupHeartbeat (88): a stream thread joins or leaves a streams group, or stays in it and receives its tasks
//! (KIP-1071). The coordinator validates the fields.
//!
//! Like Kafka without a plugin, Ringlog never requests a topology description (KIP-1331), so no client sends API 93.

pub mod internal_topics;

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::wire::{owned, some_text, text, topic_name};
use crate::{Api, Client};
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, streams_group_heartbeat_request as wire,
    streams_group_heartbeat_response as response,
};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::coordinators::membership::streams::{
    CopartitionGroup, Endpoint, EndpointPartitions, InternalTopic, StatusCode, StreamsHeartbeat, Subtopology,
    TaskIds, TaskOffset, Topology,
};
use ringlog_machine::coordinators::membership::{GroupError, GroupType, Heartbeat, HeartbeatReply};

/// The first version whose clients know [`StatusCode::MissingClientTags`].
const CLIENT_TAGS_STATUS_SINCE: i16 = 1;
/// Kafka's defaults. They matter only for warm-up tasks, which are never assigned.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;
const ACCEPTABLE_RECOVERY_LAG: i32 = 10_000;

/// The request to the coordinator.
pub fn plan(request: &StreamsGroupHeartbeatRequest, client: Client<'_>) -> Heartbeat {
    let tasks = |tasks: &[wire::TaskIds]| {
        tasks.iter().map(|it| (it.subtopology_id.to_string(), it.partitions.clone())).collect()
    };
    let offset = |it: &wire::TaskOffset| TaskOffset {
        subtopology: it.subtopology_id.to_string(),
        partition: it.partition,
        offset: it.offset,
    };
    let offsets = |offsets: &[wire::TaskOffset]| offsets.iter().map(offset).collect();
    let streams = StreamsHeartbeat {
        endpoints_epoch: request.endpoint_information_epoch,
        topology: request.topology.as_ref().map(|it| Topology {
            epoch: it.epoch,
            subtopologies: it.subtopologies.iter().map(subtopology).collect(),
        }),
        active_tasks: request.active_tasks.as_deref().map(tasks),
        standby_tasks: request.standby_tasks.as_deref().map(tasks),
        warmup_tasks: request.warmup_tasks.as_deref().map(tasks),
        process_id: owned(request.process_id.as_ref()),
        endpoint: request
            .user_endpoint
            .as_ref()
            .map(|it| Endpoint { host: it.host.to_string(), port: it.port }),
        client_tags: request.client_tags.as_deref().map(pairs),
        task_offsets: request.task_offsets.as_deref().map(offsets),
        task_end_offsets: request.task_end_offsets.as_deref().map(offsets),
        requests_shutdown: request.shutdown_application,
    };
    Heartbeat {
        group_type: GroupType::Streams,
        group: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        member_epoch: request.member_epoch,
        client_id: client.id.unwrap_or_default().to_owned(),
        client_host: client.host.to_owned(),
        rack_id: owned(request.rack_id.as_ref()),
        instance_id: owned(request.instance_id.as_ref()),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != -1),
        streams: Some(Box::new(streams)),
        ..Heartbeat::default()
    }
}

fn subtopology(part: &wire::Subtopology) -> Subtopology {
    let names = |names: &[TopicName]| names.iter().map(|name| name.to_string()).collect();
    let topic = |it: &wire::TopicInfo| InternalTopic {
        name: it.name.to_string(),
        partitions: it.partitions,
        replication_factor: it.replication_factor,
        configs: pairs(&it.topic_configs),
    };
    let copartition_groups = part.copartition_groups.iter().map(|it| CopartitionGroup {
        source_topics: it.source_topics.clone(),
        source_patterns: it.source_topic_regex.clone(),
        repartition_sources: it.repartition_source_topics.clone(),
    });
    Subtopology {
        id: part.subtopology_id.to_string(),
        source_topics: names(&part.source_topics),
        source_patterns: part.source_topic_regex.iter().map(ToString::to_string).collect(),
        changelog_topics: part.state_changelog_topics.iter().map(topic).collect(),
        repartition_sinks: names(&part.repartition_sink_topics),
        repartition_sources: part.repartition_source_topics.iter().map(topic).collect(),
        copartition_groups: copartition_groups.collect(),
    }
}

fn pairs(pairs: &[wire::KeyValue]) -> Vec<(String, String)> {
    pairs.iter().map(|it| (it.key.to_string(), it.value.to_string())).collect()
}

pub fn reply(version: i16, result: Result<HeartbeatReply, GroupError>) -> StreamsGroupHeartbeatResponse {
    let reply = match result {
        Ok(reply) => reply,
        Err(error) => {
            return StreamsGroupHeartbeatResponse::default()
                .with_error_code(error.code.0)
                .with_error_message(some_text(error.message.as_deref()));
        }
    };
    let streams = reply.streams.unwrap_or_default();
    let statuses = streams
        .statuses
        .iter()
        .filter(|it| it.code != StatusCode::MissingClientTags || version >= CLIENT_TAGS_STATUS_SINCE)
        .map(|it| {
            response::Status::default().with_status_code(it.code as i8).with_status_detail(text(&it.detail))
        });
    let tasks = streams.tasks.as_ref();
    StreamsGroupHeartbeatResponse::default()
        .with_member_id(text(&reply.member_id))
        .with_member_epoch(reply.member_epoch)
        .with_heartbeat_interval_ms(reply.heartbeat_interval_ms)
        .with_acceptable_recovery_lag_legacy(if version == 0 { ACCEPTABLE_RECOVERY_LAG } else { 0 })
        .with_acceptable_recovery_lag(ACCEPTABLE_RECOVERY_LAG.into())
        .with_task_offset_interval_ms(TASK_OFFSET_INTERVAL_MS)
        .with_status(Some(statuses.collect()))
        .with_active_tasks(tasks.map(|it| task_ids(&it.active)))
        .with_standby_tasks(tasks.map(|it| task_ids(&it.standby)))
        .with_warmup_tasks(tasks.map(|_| Vec::new()))
        .with_endpoint_information_epoch(streams.endpoints_epoch)
        .with_partitions_by_user_endpoint(
            streams.endpoints.map(|all| all.iter().map(endpoint_partitions).collect()),
        )
}

fn task_ids(tasks: &TaskIds) -> Vec<response::TaskIds> {
    tasks
        .iter()
        .map(|(id, indexes)| {
            response::TaskIds::default().with_subtopology_id(text(id)).with_partitions(indexes.clone())
        })
        .collect()
}

fn endpoint(endpoint: &Endpoint) -> response::Endpoint {
    response::Endpoint::default().with_host(text(&endpoint.host)).with_port(endpoint.port)
}

fn endpoint_partitions(served: &EndpointPartitions) -> response::EndpointToPartitions {
    let topic = |(name, indexes): &(String, Vec<i32>)| {
        response::TopicPartition::default().with_topic(topic_name(name)).with_partitions(indexes.clone())
    };
    response::EndpointToPartitions::default()
        .with_user_endpoint(endpoint(&served.endpoint))
        .with_active_partitions(served.active.iter().map(topic).collect())
        .with_standby_partitions(served.standby.iter().map(topic).collect())
}

impl Api for StreamsGroupHeartbeatRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Read on Group), permission!(Describe on Topic)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<StreamsGroupHeartbeatResponse> {
        let mut topics = self.topology.iter().flat_map(|it| &it.subtopologies).flat_map(|it| {
            let internal = it.repartition_source_topics.iter().chain(&it.state_changelog_topics);
            internal.map(|topic| &topic.name).chain(&it.source_topics).chain(&it.repartition_sink_topics)
        });
        let allowed = scope
            .access
            .check_group(&self.group_id)
            .and_then(|()| topics.try_for_each(|topic| scope.access.check_topic(topic)));
        access::whole(allowed, |error| reply(scope.version, Err(error.into())))
    }

    fn set_throttle_ms(response: &mut StreamsGroupHeartbeatResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &StreamsGroupHeartbeatResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: code);
    }
}

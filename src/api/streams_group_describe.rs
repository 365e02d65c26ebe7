//! StreamsGroupDescribe (89): the state, topology, members and tasks of streams groups.

use crate::access::{self, Access, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::wire::{group_id, some_text, text, topic_name};
use crate::{Api, operations};
use kafka_protocol::messages::streams_group_describe_response::{DescribedGroup, Member};
use kafka_protocol::messages::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, streams_group_describe_response as wire,
};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::coordinators::membership::streams::{
    Endpoint, InternalTopic, TaskIds, TaskOffset, Tasks, Topology,
};
use ringlog_machine::coordinators::membership::{Description, GroupError, MemberDescription};

/// The statuses of a topology description (KIP-1331). Kafka stores one only with a plugin.
const NOT_REQUESTED: i8 = 0;
const NOT_STORED: i8 = 1;

/// One group of the response. Its members come from [`member`].
pub fn group(
    request: &StreamsGroupDescribeRequest,
    id: &str,
    result: Result<(Description, Vec<Member>), GroupError>,
    access: Access<'_>,
) -> DescribedGroup {
    let (description, members) = match result.and_then(|it| check_topology(&it.0, access).map(|()| it)) {
        Ok(described) => described,
        Err(error) => return refuse(id, &error),
    };
    let operations =
        operations::if_asked(request.include_authorized_operations, || operations::on_group(access, id));
    DescribedGroup::default()
        .with_group_id(group_id(id))
        .with_group_state(text(description.state))
        .with_group_epoch(description.group_epoch)
        .with_assignment_epoch(description.assignment_epoch)
        .with_topology(description.topology.as_deref().map(topology))
        .with_members(members)
        .with_authorized_operations(operations)
        .with_topology_description_status(if request.include_topology_description {
            NOT_STORED
        } else {
            NOT_REQUESTED
        })
        .with_assignor_name(Some(text(description.assignor)))
}

fn refuse(id: &str, error: &GroupError) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_id(group_id(id))
        .with_error_code(error.code.0)
        .with_error_message(some_text(error.message.as_deref()))
}

/// One forbidden topic fails the whole description.
fn check_topology(description: &Description, access: Access<'_>) -> Result<(), GroupError> {
    let mut topics = description.topology.iter().flat_map(|it| &it.subtopologies).flat_map(|it| {
        let internal = it.repartition_sources.iter().chain(&it.changelog_topics);
        internal.map(|topic| &topic.name).chain(&it.source_topics).chain(&it.repartition_sinks)
    });
    let result = topics.try_for_each(|topic| access.check_topic(topic));
    result.map_err(|code| GroupError::new(code, "The group uses a topic that the client may not describe."))
}

fn topology(topology: &Topology) -> wire::Topology {
    let names = |names: &[String]| names.iter().map(|name| topic_name(name)).collect();
    let topic = |it: &InternalTopic| {
        wire::TopicInfo::default()
            .with_name(topic_name(&it.name))
            .with_partitions(it.partitions)
            .with_replication_factor(it.replication_factor)
            .with_topic_configs(pairs(&it.configs))
    };
    let subtopologies = topology.subtopologies.iter().map(|it| {
        wire::Subtopology::default()
            .with_subtopology_id(text(&it.id))
            .with_source_topics(names(&it.source_topics))
            .with_repartition_sink_topics(names(&it.repartition_sinks))
            .with_state_changelog_topics(it.changelog_topics.iter().map(topic).collect())
            .with_repartition_source_topics(it.repartition_sources.iter().map(topic).collect())
    });
    wire::Topology::default().with_epoch(topology.epoch).with_subtopologies(Some(subtopologies.collect()))
}

pub fn member(member: &MemberDescription) -> Member {
    let streams = member.streams.as_ref().expect("it is a member of a streams group");
    let offset = |it: &TaskOffset| {
        wire::TaskOffset::default()
            .with_subtopology_id(text(&it.subtopology))
            .with_partition(it.partition)
            .with_offset(it.offset)
    };
    let assignment = |tasks: &Tasks| {
        wire::Assignment::default()
            .with_active_tasks(task_ids(&tasks.active))
            .with_standby_tasks(task_ids(&tasks.standby))
    };
    Member::default()
        .with_member_id(text(&member.member_id))
        .with_member_epoch(member.member_epoch)
        .with_instance_id(some_text(member.instance_id.as_deref()))
        .with_rack_id(some_text(member.rack_id.as_deref()))
        .with_client_id(text(&member.client_id))
        .with_client_host(text(&member.client_host))
        .with_topology_epoch(streams.profile.topology_epoch)
        .with_process_id(text(&streams.profile.process_id))
        .with_user_endpoint(streams.profile.endpoint.as_ref().map(endpoint))
        .with_client_tags(pairs(&streams.profile.client_tags))
        .with_task_offsets(streams.task_offsets.iter().map(offset).collect())
        .with_task_end_offsets(streams.task_end_offsets.iter().map(offset).collect())
        .with_assignment(assignment(&streams.assignment))
        .with_target_assignment(assignment(&streams.target))
}

fn task_ids(tasks: &TaskIds) -> Vec<wire::TaskIds> {
    tasks
        .iter()
        .map(|(id, indexes)| {
            wire::TaskIds::default().with_subtopology_id(text(id)).with_partitions(indexes.clone())
        })
        .collect()
}

fn endpoint(endpoint: &Endpoint) -> wire::Endpoint {
    wire::Endpoint::default().with_host(text(&endpoint.host)).with_port(endpoint.port)
}

fn pairs(pairs: &[(String, String)]) -> Vec<wire::KeyValue> {
    pairs
        .iter()
        .map(|(key, value)| wire::KeyValue::default().with_key(text(key)).with_value(text(value)))
        .collect()
}

impl Api for StreamsGroupDescribeRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Group), permission!(Describe on Topic)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<StreamsGroupDescribeResponse> {
        access::split(
            &mut self.group_ids,
            |group| scope.access.check_group(group),
            |group, error| refuse(group, &error.into()),
            |groups| StreamsGroupDescribeResponse::default().with_groups(groups),
        )
    }

    fn merge(response: &mut StreamsGroupDescribeResponse, denied: StreamsGroupDescribeResponse) {
        response.groups.extend(denied.groups);
    }

    fn set_throttle_ms(response: &mut StreamsGroupDescribeResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &StreamsGroupDescribeResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: groups [code]);
    }
}

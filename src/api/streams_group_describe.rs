//! StreamsGroupDescribe (89): the state, topology, members and tasks of streams groups.

use crate::access::{self, Access, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::streams_group_heartbeat::{endpoint, task_ids};
use crate::wire::{group_id, some_text, text, topic_name};
use crate::{Api, operations};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::coordinators::membership::streams::{InternalTopic, TaskOffset, Tasks, Topology};
use ringlog_machine::coordinators::membership::{Description, GroupError, MemberDescription};
use ringlog_net::messages::streams::{
    self as wire, DescribedGroup, Member, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};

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
    DescribedGroup {
        group_id: group_id(id),
        group_state: text(description.state),
        group_epoch: description.group_epoch,
        assignment_epoch: description.assignment_epoch,
        topology: description.topology.as_deref().map(topology),
        members,
        authorized_operations: operations,
        topology_description_status: if request.include_topology_description {
            NOT_STORED
        } else {
            NOT_REQUESTED
        },
        assignor_name: Some(text(description.assignor)),
        ..DescribedGroup::default()
    }
}

fn refuse(id: &str, error: &GroupError) -> DescribedGroup {
    DescribedGroup {
        group_id: group_id(id),
        error_code: error.code.0,
        error_message: some_text(error.message.as_deref()),
        ..DescribedGroup::default()
    }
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

fn topology(topology: &Topology) -> wire::DescribedTopology {
    let names = |names: &[String]| names.iter().map(|name| topic_name(name)).collect();
    let topic = |it: &InternalTopic| wire::TopicInfo {
        name: topic_name(&it.name),
        partitions: it.partitions,
        replication_factor: it.replication_factor,
        topic_configs: pairs(&it.configs),
    };
    let subtopologies = topology.subtopologies.iter().map(|it| wire::DescribedSubtopology {
        subtopology_id: text(&it.id),
        source_topics: names(&it.source_topics),
        repartition_sink_topics: names(&it.repartition_sinks),
        state_changelog_topics: it.changelog_topics.iter().map(topic).collect(),
        repartition_source_topics: it.repartition_sources.iter().map(topic).collect(),
    });
    wire::DescribedTopology { epoch: topology.epoch, subtopologies: Some(subtopologies.collect()) }
}

pub fn member(member: &MemberDescription) -> Member {
    let streams = member.streams.as_ref().expect("it is a member of a streams group");
    let offset = |it: &TaskOffset| wire::TaskOffset {
        subtopology_id: text(&it.subtopology),
        partition: it.partition,
        offset: it.offset,
    };
    let assignment = |tasks: &Tasks| wire::Assignment {
        active_tasks: task_ids(&tasks.active),
        standby_tasks: task_ids(&tasks.standby),
        warmup_tasks: Vec::new(),
    };
    Member {
        member_id: text(&member.member_id),
        member_epoch: member.member_epoch,
        instance_id: some_text(member.instance_id.as_deref()),
        rack_id: some_text(member.rack_id.as_deref()),
        client_id: text(&member.client_id),
        client_host: text(&member.client_host),
        topology_epoch: streams.profile.topology_epoch,
        process_id: text(&streams.profile.process_id),
        user_endpoint: streams.profile.endpoint.as_ref().map(endpoint),
        client_tags: pairs(&streams.profile.client_tags),
        task_offsets: streams.task_offsets.iter().map(offset).collect(),
        task_end_offsets: streams.task_end_offsets.iter().map(offset).collect(),
        assignment: assignment(&streams.assignment),
        target_assignment: assignment(&streams.target),
        is_classic: false,
    }
}

fn pairs(pairs: &[(String, String)]) -> Vec<wire::KeyValue> {
    pairs.iter().map(|(key, value)| wire::KeyValue { key: text(key), value: text(value) }).collect()
}

impl Api for StreamsGroupDescribeRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Group), permission!(Describe on Topic)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<StreamsGroupDescribeResponse> {
        access::split(
            &mut self.group_ids,
            |group| scope.access.check_group(group),
            |group, error| refuse(group, &error.into()),
            |groups| StreamsGroupDescribeResponse { groups, throttle_time_ms: 0 },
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

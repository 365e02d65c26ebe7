//! Describes streams groups. The response has tasks, whose partitions follow from the topology.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::streams_group_describe_response::{DescribedGroup, Subtopology, TaskIds};
use kafka_protocol::messages::{GroupId, StreamsGroupDescribeRequest};

use super::{Group, GroupType, Member, Tasks, partitions};
use crate::kafka::error::Result;
use crate::kafka::{Client, TopicPartition, caps, check};

pub(super) fn describe(
    client: &mut Client,
    peer: &str,
    group_ids: Vec<GroupId>,
) -> Result<Vec<(String, Result<Group>)>> {
    let request = StreamsGroupDescribeRequest::default().with_group_ids(group_ids);
    let groups = client.call_peer(peer, &request, caps::ANY)?.groups;
    let names: BTreeSet<&str> = groups.iter().flat_map(subtopologies).flat_map(inputs).collect();
    let topics = client.topics_named(&Vec::from_iter(names))?;
    let counts = topics.iter().map(|topic| (topic.name.as_str(), topic.partitions.len())).collect();
    Ok(groups.iter().map(|group| (group.group_id.to_string(), convert(group, &counts))).collect())
}

fn subtopologies(group: &DescribedGroup) -> impl Iterator<Item = &Subtopology> {
    group.topology.iter().flat_map(|it| &it.subtopologies).flatten()
}

fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &str> {
    let repartitioned = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
    subtopology.source_topics.iter().chain(repartitioned).map(|name| name.as_str())
}

fn convert(group: &DescribedGroup, partition_counts: &BTreeMap<&str, usize>) -> Result<Group> {
    let name = group.group_id.as_str();
    check(group.error_code, || format!("group `{name}`"), group.error_message.as_ref())?;
    // A subtopology has as many tasks as its largest input has partitions.
    let exists = |at: &TopicPartition| {
        partition_counts.get(at.topic.as_str()).is_some_and(|count| (at.partition as usize) < *count)
    };
    let read_by = |tasks: &[TaskIds]| {
        let mut read = Vec::new();
        for ids in tasks {
            let topics =
                subtopologies(group).filter(|it| it.subtopology_id == ids.subtopology_id).flat_map(inputs);
            read.extend(topics.flat_map(|topic| partitions(topic, &ids.partitions)).filter(exists));
        }
        read
    };
    let members = group.members.iter().map(|member| Member {
        kind: GroupType::Streams,
        id: member.member_id.clone(),
        instance_id: member.instance_id.clone(),
        client_id: member.client_id.clone(),
        host: member.client_host.clone(),
        epoch: Some(member.member_epoch),
        assignment: read_by(&member.assignment.active_tasks),
        target: Some(read_by(&member.target_assignment.active_tasks)),
        tasks: Some(Tasks {
            process_id: member.process_id.clone(),
            active: member.assignment.active_tasks.iter().flat_map(task_names).collect(),
            standby: member.assignment.standby_tasks.iter().flat_map(task_names).collect(),
        }),
    });
    Ok(Group {
        kind: GroupType::Streams,
        state: group.group_state.clone(),
        assignor: group.assignor_name.clone().unwrap_or_default(),
        epoch: Some(group.group_epoch),
        members: members.collect(),
    })
}

fn task_names(ids: &TaskIds) -> impl Iterator<Item = String> {
    ids.partitions.iter().map(|index| format!("{}_{index}", ids.subtopology_id))
}

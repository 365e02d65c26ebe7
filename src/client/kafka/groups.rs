//! One description for classic, consumer, share and streams groups, each of which has its own API.

mod streams;

use clap::ValueEnum;
use kafka_protocol::messages::consumer_group_describe_response::Assignment;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, GroupId, ShareGroupDescribeRequest,
    consumer_group_describe_response, describe_groups_response, share_group_describe_response,
};
use kafka_protocol::protocol::StrBytes;

use crate::kafka::error::{ClientError, Result};
use crate::kafka::membership::decode_assignment;
use crate::kafka::{Client, TopicPartition, caps, check, wire_text};
use ringlog_machine::base::error::ErrorCode;

/// Up to version 5, DescribeGroups reports a missing group with this state instead of an error.
const DEAD: &str = "Dead";
/// ConsumerGroupDescribe's type of a member that uses the classic protocol.
const CLASSIC_MEMBER: i8 = 0;

/// The type of a group, and the protocol of a member.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupType {
    Classic,
    Consumer,
    Share,
    Streams,
}

impl GroupType {
    pub fn name(self) -> &'static str {
        match self {
            GroupType::Classic => "classic",
            GroupType::Consumer => "consumer",
            GroupType::Share => "share",
            GroupType::Streams => "streams",
        }
    }
}

/// A group as its coordinator describes it.
#[derive(Debug)]
pub struct Group {
    pub kind: GroupType,
    pub state: StrBytes,
    pub assignor: StrBytes,
    /// `None` for a classic group.
    pub epoch: Option<i32>,
    pub members: Vec<Member>,
}

#[derive(Debug)]
pub struct Member {
    /// It differs from the group's type during a migration.
    pub kind: GroupType,
    pub id: StrBytes,
    pub instance_id: Option<StrBytes>,
    pub client_id: StrBytes,
    pub host: StrBytes,
    /// `None` in a classic group.
    pub epoch: Option<i32>,
    pub assignment: Vec<TopicPartition>,
    /// What it will own after reconciliation. Only consumer and streams groups have a target.
    pub target: Option<Vec<TopicPartition>>,
    /// Only in a streams group, where `assignment` has the input partitions of the active tasks.
    pub tasks: Option<Tasks>,
}

/// The tasks of a stream thread, named as Kafka Streams logs them: `SUBTOPOLOGY_PARTITION`.
#[derive(Debug)]
pub struct Tasks {
    /// The threads of one instance share it.
    pub process_id: StrBytes,
    pub active: Vec<String>,
    pub standby: Vec<String>,
}

impl Group {
    /// Describes a group of any type, or returns `None` if it does not exist.
    pub fn find(client: &mut Client, name: &str) -> Result<Option<Group>> {
        // In this order, a group that migrates between two requests is still found.
        for kind in [GroupType::Classic, GroupType::Consumer, GroupType::Share, GroupType::Streams] {
            let describe = |client: &mut Client| {
                let peer = client.coordinator(name)?;
                Group::describe_all(client, &peer, kind, &[name])?.pop().ok_or_else(|| not_found(name))?.1
            };
            match client.retry(describe) {
                Err(error) if is_absent(&error) => {}
                result => return result.map(Some),
            }
        }
        Ok(None)
    }

    /// Describes groups of one type at their coordinator `peer`, in one attempt.
    pub fn describe_all(
        client: &mut Client,
        peer: &str,
        kind: GroupType,
        names: &[&str],
    ) -> Result<Vec<(String, Result<Group>)>> {
        let ids: Vec<GroupId> = names.iter().map(|name| wire_text(name).into()).collect();
        Ok(match kind {
            GroupType::Classic => {
                let request = DescribeGroupsRequest::default().with_groups(ids);
                let groups = client.call_peer(peer, &request, caps::ANY)?.groups.into_iter();
                groups.map(|group| (group.group_id.to_string(), classic(group))).collect()
            }
            GroupType::Consumer => {
                let request = ConsumerGroupDescribeRequest::default().with_group_ids(ids);
                let groups = client.call_peer(peer, &request, caps::ANY)?.groups.into_iter();
                groups.map(|group| (group.group_id.to_string(), consumer(group))).collect()
            }
            GroupType::Share => {
                let request = ShareGroupDescribeRequest::default().with_group_ids(ids);
                let groups = client.call_peer(peer, &request, caps::ANY)?.groups.into_iter();
                groups.map(|group| (group.group_id.to_string(), share(group))).collect()
            }
            GroupType::Streams => streams::describe(client, peer, ids)?,
        })
    }

    /// Describes a group that must exist.
    pub fn get(client: &mut Client, name: &str) -> Result<Group> {
        Group::find(client, name)?.ok_or_else(|| not_found(name))
    }
}

/// Whether there is no such group of the requested type, or the cluster lacks that type.
fn is_absent(error: &ClientError) -> bool {
    matches!(error, ClientError::Unsupported { .. })
        || matches!(error.code(), Some(ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::UNSUPPORTED_VERSION))
}

fn not_found(name: &str) -> ClientError {
    ClientError::kafka(ErrorCode::GROUP_ID_NOT_FOUND.0, format!("group `{name}`"))
}

fn partitions(topic: &str, indexes: &[i32]) -> impl Iterator<Item = TopicPartition> {
    indexes.iter().map(move |index| TopicPartition::new(topic, *index))
}

fn classic(group: describe_groups_response::DescribedGroup) -> Result<Group> {
    let name = group.group_id.as_str();
    check(group.error_code, || format!("group `{name}`"), group.error_message.as_ref())?;
    if group.group_state.as_str() == DEAD {
        return Err(not_found(name));
    }
    let members = group.members.into_iter().map(|member| Member {
        kind: GroupType::Classic,
        id: member.member_id,
        instance_id: member.group_instance_id,
        client_id: member.client_id,
        host: member.client_host,
        epoch: None,
        // Other protocols, such as Connect's, have their own assignment format.
        assignment: decode_assignment(&member.member_assignment).unwrap_or_default(),
        target: None,
        tasks: None,
    });
    Ok(Group {
        kind: GroupType::Classic,
        state: group.group_state,
        assignor: group.protocol_data,
        epoch: None,
        members: members.collect(),
    })
}

fn consumer(group: consumer_group_describe_response::DescribedGroup) -> Result<Group> {
    let name = group.group_id.as_str();
    check(group.error_code, || format!("group `{name}`"), group.error_message.as_ref())?;
    let flatten = |assignment: &Assignment| -> Vec<TopicPartition> {
        assignment.topic_partitions.iter().flat_map(|it| partitions(&it.topic_name, &it.partitions)).collect()
    };
    let members = group.members.into_iter().map(|member| Member {
        kind: if member.member_type == CLASSIC_MEMBER { GroupType::Classic } else { GroupType::Consumer },
        id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        host: member.client_host,
        epoch: Some(member.member_epoch),
        assignment: flatten(&member.assignment),
        target: Some(flatten(&member.target_assignment)),
        tasks: None,
    });
    Ok(Group {
        kind: GroupType::Consumer,
        state: group.group_state,
        assignor: group.assignor_name,
        epoch: Some(group.group_epoch),
        members: members.collect(),
    })
}

fn share(group: share_group_describe_response::DescribedGroup) -> Result<Group> {
    let name = group.group_id.as_str();
    check(group.error_code, || format!("group `{name}`"), group.error_message.as_ref())?;
    let members = group.members.into_iter().map(|member| {
        let topics = member.assignment.topic_partitions.iter();
        Member {
            kind: GroupType::Share,
            id: member.member_id,
            instance_id: None,
            client_id: member.client_id,
            host: member.client_host,
            epoch: Some(member.member_epoch),
            assignment: topics.flat_map(|it| partitions(&it.topic_name, &it.partitions)).collect(),
            target: None,
            tasks: None,
        }
    });
    Ok(Group {
        kind: GroupType::Share,
        state: group.group_state,
        assignor: group.assignor_name,
        epoch: Some(group.group_epoch),
        members: members.collect(),
    })
}

/// The number of members of a group of any type. An unknown group has none.
pub(crate) fn count_members(client: &mut Client, group: &str) -> Result<usize> {
    Ok(Group::find(client, group)?.map_or(0, |group| group.members.len()))
}

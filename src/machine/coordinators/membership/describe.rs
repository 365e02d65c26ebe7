//! Groups as admin clients and metrics see them. This includes changes that are not committed yet, so
//! a group can be inspected while replication is stuck.

use super::group::Group;
use super::member::Member;
use super::streams::task::{Role, unpack};
use super::streams::{StreamsMemberDescription, assign};
use super::{Description, GroupType, MemberDescription, Partitions, Summary, target};
use crate::coordinators::assignor::Assignor;
use crate::coordinators::group::{ListRequest, ListedGroup};
use std::sync::Arc;

fn state(group: &Group) -> &'static str {
    if group.members.is_empty() {
        "Empty"
    } else if group.group_type == GroupType::Share {
        "Stable"
    } else if group.application.as_ref().is_some_and(|it| it.layout.problem.is_some()) {
        "NotReady"
    } else if group.target_epoch < group.epoch {
        "Assigning"
    } else if group.members.values().all(|member| member.current.is_reconciled(group.target_epoch)) {
        "Stable"
    } else {
        "Reconciling"
    }
}

pub(super) fn summary(group: &Group) -> Summary {
    let (members, epoch) = (group.members.len(), group.epoch);
    Summary { group_type: Some(group.group_type), state: state(group), members, epoch }
}

pub(super) fn listed(group: &Group, list: &ListRequest) -> Option<ListedGroup> {
    let (state, group_type) = (state(group), group.group_type.name());
    list.includes(state, group_type).then(|| ListedGroup {
        group: group.id.to_string(),
        protocol_type: group_type.to_owned(),
        state,
        group_type,
    })
}

pub(super) fn description(group: &Group, default: Assignor) -> Description {
    let application = group.application.as_ref();
    let partitions = |held: &Partitions| match application {
        Some(application) => application.layout.partitions(Role::Active, held.iter()),
        None => held.clone(),
    };
    let members = group.members.values().map(|member| MemberDescription {
        member_id: member.id.to_string(),
        member_epoch: member.current.epoch,
        instance_id: member.profile.instance_id.clone(),
        rack_id: member.profile.rack_id.clone(),
        client_id: member.profile.client_id.clone(),
        client_host: member.profile.client_host.clone(),
        topics: Arc::clone(application.map_or(&member.profile.topics, |it| &it.inputs)),
        pattern: member.profile.pattern.as_deref().map(str::to_owned),
        assignment: partitions(&member.current.assigned.partitions),
        target: partitions(&member.target),
        is_classic: member.is_classic(),
        streams: streams_member(member),
    });
    let profiles = group.members.values().map(|member| &*member.profile);
    Description {
        state: state(group),
        group_epoch: group.epoch,
        assignment_epoch: group.target_epoch,
        assignor: match group.group_type {
            GroupType::Streams => assign::ASSIGNOR,
            other => target::choose_assignor(other, profiles, default).name(),
        },
        members: members.collect(),
        topology: application.map(|it| Arc::clone(&it.topology)),
    }
}

fn streams_member(member: &Member) -> Option<StreamsMemberDescription> {
    Some(StreamsMemberDescription {
        profile: member.profile.streams.as_deref()?.clone(),
        task_offsets: Arc::clone(&member.task_offsets),
        task_end_offsets: Arc::clone(&member.task_end_offsets),
        assignment: unpack(&member.current.assigned.partitions),
        target: unpack(&member.target),
    })
}

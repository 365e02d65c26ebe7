//! Consumer and share groups as admin clients and metrics see them. This includes changes that are not committed yet, so
//! a group can be inspected while replication is stuck.

use super::group::Group;
use super::{Description, GroupType, MemberDescription, Summary, target};
use crate::assignor::Assignor;
use crate::group::{ListRequest, ListedGroup};
use std::sync::Arc;

fn state(group: &Group) -> &'static str {
    if group.members.is_empty() {
        "Empty"
    } else if group.group_type == GroupType::Share {
        "Stable"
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
    let members = group.members.values().map(|member| MemberDescription {
        member_id: member.id.to_string(),
        member_epoch: member.current.epoch,
        instance_id: member.profile.instance_id.clone(),
        rack_id: member.profile.rack_id.clone(),
        client_id: member.profile.client_id.clone(),
        client_host: member.profile.client_host.clone(),
        topics: Arc::clone(&member.profile.topics),
        pattern: member.profile.pattern.as_deref().map(str::to_owned),
        assignment: member.current.assigned.partitions.clone(),
        target: member.target.clone(),
        is_classic: member.is_classic(),
    });
    let profiles = group.members.values().map(|member| &*member.profile);
    Description {
        state: state(group),
        group_epoch: group.epoch,
        assignment_epoch: group.target_epoch,
        assignor: target::choose_assignor(group.group_type, profiles, default).name(),
        members: members.collect(),
    }
}

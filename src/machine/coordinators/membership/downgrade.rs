//! Converts a consumer group back into a classic group once all its members use the classic protocol.
//!
//! A classic group has one generation, so the conversion waits until the members have the same epoch and none is in the
//! middle of a step. No member is then fenced. Meanwhile the consumer group goes on serving them.

use super::classic::encode_assignment;
use super::context::{Cx, GroupTimer};
use super::group::Group;
use super::groups::Groups;
use super::member::Member;
use super::{GroupType, limit};
use crate::cluster::metadata::Image;
use crate::coordinators::group::{ClassicMember, Coordinator, Handover, Reply, Request, StateRecord};
use std::rc::Rc;
use std::sync::Arc;

/// Converts the group after a member has left or timed out, if it is ready.
pub(super) fn after_removal(groups: &mut Groups, classic: &mut Coordinator, cx: &mut Cx, id: &str) {
    convert(groups, classic, cx, id, None);
}

/// Converts the group after it has served a classic member's request, if it is ready.
pub(super) fn after_request(
    groups: &mut Groups,
    classic: &mut Coordinator,
    cx: &mut Cx,
    request: &Request,
    reply: &mut Reply,
) {
    match (request, reply) {
        (Request::Leave(leave), _) => after_removal(groups, classic, cx, &leave.group),
        (Request::Join(join), Reply::Join(reply)) => {
            let is_static_join =
                join.instance_id.is_some() && join.member_id.is_empty() && !reply.error.is_error();
            if is_static_join && convert(groups, classic, cx, &join.group, Some(&reply.member_id)) {
                *reply = classic.reply_to_adopted(join, &reply.member_id);
            }
        }
        // A postponed conversion is tried again. That visits every member, so only one member's heartbeats do it.
        (Request::Heartbeat(heartbeat), _) => {
            let first = groups.by_id.get(&*heartbeat.group).and_then(|group| group.members.keys().next());
            if first.is_some_and(|first| **first == *heartbeat.member_id) {
                convert(groups, classic, cx, &heartbeat.group, None);
            }
        }
        _ => {}
    }
}

/// Adds the classic group's record and the consumer group's tombstones to one batch, or changes nothing and returns false.
/// `joining` is a static member whose JoinGroup is being served.
fn convert(
    groups: &mut Groups,
    classic: &mut Coordinator,
    cx: &mut Cx,
    id: &str,
    joining: Option<&str>,
) -> bool {
    let is_allowed = cx.env.config.consumer_groups.migration.allows_downgrade;
    let Some(group) = groups.get_mut(GroupType::Consumer, id).filter(|_| is_allowed && cx.can_write()) else {
        return false;
    };
    let Some(generation) = common_epoch(group, cx, joining) else { return false };
    let members: Vec<_> = group.members.values().map(|member| to_classic(member, &cx.env.image)).collect();
    if batch_bytes(id, &members, &cx.shared.batch) > limit::APPEND_BYTES_MAX {
        return false;
    }
    let is_assigned = group.members.values().all(|member| member.current.is_reconciled(group.epoch));
    let handover = Handover { generation, members, leader: joining.filter(|_| is_assigned) };
    let Some(record) = classic.adopt_members(cx.now.into(), id, handover) else { return false };
    group.dissolve(cx);
    groups.delete(cx, id);
    cx.shared.batch.push(record);
    true
}

/// The epoch of all members, if each is classic and has received its assignment.
fn common_epoch(group: &Group, cx: &Cx, joining: Option<&str>) -> Option<i32> {
    let epoch = group.members.values().next()?.current.epoch;
    // The timer runs while a member has to revoke, join or sync.
    let is_idle = |id: &Arc<str>| !cx.is_armed(&group.id, GroupTimer::Rebalance(Arc::clone(id)));
    let is_ready = group.members.values().all(|member| member.is_classic() && member.current.epoch == epoch)
        && group.members.keys().all(|id| joining == Some(id) || is_idle(id));
    is_ready.then_some(epoch)
}

fn to_classic(member: &Member, image: &Image) -> ClassicMember {
    let profile = &member.profile;
    let classic = profile.classic.as_ref().expect("all members are classic");
    let mut converted = ClassicMember::default();
    converted.id = Rc::from(&*member.id);
    converted.instance_id = profile.instance_id.as_deref().map(Rc::from);
    converted.client_id.clone_from(&profile.client_id);
    converted.client_host.clone_from(&profile.client_host);
    converted.session_timeout_ms = classic.session_timeout_ms;
    converted.rebalance_timeout_ms = profile.rebalance_timeout_ms;
    converted.protocols.clone_from(&classic.protocols);
    converted.assignment = encode_assignment(image, &member.current.assigned.partitions);
    converted
}

/// An upper bound of the batch after the conversion. A member's memory covers its part of the classic record and the
/// framing of its three tombstones.
fn batch_bytes(id: &str, members: &[ClassicMember], batch: &[StateRecord]) -> usize {
    let members = members.iter().map(|member| member.bytes() + 3 * (id.len() + member.id.len()));
    let group = 8 * limit::RECORD_STRING_BYTES_MAX;
    group + members.chain(batch.iter().map(super::migrate::record_bytes)).sum::<usize>()
}

//! Classic members of a consumer group. The generation is the member epoch, and no member is the leader.
//!
//! Heartbeat returns REBALANCE_IN_PROGRESS while the member has a step of reconciliation to take. JoinGroup reports the
//! owned partitions and takes the step, and SyncGroup returns the assignment.

use super::context::{Cx, GroupTimer};
use super::group::Group;
use super::member::{ClassicProfile, Member, MemberState, Profile};
use super::subscriptions::names;
use super::{Partitions, limit, reconcile, target};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::Image;
use crate::coordinators::group::consumer_protocol::{Assignment, CONSUMER_PROTOCOL_TYPE, Subscription};
use crate::coordinators::group::{
    HeartbeatRequest, JoinReply, JoinRequest, LeaveReply, LeaveRequest, LeavingMember, LeftMember, SyncReply,
    SyncRequest,
};
use bytes::Bytes;
use std::sync::Arc;

/// The partitions that exist, of those given by topic name.
pub(super) fn partitions_in(image: &Image, named: &[(String, Vec<i32>)]) -> Partitions {
    let topics = named.iter().filter_map(|(name, indexes)| Some((image.topic_id(name)?, indexes)));
    let partitions = topics.flat_map(|(topic, indexes)| indexes.iter().map(move |index| (topic, *index)));
    partitions.filter(|(topic, index)| image.partition(*topic, *index).is_some()).collect()
}

pub(super) fn encode_assignment(image: &Image, partitions: &Partitions) -> Bytes {
    let named =
        partitions.by_topic().filter_map(|(id, indexes)| Some((image.topic(id)?.name.to_string(), indexes)));
    Assignment::encode(&named.collect::<Vec<_>>())
}

pub(super) fn join(group: &mut Group, cx: &mut Cx, join: &JoinRequest) -> Result<JoinReply, ErrorCode> {
    let policy = cx.env.config.consumer_groups.migration;
    if !policy.allows_upgrade && !policy.allows_downgrade {
        return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    }
    let subscription =
        Subscription::of(&join.protocols).ok().filter(|_| join.protocol_type == CONSUMER_PROTOCOL_TYPE);
    let subscription = subscription.ok_or(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)?;
    let id: Arc<str> =
        if join.member_id.is_empty() { join.new_member_id().into() } else { (*join.member_id).into() };
    if join.member_id.is_empty() && join.instance_id.is_none() && join.require_known_member_id {
        return Ok(JoinReply::refused(&id, ErrorCode::MEMBER_ID_REQUIRED));
    }
    if !join.member_id.is_empty() && join.instance_id.is_some() {
        group.find(&id, join.instance_id.as_deref())?;
    }
    let known = group.members.get(&id);
    if id.len() > limit::RECORD_STRING_BYTES_MAX
        || known.is_some_and(|known| !known.is_classic() || known.profile.instance_id != join.instance_id)
    {
        return Err(ErrorCode::UNKNOWN_MEMBER_ID);
    }
    let mut reported = Partitions::default();
    if known.is_some() {
        reported = partitions_in(&cx.env.image, &subscription.owned);
        // The member has rejoined in time, even if it must retry.
        group.renew_session(cx, &id);
    }
    let protocols = join.distinct_protocols();
    let profile = Profile {
        instance_id: join.instance_id.clone(),
        rack_id: subscription.rack_id,
        client_id: join.client_id.clone(),
        client_host: join.client_host.clone(),
        topics: names(subscription.topics),
        rebalance_timeout_ms: join.effective_rebalance_timeout_ms(),
        classic: Some(ClassicProfile { session_timeout_ms: join.session_timeout_ms, protocols }),
        ..Profile::default()
    };
    let old = known.or_else(|| group.static_member(join.instance_id.as_deref()));
    group.admit(cx, old, &profile).map_err(|error| error.code)?;
    group.upsert(cx, &id, profile, None);
    target::refresh(group, cx);
    if let Some(next) = reconcile::next(group, &group.members[&id], Some(&reported), &cx.env.image) {
        group.set_current(cx, &id, next);
    }
    group.renew_session(cx, &id);
    // Rejoining without revoking does not extend the deadline of a revocation.
    if group.members[&id].current.state != MemberState::Unrevoked {
        group.start_rebalance_timer(cx, &id);
    }
    Ok(JoinReply {
        error: ErrorCode::NONE,
        generation: group.members[&id].current.epoch,
        protocol_type: Some(CONSUMER_PROTOCOL_TYPE.to_owned()),
        protocol: join.protocols.first().map(|(name, _)| name.clone()),
        leader: String::new(),
        skip_assignment: false,
        member_id: id.to_string(),
        members: Vec::new(),
    })
}

fn find<'a>(
    group: &'a Group,
    member_id: &str,
    instance_id: Option<&str>,
    generation: i32,
) -> Result<(&'a Member, &'a ClassicProfile), ErrorCode> {
    let member = group.find(member_id, instance_id)?;
    let classic = member.profile.classic.as_ref().ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
    if member.current.epoch == generation {
        Ok((member, classic))
    } else {
        Err(ErrorCode::ILLEGAL_GENERATION)
    }
}

pub(super) fn sync(group: &Group, cx: &mut Cx, sync: &SyncRequest) -> Result<SyncReply, ErrorCode> {
    let (member, classic) = find(group, &sync.member_id, sync.instance_id.as_deref(), sync.generation)?;
    if sync.protocol_type.as_ref().is_some_and(|name| name != CONSUMER_PROTOCOL_TYPE)
        || sync.protocol.as_ref().is_some_and(|name| classic.protocols.iter().all(|(known, _)| known != name))
    {
        return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    }
    group.renew_session(cx, &member.id);
    if member.current.state != MemberState::Unrevoked {
        cx.cancel(&group.id, GroupTimer::Rebalance(Arc::clone(&member.id)));
    }
    Ok(SyncReply {
        error: ErrorCode::NONE,
        protocol_type: sync.protocol_type.clone(),
        protocol: sync.protocol.clone(),
        assignment: encode_assignment(&cx.env.image, &member.current.assigned.partitions),
    })
}

pub(super) fn heartbeat(group: &mut Group, cx: &mut Cx, request: &HeartbeatRequest) -> Result<(), ErrorCode> {
    target::refresh(group, cx);
    let (member, _) = find(group, &request.member_id, request.instance_id.as_deref(), request.generation)?;
    group.renew_session(cx, &member.id);
    // An eager member stops consuming to rejoin, so it is left alone while its JoinGroup would fail.
    let has_step = member.current.state == MemberState::Unrevoked
        || (cx.can_write() && reconcile::next(group, member, None, &cx.env.image).is_some());
    if !has_step {
        return Ok(());
    }
    if !cx.is_armed(&group.id, GroupTimer::Rebalance(Arc::clone(&member.id))) {
        group.start_rebalance_timer(cx, &member.id);
    }
    Err(ErrorCode::REBALANCE_IN_PROGRESS)
}

/// Admin clients also remove members with the consumer protocol in this way.
pub(super) fn leave(group: &mut Group, cx: &mut Cx, leave: &LeaveRequest) -> Result<LeaveReply, ErrorCode> {
    cx.check_writable(&group.id)?;
    let members = leave.members.iter().map(|leaving| LeftMember {
        member_id: leaving.member_id.clone(),
        instance_id: leaving.instance_id.clone(),
        error: remove(group, cx, leaving).err().unwrap_or(ErrorCode::NONE),
    });
    let members = members.collect();
    target::refresh(group, cx);
    Ok(LeaveReply { error: ErrorCode::NONE, members })
}

fn remove(group: &mut Group, cx: &mut Cx, leaving: &LeavingMember) -> Result<(), ErrorCode> {
    let instance_id = leaving.instance_id.as_deref();
    let member = match leaving.member_id.as_str() {
        "" => group.static_member(instance_id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?,
        member_id => group.find(member_id, instance_id)?,
    };
    let id = Arc::clone(&member.id);
    group.remove(cx, &id);
    cx.shared.flush();
    Ok(())
}

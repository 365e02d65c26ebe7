//! ConsumerGroupHeartbeat, ShareGroupHeartbeat and StreamsGroupHeartbeat within a group.

use super::context::Cx;
use super::group::Group;
use super::member::{Current, Member, MemberState, Profile};
use super::mutant::{self, Mutant};
use super::streams::heartbeat as streams;
use super::streams::task::Role;
use super::subscriptions::{Resolution, names};
use super::{
    GroupError, GroupType, Heartbeat, HeartbeatReply, JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH, reconcile,
    target,
};
use crate::base::error::ErrorCode;
use std::sync::Arc;

/// The heartbeat interval of a member that waits for partitions, and for how many normal intervals it gets it.
const WAITING_INTERVAL_MS: u64 = 50;
const WAITING_INTERVALS_MAX: u64 = 2;
/// The interval is longer in a large group, whose waiting members would otherwise delay the shard's producers.
const WAITING_HEARTBEATS_PER_MS_MAX: u64 = 2;

/// Handles a valid heartbeat. `resolution` is that of its pattern, if the pattern is new to the group.
pub(super) fn handle(
    group: &mut Group,
    cx: &mut Cx,
    heartbeat: &Heartbeat,
    resolution: Option<&Resolution>,
) -> Result<HeartbeatReply, GroupError> {
    let id = match heartbeat.member_epoch {
        LEAVE_EPOCH | STATIC_LEAVE_EPOCH => return leave(group, cx, heartbeat),
        JOIN_EPOCH => join(group, cx, heartbeat, resolution)?,
        _ => stay(group, cx, heartbeat, resolution)?,
    };
    if let Some(fields) = &heartbeat.streams {
        streams::remember(group, cx, &id, fields);
    }
    target::refresh(group, cx);
    // A member at its previous epoch first gets the response that it has missed. Another step would fence the member if
    // this response is lost too.
    let is_current = [JOIN_EPOCH, group.members[&id].current.epoch].contains(&heartbeat.member_epoch);
    let has_changed = is_current && step(group, cx, &id, heartbeat)?;
    let heartbeat_interval_ms = interval_ms(group, cx, &id);
    let current = &group.members[&id].current;
    let member_epoch = current.epoch;
    let needs_assignment = has_changed
        || member_epoch != heartbeat.member_epoch
        || is_full(heartbeat)
        || reports_other_tasks(current, heartbeat);
    let mut assignment = needs_assignment.then(|| current.assigned.partitions.clone());
    let streams = heartbeat
        .streams
        .as_ref()
        .map(|fields| streams::reply(group, cx, &id, fields, assignment.take()).unwrap_or_default());
    Ok(HeartbeatReply {
        member_id: heartbeat.member_id.clone(),
        member_epoch,
        heartbeat_interval_ms,
        assignment,
        streams,
    })
}

/// After an error or a timeout, a streams client sends only its tasks again. They show whether it has missed a response.
fn reports_other_tasks(current: &Current, heartbeat: &Heartbeat) -> bool {
    heartbeat.group_type == GroupType::Streams
        && heartbeat.owned.as_ref().is_some_and(|owned| *owned != current.assigned.partitions)
        && !mutant::on(Mutant::TasksNotResent)
}

/// Clients send all fields after an error or a timeout, when they may have missed an assignment.
fn is_full(heartbeat: &Heartbeat) -> bool {
    let has_topology = heartbeat.streams.as_ref().is_some_and(|it| it.topology.is_some());
    let has_subscription = has_topology || heartbeat.topics.is_some() || heartbeat.pattern.is_some();
    let has_rest = heartbeat.rebalance_timeout_ms.is_some() && heartbeat.owned.is_some();
    has_subscription && (has_rest || heartbeat.group_type == GroupType::Share)
}

/// Checks that a member may join, and returns its profile.
pub(super) fn admit(group: &Group, cx: &mut Cx, heartbeat: &Heartbeat) -> Result<Profile, GroupError> {
    let known = group.members.get(&*heartbeat.member_id);
    let holder = group.static_member(heartbeat.instance_id.as_deref());
    // A classic static member does not announce that it stops.
    let is_live = |member: &Member| member.current.epoch != STATIC_LEAVE_EPOCH && !member.is_classic();
    if holder.is_some_and(|holder| *holder.id != *heartbeat.member_id && is_live(holder)) {
        return Err(GroupError::new(
            ErrorCode::UNRELEASED_INSTANCE_ID,
            "Another member uses this instance id.",
        ));
    }
    if known.is_some_and(|known| known.profile.instance_id != heartbeat.instance_id) {
        return Err(GroupError::new(ErrorCode::INVALID_REQUEST, "A member cannot change its InstanceId."));
    }
    if let Some(fields) = &heartbeat.streams {
        streams::admit(group, fields)?;
    }
    let blank = Profile { instance_id: heartbeat.instance_id.clone(), ..Profile::default() };
    let profile = updated(&blank, heartbeat).unwrap_or(blank);
    group.admit(cx, known.or(holder), &profile)?;
    Ok(profile)
}

fn join(
    group: &mut Group,
    cx: &mut Cx,
    heartbeat: &Heartbeat,
    resolution: Option<&Resolution>,
) -> Result<Arc<str>, GroupError> {
    let profile = admit(group, cx, heartbeat)?;
    let id: Arc<str> = heartbeat.member_id.as_str().into();
    if let Some(fields) = &heartbeat.streams {
        streams::on_join(group, cx, fields);
    }
    group.upsert(cx, &id, profile, resolution);
    group.renew_session(cx, &id);
    Ok(id)
}

fn stay(
    group: &mut Group,
    cx: &mut Cx,
    heartbeat: &Heartbeat,
    resolution: Option<&Resolution>,
) -> Result<Arc<str>, GroupError> {
    let member = find(group, heartbeat)?;
    check_epoch(&member.current, heartbeat)?;
    let id = Arc::clone(&member.id);
    group.renew_session(cx, &id);
    if let Some(profile) = updated(&member.profile, heartbeat) {
        group.admit(cx, Some(member), &profile)?;
        group.upsert(cx, &id, profile, resolution);
    }
    Ok(id)
}

fn leave(group: &mut Group, cx: &mut Cx, heartbeat: &Heartbeat) -> Result<HeartbeatReply, GroupError> {
    let member = find(group, heartbeat)?;
    cx.check_writable(&group.id)?;
    let (id, epoch) = (Arc::clone(&member.id), heartbeat.member_epoch);
    if let Some(fields) = &heartbeat.streams {
        streams::remember(group, cx, &id, fields);
    }
    if epoch == STATIC_LEAVE_EPOCH {
        let assigned = group.members[&id].current.assigned.clone();
        group.set_current(cx, &id, Current { epoch, assigned, ..Current::default() });
    } else {
        group.remove(cx, &id);
        target::refresh(group, cx);
    }
    Ok(HeartbeatReply {
        member_id: id.to_string(),
        member_epoch: epoch,
        heartbeat_interval_ms: 0,
        assignment: None,
        streams: heartbeat.streams.as_ref().map(|_| Box::default()),
    })
}

fn find<'a>(group: &'a Group, heartbeat: &Heartbeat) -> Result<&'a Member, ErrorCode> {
    let member = group.find(&heartbeat.member_id, heartbeat.instance_id.as_deref())?;
    if member.is_classic() { Err(ErrorCode::UNKNOWN_MEMBER_ID) } else { Ok(member) }
}

fn check_epoch(current: &Current, heartbeat: &Heartbeat) -> Result<(), GroupError> {
    let epoch = heartbeat.member_epoch;
    let assigned = &current.assigned.partitions;
    let owns_no_more = || match (heartbeat.group_type, &heartbeat.owned) {
        (GroupType::Share, _) => true,
        (_, None) => false,
        (GroupType::Consumer, Some(owned)) => owned.is_subset(assigned),
        // The missed response may have promoted a standby.
        (GroupType::Streams, Some(owned)) => {
            owned.iter().all(|task| assigned.contains(task) || assigned.contains(Role::Active.copy(task)))
        }
    };
    if epoch == current.epoch || (epoch == current.previous_epoch && owns_no_more()) {
        return Ok(());
    }
    let message = format!("The member epoch is {}, not {epoch}. The member must rejoin.", current.epoch);
    Err(GroupError::new(ErrorCode::FENCED_MEMBER_EPOCH, message))
}

/// The profile with the fields of a heartbeat, if one differs.
fn updated(old: &Profile, heartbeat: &Heartbeat) -> Option<Profile> {
    fn changed<T: PartialEq>(new: Option<T>, old: Option<T>) -> Option<T> {
        new.filter(|new| Some(new) != old.as_ref())
    }
    let topics = heartbeat.topics.clone().map(names).filter(|topics| *topics != old.topics);
    let pattern = changed(heartbeat.pattern.as_deref(), old.pattern.as_deref().or(Some("")));
    let rack_id = changed(heartbeat.rack_id.as_deref(), old.rack_id.as_deref());
    let assignor = changed(heartbeat.assignor.as_deref(), old.assignor.as_deref());
    let timeout_ms = changed(heartbeat.rebalance_timeout_ms, Some(old.rebalance_timeout_ms));
    let streams =
        heartbeat.streams.as_ref().and_then(|fields| streams::updated(old.streams.as_deref(), fields));
    let is_unchanged = topics.is_none()
        && streams.is_none()
        && (pattern, rack_id, assignor, timeout_ms) == (None, None, None, None)
        && (&heartbeat.client_id, &heartbeat.client_host) == (&old.client_id, &old.client_host);
    (!is_unchanged).then(|| Profile {
        instance_id: old.instance_id.clone(),
        rack_id: rack_id.or(old.rack_id.as_deref()).map(str::to_owned),
        client_id: heartbeat.client_id.clone(),
        client_host: heartbeat.client_host.clone(),
        topics: topics.unwrap_or_else(|| Arc::clone(&old.topics)),
        pattern: pattern.or(old.pattern.as_deref()).filter(|pattern| !pattern.is_empty()).map(Arc::from),
        rebalance_timeout_ms: timeout_ms.unwrap_or(old.rebalance_timeout_ms),
        assignor: assignor.or(old.assignor.as_deref()).map(str::to_owned),
        classic: None,
        streams: streams.or_else(|| old.streams.clone()),
    })
}

/// Takes the member's next step of reconciliation. Returns whether its partitions have changed.
fn step(group: &mut Group, cx: &mut Cx, id: &Arc<str>, heartbeat: &Heartbeat) -> Result<bool, ErrorCode> {
    let member = &group.members[id];
    if acknowledges_older_assignment(&member.current, heartbeat) {
        return Ok(false);
    }
    let Some(next) = reconcile::next(group, member, heartbeat.owned.as_ref(), &cx.env.image) else {
        return Ok(false);
    };
    if let Err(error) = cx.check_writable(&group.id) {
        if member.current.state != MemberState::Unrevoked {
            return Ok(false);
        }
        // The member has revoked in time. Only an error makes it report that again.
        group.start_rebalance_timer(cx, id);
        return Err(error);
    }
    let has_changed = next.assigned.partitions != member.current.assigned.partitions;
    group.set_current(cx, id, next);
    Ok(has_changed)
}

/// A client reports the last assignment that it has applied, and may be applying the current one meanwhile. So the
/// partitions that such a report lacks are not free. After a full heartbeat they are: the client may never have received
/// them, and would then not acknowledge their revocation.
fn acknowledges_older_assignment(current: &Current, heartbeat: &Heartbeat) -> bool {
    current.state != MemberState::Unrevoked
        && !is_full(heartbeat)
        && heartbeat.owned.as_ref().is_some_and(|owned| !current.assigned.partitions.is_subset(owned))
}

fn interval_ms(group: &mut Group, cx: &Cx, id: &str) -> i32 {
    let (now_ms, normal_ms) = (cx.now.ms(), cx.config(group.group_type, &group.id).heartbeat_interval_ms);
    let wait_ms = streams::wait_ms(group, cx, &group.members[id]);
    let since_ms = group.change(id, |member| {
        let is_waiting = match member.current.state {
            MemberState::Stable => wait_ms.is_some() || member.current.epoch < member.subscribed_epoch,
            MemberState::Unrevoked => false,
            MemberState::Unreleased => true,
        };
        member.waiting_since_ms = is_waiting.then_some(member.waiting_since_ms.unwrap_or(now_ms));
        member.waiting_since_ms
    });
    let is_short = since_ms.is_some_and(|since_ms| now_ms < since_ms + WAITING_INTERVALS_MAX * normal_ms);
    let short_ms = WAITING_INTERVAL_MS.max(group.members.len() as u64 / WAITING_HEARTBEATS_PER_MS_MAX);
    let short_ms = short_ms.max(wait_ms.unwrap_or(0));
    i32::try_from(if is_short { normal_ms.min(short_ms) } else { normal_ms }).unwrap_or(i32::MAX)
}

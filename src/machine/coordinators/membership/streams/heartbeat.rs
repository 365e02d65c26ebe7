//! The steps that StreamsGroupHeartbeat adds to the heartbeat of a consumer.

use super::task::{self, Role};
use super::{
    Status, StatusCode, StreamsHeartbeat, StreamsProfile, StreamsReply, Topology, endpoints, validate,
};
use crate::base::error::ErrorCode;
use crate::coordinators::membership::context::Cx;
use crate::coordinators::membership::group::Group;
use crate::coordinators::membership::member::Member;
use crate::coordinators::membership::{GroupError, Partitions, STATIC_LEAVE_EPOCH};
use std::sync::Arc;

/// The heartbeat interval while internal topics are created. Each heartbeat tries the creation again.
const CREATING_INTERVAL_MS: u64 = 250;

/// The tasks that a member reports. A warm-up task is a standby to the client.
pub(crate) fn owned(heartbeat: &StreamsHeartbeat) -> Option<Partitions> {
    let standbys = heartbeat.standby_tasks.iter().chain(&heartbeat.warmup_tasks);
    let standbys = standbys.flat_map(|ids| Role::Standby.pack(ids));
    Some(Role::Active.pack(heartbeat.active_tasks.as_ref()?).chain(standbys).collect())
}

/// The profile with the fields of a heartbeat, if one differs.
pub(crate) fn updated(
    old: Option<&StreamsProfile>,
    heartbeat: &StreamsHeartbeat,
) -> Option<Box<StreamsProfile>> {
    let StreamsHeartbeat { topology, process_id, endpoint, client_tags, .. } = heartbeat;
    if let (None, None, None, None) = (topology, process_id, endpoint, client_tags) {
        return None;
    }
    let base = old.cloned().unwrap_or_default();
    let new = StreamsProfile {
        topology_epoch: topology.as_ref().map_or(base.topology_epoch, |it| it.epoch),
        process_id: process_id.clone().unwrap_or(base.process_id),
        endpoint: endpoint.clone().or(base.endpoint),
        client_tags: client_tags.clone().unwrap_or(base.client_tags),
    };
    (Some(&new) != old).then(|| Box::new(new))
}

/// The topology of a joining member, unless it is the group's. A lower epoch is no exception: the member is authorized
/// only for the topics of its own topology.
fn new_topology<'a>(group: &Group, heartbeat: &'a StreamsHeartbeat) -> Option<&'a Topology> {
    let old = group.application.as_ref().map(|it| &*it.topology);
    heartbeat.topology.as_ref().filter(|new| Some(*new) != old)
}

pub(in crate::coordinators::membership) fn admit(
    group: &Group,
    heartbeat: &StreamsHeartbeat,
) -> Result<(), GroupError> {
    let Some(topology) = new_topology(group, heartbeat) else { return Ok(()) };
    validate::topology(topology)?;
    if group.members.is_empty() {
        return Ok(());
    }
    let message = "The topology differs from the group's. Stop all instances and wait until the group is empty, or \
                   use another application.id.";
    Err(GroupError::new(ErrorCode::INVALID_REQUEST, message))
}

/// Runs before an admitted member is added.
pub(in crate::coordinators::membership) fn on_join(
    group: &mut Group,
    cx: &mut Cx,
    heartbeat: &StreamsHeartbeat,
) {
    if let Some(topology) = new_topology(group, heartbeat) {
        group.set_topology(cx, Arc::new(topology.clone()));
    }
    if group.members.is_empty() {
        group.progress.restart_at(cx.now.ms() + cx.task_config(&group.id).initial_delay_ms);
    }
    if group.members.values().all(|member| member.current.epoch == STATIC_LEAVE_EPOCH) {
        group.application.iter_mut().for_each(|it| it.shutdown_by = None);
    }
}

/// Keeps the fields that no record holds.
pub(in crate::coordinators::membership) fn remember(
    group: &mut Group,
    cx: &mut Cx,
    id: &str,
    heartbeat: &StreamsHeartbeat,
) {
    if let Some(application) = group.application.as_mut().filter(|_| heartbeat.requests_shutdown) {
        application.shutdown_by.get_or_insert_with(|| id.to_owned());
    }
    let StreamsHeartbeat { task_offsets, task_end_offsets, .. } = heartbeat;
    // Offsets are only hints, so a lack of memory does not fail the heartbeat.
    if (task_offsets.is_some() || task_end_offsets.is_some()) && cx.check_memory(&group.id, false).is_ok() {
        group.change(id, |member| {
            let kept = [&mut member.task_offsets, &mut member.task_end_offsets];
            for (kept, reported) in kept.into_iter().zip([task_offsets, task_end_offsets]) {
                let Some(reported) = reported else { continue };
                *kept = reported
                    .iter()
                    .filter(|it| Role::Active.key(&it.subtopology).is_some())
                    .cloned()
                    .collect();
            }
        });
    }
}

/// Whether a member has no tasks only because the assignment is not computed yet. Without the status, an instance would
/// report that it is running.
fn is_delayed(group: &Group, member: &Member) -> bool {
    group.target_epoch < group.epoch && member.target.is_empty()
}

/// The earliest time from now at which a member can get tasks, if the whole group waits for something.
pub(in crate::coordinators::membership) fn wait_ms(group: &Group, cx: &Cx, member: &Member) -> Option<u64> {
    match group.application.as_ref()?.layout.problem.as_ref().map(|status| status.code) {
        Some(StatusCode::MissingInternalTopics) => Some(CREATING_INTERVAL_MS),
        // The interval must stay normal: Java's client fails if source topics are missing for two intervals.
        Some(_) => Some(u64::MAX),
        None => is_delayed(group, member).then(|| group.progress.delay_ms(cx.now.ms())),
    }
}

pub(in crate::coordinators::membership) fn reply(
    group: &mut Group,
    cx: &Cx,
    id: &str,
    heartbeat: &StreamsHeartbeat,
    tasks: Option<Partitions>,
) -> Option<Box<StreamsReply>> {
    let statuses = statuses(group, cx, &group.members[id])?;
    let application = group.application.as_mut()?;
    let collect = || endpoints::collect(group.members.values(), &application.layout, &cx.env.image);
    let (epoch, endpoints) = application.endpoints.get_or_insert_with(collect);
    Some(Box::new(StreamsReply {
        statuses,
        tasks: tasks.as_ref().map(task::unpack),
        endpoints_epoch: *epoch,
        endpoints: (*epoch != heartbeat.endpoints_epoch).then(|| Arc::clone(endpoints)),
        topics_to_create: Arc::clone(&application.layout.missing),
    }))
}

fn statuses(group: &Group, cx: &Cx, member: &Member) -> Option<Vec<Status>> {
    let (application, profile) = (group.application.as_ref()?, member.profile.streams.as_ref()?);
    let problem = &application.layout.problem;
    let mut statuses = Vec::from_iter(problem.clone());
    let mut add = |code, detail| statuses.push(Status { code, detail });
    if group.progress.delay_ms(cx.now.ms()) > 0 {
        add(
            StatusCode::AssignmentDelayed,
            "The group waits for more members (streams.initial.rebalance.delay.ms).".into(),
        );
    } else if problem.is_none() && is_delayed(group, member) {
        add(StatusCode::AssignmentDelayed, "The next assignment is not computed yet.".into());
    }
    if let Some(id) = &application.shutdown_by {
        add(
            StatusCode::ShutdownApplication,
            format!("Member {id:.255} has failed, and asks all instances to stop."),
        );
    }
    let mut tags = cx.task_config(&group.id).rack_tags;
    tags.retain(|tag| profile.client_tags.iter().all(|(key, _)| key != tag));
    if !tags.is_empty() {
        add(
            StatusCode::MissingClientTags,
            format!("Set client.tag.NAME for these tags: {:.1000}.", tags.join(", ")),
        );
    }
    Some(statuses)
}

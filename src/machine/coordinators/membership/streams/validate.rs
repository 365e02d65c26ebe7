//! The checks of a streams heartbeat and its topology that depend neither on the group nor on the topics.

use super::{StreamsHeartbeat, Subtopology, Topology, layout};
use crate::base::error::ErrorCode;
use crate::base::topics::{check_topic_name, is_internal};
use crate::coordinators::membership::{GroupError, limit};
use std::collections::BTreeSet;

/// The message for INVALID_REQUEST.
pub(crate) fn invalid_field(heartbeat: &StreamsHeartbeat, is_joining: bool) -> Option<&'static str> {
    let lists = [&heartbeat.active_tasks, &heartbeat.standby_tasks, &heartbeat.warmup_tasks];
    let present = || lists.into_iter().flatten();
    let tasks: usize = present().flatten().map(|(_, indexes)| indexes.len().max(1)).sum();
    let mut offsets = [&heartbeat.task_offsets, &heartbeat.task_end_offsets].into_iter().flatten();
    let mut subtopologies = heartbeat.topology.iter().flat_map(|it| &it.subtopologies);
    Some(if is_joining != heartbeat.topology.is_some() {
        "A member must set Topology when it joins, and only then."
    } else if is_joining && (present().count() < lists.len() || tasks > 0) {
        "A joining member must set ActiveTasks, StandbyTasks and WarmupTasks to empty lists."
    } else if ![0, lists.len()].contains(&present().count()) {
        "ActiveTasks, StandbyTasks and WarmupTasks must be set together."
    } else if tasks > limit::TOPOLOGY_PARTITIONS_MAX
        || offsets.any(|it| it.len() > limit::TOPOLOGY_PARTITIONS_MAX)
    {
        "A member reports more than 100,000 tasks."
    } else if subtopologies.any(|it| !it.source_patterns.is_empty()) {
        "A streams group cannot read topics by pattern. List the topics, or set group.protocol=classic."
    } else {
        return None;
    })
}

/// The strings of a heartbeat that are stored with its member.
pub(crate) fn strings(heartbeat: &StreamsHeartbeat) -> impl Iterator<Item = &String> {
    let tags = heartbeat.client_tags.iter().flatten().flat_map(|(key, value)| [key, value]);
    tags.chain(&heartbeat.process_id).chain(heartbeat.endpoint.as_ref().map(|it| &it.host))
}

pub(crate) fn topology(topology: &Topology) -> Result<(), GroupError> {
    if topology.epoch < 0 {
        return Err(GroupError::new(
            ErrorCode::STREAMS_INVALID_TOPOLOGY_EPOCH,
            "The topology epoch is negative.",
        ));
    }
    check_topology(topology).map_err(|problem| GroupError::new(ErrorCode::STREAMS_INVALID_TOPOLOGY, problem))
}

fn check_topology(topology: &Topology) -> Result<(), String> {
    let parts = &topology.subtopologies;
    let sizes = [
        ("subtopologies", parts.len(), limit::SUBTOPOLOGIES_MAX),
        ("topic references", parts.iter().map(Subtopology::references).sum(), limit::TOPOLOGY_TOPICS_MAX),
        ("bytes", topology.bytes(), limit::TOPOLOGY_BYTES_MAX),
    ];
    if let Some((unit, size, max)) = sizes.into_iter().find(|(_, size, max)| size > max) {
        return Err(format!(
            "The topology has {size} {unit}, and the limit is {max}. Split the application."
        ));
    }
    let mut ids = BTreeSet::new();
    for part in parts {
        let result = if ids.insert(&part.id) { check_part(part) } else { Err("its id is used twice".into()) };
        result.map_err(|problem| format!("Subtopology {:.100}: {problem:.500}.", part.id))?;
    }
    let counts = layout::propagate(topology, &|_| 1);
    match parts.iter().flat_map(|it| &it.repartition_sources).find(|it| !counts.contains_key(&*it.name)) {
        Some(topic) => Err(format!(
            "Repartition topic {} needs a partition count, because no source topic leads to it.",
            topic.name
        )),
        None => Ok(()),
    }
}

fn check_part(part: &Subtopology) -> Result<(), String> {
    if part.id.len() > limit::SUBTOPOLOGY_ID_BYTES_MAX {
        return Err(format!("its id is longer than {} bytes", limit::SUBTOPOLOGY_ID_BYTES_MAX));
    }
    if part.inputs().next().is_none() {
        return Err("it reads no topic".into());
    }
    for name in part.topics() {
        check_topic_name(name)?;
        if is_internal(name) {
            return Err(format!("topic {name} is reserved for the brokers"));
        }
    }
    if let Some(topic) = part.changelog_topics.iter().find(|it| it.partitions != 0) {
        return Err(format!("changelog topic {} must not set a partition count", topic.name));
    }
    for topic in part.internal_topics() {
        if topic.partitions < 0 {
            return Err(format!("topic {} has a negative partition count", topic.name));
        }
        if topic
            .configs
            .iter()
            .any(|(key, value)| key.len().max(value.len()) > limit::RECORD_STRING_BYTES_MAX)
        {
            return Err(format!("a setting of topic {} is longer than 32,767 bytes", topic.name));
        }
    }
    let fit =
        |indexes: &[i16], length| indexes.iter().all(|at| usize::try_from(*at).is_ok_and(|at| at < length));
    let is_valid = part.copartition_groups.iter().all(|group| {
        fit(&group.source_topics, part.source_topics.len())
            && fit(&group.repartition_sources, part.repartition_sources.len())
            && group.source_patterns.is_empty()
    });
    if is_valid { Ok(()) } else { Err("a copartition group has an index that is out of range".into()) }
}

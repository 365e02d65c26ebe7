//! The records of consumer, share and streams groups as `ringlog dump` prints them.

use super::member::{MemberState, Profile};
use super::records::{Key, Part, Value};
use super::streams::{InternalTopic, Subtopology, TaskIds, task};
use super::{GroupType, Partitions};
use crate::cluster::metadata::id_text;
use serde_json::{Value as Json, json};

/// `None` for an invalid record, and for one of another kind. A tombstone's `value` is null.
pub fn record_to_json(key: &[u8], value: Option<&[u8]>) -> Option<Json> {
    let key = Key::decode(key).ok()??;
    let value = value.map(|value| Value::decode(&key, value)).transpose().ok()?;
    let (kind, name) = match &key.part {
        Part::Epoch => ("epoch", None),
        Part::TargetEpoch => ("target_epoch", None),
        Part::Topology => ("topology", None),
        Part::Profile(id) => ("member", Some(("member_id", id))),
        Part::Target(id) => ("target", Some(("member_id", id))),
        Part::Current(id) => ("assignment", Some(("member_id", id))),
        Part::Pattern(pattern) => ("pattern", Some(("pattern", pattern))),
    };
    let mut record = json!({"type": format!("{}_group_{kind}", key.group_type.name()), "group": &*key.group});
    if let Some((field, name)) = name {
        record[field] = json!(&**name);
    }
    record["value"] = value.map_or(Json::Null, |value| value_to_json(key.group_type, value));
    Some(record)
}

fn value_to_json(group_type: GroupType, value: Value) -> Json {
    let partitions_to_json =
        if group_type == GroupType::Streams { tasks_to_json } else { partitions_to_json };
    match value {
        Value::Epoch { epoch, topics_hash } => json!({"epoch": epoch, "topics_hash": topics_hash}),
        Value::TargetEpoch(epoch) => json!({"epoch": epoch}),
        Value::Topology(topology) => {
            let parts: Json = topology.subtopologies.iter().map(subtopology_to_json).collect();
            json!({"epoch": topology.epoch, "subtopologies": parts})
        }
        Value::Profile(profile) => profile_to_json(&profile),
        Value::Target(target) => json!({"partitions": partitions_to_json(&target)}),
        Value::Current(current) => json!({
            "epoch": current.epoch,
            "previous_epoch": current.previous_epoch,
            "state": match current.state {
                MemberState::Stable => "stable",
                MemberState::Unrevoked => "unrevoked_partitions",
                MemberState::Unreleased => "unreleased_partitions",
            },
            "assigned": partitions_to_json(&current.assigned.partitions),
            "revoking": partitions_to_json(&current.revoking.partitions),
        }),
        Value::Pattern(topics) => json!({"topics": &*topics}),
    }
}

fn profile_to_json(profile: &Profile) -> Json {
    let mut member = json!({
        "instance_id": profile.instance_id,
        "rack_id": profile.rack_id,
        "client_id": profile.client_id,
        "client_host": profile.client_host,
        "topics": &*profile.topics,
        "pattern": profile.pattern.as_deref(),
        "rebalance_timeout_ms": profile.rebalance_timeout_ms,
        "assignor": profile.assignor,
        "classic": profile.classic.is_some(),
    });
    if let Some(streams) = &profile.streams {
        member["topology_epoch"] = json!(streams.topology_epoch);
        member["process_id"] = json!(streams.process_id);
        member["endpoint"] = json!(streams.endpoint.as_ref().map(|it| format!("{}:{}", it.host, it.port)));
        member["client_tags"] = streams.client_tags.iter().cloned().collect();
    }
    member
}

fn subtopology_to_json(part: &Subtopology) -> Json {
    let names = |topics: &[InternalTopic]| topics.iter().map(|topic| topic.name.as_str()).collect::<Json>();
    json!({
        "id": part.id,
        "source_topics": part.source_topics,
        "changelog_topics": names(&part.changelog_topics),
        "repartition_sinks": part.repartition_sinks,
        "repartition_sources": names(&part.repartition_sources),
    })
}

fn tasks_to_json(tasks: &Partitions) -> Json {
    let (tasks, by_subtopology) = (task::unpack(tasks), |ids: TaskIds| Json::from_iter(ids));
    json!({"active": by_subtopology(tasks.active), "standby": by_subtopology(tasks.standby)})
}

fn partitions_to_json(partitions: &Partitions) -> Json {
    partitions
        .by_topic()
        .map(|(id, indexes)| json!({"topic_id": id_text(id), "partitions": indexes}))
        .collect()
}

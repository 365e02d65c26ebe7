//! The records of consumer and share groups as `ringlog dump` prints them.

use super::Partitions;
use super::member::MemberState;
use super::records::{Key, Part, Value};
use crate::metadata::id_text;
use serde_json::{Value as Json, json};

/// `None` for an invalid record, and for one of another kind. A tombstone's `value` is null.
pub fn record_to_json(key: &[u8], value: Option<&[u8]>) -> Option<Json> {
    let key = Key::decode(key).ok()??;
    let value = value.map(|value| Value::decode(&key, value)).transpose().ok()?;
    let (kind, name) = match &key.part {
        Part::Epoch => ("epoch", None),
        Part::TargetEpoch => ("target_epoch", None),
        Part::Profile(id) => ("member", Some(("member_id", id))),
        Part::Target(id) => ("target", Some(("member_id", id))),
        Part::Current(id) => ("assignment", Some(("member_id", id))),
        Part::Pattern(pattern) => ("pattern", Some(("pattern", pattern))),
    };
    let mut record = json!({"type": format!("{}_group_{kind}", key.group_type.name()), "group": &*key.group});
    if let Some((field, name)) = name {
        record[field] = json!(&**name);
    }
    record["value"] = value.map_or(Json::Null, value_to_json);
    Some(record)
}

fn value_to_json(value: Value) -> Json {
    match value {
        Value::Epoch { epoch, topics_hash } => json!({"epoch": epoch, "topics_hash": topics_hash}),
        Value::TargetEpoch(epoch) => json!({"epoch": epoch}),
        Value::Profile(profile) => json!({
            "instance_id": profile.instance_id,
            "rack_id": profile.rack_id,
            "client_id": profile.client_id,
            "client_host": profile.client_host,
            "topics": &*profile.topics,
            "pattern": profile.pattern.as_deref(),
            "rebalance_timeout_ms": profile.rebalance_timeout_ms,
            "assignor": profile.assignor,
            "classic": profile.classic.is_some(),
        }),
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

fn partitions_to_json(partitions: &Partitions) -> Json {
    partitions
        .by_topic()
        .map(|(id, indexes)| json!({"topic_id": id_text(id), "partitions": indexes}))
        .collect()
}

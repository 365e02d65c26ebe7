//! The checks of a heartbeat that do not depend on its group.

use super::limit::RECORD_STRING_BYTES_MAX;
use super::streams::validate as streams;
use super::{GroupError, GroupType, Heartbeat, JOIN_EPOCH, LEAVE_EPOCH, Partitions, STATIC_LEAVE_EPOCH};
use crate::base::error::ErrorCode;
use crate::coordinators::coordinator::Environment;

pub(super) fn heartbeat(heartbeat: &Heartbeat, env: &Environment) -> Result<(), GroupError> {
    assert_eq!(heartbeat.streams.is_some(), heartbeat.group_type == GroupType::Streams);
    let of_streams =
        || streams::invalid_field(heartbeat.streams.as_ref()?, heartbeat.member_epoch == JOIN_EPOCH);
    if let Some(problem) = invalid_string(heartbeat).or_else(|| missing_field(heartbeat)).or_else(of_streams)
    {
        return Err(GroupError::new(ErrorCode::INVALID_REQUEST, problem));
    }
    let supported = &env.config.consumer_groups.assignors;
    match &heartbeat.assignor {
        Some(name) if !supported.iter().any(|it| it == name) => {
            let message =
                format!("Assignor {name:.100} is not supported. Use one of: {}.", supported.join(", "));
            Err(GroupError::new(ErrorCode::UNSUPPORTED_ASSIGNOR, message))
        }
        _ => Ok(()),
    }
}

fn invalid_string(heartbeat: &Heartbeat) -> Option<&'static str> {
    let ids = [
        (Some(&heartbeat.member_id), "MemberId must not be empty."),
        (Some(&heartbeat.group), "GroupId must not be empty."),
        (heartbeat.instance_id.as_ref(), "InstanceId must not be empty."),
        (heartbeat.rack_id.as_ref(), "RackId must not be empty."),
    ];
    if let Some((_, problem)) = ids.iter().find(|(id, _)| id.is_some_and(|id| id.trim().is_empty())) {
        return Some(problem);
    }
    let others = heartbeat.topics.iter().flatten().chain(&heartbeat.pattern).chain([&heartbeat.client_id]);
    let others = others.chain(heartbeat.streams.as_deref().into_iter().flat_map(streams::strings));
    let mut stored = ids.iter().filter_map(|(id, _)| *id).chain(others);
    stored.any(|text| text.len() > RECORD_STRING_BYTES_MAX).then_some("A string is longer than 32,767 bytes.")
}

fn missing_field(heartbeat: &Heartbeat) -> Option<&'static str> {
    use GroupType::{Consumer, Share, Streams};
    Some(match (heartbeat.group_type, heartbeat.member_epoch) {
        (Consumer | Streams, JOIN_EPOCH) if heartbeat.rebalance_timeout_ms.is_none() => {
            "A joining member must set RebalanceTimeoutMs."
        }
        (Consumer, JOIN_EPOCH) if !heartbeat.owned.as_ref().is_some_and(Partitions::is_empty) => {
            "A joining member must set TopicPartitions to an empty list."
        }
        (Consumer, JOIN_EPOCH) if heartbeat.topics.is_none() && heartbeat.pattern.is_none() => {
            "A joining member must set SubscribedTopicNames or SubscribedTopicRegex."
        }
        (Share, JOIN_EPOCH) if heartbeat.topics.as_ref().is_none_or(Vec::is_empty) => {
            "A joining member must set SubscribedTopicNames."
        }
        (Consumer | Streams, STATIC_LEAVE_EPOCH) if heartbeat.instance_id.is_none() => {
            "MemberEpoch -2 needs an InstanceId."
        }
        (Consumer | Streams, STATIC_LEAVE_EPOCH) | (_, LEAVE_EPOCH..) => return None,
        _ => "MemberEpoch is invalid.",
    })
}

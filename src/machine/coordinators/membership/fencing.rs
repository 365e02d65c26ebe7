//! Which clients may commit and fetch the offsets of a consumer or streams group, and which offsets may expire.

use super::group::Group;
use super::member::Member;
use super::mutant::{self, Mutant};
use super::{FetchingMember, GroupType};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::Image;
use crate::coordinators::group::{CommitRequest, CommitTopic, NO_TOPIC_ID};
use uuid::Uuid;

pub(super) fn check_commit(
    group: &Group,
    commit: &CommitRequest,
    is_transactional: bool,
    image: &Image,
) -> Result<(), ErrorCode> {
    if group.group_type == GroupType::Share {
        return Err(ErrorCode::GROUP_ID_NOT_FOUND);
    }
    let epoch = commit.generation;
    // An admin client may commit for an empty group. Before KIP-447, a producer names no member.
    let is_anonymous = commit.member_id.is_empty() && commit.instance_id.is_none();
    if epoch < 0 && (group.members.is_empty() || (is_transactional && is_anonymous)) {
        return Ok(());
    }
    let member = group.members.get(&*commit.member_id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
    // OffsetCommit 9 has introduced both GROUP_ID_NOT_FOUND and member epochs.
    if !is_transactional && !member.is_classic() && !commit.supports_group_id_not_found {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    let current = &member.current;
    let has_owned = |topic: &CommitTopic| {
        let id = match (&group.application, topic.topic_id) {
            (Some(application), _) => match application.reader(&topic.name) {
                Some(key) => key,
                None => return false,
            },
            (None, NO_TOPIC_ID) => image.topic_id(&topic.name).unwrap_or_default(),
            (None, id) => Uuid::from_bytes(id),
        };
        topic.partitions.iter().map(|partition| (id, partition.partition)).all(|partition| {
            let since = current.assigned.since(partition).or_else(|| current.revoking.since(partition));
            since.is_some_and(|since| since <= epoch) || mutant::on(Mutant::StaleCommitAccepted)
        })
    };
    let is_valid = epoch == current.epoch || (epoch < current.epoch && commit.topics.iter().all(has_owned));
    if is_valid { Ok(()) } else { Err(stale_epoch(member)) }
}

pub(super) fn check_fetch(group: &Group, fetching: &FetchingMember) -> Result<(), ErrorCode> {
    if fetching.member_id.is_empty() && fetching.member_epoch < 0 {
        return Ok(());
    }
    let member = group.members.get(&*fetching.member_id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
    if fetching.member_epoch == member.current.epoch { Ok(()) } else { Err(stale_epoch(member)) }
}

fn stale_epoch(member: &Member) -> ErrorCode {
    if member.is_classic() { ErrorCode::ILLEGAL_GENERATION } else { ErrorCode::STALE_MEMBER_EPOCH }
}

/// Whether a topic's offsets stay regardless of their age. As in a classic group, retention counts from the time that the
/// group became empty (KIP-211): otherwise a restart of all members could lose the offsets of idle partitions.
pub(super) fn retains(group: &Group, topic: &str, expired_before_ms: i64) -> bool {
    group.consumes(topic) || (group.members.is_empty() && group.epoch_ms > expired_before_ms)
}

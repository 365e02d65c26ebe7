//! Converts a classic group into a consumer group when a member with the consumer protocol joins. The offsets stay with
//! the classic coordinator. Only an empty classic group can become a streams group.

use super::classic::partitions_in;
use super::context::Cx;
use super::group::Group;
use super::member::{ClassicProfile, Current, MemberState, Owned, Profile};
use super::mutant::{self, Mutant};
use super::reconcile::Taken;
use super::subscriptions::names;
use super::{GroupError, GroupType, Heartbeat, Partitions, heartbeat, limit};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::Image;
use crate::coordinators::group::consumer_protocol::{Assignment, Subscription};
use crate::coordinators::group::{ClassicMember, Coordinator, Generation, StateRecord, encode_group_key};
use bytes::Bytes;

/// The size of a record in a batch without its key and value, at most.
const RECORD_OVERHEAD_BYTES: usize = 24;

/// Moves the members of the classic group, if there is one, into a new group. Changes nothing unless the heartbeat's
/// member can then join.
pub(super) fn convert(
    classic: &mut Coordinator,
    group: &mut Group,
    cx: &mut Cx,
    heartbeat: &Heartbeat,
) -> Result<(), GroupError> {
    let Some(generation) = classic.generation(&group.id) else {
        return heartbeat::admit(group, cx, heartbeat).map(drop);
    };
    let copied = copy(&generation, group, cx);
    // The members count only once while both groups exist.
    let bytes = group.bytes();
    cx.shared.member_bytes.change(bytes, 0);
    copied?;
    heartbeat::admit(group, cx, heartbeat)?;
    cx.shared.member_bytes.change(0, bytes);
    if generation.is_logged {
        let key = encode_group_key(&group.id);
        cx.shared.batch.push(StateRecord { key, value: None, timestamp_ms: cx.now.wall_ms });
    }
    classic.release_members(cx.now.into(), &group.id);
    Ok(())
}

fn refusal(reason: &str) -> GroupError {
    let message = format!("The classic group cannot become a consumer group while it has members: {reason}.");
    GroupError::new(ErrorCode::GROUP_ID_NOT_FOUND, message)
}

fn copy(generation: &Generation, group: &mut Group, cx: &mut Cx) -> Result<(), GroupError> {
    if generation.is_appending {
        // The classic coordinator may still have to undo that append.
        return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.into());
    }
    if generation.members.is_empty() {
        return Ok(());
    }
    if group.group_type == GroupType::Streams {
        let message = format!(
            "Group {:.255} is not a streams group. Stop its classic members, and wait until it is empty.",
            group.id
        );
        return Err(GroupError::new(ErrorCode::GROUP_ID_NOT_FOUND, message));
    }
    if !cx.env.config.consumer_groups.migration.allows_upgrade {
        return Err(refusal("group.consumer.migration.policy forbids it"));
    }
    if !generation.is_of_consumers {
        return Err(refusal("its protocol type is not consumer"));
    }
    let mut taken = Taken::default();
    let mut members = Vec::new();
    // A member in its first JoinGroup owns nothing and may not know its id. It joins again.
    for member in generation.members.iter().filter(|member| !member.is_new) {
        let (profile, assigned, reported) = decode(member, &cx.env.image)?;
        members.push((&*member.id, profile, assigned.filter(|partition| taken.insert(partition)), reported));
    }
    let epoch = generation.number;
    for (id, profile, target, reported) in members {
        // Between the two rounds of a cooperative rebalance, a member consumes partitions that are assigned to no member.
        let revoking = Owned::new(reported.filter(|partition| taken.insert(partition)), |_| epoch);
        let state = if revoking.partitions.is_empty() { MemberState::Stable } else { MemberState::Unrevoked };
        let assigned = Owned::new(target.filter(|_| !mutant::on(Mutant::MigrationDropsOwners)), |_| epoch);
        group.insert(
            id.into(),
            profile,
            target,
            Current { epoch, previous_epoch: epoch, state, assigned, revoking },
        );
    }
    // Such a revocation needs a higher target epoch, and the unassigned partitions need another target.
    (group.target_epoch, group.epoch) = (epoch.saturating_add(1), epoch.saturating_add(2));
    if group.records(0).map(|it| record_bytes(&it)).sum::<usize>() + RECORD_OVERHEAD_BYTES + group.id.len()
        > limit::APPEND_BYTES_MAX
    {
        cx.shared.report(limit::MIGRATION_BYTES, &group.id);
        return Err(refusal("it is too large"));
    }
    Ok(())
}

/// The size of a record in a batch, at most.
pub(super) fn record_bytes(record: &StateRecord) -> usize {
    RECORD_OVERHEAD_BYTES + record.key.len() + record.value.as_ref().map_or(0, Bytes::len)
}

/// A member's profile, its assignment, and the partitions that it has reported in its last JoinGroup.
fn decode(member: &ClassicMember, image: &Image) -> Result<(Profile, Partitions, Partitions), GroupError> {
    let subscription =
        Subscription::of(&member.protocols).map_err(|_| refusal("a subscription is malformed"))?;
    let assignment =
        Assignment::decode(&member.assignment).map_err(|_| refusal("an assignment is malformed"))?;
    if assignment.has_user_data {
        return Err(refusal("its assignor uses user data"));
    }
    let protocols = member.protocols.clone();
    let profile = Profile {
        instance_id: member.instance_id.as_deref().map(str::to_owned),
        rack_id: subscription.rack_id,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics: names(subscription.topics),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        classic: Some(ClassicProfile { session_timeout_ms: member.session_timeout_ms, protocols }),
        ..Profile::default()
    };
    Ok((profile, partitions_in(image, &assignment.partitions), partitions_in(image, &subscription.owned)))
}

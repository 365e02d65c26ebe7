//! Moves one member towards its target, so that no partition of a consumer group has two owners.
//!
//! ```text
//! Stable -- loses partitions --> Unrevoked -- reports them revoked --> Unreleased -- gets the rest --> Stable
//!                                (old epoch)                           (target epoch)
//! ```
//!
//! The active tasks of a streams group move like partitions. In addition, a process never has two copies of a task.

use super::group::Group;
use super::member::{Current, Member, MemberState, Owned};
use super::mutant::{self, Mutant};
use super::streams::task::Role;
use super::{GroupType, Partitions, TopicPartition};
use crate::cluster::metadata::Image;
use std::collections::BTreeMap;
use uuid::Uuid;

/// The partitions that have an owner, as a sparse bitmap.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Taken(BTreeMap<(Uuid, i32), u64>);

impl Taken {
    fn locate((topic, index): TopicPartition) -> ((Uuid, i32), u64) {
        ((topic, index >> 6), 1 << (index & 63))
    }

    fn contains(&self, partition: TopicPartition) -> bool {
        let (key, bit) = Taken::locate(partition);
        self.0.get(&key).is_some_and(|word| word & bit != 0)
    }

    /// Returns whether the partition was free.
    pub fn insert(&mut self, partition: TopicPartition) -> bool {
        let (key, bit) = Taken::locate(partition);
        let word = self.0.entry(key).or_default();
        let was_free = *word & bit == 0;
        *word |= bit;
        was_free
    }

    pub fn remove(&mut self, partition: TopicPartition) {
        let (key, bit) = Taken::locate(partition);
        let Some(word) = self.0.get_mut(&key) else { return };
        *word &= !bit;
        if *word == 0 {
            self.0.remove(&key);
        }
    }
}

/// The member's next assignment, if it differs. `reported` is what the member consumes, if its request has the field.
pub(super) fn next(
    group: &Group,
    member: &Member,
    reported: Option<&Partitions>,
    image: &Image,
) -> Option<Current> {
    let (current, epoch) = (&member.current, group.target_epoch);
    // A standby stays until the active task replaces it. Revoking it first would discard its in-memory stores.
    let is_promoted = |task, tasks: &Partitions| {
        group.group_type == GroupType::Streams && tasks.contains(Role::Active.copy(task))
    };
    // A member that still reports the standby has not applied its promotion, and so has not closed the task.
    let is_revoked = |partitions: &Partitions| {
        partitions.is_empty()
            || group.group_type == GroupType::Share
            || reported.is_some_and(|reported| {
                reported.is_disjoint(partitions) && !reported.iter().any(|task| is_promoted(task, partitions))
            })
    };
    if current.is_reconciled(epoch) || !is_revoked(&current.revoking.partitions) {
        return None;
    }
    // The target may be older than the member's subscription, or than the deletion of a topic.
    let wanted = match &group.application {
        Some(application) => member.target.filter(|task| application.layout.has(task)),
        None => member.target.filter_topics(|topic| {
            image.topic(topic).is_some_and(|topic| group.subscriptions.includes(&member.profile, &topic.name))
        }),
    };
    let own = |partitions| Owned::new(partitions, |it| current.assigned.since(it).unwrap_or(epoch));
    // A member loses partitions only on the way to a higher epoch, which fences its late commits for them.
    let keeps =
        |partition| current.epoch == epoch || wanted.contains(partition) || is_promoted(partition, &wanted);
    let kept = current.assigned.partitions.filter(keeps);
    let lost = current.assigned.partitions.filter(|partition| !keeps(partition));
    if !is_revoked(&lost) {
        let state = MemberState::Unrevoked;
        return Some(Current { state, assigned: own(kept), revoking: own(lost), ..*current });
    }
    let missing = wanted.filter(|partition| !kept.contains(partition));
    let gained = missing.filter(|partition| {
        !group.taken.contains(partition)
            || current.revoking.partitions.contains(partition)
            || mutant::on(Mutant::AssignsBeforeRevocation)
    });
    let gained = free_in_process(group, member, &kept, gained);
    let kept = kept.filter(|task| !is_promoted(task, &gained));
    let next = Current {
        epoch,
        previous_epoch: if current.epoch == epoch { current.previous_epoch } else { current.epoch },
        state: if gained.len() == missing.len() { MemberState::Stable } else { MemberState::Unreleased },
        assigned: own(kept.iter().chain(gained.iter()).collect()),
        revoking: Owned::default(),
    };
    (next != *current).then_some(next)
}

/// Removes the tasks that a streams member's process already has: its threads share one state directory.
fn free_in_process(group: &Group, member: &Member, kept: &Partitions, tasks: Partitions) -> Partitions {
    let process = member.profile.process_id();
    if process.is_none() || tasks.is_empty() || mutant::on(Mutant::ProcessIgnored) {
        return tasks;
    }
    let others = group.members.values().filter(|it| it.profile.process_id() == process && it.id != member.id);
    let held: Partitions =
        others.flat_map(|it| it.current.owned()).map(|task| Role::Active.copy(task)).collect();
    tasks.filter(|task| [&held, kept].iter().all(|it| !it.contains(Role::Active.copy(task))))
}

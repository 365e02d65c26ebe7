//! Computes a group's target assignment in a job, and installs it in slices so that a large one does not stall the shard.
//!
//! A result is installed for the epoch that it was computed on, so churn cannot starve it. The target epoch is written
//! last. Until then two targets may overlap, which is safe because only current assignments confer ownership.

use super::context::{Cx, GroupTimer};
use super::coordinator::Computed;
use super::group::Group;
use super::member::Profile;
use super::mutant::{self, Mutant};
use super::streams::{TaskOffset, assign};
use super::subscriptions::Names;
use super::{GroupType, Partitions, limit};
use crate::cluster::config::BrokerConfig;
use crate::cluster::metadata::Image;
use crate::coordinators::assignor::{Assignor, MemberSpec};
use crate::coordinators::coordinator::{Output, Work};
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// A slice ends after this many partitions, with each member counted as [`MEMBER_COST`] more.
const SLICE_COST: usize = 4096;
const MEMBER_COST: usize = 32;
const SLICE_INTERVAL_MS: u64 = 1;

#[derive(Default)]
pub(super) struct Progress {
    step: Step,
    /// When the last computation began.
    started_ms: Option<u64>,
    /// The end of a streams group's initial delay.
    not_before_ms: u64,
}

#[derive(Default)]
enum Step {
    #[default]
    Idle,
    /// The number of the job. The group may be deleted and created again while a job runs.
    Computing(u64),
    Installing(Target),
}

impl Progress {
    /// Lets the next computation begin at this time, regardless of the last one.
    pub fn restart_at(&mut self, not_before_ms: u64) {
        (self.started_ms, self.not_before_ms) = (None, not_before_ms);
    }

    /// What remains of the initial delay.
    pub fn delay_ms(&self, now_ms: u64) -> u64 {
        self.not_before_ms.saturating_sub(now_ms)
    }

    pub fn is_busy(&self) -> bool {
        !matches!(self.step, Step::Idle)
    }
}

/// The result of a job.
pub(super) struct Target {
    job: u64,
    epoch: i32,
    /// The members whose target differs.
    changes: Vec<(Arc<str>, Partitions)>,
    is_truncated: bool,
}

/// What a job knows of a member.
pub(super) struct Input {
    pub id: Arc<str>,
    pub profile: Arc<Profile>,
    pub target: Partitions,
    pub task_offsets: Arc<[TaskOffset]>,
}

/// The assignor of a consumer group whose members name none.
pub(super) fn default_assignor(config: &BrokerConfig) -> Assignor {
    let first = config.consumer_groups.assignors.first();
    first.and_then(|name| Assignor::for_consumers(name)).unwrap_or(Assignor::Uniform)
}

/// The assignor that most members name.
pub(super) fn choose_assignor<'a>(
    group_type: GroupType,
    profiles: impl Iterator<Item = &'a Profile>,
    default: Assignor,
) -> Assignor {
    if group_type == GroupType::Share {
        return Assignor::Simple;
    }
    let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
    profiles.filter_map(|it| it.assignor.as_deref()).for_each(|name| *votes.entry(name).or_default() += 1);
    let winner = votes.into_iter().max_by_key(|(_, count)| *count);
    winner.and_then(|(name, _)| Assignor::for_consumers(name)).unwrap_or(default)
}

/// Raises the epoch if subscribed topics have changed, and starts or schedules the assignment of a new epoch.
pub(super) fn refresh(group: &mut Group, cx: &mut Cx) {
    if group.members.is_empty() || !cx.can_write() {
        return;
    }
    if group.hash_topics(cx) != group.topics_hash && !mutant::on(Mutant::TopicChangeIgnored) {
        group.raise_epoch(cx);
    }
    if group.epoch == group.target_epoch || group.progress.is_busy() {
        return;
    }
    let interval_ms = cx.config(group.group_type, &group.id).assignment_interval_ms;
    let due_ms =
        group.progress.started_ms.map_or(group.progress.not_before_ms, |started_ms| started_ms + interval_ms);
    match due_ms.saturating_sub(cx.now.ms()) {
        0 => start(group, cx),
        wait_ms => cx.arm(&group.id, GroupTimer::Target, wait_ms),
    }
}

fn start(group: &mut Group, cx: &mut Cx) {
    cx.shared.last_job += 1;
    let (job, id, group_type, epoch) =
        (cx.shared.last_job, Arc::clone(&group.id), group.group_type, group.epoch);
    let tasks =
        group.application.as_ref().map(|it| (Arc::clone(&it.layout), cx.task_config(&id).standby_replicas));
    // The empty target of a group that is not ready must not delay the first real one.
    let is_ready = tasks.as_ref().is_none_or(|(layout, _)| layout.problem.is_none());
    (group.progress.step, group.progress.started_ms) =
        (Step::Computing(job), is_ready.then_some(cx.now.ms()));
    let members = group.members.values().map(|member| Input {
        id: Arc::clone(&member.id),
        profile: Arc::clone(&member.profile),
        target: member.target.clone(),
        task_offsets: Arc::clone(&member.task_offsets),
    });
    let members: Vec<Input> = members.collect();
    let patterns =
        group.subscriptions.patterns().map(|(text, topics)| (Arc::clone(text), Arc::clone(topics)));
    let patterns: BTreeMap<Arc<str>, Names> = patterns.collect();
    let (image, default) = (Arc::clone(&cx.env.image), default_assignor(&cx.env.config));
    cx.shared.journal.push(Output::Job(Work::new(move || {
        let assignor = choose_assignor(group_type, members.iter().map(|member| &*member.profile), default);
        let (changes, is_truncated) = match tasks {
            Some((layout, standbys)) => (assign::compute(&layout, &members, standbys), false),
            None => compute(assignor, members, &patterns, &image),
        };
        Computed::Target(id, Target { job, epoch, changes, is_truncated })
    })));
}

/// Returns the changed targets, and whether one has met the limit.
fn compute(
    assignor: Assignor,
    mut members: Vec<Input>,
    patterns: &BTreeMap<Arc<str>, Names>,
    image: &Image,
) -> (Vec<(Arc<str>, Partitions)>, bool) {
    // A static member keeps its place when its member id changes.
    fn rank(member: &Input) -> &str {
        member.profile.instance_id.as_deref().unwrap_or(&member.id)
    }
    members.sort_by(|left, right| rank(left).cmp(rank(right)));
    let (mut counts, mut subscriptions) = (BTreeMap::new(), BTreeMap::new());
    let mut specs = Vec::with_capacity(members.len());
    for Input { profile, target, .. } in &members {
        let topics = subscriptions.entry((&profile.topics, &profile.pattern)).or_insert_with(|| {
            let matched = profile.pattern.iter().flat_map(|pattern| patterns[pattern].iter());
            let topics = profile.topics.iter().chain(matched).filter_map(|name| image.topic_named(name));
            let topics: BTreeMap<Uuid, i32> = topics.map(|it| (it.id, it.partitions.len() as i32)).collect();
            counts.extend(topics.iter().map(|(id, count)| (*id, *count)));
            topics.into_keys().collect::<Arc<[Uuid]>>()
        });
        let current = target.iter().map(|(topic, partition)| PartitionKey { topic, partition }).collect();
        specs.push(MemberSpec { topics: Arc::clone(topics), current });
    }
    let assigned = assignor.assign(&counts, &specs);
    let is_truncated = assigned.iter().any(|keys| keys.len() > limit::MEMBER_PARTITIONS_MAX);
    let changes = members.iter().zip(assigned).filter_map(|(member, keys)| {
        let keys = keys.into_iter().take(limit::MEMBER_PARTITIONS_MAX);
        let target: Partitions = keys.map(|key| (key.topic, key.partition)).collect();
        (target != member.target).then(|| (Arc::clone(&member.id), target))
    });
    (changes.collect(), is_truncated)
}

pub(super) fn on_computed(group: &mut Group, cx: &mut Cx, target: Target) {
    if !matches!(group.progress.step, Step::Computing(job) if job == target.job) {
        return;
    }
    if target.is_truncated {
        cx.shared.report(limit::MEMBER_PARTITIONS, &group.id);
    }
    group.progress.step = Step::Installing(target);
    if cx.can_write() { advance(group, cx) } else { cx.arm(&group.id, GroupTimer::Target, SLICE_INTERVAL_MS) }
}

/// Installs the next slice, or starts the next assignment. The caller has checked that the log is writable.
pub(super) fn advance(group: &mut Group, cx: &mut Cx) {
    group.progress.step = match std::mem::take(&mut group.progress.step) {
        Step::Installing(target) => install_slice(group, cx, target),
        step => step,
    };
    refresh(group, cx);
}

fn install_slice(group: &mut Group, cx: &mut Cx, mut target: Target) -> Step {
    let mut cost = 0;
    while cost < SLICE_COST {
        let Some((id, partitions)) = target.changes.pop() else {
            group.set_target_epoch(cx, target.epoch);
            return Step::Idle;
        };
        cost += MEMBER_COST + partitions.len();
        if group.members.contains_key(&id) {
            let existing = match group.group_type {
                GroupType::Streams => partitions,
                _ => partitions.filter_topics(|topic| cx.env.image.topic(topic).is_some()),
            };
            group.set_target(cx, &id, existing);
        }
    }
    cx.arm(&group.id, GroupTimer::Target, SLICE_INTERVAL_MS);
    Step::Installing(target)
}

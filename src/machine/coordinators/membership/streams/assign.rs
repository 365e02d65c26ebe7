//! Runs the task assignor for a group, on a worker thread.

use super::layout::Layout;
use super::task::Role;
use crate::coordinators::assignor::sticky::{self, TaskSpec};
use crate::coordinators::membership::target::Input;
use crate::coordinators::membership::{Partitions, TopicPartition};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Kafka's name of the assignor.
pub(crate) const ASSIGNOR: &str = "sticky";

/// Returns the changed targets.
pub(in crate::coordinators::membership) fn compute(
    layout: &Layout,
    members: &[Input],
    standbys: usize,
) -> Vec<(Arc<str>, Partitions)> {
    let tasks =
        layout.parts.iter().flat_map(|(key, part)| (0..part.tasks).map(move |index| ((*key, index), part)));
    let mut tasks: Vec<_> = tasks.collect();
    // Subtopologies differ in cost. Interleaving them gives each member a share of each.
    tasks.sort_by_key(|((_, index), part)| (i64::from(*index) << 32) / i64::from(part.tasks));
    let positions: BTreeMap<TopicPartition, usize> = tasks.iter().map(|it| it.0).zip(0..).collect();
    let mut specs: Vec<TaskSpec> = tasks
        .iter()
        .map(|(_, part)| TaskSpec { is_stateful: part.is_stateful, ..TaskSpec::default() })
        .collect();
    let (mut processes, mut on_disk) = (BTreeMap::<_, Vec<usize>>::new(), Vec::new());
    for (member, input) in members.iter().enumerate() {
        processes.entry(input.profile.process_id()).or_default().push(member);
        for task in input.target.iter() {
            let Some(at) = positions.get(&Role::Active.copy(task)) else { continue };
            match Role::of(task.0) {
                Role::Active => specs[*at].previous.active = Some(member),
                Role::Standby => specs[*at].previous.standbys.push(member),
            }
        }
        on_disk.extend(input.task_offsets.iter().filter_map(|it| {
            let at = positions.get(&(Role::Active.key(&it.subtopology)?, it.partition))?;
            Some((Reverse(it.offset), *at, member))
        }));
    }
    // A restarted instance has new member ids, and reports the state that it has found.
    on_disk.sort();
    on_disk.into_iter().for_each(|(_, at, member)| specs[at].previous.standbys.push(member));

    let assigned = sticky::assign(&specs, &processes.into_values().collect::<Vec<_>>(), standbys);
    let mut targets = vec![Vec::new(); members.len()];
    for ((task, _), holders) in tasks.into_iter().zip(assigned) {
        holders.active.into_iter().for_each(|member| targets[member].push(task));
        holders.standbys.into_iter().for_each(|member| targets[member].push(Role::Standby.copy(task)));
    }
    let targets = members.iter().zip(targets.into_iter().map(Partitions::from_iter));
    targets.filter(|(member, new)| member.target != *new).map(|(it, new)| (Arc::clone(&it.id), new)).collect()
}

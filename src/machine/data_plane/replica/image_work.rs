//! The part of applying an image that grows with the number of partitions: failovers, and defaults for all topics. It is done
//! in steps, so that requests can run in between.
//!
//! A partition that waits for its step acts on an older image, as if the whole shard were behind. Each step uses the newest image.

use super::retention::reuse_policy;
use super::table::log_settings;
use super::{Effect, Host, PartitionTable, Place, ReplicaManager, Time};
use crate::config::TopicConfig;
use crate::metadata::ImageChange;
use ringlog_storage::store::PartitionIx;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use uuid::Uuid;

/// The cost of looking up a topic or updating a replica. Skipping a partition costs 1.
const UPDATE_COST: usize = 16;

pub(super) enum Job {
    /// Updates the roles of [`ImageChange::roles_only`].
    Roles(Arc<ImageChange>),
    /// Applies the current settings. Without `all_roles`, a replica whose settings are the same keeps its role.
    Settings { topics: Vec<Uuid>, all_roles: bool },
}

#[derive(Default)]
pub(super) struct ImageWork {
    /// At most two for each image that the host has not confirmed.
    pub jobs: VecDeque<Job>,
    /// The first job's next topic, and the next partition in that.
    position: (usize, usize),
}

impl ImageWork {
    pub fn queue(&mut self, change: &Arc<ImageChange>, has_new_defaults: bool, table: &PartitionTable) {
        let ImageChange { before, after, .. } = &**change;
        if !change.roles_only.is_empty() {
            self.jobs.push_back(Job::Roles(Arc::clone(change)));
        }
        let [min_isr_before, min_isr] =
            [before, after].map(|image| image.cluster_settings().get("min.insync.replicas"));
        let all_roles = min_isr_before != min_isr || before.health().degraded() != after.health().degraded();
        if before.offset().is_some() && (has_new_defaults || all_roles) {
            self.jobs.push_back(Job::Settings { topics: table.topic_ids().collect(), all_roles });
        }
    }
}

/// Does one step, if any is left.
pub(crate) fn step<H: Host>(manager: &mut ReplicaManager<H>, now: Time) {
    let mut budget = manager.host.updates_per_step() * UPDATE_COST;
    while budget > 0
        && let Some(job) = manager.metadata.work.jobs.pop_front()
    {
        let position = manager.metadata.work.position;
        let next = continue_topic(manager, now, &job, position, &mut budget);
        manager.metadata.work.position = next.unwrap_or_default();
        if next.is_some() {
            manager.metadata.work.jobs.push_front(job);
            budget = budget.saturating_sub(UPDATE_COST);
        }
    }
    reschedule(manager);
}

/// New roles can have earlier deadlines.
pub(super) fn reschedule<H: Host>(manager: &mut ReplicaManager<H>) {
    if manager.replication().is_restless()
        || manager.logs.needs_ticks()
        || manager.image().leaderless_count() > 0
    {
        manager.out.push(Effect::Reschedule);
    }
}

/// Returns the next position, or `None` if the job is done.
fn continue_topic<H: Host>(
    manager: &mut ReplicaManager<H>,
    now: Time,
    job: &Job,
    (topic, first): (usize, usize),
    budget: &mut usize,
) -> Option<(usize, usize)> {
    let (id, changed) = match job {
        Job::Roles(change) => {
            let changed = &change.delta.changed[*change.roles_only.get(topic)?];
            (changed.topic.id, Some(&changed.partitions))
        }
        Job::Settings { topics, .. } => (*topics.get(topic)?, None),
    };
    let Some(view) = manager.table.topic(id).cloned() else { return Some((topic + 1, 0)) };
    let config = changed.is_none().then(|| manager.metadata.shared_topic_config(id));
    config.iter().for_each(|config| view.cleanup_policy.set(config.cleanup_policy));
    for at in first..changed.map_or(view.places.len(), Vec::len) {
        if *budget == 0 {
            return Some((topic, at));
        }
        *budget -= 1;
        let Place::Local(ix) = view.places[changed.map_or(at, |changed| changed[at].index as usize)] else {
            continue;
        };
        *budget = budget.saturating_sub(UPDATE_COST);
        let has_changed = config.as_ref().is_none_or(|config| configure(manager, ix, config));
        if has_changed || matches!(job, Job::Settings { all_roles: true, .. }) {
            manager.update_role(now, ix);
        }
    }
    Some((topic + 1, 0))
}

/// Gives a replica its topic's settings. Returns whether they differ from its last ones.
pub(super) fn configure<H: Host>(
    manager: &mut ReplicaManager<H>,
    ix: PartitionIx,
    config: &Rc<TopicConfig>,
) -> bool {
    let ReplicaManager { table, metadata, logs, host, .. } = manager;
    let partition = table.get_mut(ix).expect("a local partition is open");
    let has_changed = partition.config != *config;
    partition.set_import(metadata.image.importing(partition.key.topic));
    table.configure(ix, config, metadata.compaction_config(config));
    logs.store.configure(ix, host.tune_log(log_settings(config)));
    logs.store.set_reuse_policy(ix, reuse_policy(&metadata.config, config));
    has_changed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::fixture::Broker;

    #[test]
    fn a_failover_takes_several_steps() {
        let mut broker = Broker::new();
        let count = broker.manager.host.updates_per_step();
        for name in 0..count {
            broker.cluster.on(&name.to_string(), &[2, 1]);
        }
        broker.settle();
        broker.cluster.fence(2);
        let Broker { manager, cluster, now, .. } = &mut broker;
        manager.begin_image(*now, &ImageChange::between(manager.image(), &Arc::new(cluster.image.clone())));
        let leaders =
            |manager: &ReplicaManager<_>| manager.table.partitions().filter(|it| it.is_leader).count();
        assert!((1..count).contains(&leaders(manager)));
        while manager.is_applying_image() {
            step(manager, *now);
        }
        assert_eq!(leaders(manager), count);
    }
}

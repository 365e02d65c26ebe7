//! The part of applying an image that grows with the number of partitions: failovers, and defaults for all topics. It is done
//! in steps, so that requests can run in between.
//!
//! A partition that waits for its step acts on an older image, as if the whole shard were behind. Each step uses the newest image.

use super::effect::Outbox;
use super::logs::{self, Logs};
use super::metadata::Metadata;
use super::retention::reuse_policy;
use super::table::log_settings;
use super::{Effect, Host, PartitionTable, Place, TopicView};
use crate::cluster::config::TopicConfig;
use crate::cluster::metadata::{ImageChange, PartitionDelta};
use ringlog_storage::PartitionKey;
use ringlog_storage::store::{PartitionIx, VolumeIx};
use std::collections::VecDeque;
use std::ops::Range;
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

impl Job {
    /// The id of the job's topic at this position.
    fn topic(&self, at: usize) -> Option<Uuid> {
        match self {
            Job::Roles(change) => Some(change.delta.changed[*change.roles_only.get(at)?].topic.id),
            Job::Settings { topics, .. } => topics.get(at).copied(),
        }
    }

    /// The changed partitions of that topic. `None` if the job is for all of its partitions.
    fn changed(&self, at: usize) -> Option<&[PartitionDelta]> {
        match self {
            Job::Roles(change) => Some(&change.delta.changed[change.roles_only[at]].partitions),
            Job::Settings { .. } => None,
        }
    }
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

/// One step of the work. It applies settings itself, and leaves the roles to its caller.
pub(super) struct Step {
    budget: usize,
    topic: Option<TopicWork>,
}

/// What is left of the first job's current topic.
struct TopicWork {
    view: Rc<TopicView>,
    /// The settings to apply, if the job does that.
    config: Option<Rc<TopicConfig>>,
    positions: Range<usize>,
}

impl Step {
    pub fn new(host: &impl Host) -> Step {
        Step { budget: host.updates_per_step() * UPDATE_COST, topic: None }
    }

    /// The next replica whose role must be updated. `None` ends the step.
    pub fn next_replica<H: Host>(&mut self, cx: &mut Context<'_, H>) -> Option<PartitionIx> {
        loop {
            let (at, first) = cx.metadata.work.position;
            if let Some(topic) = &mut self.topic {
                if let Some(ix) = topic.next_replica(cx, at, &mut self.budget) {
                    return Some(ix);
                }
                cx.metadata.work.position =
                    if topic.positions.is_empty() { (at + 1, 0) } else { (at, topic.positions.start) };
                (self.topic, self.budget) = (None, self.budget.saturating_sub(UPDATE_COST));
                continue;
            }
            let work = &mut cx.metadata.work;
            let job = work.jobs.front().filter(|_| self.budget > 0)?;
            let Some(id) = job.topic(at) else {
                work.jobs.pop_front();
                work.position = (0, 0);
                continue;
            };
            let Some(view) = cx.table.topic(id).cloned() else {
                (work.position, self.budget) = ((at + 1, 0), self.budget.saturating_sub(UPDATE_COST));
                continue;
            };
            let changed = job.changed(at).map(<[_]>::len);
            let config = changed.is_none().then(|| cx.metadata.shared_topic_config(id));
            config.iter().for_each(|config| view.cleanup_policy.set(config.cleanup_policy));
            let positions = first..changed.unwrap_or(view.places.len());
            self.topic = Some(TopicWork { view, config, positions });
        }
    }
}

impl TopicWork {
    /// `None` once the topic is done, or the budget is used. `at` is the topic's position in the job.
    fn next_replica<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        at: usize,
        budget: &mut usize,
    ) -> Option<PartitionIx> {
        while *budget > 0 {
            let position = self.positions.next()?;
            *budget -= 1;
            let job = &cx.metadata.work.jobs[0];
            let index = job.changed(at).map_or(position, |changed| changed[position].index as usize);
            let Place::Local(ix) = self.view.places[index] else { continue };
            *budget = budget.saturating_sub(UPDATE_COST);
            let all_roles = matches!(job, Job::Settings { all_roles: true, .. });
            if self.config.as_ref().is_none_or(|config| cx.configure(ix, config)) || all_roles {
                return Some(ix);
            }
        }
        None
    }
}

/// The part of the manager that applying settings and opening logs use.
pub(super) struct Context<'a, H: Host> {
    pub host: &'a H,
    pub metadata: &'a mut Metadata,
    pub table: &'a mut PartitionTable,
    pub logs: &'a mut Logs<H::Buffer>,
    pub out: &'a mut Outbox<H>,
}

impl<H: Host> Context<'_, H> {
    /// Resolves the broker's settings again, and applies those of replication.
    pub fn reload_config(&mut self) {
        self.metadata.reload_config();
        self.logs.replication.configure(self.host.tune_replication(logs::settings(&self.metadata.config)));
        self.logs.replication.set_throttle_rates(self.metadata.throttle_rates());
    }

    /// New roles can have earlier deadlines.
    pub fn reschedule(&mut self) {
        if self.logs.replication.is_restless()
            || self.logs.needs_ticks()
            || self.metadata.image.leaderless_count() > 0
        {
            self.out.push(Effect::Reschedule);
        }
    }

    /// Gives a replica its topic's settings. Returns whether they differ from its last ones.
    pub fn configure(&mut self, ix: PartitionIx, config: &Rc<TopicConfig>) -> bool {
        let Context { table, metadata, logs, host, .. } = self;
        let partition = table.get_mut(ix).expect("a local partition is open");
        let has_changed = partition.config != *config;
        partition.set_import(metadata.image.importing(partition.key.topic));
        table.configure(ix, config, metadata.compaction_config(config));
        logs.store.configure(ix, host.tune_log(log_settings(config)));
        logs.store.set_reuse_policy(ix, reuse_policy(&metadata.config, config));
        has_changed
    }

    /// The volume in which a partition of this shard is opened now, if any.
    pub fn volume_to_open(&mut self, key: &PartitionKey, is_replica: bool) -> Option<VolumeIx> {
        if !self.metadata.has_assignments() {
            // A replica that was moved away while the broker was down is opened too, so that its log is deleted.
            return (is_replica || self.logs.store.holds(key)).then_some(VolumeIx::FIRST);
        }
        let volume = self.metadata.assigned_volume(key)?;
        if !self.logs.store.volume(volume).can_open(key) {
            self.table.opening.insert(key.topic);
            return None;
        }
        Some(volume)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_plane::replica::ReplicaManager;
    use crate::data_plane::replica::fixture::Broker;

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
        while manager.view().is_applying_image() {
            manager.continue_image(*now);
        }
        assert_eq!(leaders(manager), count);
    }
}

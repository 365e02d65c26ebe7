//! Empties deleted archives, and drops their tombstones.
//!
//! An upload that was in flight can complete after the deletion. So a tombstone stays until two listings, a day apart,
//! have found nothing. One shard of the cluster does this; a second one with stale metadata only repeats its work.

use super::job::{CollectJob, Progress, Target};
use super::queue::JobQueue;
use crate::data_plane::replica::archive::{ArchiveJob, Context};
use crate::data_plane::replica::{Effect, Host, LogEvent};
use crate::tiered::archive::pointer::{ArchiveChange, Tombstone};
use crate::tiered::objects::{ObjectName, StoreError};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The most tombstones that one tick takes up.
const ADDED_PER_TICK_MAX: usize = 1_024;

#[derive(Default)]
pub(super) struct Tombstones {
    pub is_due: bool,
    /// Their number at the last tick.
    count: usize,
    /// The archives that the current check has yet to visit.
    unchecked: Vec<Uuid>,
    /// The work between two jobs, by archive id.
    states: BTreeMap<Uuid, State>,
    jobs: JobQueue<Uuid, State>,
}

struct State {
    tombstone: Tombstone,
    phase: Phase,
    after: Option<ObjectName>,
    has_deleted: bool,
    /// Since when this shard has known the tombstone, and the cluster has owned the archives.
    since_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Lists everything first: a name anywhere may show that another cluster still uses the archive.
    Inspect {
        found_garbage: bool,
    },
    Delete,
    /// Waits until the image has the change.
    Proposed,
}

const INSPECT: Phase = Phase::Inspect { found_garbage: false };

impl Tombstones {
    #[inline]
    pub fn tick<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        let archives = cx.metadata.image.archives();
        let (_, count) = archives.counts();
        self.is_due |= count > std::mem::replace(&mut self.count, count);
        if self.unchecked.is_empty() && std::mem::take(&mut self.is_due) {
            self.unchecked.extend(self.states.keys());
            if count > 0 && is_responsible(cx) {
                let due = archives.tombstones().filter(|tombstone| needs_listing(cx, tombstone));
                self.unchecked.extend(due.map(|tombstone| tombstone.archive));
            } else {
                (self.unchecked, self.states) = Default::default();
            }
        }
        let rest = self.unchecked.len().saturating_sub(ADDED_PER_TICK_MAX);
        self.unchecked.drain(rest..).for_each(|archive| self.jobs.push(archive));
        self.start_jobs(cx);
    }

    fn start_jobs<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        let archives = cx.metadata.image.archives();
        for _ in 0..ADDED_PER_TICK_MAX {
            let Some(archive) = self.jobs.pop() else { return };
            let known = self.states.remove(&archive);
            let Some(&tombstone) = archives.tombstone(archive).filter(|found| needs_listing(cx, found))
            else {
                continue;
            };
            let new =
                State { tombstone, phase: INSPECT, after: None, has_deleted: false, since_ms: cx.now.ms() };
            let state = known.filter(|state| state.tombstone == tombstone).unwrap_or(new);
            let due_ms = state.since_ms.saturating_add(cx.metadata.config.remote.delete_delay_ms);
            if archives.claim().is_lost() && !cx.is_owner {
                continue;
            }
            let must_wait = archives.marker().is_some() && (!cx.is_owner || cx.now.ms() < due_ms);
            if state.phase == Phase::Proposed || must_wait {
                self.states.insert(archive, state);
            } else if let Some(marker) = archives.marker() {
                let target = Target::Deleted { tombstone, deletes: state.phase == Phase::Delete };
                let job =
                    CollectJob { marker, after: state.after.clone(), limit: cx.options.list_page, target };
                self.jobs.start(cx.start(ArchiveJob::Collect(job)), archive, state);
            } else {
                // No upload starts before the marker is committed.
                cx.proposals.archive.push(ArchiveChange::DropTombstone(archive));
                self.states.insert(archive, State { phase: Phase::Proposed, ..state });
            }
        }
    }

    pub fn on_job<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        id: u64,
        result: Result<Progress, StoreError>,
    ) {
        let (archive, mut state) = self.jobs.finish(id);
        match result {
            Ok(progress) => {
                if state.advance(cx, progress) {
                    self.jobs.push(archive);
                }
                self.states.insert(archive, state);
                self.start_jobs(cx);
            }
            Err(error) => {
                if self.jobs.should_warn(cx.now.ms(), &error) {
                    let topic = state.tombstone.topic.to_string().into();
                    let message = format!("cannot empty a deleted archive: {error}");
                    cx.out.push(Effect::Log(LogEvent::Archive { topic, partition: -1, message }));
                }
                self.states.insert(archive, state);
            }
        }
    }

    pub fn check(&self) {
        self.jobs.check();
    }
}

impl State {
    /// Returns whether the next job is due before the next check.
    fn advance<H: Host>(&mut self, cx: &mut Context<'_, H>, progress: Progress) -> bool {
        self.after = progress.after;
        if let Phase::Inspect { found_garbage } = &mut self.phase {
            *found_garbage |= progress.found_garbage;
        }
        match self.phase {
            _ if self.after.is_some() => return true,
            Phase::Inspect { found_garbage: true } => self.phase = Phase::Delete,
            Phase::Inspect { found_garbage: false } => {
                let Tombstone { archive, empty_since_ms, .. } = self.tombstone;
                cx.proposals.archive.push(if empty_since_ms.is_some() && !self.has_deleted {
                    ArchiveChange::DropTombstone(archive)
                } else {
                    ArchiveChange::SetEmptySince { archive, time_ms: Some(cx.now.wall_ms) }
                });
                self.phase = Phase::Proposed;
            }
            Phase::Delete => (self.phase, self.has_deleted) = (INSPECT, true),
            Phase::Proposed => unreachable!("no job runs during a proposal"),
        }
        self.phase == Phase::Delete
    }
}

/// Whether this is the first shard of the first running broker that has a store.
fn is_responsible<H: Host>(cx: &Context<'_, H>) -> bool {
    let (image, identity) = (&cx.metadata.image, &cx.metadata.identity);
    let able = image.brokers().filter(|broker| image.is_unfenced(broker.id) && broker.has_remote_store());
    identity.shard == 0 && able.map(|broker| broker.id).min() == Some(identity.node_id)
}

fn needs_listing<H: Host>(cx: &Context<'_, H>, tombstone: &Tombstone) -> bool {
    let is_over =
        |since_ms: i64| cx.now.wall_ms >= since_ms.saturating_add_unsigned(cx.options.tombstone_delay_ms);
    tombstone.empty_since_ms.is_none_or(is_over)
}

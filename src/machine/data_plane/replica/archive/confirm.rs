//! Checks the store before a replica deletes or skips archived records (invariant D).
//!
//! A pointer proves only that the store once had them. It may have been replaced by an older copy since.

use super::collect::queue::JobQueue;
use super::collect::tree::Tree;
use super::inspect::Existence;
use super::{ArchiveJob, Context};
use crate::data_plane::partition::Presence;
use crate::data_plane::replica::Host;
use crate::tiered::archive::mutant::{self, Mutant};
use crate::tiered::archive::names::Prefix;
use crate::tiered::archive::{Remote, marker};
use crate::tiered::objects::{ManifestRef, StoreError, StoreErrorKind};
use ringlog_storage::store::PartitionIx;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use uuid::Uuid;

/// How long replication may use a result.
const PRESENCE_MS: u64 = 1_000;
/// A store that ends no check for this long counts as down, so that it does not stop replication.
const SILENCE_MS_MAX: u64 = 10_000;

/// Reads the manifest and the footers for some offsets.
#[derive(Clone)]
pub struct ConfirmJob {
    marker: Option<Uuid>,
    prefix: Prefix,
    manifest: ManifestRef,
    offsets: Range<i64>,
}

/// The store has the job's offsets below `end`.
pub(in crate::data_plane::replica) struct Confirmed {
    end: i64,
    error: Option<StoreError>,
}

impl ConfirmJob {
    pub(super) fn run(self, remote: &mut Remote<'_>) -> Confirmed {
        if mutant::on(Mutant::TrustsThePointer) {
            return Confirmed { end: self.offsets.end, error: None };
        }
        let mut end = self.offsets.start;
        let error = self.check(remote, &mut end).err();
        Confirmed { end, error }
    }

    fn check(&self, remote: &mut Remote<'_>, end: &mut i64) -> Result<(), StoreError> {
        self.marker.map_or(Ok(()), |id| marker::check(remote, id))?;
        let (mut tree, mut existence) =
            (Tree::load(remote, self.prefix, self.manifest)?, Existence::default());
        while let Some(entry) = tree.pop().filter(|_| *end < self.offsets.end) {
            match entry.height {
                _ if entry.offsets.end <= *end => {}
                0 => {
                    existence.check(remote, self.prefix, &entry)?;
                    *end = entry.offsets.end;
                }
                _ => tree.descend(remote, &entry)?,
            }
        }
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    /// A seed, or the restart of an elected log.
    Replica,
    Retention,
}

#[derive(Default)]
pub(in crate::data_plane::replica) struct Confirmations {
    jobs: JobQueue<(PartitionIx, Purpose), ConfirmJob>,
    /// The local starts that retention wants.
    starts: BTreeMap<PartitionIx, i64>,
    /// The replicas that wait for their [`Presence`].
    waiting: BTreeSet<PartitionIx>,
    silent_since_ms: u64,
    /// When each [`Presence`] expires.
    expiries: BTreeMap<PartitionIx, u64>,
}

impl Confirmations {
    /// Asks for the [`Presence`] of a replica's archived records.
    pub fn check_replica<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx) {
        if self.waiting.is_empty() {
            self.silent_since_ms = cx.now.ms();
        }
        if !self.expiries.contains_key(&ix) && self.waiting.insert(ix) {
            self.jobs.push((ix, Purpose::Replica));
            self.start_jobs(cx);
        }
    }

    /// Asks whether the local records below `start` can be deleted.
    pub fn check_segments(&mut self, ix: PartitionIx, start: i64) {
        self.starts.insert(ix, start);
        self.jobs.push((ix, Purpose::Retention));
    }

    /// A result ends with its partition and its archive.
    pub fn on_partition<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx) {
        if cx.table.get(ix).is_none_or(|partition| cx.logs.archive(partition).is_none()) {
            self.expiries.remove(&ix);
            cx.logs.replication.presences.remove(&ix);
        }
    }

    #[inline]
    pub fn tick<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        let now_ms = cx.now.ms();
        for (ix, _) in self.expiries.extract_if(.., |_, expires_ms| *expires_ms <= now_ms) {
            cx.logs.replication.presences.remove(&ix);
            cx.released.push(ix);
        }
        while now_ms >= self.silent_since_ms + SILENCE_MS_MAX
            && let Some(&ix) = self.waiting.first()
        {
            self.jobs.remove((ix, Purpose::Replica));
            self.publish(cx, ix, Presence::Unknown);
        }
        self.start_jobs(cx);
    }

    fn start_jobs<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        while let Some((ix, purpose)) = self.jobs.pop() {
            let start = if purpose == Purpose::Retention { self.starts.remove(&ix) } else { None };
            match plan(cx, ix, start) {
                Some(job) => self.jobs.start(cx.start(ArchiveJob::Confirm(job.clone())), (ix, purpose), job),
                None if purpose == Purpose::Replica => self.publish(cx, ix, Presence::Unknown),
                None => {}
            }
        }
    }

    /// Returns a partition and the offset below which local retention may delete now.
    pub fn on_job<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        id: u64,
        Confirmed { end, error }: Confirmed,
    ) -> Option<(PartitionIx, i64)> {
        let ((ix, purpose), job) = self.jobs.finish(id);
        self.silent_since_ms = cx.now.ms();
        // A commit may have made the manifest garbage, and a truncation may have given the log other offsets.
        let is_current = plan(cx, ix, Some(end)).is_some_and(|now| {
            now.prefix == job.prefix
                && now.offsets.start >= job.offsets.start
                && (error.is_none() || now.manifest == job.manifest)
        });
        if let (Some(error), Some(partition), true) = (&error, cx.table.get(ix), is_current) {
            cx.damaged.extend((error.kind == StoreErrorKind::NotFound).then_some(ix));
            if self.jobs.should_warn(cx.now.ms(), error) {
                cx.warn(
                    partition,
                    format!("keeping the local records from offset {end}, which the store lacks: {error}"),
                );
            }
        }
        match (purpose, error.map(|error| error.kind)) {
            (Purpose::Retention, _) => {}
            _ if !is_current => self.jobs.push((ix, purpose)),
            (_, Some(StoreErrorKind::NotFound | StoreErrorKind::Invalid)) => {
                self.publish(cx, ix, Presence::Missing)
            }
            (_, None) if !cx.metadata.image.archives().claim().is_lost() => {
                self.publish(cx, ix, Presence::Confirmed)
            }
            _ => self.publish(cx, ix, Presence::Unknown),
        }
        self.start_jobs(cx);
        (purpose == Purpose::Retention && is_current).then_some((ix, end))
    }

    fn publish<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx, presence: Presence) {
        self.waiting.remove(&ix);
        self.expiries.insert(ix, cx.now.ms() + PRESENCE_MS);
        cx.logs.replication.presences.insert(ix, presence);
        cx.released.push(ix);
    }
}

/// The check of the local records below `end`. Without that it starts at the log start: a follower may have older records.
fn plan<H: Host>(cx: &Context<'_, H>, ix: PartitionIx, end: Option<i64>) -> Option<ConfirmJob> {
    let (key, archives) = (cx.table.get(ix)?.key, cx.metadata.image.archives());
    let (pointer, store) = (archives.pointer(&key).filter(|pointer| !pointer.is_empty())?, &cx.logs.store);
    Some(ConfirmJob {
        marker: archives.marker(),
        prefix: Prefix { archive: pointer.archive, partition: key.partition },
        manifest: pointer.manifest?,
        offsets: end.map_or(0, |_| store.start_offset(ix)).max(pointer.log_start)
            ..end.unwrap_or(store.end_offset(ix)),
    })
}

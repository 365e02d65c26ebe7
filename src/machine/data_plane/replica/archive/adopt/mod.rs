//! Brings pointers up to date with the store when the metadata may be an old copy. Until then an elected replica does not
//! lead: it would reuse archived offsets, or replace them by fillers.
//!
//! | the metadata | the replica waits | if its log differs from the archive |
//! |---|---|---|
//! | are from a quorum recovery | until the archive is readable | the archive wins |
//! | have lost their claim, or are a single broker's at its start | while the store responds | both are kept until a take-over |
//! | any other at a start | for the check of the claim | |

mod job;
#[cfg(test)]
mod tests;

pub use job::AdoptJob;
pub(super) use job::Found;

use super::collect::queue::JobQueue;
use super::{ArchiveJob, Context};
use crate::base::time::Time;
use crate::cluster::metadata::Image;
use crate::data_plane::partition::Role;
use crate::data_plane::replica::{Host, Partition, SECOND_MS};
use crate::tiered::archive::invalid;
use crate::tiered::archive::names::Prefix;
use crate::tiered::archive::pointer::{ArchiveChange, Pointer, PointerChange};
use crate::tiered::objects::{ArchiveInfo, Source, StoreError};
use job::{Find, Work};
use ringlog_storage::PartitionKey;
use ringlog_storage::store::PartitionIx;
use std::collections::BTreeSet;

/// The longest wait for the store. It counts from the last result.
const WAIT_MS_MAX: u64 = 3_000;

#[derive(Default)]
pub(in crate::data_plane::replica) struct Adoptions {
    /// With the pointer and the leader epoch at their start.
    jobs: JobQueue<PartitionIx, (Pointer, i32)>,
    jobs_started: u64,
    retry_at_ms: u64,
    /// The elected replicas that wait, apart from those with unconfirmed pointers.
    held: BTreeSet<PartitionIx>,
    held_until_ms: u64,
    /// Whether all of them have their jobs.
    is_comparing: bool,
    /// The replicas that wait for the controller. They have no deadline, because its decision can replace their logs.
    proposed: BTreeSet<PartitionIx>,
    /// The replicas that have waited or led since the start.
    settled: BTreeSet<PartitionIx>,
}

/// A claim misses a snapshot that is younger than its last renewal. Among several brokers, Raft detects that.
fn compares_partitions(image: &Image) -> bool {
    image.archives().claim().is_lost() || image.brokers().nth(1).is_none()
}

impl Adoptions {
    /// Whether an elected replica with a confirmed pointer has to wait.
    pub fn holds_back(&mut self, now: Time, image: &Image, ix: PartitionIx, is_claim_checked: bool) -> bool {
        let is_doubtful = !is_claim_checked || compares_partitions(image);
        if is_doubtful && self.settled.insert(ix) {
            self.held.insert(ix);
            self.held_until_ms = now.ms() + WAIT_MS_MAX;
        }
        self.held.contains(&ix) || self.proposed.contains(&ix)
    }

    /// Only a new leader epoch or archive id refuses a proposal, and both lead here again.
    pub fn on_partition<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx) {
        match cx.table.get(ix) {
            Some(it) if it.is_leader && cx.metadata.image.archives().id(it.key.topic).is_some() => {
                _ = self.settled.insert(ix)
            }
            Some(_) => {}
            None => _ = (self.settled.remove(&ix), self.proposed.remove(&ix)),
        }
        if self.waiting(cx, ix).is_some() {
            self.jobs.push(ix);
            self.start_jobs(cx);
        }
    }

    #[inline]
    pub fn tick<H: Host>(&mut self, cx: &mut Context<'_, H>, is_claim_checked: bool) {
        let is_comparing = !self.held.is_empty() && compares_partitions(&cx.metadata.image);
        if cx.now.ms() >= self.held_until_ms || (is_claim_checked && !is_comparing) {
            cx.released.extend(std::mem::take(&mut self.held));
        } else if is_comparing && !self.is_comparing {
            self.held.iter().for_each(|ix| self.jobs.push(*ix));
        }
        self.is_comparing = is_comparing;
        self.start_jobs(cx);
    }

    /// A partition and its archive, if this broker is elected and has to compare them.
    fn waiting<'a, H: Host>(
        &self,
        cx: &Context<'a, H>,
        ix: PartitionIx,
    ) -> Option<(&'a Partition, Prefix, Pointer)> {
        let (partition, image) = (cx.table.get(ix)?, &cx.metadata.image);
        let (key, is_held) = (partition.key, self.held.contains(&ix) && compares_partitions(image));
        let pointer = *image.archives().pointer(&key).filter(|pointer| pointer.is_unconfirmed || is_held)?;
        let role = cx.metadata.role(&key, image.partition(key.topic, key.partition)?);
        let prefix = Prefix { archive: pointer.archive, partition: key.partition };
        matches!(role, Role::Leader { .. }).then_some((partition, prefix, pointer))
    }

    fn start_jobs<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        while cx.now.ms() >= self.retry_at_ms
            && let Some(ix) = self.jobs.pop()
        {
            let Some((partition, prefix, pointer)) = self.waiting(cx, ix) else { continue };
            let (Partition { key, leader_epoch, .. }, image) = (partition, &cx.metadata.image);
            let partitions = image.topic(key.topic).map_or(0, |topic| topic.partitions.len() as i32);
            self.jobs_started += 1;
            let work = Work::Find(Box::new(Find {
                marker: image.archives().marker(),
                pointer,
                local: cx.logs.store.start_offset(ix)..cx.logs.store.end_offset(ix),
                is_owner: !image.archives().claim().is_lost(),
                source: Source {
                    topic: partition.topic.to_string(),
                    topic_id: key.topic,
                    partition: key.partition,
                },
                info: ArchiveInfo {
                    log_start: 0,
                    leader_epoch: *leader_epoch,
                    partitions,
                    written_ms: cx.now.wall_ms,
                },
                ids: cx.id_source(("adoption", self.jobs_started)),
            }));
            self.jobs.start(
                cx.start(ArchiveJob::Adopt(AdoptJob { prefix, work })),
                ix,
                (pointer, *leader_epoch),
            );
        }
    }

    pub fn on_job<H: Host>(&mut self, cx: &mut Context<'_, H>, id: u64, result: Result<Found, StoreError>) {
        let (ix, basis) = self.jobs.finish(id);
        if result.is_ok() {
            self.held_until_ms = cx.now.ms() + WAIT_MS_MAX;
        }
        if let Some((partition, prefix, before)) =
            self.waiting(cx, ix).filter(|it| (it.2, it.0.leader_epoch) == basis)
        {
            self.jobs.remove(ix);
            match result {
                Ok(found) if before.is_unconfirmed => {
                    self.settled.insert(ix);
                    propose(cx, partition, &before, &found.pointer, PointerChange::Adopt(found.pointer));
                }
                Ok(found) if found.pointer.version == before.version => {
                    cx.released.extend(self.held.take(&ix))
                }
                Ok(found) => self.catch_up(cx, (partition, prefix, before), found),
                Err(error) => self.on_error(cx, partition, &before, &error),
            }
        }
        self.start_jobs(cx);
    }

    /// Proposes a newer pointer, once it is certain that this replaces no local record by another.
    fn catch_up<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        (partition, prefix, before): (&Partition, Prefix, Pointer),
        found: Found,
    ) {
        let (ix, store) = (partition.ix, &cx.logs.store);
        let last = store.end_offset(ix).min(found.pointer.end) - 1;
        if !found.is_compared && last >= before.end.max(store.start_offset(ix)) {
            let work =
                Work::Compare(Box::new(found), last, store.plan_read(ix, last, store.end_offset(ix), 1));
            let id = cx.start(ArchiveJob::Adopt(AdoptJob { prefix, work }));
            return self.jobs.start(id, ix, (before, partition.leader_epoch));
        }
        self.proposed.extend(self.held.take(&ix));
        let change = PointerChange::CatchUp {
            version: before.version,
            found: found.pointer,
            leader_epoch: found.leader_epoch,
        };
        propose(cx, partition, &before, &found.pointer, change);
    }

    fn on_error<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        partition: &Partition,
        before: &Pointer,
        error: &StoreError,
    ) {
        if before.is_unconfirmed || error.is_retriable() {
            self.jobs.push(partition.ix);
            self.retry_at_ms = cx.now.ms() + SECOND_MS;
        } else {
            cx.released.extend(self.held.take(&partition.ix));
        }
        let error = invalid(match before.is_unconfirmed {
            true => format!("offline after the quorum recovery, until its archive can be read: {error}"),
            false => format!("cannot continue from the store's archive: {error}"),
        });
        if self.jobs.should_warn(cx.now.ms(), &error) {
            cx.warn(partition, error.message);
        }
    }

    pub fn on_proposal<H: Host>(&mut self, cx: &mut Context<'_, H>, change: ArchiveChange) {
        if let ArchiveChange::Pointer { topic, partition, change: PointerChange::CatchUp { .. }, .. } = change
            && let Ok(partition) = cx.table.find(&PartitionKey { topic, partition })
        {
            cx.released.extend(self.proposed.take(&partition.ix));
        }
    }
}

fn propose<H: Host>(
    cx: &mut Context<'_, H>,
    partition: &Partition,
    before: &Pointer,
    found: &Pointer,
    change: PointerChange,
) {
    let [was, is] = [before, found].map(|pointer| pointer.log_start..pointer.end);
    if was != is {
        cx.warn(partition, format!("adopting the store's archive {is:?}; the metadata had {was:?}"));
    }
    cx.proposals.archive.push(ArchiveChange::pointer(
        partition.key,
        before.archive,
        partition.leader_epoch,
        change,
    ));
}

//! Brings pointers up to date with the store after a quorum recovery.
//!
//! The recovered metadata may lack commits whose records have left every disk. An elected replica therefore does not lead
//! while its pointer is unconfirmed: it would reuse archived offsets, or replace them by fillers.

mod job;
#[cfg(test)]
mod tests;

pub use job::AdoptJob;

use super::collect::queue::JobQueue;
use super::{ArchiveJob, Context};
use crate::archive::invalid;
use crate::archive::names::Prefix;
use crate::archive::pointer::{ArchiveChange, Pointer, PointerChange};
use crate::objects::StoreError;
use crate::partition::Role;
use crate::replica::{Host, Partition, SECOND_MS};
use ringlog_storage::store::PartitionIx;

#[derive(Default)]
pub(in crate::replica) struct Adoptions {
    jobs: JobQueue<PartitionIx, Prefix>,
    retry_at_ms: u64,
}

impl Adoptions {
    /// Only a new leader epoch or archive id refuses a proposal, and both lead here again.
    pub fn on_partition<H: Host>(&mut self, cx: &Context<'_, H>, ix: PartitionIx) {
        match unconfirmed(cx, ix) {
            Some(_) => self.jobs.push(ix),
            None => self.jobs.remove(ix),
        }
    }

    pub fn tick<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        while cx.now.ms() >= self.retry_at_ms
            && let Some(ix) = self.jobs.pop()
        {
            let Some((partition, prefix, pointer)) = unconfirmed(cx, ix) else { continue };
            let marker = cx.metadata.image.archives().marker();
            let job = AdoptJob { marker, prefix, pointer, leader_epoch: partition.leader_epoch };
            self.jobs.start(cx.start(ArchiveJob::Adopt(job)), ix, prefix);
        }
    }

    pub fn on_job<H: Host>(&mut self, cx: &mut Context<'_, H>, id: u64, result: Result<Pointer, StoreError>) {
        let (ix, prefix) = self.jobs.finish(id);
        let Some((partition, _, before)) = unconfirmed(cx, ix).filter(|it| it.1 == prefix) else { return };
        match result {
            Ok(found) => propose(cx, partition, &before, found),
            Err(error) => {
                self.jobs.push(ix);
                self.retry_at_ms = cx.now.ms() + SECOND_MS;
                let error = invalid(format!(
                    "offline after the quorum recovery, until its archive can be read: {error}"
                ));
                if self.jobs.should_warn(cx.now.ms(), &error) {
                    cx.warn(partition, error.message);
                }
            }
        }
        self.tick(cx);
    }
}

fn propose<H: Host>(cx: &mut Context<'_, H>, partition: &Partition, before: &Pointer, mut found: Pointer) {
    if found.manifest.is_none() {
        let start = found.log_start.max(cx.logs.store.start_offset(partition.ix));
        found = Pointer { version: found.version, ..Pointer::empty(found.archive, start) };
    }
    let [was, is] = [before, &found].map(|pointer| pointer.log_start..pointer.end);
    if was != is {
        cx.warn(
            partition,
            format!("adopting the store's archive {is:?}; the recovered metadata had {was:?}"),
        );
    }
    let adopt = PointerChange::Adopt(found);
    cx.proposals.archive.push(ArchiveChange::pointer(
        partition.key,
        found.archive,
        partition.leader_epoch,
        adopt,
    ));
}

/// A partition and its archive, if this broker is elected and the pointer is unconfirmed.
fn unconfirmed<'a, H: Host>(
    cx: &Context<'a, H>,
    ix: PartitionIx,
) -> Option<(&'a Partition, Prefix, Pointer)> {
    let (partition, image) = (cx.table.get(ix)?, &cx.metadata.image);
    let key = partition.key;
    let pointer = *image.archives().pointer(&key).filter(|pointer| pointer.is_unconfirmed)?;
    let role = cx.metadata.role(&key, image.partition(key.topic, key.partition)?);
    let prefix = Prefix { archive: pointer.archive, partition: key.partition };
    matches!(role, Role::Leader { .. }).then_some((partition, prefix, pointer))
}

//! Finds where an archived leader epoch ends, for OffsetForLeaderEpoch. The local log has forgotten those epochs.

use super::collect::led_pointer;
use super::collect::queue::JobQueue;
use super::{ArchiveJob, Context, inspect};
use crate::data_plane::replica::Host;
use crate::tiered::archive::Remote;
use crate::tiered::archive::names::Prefix;
use crate::tiered::objects::{ManifestRef, StoreError};
use ringlog_storage::store::PartitionIx;
use std::collections::BTreeMap;
use std::task::Poll;

/// Further requests get the local log's estimate.
const LOOKUPS_MAX: usize = 4_096;
/// How long a result serves the requests for it.
const RESULT_MS: u64 = 2_000;

/// Descends a manifest to the first batch of a later epoch.
pub struct EpochJob {
    prefix: Prefix,
    manifest: ManifestRef,
    log_start: i64,
    epoch: i32,
}

impl EpochJob {
    pub(super) fn run(self, remote: &mut Remote<'_>) -> Result<(i32, i64), StoreError> {
        let mut before = None;
        let later = inspect::find_batch(remote, self.prefix, self.manifest, &mut |offsets, epoch| {
            // What ends in a gap has no last epoch.
            let is_earlier = (0..=self.epoch).contains(&epoch);
            before = before.max(is_earlier.then_some(epoch));
            !is_earlier && offsets.end > self.log_start
        })?;
        Ok((
            before.unwrap_or(self.epoch),
            later.map_or(self.manifest.end, |it| it.base_offset).max(self.log_start),
        ))
    }
}

struct Lookup {
    result: Poll<Option<(i32, i64)>>,
    expires_ms: u64,
}

/// By partition and epoch.
#[derive(Default)]
pub(in crate::data_plane::replica) struct EpochLookups {
    lookups: BTreeMap<(PartitionIx, i32), Lookup>,
    jobs: JobQueue<(PartitionIx, i32), ()>,
}

impl EpochLookups {
    pub fn find<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        ix: PartitionIx,
        epoch: i32,
    ) -> Poll<Option<(i32, i64)>> {
        self.lookups.retain(|_, lookup| cx.now.ms() < lookup.expires_ms);
        if !self.lookups.contains_key(&(ix, epoch))
            && self.lookups.len() < LOOKUPS_MAX
            && plan(cx, ix, epoch).is_some()
        {
            self.lookups.insert((ix, epoch), Lookup { result: Poll::Pending, expires_ms: u64::MAX });
            self.jobs.push((ix, epoch));
            self.start_jobs(cx);
        }
        self.lookups.get(&(ix, epoch)).map_or(Poll::Ready(None), |lookup| lookup.result)
    }

    pub fn on_job<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        id: u64,
        result: Result<(i32, i64), StoreError>,
    ) {
        let ((ix, epoch), ()) = self.jobs.finish(id);
        let lookup = Lookup { result: Poll::Ready(result.ok()), expires_ms: cx.now.ms() + RESULT_MS };
        self.lookups.insert((ix, epoch), lookup);
        cx.woken.extend(cx.table.get(ix).map(|_| ix));
        self.start_jobs(cx);
    }

    fn start_jobs<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        while let Some((ix, epoch)) = self.jobs.pop() {
            match plan(cx, ix, epoch) {
                Some(job) => self.jobs.start(cx.start(ArchiveJob::Epoch(job)), (ix, epoch), ()),
                None => _ = self.lookups.remove(&(ix, epoch)),
            }
        }
    }
}

/// `None` unless this broker leads, and the archive has the offsets below its log.
fn plan<H: Host>(cx: &Context<'_, H>, ix: PartitionIx, epoch: i32) -> Option<EpochJob> {
    let (partition, pointer) = led_pointer(cx, ix)?;
    let start = cx.logs.store.start_offset(ix);
    let is_forgotten = epoch < partition.leader_epoch && cx.logs.epoch_end(partition, epoch)?.1 <= start;
    let is_needed = is_forgotten && (pointer.log_start + 1..=pointer.end).contains(&start);
    let prefix = Prefix { archive: pointer.archive, partition: partition.key.partition };
    Some(EpochJob {
        prefix,
        manifest: pointer.manifest.filter(|_| is_needed)?,
        log_start: pointer.log_start,
        epoch,
    })
}

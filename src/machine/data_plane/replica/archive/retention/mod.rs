//! Retention of tiered partitions.
//!
//! A leader never deletes a record itself: it proposes a log start, and the replicas and the collector follow the
//! committed pointer. A failed job is repeated at the next check.

mod job;
mod local;
#[cfg(test)]
mod tests;

pub use job::{RetentionJob, RetentionOutput};

use super::collect::queue::JobQueue;
use super::collect::{Collector, led_pointer};
use super::confirm::Confirmations;
use super::{ArchiveJob, Context};
use crate::cluster::config::TopicConfig;
use crate::cluster::metadata::Image;
use crate::data_plane::replica::proposals::Proposals;
use crate::data_plane::replica::retention::{expired_before, retained_from};
use crate::data_plane::replica::{Effect, Host, LogEvent, Partition, SECOND_MS, Until};
use crate::tiered::archive::mutant::{self, Mutant};
use crate::tiered::archive::names::Prefix;
use crate::tiered::archive::pointer::{ArchiveChange, Pointer, PointerChange};
use crate::tiered::objects::{Entry, StoreErrorKind};
use job::Limits;
use ringlog_storage::PartitionKey;
use ringlog_storage::store::{PartitionIx, VolumeIx};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use uuid::Uuid;

/// Spreads a check over several ticks.
const PARTITIONS_PER_TICK_MAX: usize = 256;

#[derive(Default)]
pub(in crate::data_plane::replica) struct Retention {
    /// The replicas of tiered topics, with or without a pointer.
    tiered: BTreeSet<PartitionIx>,
    led: BTreeMap<PartitionIx, Led>,
    is_due: bool,
    /// The partitions that the current check has yet to visit.
    unchecked: Vec<PartitionIx>,
    /// Whether that check only frees space on full volumes.
    is_local_only: bool,
    full_volumes: Vec<VolumeIx>,
    next_disk_check_ms: u64,
    jobs: JobQueue<PartitionIx, Basis>,
}

struct Led {
    key: PartitionKey,
    archive: Uuid,
    leader_epoch: i32,
    wanted_start: i64,
    /// A proposal is pending while this is above the pointer's log start. Only a new epoch or archive id can refuse it.
    proposed_start: i64,
    /// The oldest object when the manifest was last read. The store is not read again until it expires.
    oldest: Option<Entry>,
}

/// What a job's result depends on.
struct Basis {
    pointer: Pointer,
    leader_epoch: i32,
    config: Rc<TopicConfig>,
}

impl Led {
    /// Proposes the wanted start unless a proposal is pending. `bytes` is a version, and its size from that start on.
    fn propose<H: Host>(&mut self, image: &Image, proposals: &mut Proposals<H>, bytes: Option<(u64, u64)>) {
        let Some(pointer) = image.archives().pointer(&self.key) else { return };
        let shrinks =
            bytes.is_some_and(|(version, bytes)| version == pointer.version && bytes < pointer.bytes);
        if self.proposed_start <= pointer.log_start && (self.wanted_start > pointer.log_start || shrinks) {
            self.proposed_start = self.wanted_start;
            let change = PointerChange::AdvanceStart { log_start: self.wanted_start, bytes };
            proposals.archive.push(ArchiveChange::pointer(self.key, self.archive, self.leader_epoch, change));
        }
    }

    fn expire<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        partition: &Partition,
        start: i64,
        bytes: Option<(u64, u64)>,
    ) {
        if start > self.wanted_start.max(cx.logs.log_start(partition)) {
            let (topic, partition) = (partition.topic.clone(), partition.key.partition);
            cx.out.push(Effect::Log(LogEvent::Retention { topic, partition, log_start_offset: start }));
        }
        self.wanted_start = self.wanted_start.max(start);
        self.propose(&cx.metadata.image, cx.proposals, bytes);
    }
}

impl Retention {
    pub fn is_tiered(&self, ix: PartitionIx) -> bool {
        self.tiered.contains(&ix)
    }

    /// Makes the next tick start a check.
    pub fn schedule(&mut self) {
        self.is_due = !self.tiered.is_empty();
    }

    /// Proposes a log start as soon as the partition has a pointer. Returns false unless it is tiered and led here.
    pub fn request_start<H: Host>(
        &mut self,
        ix: PartitionIx,
        start: i64,
        image: &Image,
        proposals: &mut Proposals<H>,
    ) -> bool {
        let Some(led) = self.led.get_mut(&ix) else { return false };
        led.wanted_start = led.wanted_start.max(start);
        led.propose(image, proposals, None);
        true
    }

    pub fn on_partition<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx) {
        let (known, image) = (self.led.remove(&ix), &cx.metadata.image);
        let tiered = cx.table.get(ix).and_then(|open| Some((open, image.archives().id(open.key.topic)?)));
        let Some((&Partition { key, leader_epoch, is_leader, .. }, archive)) = tiered else {
            self.tiered.remove(&ix);
            return self.jobs.remove(ix);
        };
        self.tiered.insert(ix);
        if !is_leader {
            return self.jobs.remove(ix);
        }
        let mut led = match known.filter(|led| led.archive == archive) {
            Some(led) if led.leader_epoch == leader_epoch => led,
            // DeleteRecords requests survive into the next epoch, but their proposal is fenced.
            Some(led) if led.leader_epoch + 1 == leader_epoch => {
                Led { leader_epoch, proposed_start: 0, ..led }
            }
            _ => Led { key, archive, leader_epoch, wanted_start: 0, proposed_start: 0, oldest: None },
        };
        led.propose(image, cx.proposals, None);
        self.led.insert(ix, led);
    }

    pub fn tick<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        collector: &mut Collector,
        confirmations: &mut Confirmations,
    ) {
        if self.tiered.is_empty() {
            return;
        }
        // A disk can fill up long before the next regular check.
        if self.unchecked.is_empty() && (self.is_due || cx.now.ms() >= self.next_disk_check_ms) {
            self.next_disk_check_ms = cx.now.ms() + SECOND_MS;
            self.full_volumes = local::full_volumes(cx);
            self.is_local_only = !std::mem::take(&mut self.is_due);
            if !self.is_local_only || !self.full_volumes.is_empty() {
                self.unchecked.extend(&self.tiered);
            }
        }

        for _ in 0..PARTITIONS_PER_TICK_MAX {
            let Some(ix) = self.unchecked.pop() else { break };
            let Some(partition) = cx.table.get(ix) else { continue };
            if !self.is_local_only {
                self.check_leader(cx, ix);
                collector.on_check(cx, ix);
            }
            if let Some(start) = local::apply(cx, partition, &self.full_volumes, 0) {
                confirmations.check_segments(ix, start);
            }
        }
        self.start_jobs(cx);
    }

    /// The store has a partition's local records below `end`.
    pub fn on_confirmed<H: Host>(&self, cx: &mut Context<'_, H>, ix: PartitionIx, end: i64) {
        if let Some(partition) = cx.table.get(ix) {
            local::apply(cx, partition, &self.full_volumes, end);
        }
    }

    fn check_leader<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx) {
        let (Some(led), Some((partition, pointer))) = (self.led.get_mut(&ix), led_pointer(cx, ix)) else {
            return;
        };
        let (limits, store) = (limits(cx, partition, &pointer), &cx.logs.store);
        // What the local log alone proves needs no store. It says nothing about the age of earlier records.
        let before =
            limits.before.filter(|_| pointer.is_empty() || store.start_offset(ix) <= pointer.log_start);
        if let Some(start) =
            retained_from(&store.segments(ix), before, partition.config.retention_bytes, limits.offset)
        {
            led.expire(cx, partition, start, None);
        }
        let is_kept = |oldest: &Entry| {
            oldest.offsets.end > pointer.log_start
                && !limits.expires(oldest, pointer.bytes.saturating_sub(oldest.record_bytes))
        };
        if !pointer.is_empty() && !led.oldest.as_ref().is_some_and(is_kept) {
            self.jobs.push(ix);
        }
    }

    fn start_jobs<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        while let Some(ix) = self.jobs.pop() {
            if let Some((partition, pointer)) = led_pointer(cx, ix)
                && let Some(manifest) = pointer.manifest
            {
                let prefix = Prefix { archive: pointer.archive, partition: partition.key.partition };
                let limits = limits(cx, partition, &pointer);
                let job = RetentionJob { prefix, manifest, log_start: pointer.log_start, limits };
                let basis = Basis {
                    pointer,
                    leader_epoch: partition.leader_epoch,
                    config: Rc::clone(&partition.config),
                };
                self.jobs.start(cx.start(ArchiveJob::Retention(job)), ix, basis);
            }
        }
    }

    pub fn on_job<H: Host>(&mut self, cx: &mut Context<'_, H>, id: u64, output: RetentionOutput) {
        let (ix, basis) = self.jobs.finish(id);
        let (Some(led), Some((partition, pointer))) = (self.led.get_mut(&ix), led_pointer(cx, ix)) else {
            return;
        };
        let is_current = (pointer.archive, partition.leader_epoch)
            == (basis.pointer.archive, basis.leader_epoch)
            && Rc::ptr_eq(&partition.config, &basis.config);
        match output.0 {
            // A backup may have taken a lease since.
            Ok(retained) if is_current && retained.log_start <= start_max(cx, partition, &pointer) => {
                led.oldest = retained.oldest;
                led.expire(cx, partition, retained.log_start, Some((basis.pointer.version, retained.bytes)));
            }
            Err(error) if pointer == basis.pointer => {
                cx.damaged.extend((error.kind == StoreErrorKind::NotFound).then_some(ix));
                if self.jobs.should_warn(cx.now.ms(), &error) {
                    cx.warn(partition, format!("cannot apply retention: {error}"));
                }
                return;
            }
            _ => self.jobs.push(ix),
        }
        self.start_jobs(cx);
    }
}

/// The highest log start that retention may propose.
fn start_max<H: Host>(cx: &Context<'_, H>, partition: &Partition, pointer: &Pointer) -> i64 {
    if !partition.config.cleanup_policy.delete || partition.is_importing() {
        return pointer.log_start;
    }
    let is_disk_low = cx.host.is_disk_low(cx.logs.store.volume_of(partition.ix));
    let leased = cx.leases.bounds(cx.now.ms(), partition, is_disk_low).uncopied;
    cx.logs.offset(partition, Until::HighWatermark).min(leased).max(pointer.log_start)
}

fn limits<H: Host>(cx: &Context<'_, H>, partition: &Partition, pointer: &Pointer) -> Limits {
    // The segment that contains the archive end is left out: counting too little only delays a deletion.
    let from = if mutant::on(Mutant::CountsBothTiers) { 0 } else { pointer.end };
    let unarchived = || -> u64 {
        let segments = cx.logs.store.segments(partition.ix);
        segments.iter().filter(|segment| segment.base >= from).map(|segment| segment.bytes).sum()
    };
    Limits {
        before: expired_before(cx.now, partition.config.retention_ms),
        bytes: partition.config.retention_bytes.map(|bytes| bytes.saturating_sub(unarchived())),
        offset: start_max(cx, partition, pointer),
    }
}

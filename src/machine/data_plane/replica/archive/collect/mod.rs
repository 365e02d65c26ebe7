//! Deletes what a leader's pointer has not referenced for `ringlog.remote.delete.delay.ms`.
//!
//! Garbage is found by listing, so a crash or an election loses no work. Names sort by version, which lets most passes
//! list only one end of the archive. A failed pass continues at the next retention check.

#[cfg(test)]
pub(super) mod fixture;
mod job;
pub(super) mod queue;
#[cfg(test)]
mod tests;
mod tombstones;
pub(super) mod tree;

pub use job::{CollectJob, CollectOutput};

use super::{ArchiveJob, Context};
use crate::data_plane::replica::{Host, Partition};
use crate::tiered::archive::names::Prefix;
use crate::tiered::archive::pointer::Pointer;
use crate::tiered::objects::{ObjectId, ObjectName, StoreErrorKind};
use job::{Live, Target};
use queue::JobQueue;
use ringlog_storage::store::PartitionIx;
use std::collections::BTreeMap;
use tombstones::Tombstones;

#[derive(Default)]
pub(in crate::data_plane::replica) struct Collector {
    /// The led partitions that have a pointer.
    led: BTreeMap<PartitionIx, State>,
    jobs: JobQueue<PartitionIx, Pass>,
    tombstones: Tombstones,
}

struct State {
    prefix: Prefix,
    /// What the passes have covered.
    collected: Horizon,
    /// What they should cover.
    wanted: Horizon,
    /// The pointer that `wanted` is from.
    aged: Pointer,
    /// The next such pointer, and when it was current.
    aging: Option<(Pointer, u64)>,
    /// A pass between two of its jobs.
    pass: Option<Pass>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Horizon {
    log_start: i64,
    version: u64,
    day: u64,
}

struct Pass {
    prefix: Prefix,
    only_expired: bool,
    after: Option<ObjectName>,
    /// What is covered once it is complete.
    result: Horizon,
    /// The pointer's version when its last job started.
    version: u64,
}

impl State {
    fn next_pass(&self) -> Option<Pass> {
        let State { prefix, collected, wanted, .. } = *self;
        let all = Pass { prefix, only_expired: false, after: None, result: wanted, version: wanted.version };
        if wanted.day != collected.day {
            Some(all)
        } else if wanted.log_start > collected.log_start {
            Some(Pass {
                only_expired: true,
                result: Horizon { log_start: wanted.log_start, ..collected },
                ..all
            })
        } else if wanted.version > collected.version {
            // The manifest of version `v` has `v - 1` in its name.
            let before =
                collected.version.checked_sub(2).map(|version| ObjectId { version, random: u64::MAX });
            let result = Horizon { version: wanted.version, ..collected };
            Some(Pass { after: before.map(|id| prefix.name(id)), result, ..all })
        } else {
            None
        }
    }
}

impl Collector {
    pub fn on_partition<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx) {
        let Some((partition, pointer)) = led_pointer(cx, ix) else {
            self.led.remove(&ix);
            return self.jobs.remove(ix);
        };
        let prefix = Prefix { archive: pointer.archive, partition: partition.key.partition };
        if self.led.get(&ix).is_none_or(|state| state.prefix != prefix) {
            // The previous leader may have left expired objects. Its other garbage can wait for the daily pass.
            let collected = Horizon { log_start: 0, version: pointer.version, day: day(cx, prefix) };
            self.led.insert(
                ix,
                State { prefix, collected, wanted: collected, aged: pointer, aging: None, pass: None },
            );
        }
    }

    /// A retention check has reached a partition. One pass covers all commits since the last check.
    pub fn on_check<H: Host>(&mut self, cx: &Context<'_, H>, ix: PartitionIx) {
        let (Some(state), Some((_, pointer))) = (self.led.get_mut(&ix), led_pointer(cx, ix)) else { return };
        let (aged, since_ms) = *state.aging.get_or_insert((pointer, cx.now.ms()));
        if cx.metadata.image.archives().claim().is_lost() && !cx.is_owner {
            state.aging = None;
        } else if cx.now.ms() >= since_ms.saturating_add(cx.metadata.config.remote.delete_delay_ms) {
            (state.aged, state.aging) = (aged, None);
            state.wanted =
                Horizon { log_start: aged.log_start, version: aged.version, day: day(cx, state.prefix) };
        }
        if pointer.version > 0 && state.wanted != state.collected {
            self.jobs.push(ix);
        }
    }

    /// Makes the next tick check the deleted archives.
    pub fn schedule_tombstones(&mut self) {
        self.tombstones.is_due = true;
    }

    pub fn tick<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        self.start_jobs(cx);
        self.tombstones.tick(cx);
    }

    fn start_jobs<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        while let Some(ix) = self.jobs.pop() {
            if cx.is_owner
                && let Some(state) = self.led.get_mut(&ix)
                && let Some((_, pointer)) = led_pointer(cx, ix)
                && let Some(marker) = cx.metadata.image.archives().marker()
                && let Some(pass) = state.pass.take().or_else(|| state.next_pass())
            {
                assert_eq!(pass.prefix.archive, pointer.archive, "a pass ends with its archive");
                // A commit shows that an upload has found this cluster current. Further ones would overtake the job.
                let expects_latest = pointer.version == state.collected.version;
                let live = Live {
                    prefix: pass.prefix,
                    pointer: state.aged,
                    current: pointer,
                    only_expired: pass.only_expired,
                    expects_latest,
                };
                let (after, limit) = (pass.after.clone(), cx.options.list_page);
                let job = CollectJob { marker, after, limit, target: Target::Partition(Box::new(live)) };
                self.jobs.start(
                    cx.start(ArchiveJob::Collect(job)),
                    ix,
                    Pass { version: pointer.version, ..pass },
                );
            }
        }
    }

    pub fn on_job<H: Host>(&mut self, cx: &mut Context<'_, H>, id: u64, output: CollectOutput) {
        if output.is_deleted_archive {
            return self.tombstones.on_job(cx, id, output.result);
        }
        let (ix, pass) = self.jobs.finish(id);
        let state = self.led.get_mut(&ix).filter(|state| state.prefix == pass.prefix);
        let (Some(state), Some((partition, pointer))) = (state, led_pointer(cx, ix)) else { return };
        match output.result {
            Ok(progress) if progress.after.is_none() => state.collected = pass.result,
            Ok(progress) => state.pass = Some(Pass { after: progress.after, ..pass }),
            Err(_) if pointer.version != pass.version => state.pass = Some(pass),
            Err(error) => {
                cx.damaged.extend((error.kind == StoreErrorKind::NotFound).then_some(ix));
                if error.is_retriable() {
                    state.pass = Some(pass);
                } else {
                    // One unreadable page must not keep the other passes from running.
                    state.collected.day = pass.result.day;
                }
                if self.jobs.should_warn(cx.now.ms(), &error) {
                    cx.warn(partition, format!("cannot delete unreferenced objects: {error}"));
                }
                return;
            }
        }
        self.jobs.push(ix);
        self.start_jobs(cx);
    }

    pub fn check(&self) {
        self.jobs.check();
        self.tombstones.check();
    }
}

/// A partition and its pointer, if this broker leads it.
pub(super) fn led_pointer<'a, H: Host>(
    cx: &Context<'a, H>,
    ix: PartitionIx,
) -> Option<(&'a Partition, Pointer)> {
    let partition = cx.table.leader(ix).ok()?;
    Some((partition, *cx.metadata.image.archives().pointer(&partition.key)?))
}

/// Counts the intervals between listings for orphans. They follow the wall clock, so that elections do not postpone a
/// listing, and start at a different time for each partition.
fn day<H: Host>(cx: &Context<'_, H>, prefix: Prefix) -> u64 {
    let seed = prefix.archive.as_u64_pair().1 ^ u64::from(prefix.partition.unsigned_abs());
    let interval_ms = cx.options.orphan_interval_ms;
    (cx.now.wall_ms.unsigned_abs() + seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) % interval_ms) / interval_ms
}

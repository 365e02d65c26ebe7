//! Carries out the log cleaner's effects.

use super::{NodeState, Shard, decompress, storage_io};
use crate::clock::monotonic_ns;
use crate::device::with_class;
use crate::logging;
use crate::node::DataDir;
use crate::runtime::blocking::blocking;
use crate::runtime::perturb::{Step, pause};
use crate::runtime::task::begin_later;
use ringlog_machine::data_plane::replica::{CompactionEvent, cpu_slice_ns};
use ringlog_storage::background::{Class, Debt};
use ringlog_storage::compaction::{Budget, Failure, KeyMap, Pass, PassStatus};
use ringlog_storage::compression::DecodeLimits;
use std::rc::Rc;
use std::sync::PoisonError;

/// Runs one step of a pass on a worker thread.
pub(super) async fn run_step(shard: Rc<Shard>, pass: Box<Pass>, budget: Budget) {
    let pass = decompress::compact(&shard, pass, budget).await;
    if let PassStatus::Ended(Err(Failure::Fatal(error))) = pass.status() {
        return shard
            .shared
            .fail_directory(pass.volume(), &format!("writing a compacted segment failed: {error}"));
    }
    storage_io::halt_if_failed(&shard.shared.data_dirs[pass.volume()]).await;
    pause(Step::Job).await;
    shard.pulse().beat();
    shard.input().replicas.on_cleaner_step(shard.timing.read_time(), pass);
}

/// The part of a step that runs on the worker thread.
pub(super) fn work(node: &NodeState, pass: &mut Pass, budget: Budget, limits: DecodeLimits) {
    let DataDir { device, disk, .. } = &node.data_dirs[pass.volume()];
    pass.set_yield(device.is_busy().then(|| yield_in_slices(device.stats(Class::Compaction).debt)));
    if let Some(map) = pass.unused_key_map() {
        *map = replace_spare(node, None).unwrap_or_default();
    }
    with_class(Class::Compaction, || pass.run(&**disk, budget, limits));
    if let Some(map) = pass.unused_key_map().map(std::mem::take) {
        // In a virtual machine that returns free pages to its host, freeing this much stalls the disk.
        drop(replace_spare(node, device.is_busy().then_some(map)));
    }
}

/// Lets a shard or any other thread that waits for this core run after a short slice. A low priority would do that too,
/// but the worker could then starve while it has the turn at the device.
fn yield_in_slices(debt: Debt) -> Box<dyn FnMut() + Send> {
    let mut due_ns = 0;
    Box::new(move || {
        let began_ns = monotonic_ns();
        if began_ns >= due_ns {
            std::thread::yield_now();
            let now_ns = monotonic_ns();
            due_ns = now_ns + cpu_slice_ns(debt, now_ns - began_ns);
        }
    })
}

/// The caller frees the returned map, outside the lock.
fn replace_spare(node: &NodeState, map: Option<KeyMap>) -> Option<KeyMap> {
    std::mem::replace(&mut node.replicas.spare_key_map.lock().unwrap_or_else(PoisonError::into_inner), map)
}

/// Frees the spare key map if the disk is idle.
pub(super) fn release_key_map(shard: &Shard) {
    if !shard.shared.data_dirs.is_busy()
        && let Some(map) = replace_spare(&shard.shared, None)
    {
        begin_later(blocking(move || drop(map)));
    }
}

pub(super) fn log(topic: &str, partition: i32, event: CompactionEvent) {
    match event {
        CompactionEvent::Cleaned { clean_offset, read_bytes, written_bytes, duration_ms } => {
            logging::info!(%topic, partition, clean_offset, read_bytes, written_bytes, duration_ms, "compacted the log");
        }
        CompactionEvent::Undecodable { batches, first_offset } => logging::warn!(
            %topic,
            partition,
            batches,
            first_offset,
            "compaction keeps batches that it cannot decode, and the tombstones after them"
        ),
        CompactionEvent::Failed(error) => {
            logging::error!(%topic, partition, %error, "cannot compact the log; will retry")
        }
        CompactionEvent::StartedOver => logging::warn!(
            %topic,
            partition,
            "copying the log again: the leader has removed tombstones that this replica may have missed"
        ),
    }
}

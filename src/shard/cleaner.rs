//! Carries out the log cleaner's effects.

use super::{Shard, decompress};
use crate::runtime::perturb::{Step, pause};
use ringlog_machine::replica::CompactionEvent;
use ringlog_storage::compaction::{Budget, Failure, Pass, PassStatus};
use std::rc::Rc;

/// Runs one step of a pass on a worker thread.
pub(super) async fn run_step(shard: Rc<Shard>, pass: Box<Pass>, budget: Budget) {
    let pass = decompress::compact(&shard, pass, budget).await;
    if let PassStatus::Ended(Err(Failure::Fatal(error))) = pass.status() {
        return shard.shared.fatal(&format!("writing a compacted segment failed: {error}"));
    }
    pause(Step::Job).await;
    shard.pulse().beat();
    shard.input().replicas.on_cleaner_step(shard.timing.read_time(), pass);
}

pub(super) fn log(topic: &str, partition: i32, event: CompactionEvent) {
    match event {
        CompactionEvent::Cleaned { clean_offset, read_bytes, written_bytes, duration_ms } => {
            tracing::info!(%topic, partition, clean_offset, read_bytes, written_bytes, duration_ms, "compacted the log");
        }
        CompactionEvent::Undecodable { batches, first_offset } => tracing::warn!(
            %topic,
            partition,
            batches,
            first_offset,
            "compaction keeps batches that it cannot decode, and the tombstones after them"
        ),
        CompactionEvent::Failed(error) => {
            tracing::error!(%topic, partition, %error, "cannot compact the log; will retry")
        }
        CompactionEvent::StartedOver => tracing::warn!(
            %topic,
            partition,
            "copying the log again: the leader has removed tombstones that this replica may have missed"
        ),
    }
}

//! What HTTP clients are told: metrics, and whether the broker lives and can serve.

use crate::api::table::slot_name;
use crate::clock::monotonic_ms;
use crate::node::Node;
use crate::telemetry::http::Source;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::report::Report;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// How long a shard may be seen without a turn before the process counts as dead, ms. A turn takes a quarter of a second
/// at most where nothing is wrong.
const STUCK_MS: u64 = 10_000;

/// See the module's documentation.
pub(super) struct Health {
    pub node: Arc<Node>,
    /// Whether clients are accepted.
    pub is_serving: Arc<AtomicBool>,
    pub metrics: Metrics,
}

impl Source for Health {
    fn metrics(&self) -> String {
        self.metrics.encode()
    }

    fn latency(&self) -> String {
        let shards = self.node.counters.iter().enumerate();
        let shards = shards.map(|(id, shard)| shard.times.report(format!("shard {id}"), slot_name));
        let control = self.node.cluster.times.report("control".to_owned(), slot_name);
        let report = Report {
            node_id: self.node.node_id,
            uptime_ms: monotonic_ms(),
            executors: shards.chain([control]).collect(),
        };
        serde_json::to_string(&report).expect("plain numbers and texts become JSON")
    }

    fn ready(&self) -> Result<(), String> {
        if !self.is_serving.load(Ordering::Acquire) {
            return Err("the broker is not in service yet".to_owned());
        }
        let full = self.node.stores_full.iter().map(|full| full.load(Ordering::Relaxed));
        ready(self.node.is_disk_low(), full)?;
        match self.node.is_disk_stuck() {
            true => Err("the disk is stalled: writes are not completing".to_owned()),
            false => Ok(()),
        }
    }

    fn live(&self) -> Result<(), String> {
        live(self.node.pulses[..self.node.shards].iter().map(|pulse| pulse.still_ms()))
    }
}

fn ready(disk_is_low: bool, mut stores_full: impl Iterator<Item = bool>) -> Result<(), String> {
    if disk_is_low {
        return Err("the disk is full: produce requests are rejected".to_owned());
    }
    match stores_full.position(|full| full) {
        Some(shard) => Err(format!("shard {shard} is out of disk space: its produce requests are rejected")),
        None => Ok(()),
    }
}

fn live(shards_still_ms: impl Iterator<Item = u64>) -> Result<(), String> {
    let mut shards = shards_still_ms.enumerate();
    match shards.find(|(_, still_ms)| *still_ms > STUCK_MS) {
        Some((shard, still_ms)) => {
            Err(format!("shard {shard} has made no progress for {} s", still_ms / 1000))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_or_store_is_not_ready_and_says_which() {
        assert_eq!(ready(false, [false, false].into_iter()), Ok(()));
        assert!(ready(true, [false].into_iter()).unwrap_err().contains("the disk is full"));
        let why = ready(false, [false, true].into_iter()).unwrap_err();
        assert!(why.starts_with("shard 1 is out of disk space"), "{why}");
    }

    #[test]
    fn a_shard_that_makes_no_turn_is_not_live() {
        assert_eq!(live([0, 250, STUCK_MS].into_iter()), Ok(()));
        let why = live([0, STUCK_MS + 2500].into_iter()).unwrap_err();
        assert_eq!(why, "shard 1 has made no progress for 12 s");
    }
}

//! What HTTP clients are told: metrics, and whether the broker lives, can serve and has caught up.

use crate::clock::monotonic_ms;
use crate::runtime::stalls::PAUSES;
use crate::shard::{Message, NodeState, Shard};
use crate::telemetry::http::Source;
use crate::telemetry::io::{IoMetrics, LatencyReport};
use crate::telemetry::metrics::Metrics;
use crate::telemetry::probe::Probe;
use crate::telemetry::report::Report;
use ringlog_api::table::slot_name;
use ringlog_machine::control::Isolation;
use ringlog_machine::metadata::{Image, Partition};
use ringlog_storage::PartitionKey;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

/// How long a shard may be seen without a turn before the process counts as dead, ms. A turn takes a quarter of a second
/// at most where nothing is wrong.
const STUCK_MS: u64 = 10_000;
/// How long `/health/synced` waits for a shard's image, ms. Orchestrators wait a second for the response.
const IMAGE_WAIT_MS: u64 = 500;
const NOT_SERVING: &str = "the broker is not in service yet";

/// See the module's documentation.
pub(super) struct Health {
    pub node: Arc<NodeState>,
    pub metrics: Arc<Metrics>,
    pub catch_up: Mutex<CatchUp>,
}

/// The state behind `/health/synced`.
#[derive(Default)]
pub(super) struct CatchUp {
    shards: Vec<Probe<ShardState>>,
    /// Never reset. Otherwise one broker's fault, which shrinks ISRs everywhere, could make all brokers unready.
    is_done: bool,
}

struct ShardState {
    image: Arc<Image>,
    /// See [`Shard::standing_by`].
    standing_by: Vec<PartitionKey>,
}

impl ShardState {
    fn of(shard: &Shard) -> ShardState {
        ShardState { image: shard.image(), standing_by: shard.standing_by() }
    }
}

pub(super) fn io_metrics(node: &Arc<NodeState>) -> IoMetrics {
    let node = Arc::clone(node);
    IoMetrics { shards: node.counters.clone(), devices: Box::new(move || node.data_dirs.devices()) }
}

impl Source for Health {
    fn metrics(&self) -> String {
        self.metrics.encode()
    }

    fn latency(&self) -> String {
        let (mut executors, mut slowest_background) = (Vec::new(), Vec::new());
        for (id, shard) in self.node.counters.iter().enumerate() {
            let (executor, sets) = shard.times.report_with_classes(format!("shard {id}"), slot_name);
            executors.push(executor);
            for classes in sets {
                slowest_background.push(classes.iter().map(|class| class.name().to_owned()).collect());
            }
        }
        executors.push(self.node.control_plane.counters.times.report("control".to_owned(), slot_name));
        let requests = Report { node_id: self.node.node_id, uptime_ms: monotonic_ms(), executors };
        let report = LatencyReport {
            requests,
            io: io_metrics(&self.node).report(),
            slowest_background,
            paused_ms: Some(PAUSES.total_ms()),
        };
        serde_json::to_string(&report).expect("plain numbers and texts become JSON")
    }

    fn ready(&self) -> Result<(), String> {
        if !self.node.lifecycle.is_serving.load(Ordering::Acquire) {
            return Err(NOT_SERVING.to_owned());
        }
        if matches!(self.node.control_plane.links.isolation(), Isolation::Fenced | Isolation::Stale) {
            return Err("the broker is fenced: it cannot reach the controller".to_owned());
        }
        let has_space = self.node.data_dirs.iter().map(|(volume, dir)| {
            ready(
                self.node.is_disk_low(volume),
                dir.stores_full.iter().map(|full| full.load(Ordering::Relaxed)),
            )
        });
        // One directory with space is enough.
        has_space.reduce(Result::or).transpose()?;
        match self.node.data_dirs.online().iter().all(|dir| dir.is_stalled()) {
            true => Err("the disk is stalled: writes are not completing".to_owned()),
            false => Ok(()),
        }
    }

    fn warnings(&self) -> Vec<String> {
        let dirs = &self.node.data_dirs;
        let offline = dirs.offline_paths.lock().unwrap_or_else(PoisonError::into_inner);
        let mut warnings: Vec<_> =
            offline.iter().map(|path| format!("data directory {path} is offline")).collect();
        // The status already describes a single directory.
        if dirs.online().len() > 1 {
            for dir in dirs.online().iter().filter(|dir| dir.is_full() || dir.is_stalled()) {
                let fault = if dir.is_full() { "full" } else { "stalled" };
                warnings.push(format!("data directory {} is {fault}", dir.path.display()));
            }
        }
        warnings
    }

    fn live(&self) -> Result<(), String> {
        live(self.node.pulses[..self.node.shards].iter().map(|pulse| pulse.still_ms()))
    }

    fn synced(&self) -> Result<(), String> {
        let deadline_ms = monotonic_ms() + IMAGE_WAIT_MS;
        let mut state = self.catch_up.lock().unwrap_or_else(PoisonError::into_inner);
        if state.is_done {
            return Ok(());
        }
        if self.node.lifecycle.is_serving.load(Ordering::Acquire) {
            state.shards.resize_with(self.node.shards, Probe::default);
            for (probe, mailbox) in state.shards.iter_mut().zip(self.node.mailboxes.iter()) {
                probe.start(|reply| {
                    mailbox
                        .send(Message::Run(Box::new(move |shard| drop(reply.send(ShardState::of(shard))))));
                });
            }
            state.shards.iter_mut().for_each(|probe| probe.wait(deadline_ms));
        }
        let (node, shards) = (self.node.node_id, || state.shards.iter().filter_map(Probe::latest));
        let image =
            shards().next().map(|it| &it.image).filter(|it| it.is_unfenced(node)).ok_or(NOT_SERVING)?;
        let standing_by: BTreeSet<&PartitionKey> = shards().flat_map(|it| &it.standing_by).collect();
        let partitions = image.partitions().filter(|(topic, index, _)| {
            !standing_by.contains(&PartitionKey { topic: topic.id, partition: *index })
        });
        synced(node, partitions.map(|(topic, index, partition)| (&*topic.name, index, &**partition)))?;
        // This also releases the images.
        *state = CatchUp { is_done: true, shards: Vec::new() };
        Ok(())
    }
}

/// Whether all replicas of a broker are in the ISR. A partition without a leader has no ISR to join, and a replica that a
/// move is adding may copy for hours although no producer depends on it.
fn synced<'a>(
    node: i32,
    partitions: impl Iterator<Item = (&'a str, i32, &'a Partition)>,
) -> Result<(), String> {
    let mut behind = partitions.filter(|(_, _, partition)| {
        let is_expected = partition.replicas.contains(&node) && !partition.adding.contains(&node);
        is_expected && partition.leader.is_some() && !partition.isr.contains(&node)
    });
    match behind.next() {
        Some((topic, index, _)) => {
            Err(format!("replicas out of sync: {}, such as {topic}-{index}", 1 + behind.count()))
        }
        None => Ok(()),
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
    fn only_assigned_replicas_with_a_leader_must_be_in_sync() {
        let behind = Partition {
            replicas: vec![1, 2],
            isr: vec![1],
            elr: Vec::new(),
            adding: Vec::new(),
            removing: Vec::new(),
            last_known_leader: None,
            leader: Some(1),
            leader_epoch: 0,
            partition_epoch: 0,
        };
        let partitions = [
            Partition { isr: vec![1, 2], ..behind.clone() },
            Partition { leader: None, isr: Vec::new(), ..behind.clone() },
            Partition { adding: vec![2], ..behind.clone() },
            Partition { replicas: vec![1, 3], ..behind.clone() },
            Partition { removing: vec![2], ..behind.clone() },
            behind,
        ];
        let first =
            |count: usize| synced(2, (0..).zip(&partitions[..count]).map(|(index, p)| ("t", index, p)));
        assert_eq!(first(4), Ok(()));
        assert_eq!(first(6).unwrap_err(), "replicas out of sync: 2, such as t-4");
    }

    #[test]
    fn a_shard_that_makes_no_turn_is_not_live() {
        assert_eq!(live([0, 250, STUCK_MS].into_iter()), Ok(()));
        let why = live([0, STUCK_MS + 2500].into_iter()).unwrap_err();
        assert_eq!(why, "shard 1 has made no progress for 12 s");
    }
}

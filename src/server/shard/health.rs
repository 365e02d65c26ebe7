//! The broker's health checks. They block, so they run on HTTP and worker threads.

use super::{Message, NodeState, Shard};
use crate::clock::monotonic_ms;
use crate::node::ControlMessage;
use crate::node::probes::{Probes, ShardState};
use crate::telemetry::probe::Probe;
use ringlog_machine::cluster::metadata::{Image, Partition};
use ringlog_machine::control_plane::control::Isolation;
use ringlog_storage::PartitionKey;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::atomic::Ordering;

/// A shard without a turn for this long is stuck. A healthy turn takes at most a quarter of a second.
const STUCK_MS: u64 = 10_000;
/// How long a check waits for the executors. Orchestrators wait a second for the response.
const WAIT_MS: u64 = 500;
const NOT_SERVING: &str = "the broker is not in service yet";

/// Why a check has failed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Unhealthy {
    cause: String,
    /// A topic and partition that the cause applies to.
    example: Option<(String, i32)>,
}

impl Unhealthy {
    /// One line, which names a topic only if the caller may describe it.
    pub fn text(self, is_visible: impl Fn(&str) -> bool) -> String {
        match self.example.filter(|(topic, _)| is_visible(topic)) {
            Some((topic, index)) => format!("{}, such as {topic}-{index}", self.cause),
            None => self.cause,
        }
    }
}

impl<T: Into<String>> From<T> for Unhealthy {
    fn from(cause: T) -> Unhealthy {
        Unhealthy { cause: cause.into(), example: None }
    }
}

/// Whether every shard makes progress.
pub(crate) fn live(node: &NodeState) -> Result<(), String> {
    none_is_stuck(node.pulses[..node.shards].iter().map(|pulse| pulse.still_ms()))
}

/// Whether the broker serves clients.
pub(crate) fn ready(node: &NodeState) -> Result<(), String> {
    if !node.lifecycle.is_serving.load(Ordering::Acquire) {
        return Err(NOT_SERVING.to_owned());
    }
    if matches!(node.control_plane.links.isolation(), Isolation::Fenced | Isolation::Stale) {
        live(node)?;
        return Err("the broker is fenced: it cannot reach the controller".to_owned());
    }
    let dirs = node.data_dirs.iter().map(|(volume, dir)| {
        has_space(node.is_disk_low(volume), dir.shard_states().map(|state| state.is_full))
    });
    // One directory with space is enough.
    dirs.reduce(Result::or).transpose()?;
    match node.data_dirs.online().iter().all(|dir| dir.state().is_stalled()) {
        true => Err("the disk is stalled: writes are not completing".to_owned()),
        false => Ok(()),
    }
}

/// Whether the broker is unfenced and in all of its ISRs now.
pub(crate) fn synced(node: &NodeState) -> Result<(), Unhealthy> {
    if !node.lifecycle.is_serving.load(Ordering::Acquire) {
        return Err(NOT_SERVING.into());
    }
    check_replicas(node, &mut node.control_plane.probes.lock().shards, monotonic_ms() + WAIT_MS)
}

/// Whether the cluster can rely on this broker now, while another one stops.
pub(crate) fn stable(node: &NodeState) -> Result<(), Unhealthy> {
    ready(node)?;
    let Probes { control, shards } = &mut *node.control_plane.probes.lock();
    let deadline_ms = monotonic_ms() + WAIT_MS;
    control.start(|reply| node.control.send(ControlMessage::CheckStability { reply }));
    control.wait(deadline_ms);
    match control.take() {
        None => Err("the control plane does not respond".into()),
        Some(Some(instability)) => Err(instability.to_string().into()),
        Some(None) => check_replicas(node, shards, deadline_ms),
    }
}

/// Whether every partition of this broker can meet its min ISR without it, once all other replicas are in sync.
pub(crate) fn redundant(node: i32, image: &Image) -> Result<(), Unhealthy> {
    let dependent = image.partitions().filter(|(topic, _, partition)| {
        let replicas = || partition.replicas.iter().filter(|id| !partition.adding.contains(id));
        replicas().any(|id| *id == node) && replicas().count() <= image.min_insync(topic, partition)
    });
    none_of(
        "partitions that need it for their min ISR",
        dependent.map(|(topic, index, _)| (&*topic.name, index)),
    )
}

/// Fails with the number of these partitions, and the first.
fn none_of<'a>(what: &str, mut partitions: impl Iterator<Item = (&'a str, i32)>) -> Result<(), Unhealthy> {
    let Some((topic, index)) = partitions.next() else { return Ok(()) };
    Err(Unhealthy {
        cause: format!("{what}: {}", 1 + partitions.count()),
        example: Some((topic.to_owned(), index)),
    })
}

fn check_replicas(
    node: &NodeState,
    probes: &mut Vec<Probe<ShardState>>,
    deadline_ms: u64,
) -> Result<(), Unhealthy> {
    probes.resize_with(node.shards, Probe::default);
    for (probe, mailbox) in probes.iter_mut().zip(node.mailboxes.iter()) {
        probe.start(|reply| {
            let respond = move |shard: &Rc<Shard>| {
                drop(reply.send(ShardState { image: shard.image(), standing_by: shard.standing_by() }));
            };
            mailbox.send(Message::Run(Box::new(respond)));
        });
    }
    probes.iter_mut().for_each(|probe| probe.wait(deadline_ms));
    let responses: Vec<_> = probes.iter_mut().map(Probe::take).collect();
    let state =
        |(id, state): (usize, Option<ShardState>)| state.ok_or(format!("shard {id} does not respond"));
    let shards: Vec<ShardState> = responses.into_iter().enumerate().map(state).collect::<Result<_, _>>()?;
    let image =
        shards.first().map(|it| &it.image).filter(|it| it.is_unfenced(node.node_id)).ok_or(NOT_SERVING)?;
    let standing_by: BTreeSet<&PartitionKey> = shards.iter().flat_map(|it| &it.standing_by).collect();
    let partitions = image.partitions().filter(|(topic, index, _)| {
        !standing_by.contains(&PartitionKey { topic: topic.id, partition: *index })
    });
    is_in_all_isrs(
        node.node_id,
        partitions.map(|(topic, index, partition)| (&*topic.name, index, &**partition)),
    )
}

/// A partition without a leader has no ISR to join. A replica that a move is adding may copy for hours, although no producer
/// depends on it.
fn is_in_all_isrs<'a>(
    node: i32,
    partitions: impl Iterator<Item = (&'a str, i32, &'a Partition)>,
) -> Result<(), Unhealthy> {
    let behind = partitions.filter(|(_, _, partition)| {
        let is_expected = partition.replicas.contains(&node) && !partition.adding.contains(&node);
        is_expected && partition.leader.is_some() && !partition.isr.contains(&node)
    });
    none_of("replicas out of sync", behind.map(|(topic, index, _)| (topic, index)))
}

fn has_space(disk_is_low: bool, mut stores_full: impl Iterator<Item = bool>) -> Result<(), String> {
    if disk_is_low {
        return Err("the disk is full: produce requests are rejected".to_owned());
    }
    match stores_full.position(|full| full) {
        Some(shard) => Err(format!("shard {shard} is out of disk space: its produce requests are rejected")),
        None => Ok(()),
    }
}

fn none_is_stuck(shards_still_ms: impl Iterator<Item = u64>) -> Result<(), String> {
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
        assert_eq!(has_space(false, [false, false].into_iter()), Ok(()));
        assert!(has_space(true, [false].into_iter()).unwrap_err().contains("the disk is full"));
        let why = has_space(false, [false, true].into_iter()).unwrap_err();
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
        let first = |count: usize| {
            is_in_all_isrs(2, (0..).zip(&partitions[..count]).map(|(index, p)| ("t", index, p)))
        };
        assert_eq!(first(4), Ok(()));
        assert_eq!(first(6).unwrap_err().text(|_| true), "replicas out of sync: 2, such as t-4");
        assert_eq!(first(6).unwrap_err().text(|_| false), "replicas out of sync: 2");
    }

    #[test]
    fn a_shard_that_makes_no_turn_is_not_live() {
        assert_eq!(none_is_stuck([0, 250, STUCK_MS].into_iter()), Ok(()));
        let why = none_is_stuck([0, STUCK_MS + 2500].into_iter()).unwrap_err();
        assert_eq!(why, "shard 1 has made no progress for 12 s");
    }
}

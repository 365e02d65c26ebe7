//! Follows the moves in progress, and remembers those that have ended. None of this is stored.

use super::loads::Loads;
use super::{Event, MoveStatus, Step};
use crate::cluster::metadata::balancing::{Move, PartitionId, Reason};
use crate::cluster::metadata::{Image, Partition};
use std::collections::{BTreeMap, BTreeSet};

/// How long a removed replica may still count in its broker's disk usage.
const DELETION_MS: u64 = 10_000;

/// Why a partition is left alone for `ringlog.balance.rest.ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rest {
    Moved,
    /// An operator has cancelled a move with this reason.
    Cancelled(Reason),
}

#[derive(Default)]
pub(crate) struct Moves {
    in_progress: BTreeMap<PartitionId, Move>,
    /// Moves that the balancer itself is returning to their original replicas.
    reverted: BTreeSet<PartitionId>,
    /// Each with the time at which it began.
    rests: BTreeMap<PartitionId, (Rest, u64)>,
    /// When each replica was removed, from which broker, and its size.
    deleted: Vec<(u64, i32, u64)>,
}

impl Moves {
    pub fn on_image(&mut self, now_ms: u64, image: &Image, loads: &Loads, events: &mut Vec<Event>) {
        let partition = |(topic, index): PartitionId| image.partition(topic, index);
        let has_ended = |id: &PartitionId, _: &mut Move| partition(*id).is_none_or(|it| !it.is_reassigning());
        for (id, Move { reason, original }) in self.in_progress.extract_if(.., has_ended) {
            let is_reverted = self.reverted.remove(&id);
            let Some(after) = partition(id) else { continue };
            let removed: Vec<i32> =
                original.iter().copied().filter(|it| !after.replicas.contains(it)).collect();
            let is_cancelled = removed.is_empty() && after.replicas.len() == original.len();
            events.push(if is_cancelled { Event::Cancelled(id) } else { Event::Completed(id) });
            let rest = if is_cancelled && !is_reverted { Rest::Cancelled(reason) } else { Rest::Moved };
            self.rests.insert(id, (rest, now_ms));
            self.deleted.extend(removed.into_iter().map(|node| (now_ms, node, loads.of(id).bytes)));
        }
        for (id, _) in image.moving() {
            self.in_progress.insert(id, record(image, id));
        }
        assert!(
            self.reverted.iter().all(|id| self.in_progress.contains_key(id)),
            "a revert ends with its move"
        );
    }

    /// The balancer is about to propose this step.
    pub fn on_step(&mut self, now_ms: u64, step: &Step) {
        let id = (step.topic_id, step.partition);
        if self.in_progress.get(&id).is_some_and(|it| step.to.iter().all(|node| it.original.contains(node))) {
            self.reverted.insert(id);
        }
        self.rest(now_ms, id);
    }

    pub fn rest(&mut self, now_ms: u64, id: PartitionId) {
        self.rests.insert(id, (Rest::Moved, now_ms));
    }

    /// Returns whether anything has expired.
    pub fn expire(&mut self, now_ms: u64, rest_ms: u64) -> bool {
        let before = self.rests.len() + self.deleted.len();
        self.rests.retain(|_, (_, since_ms)| now_ms - *since_ms < rest_ms);
        self.deleted.retain(|(at_ms, ..)| now_ms - at_ms < DELETION_MS);
        self.rests.len() + self.deleted.len() < before
    }

    pub fn end_rests(&mut self) {
        self.rests.clear();
    }

    pub fn rests(&self) -> BTreeMap<PartitionId, Rest> {
        self.rests.iter().map(|(id, (rest, _))| (*id, *rest)).collect()
    }

    /// For each broker, the bytes of removed replicas whose space may not be free yet.
    pub fn deleting_bytes(&self) -> BTreeMap<i32, u64> {
        let mut sums = BTreeMap::new();
        self.deleted.iter().for_each(|(_, node, bytes)| *sums.entry(*node).or_default() += bytes);
        sums
    }

    /// The progress of every move.
    pub fn status(image: &Image, loads: &Loads) -> Vec<MoveStatus> {
        let mut all: Vec<_> =
            image.moving().map(|(id, partition)| status(image, loads, id, partition)).collect();
        all.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        all
    }
}

fn record(image: &Image, (topic, index): PartitionId) -> Move {
    image.move_of(topic, index).expect("the partition is moving")
}

fn status(image: &Image, loads: &Loads, id: PartitionId, partition: &Partition) -> MoveStatus {
    let (Move { reason, original }, log) = (record(image, id), loads.of(id));
    let (mut bytes_left, mut bytes_per_s, mut eta_s) = (0, 0, Some(0));
    for node in partition.adding.iter().filter(|node| !partition.isr.contains(node)) {
        let copy = loads.copy(id, *node);
        let left = log.bytes.saturating_sub(copy.bytes);
        let rate = if image.is_unfenced(*node) { copy.bytes_per_s } else { 0 };
        (bytes_left, bytes_per_s) = (bytes_left + left, bytes_per_s + rate);
        // A copy gains only what it is faster than the producers.
        let seconds = left.checked_div(rate.saturating_sub(log.bytes_per_s));
        eta_s = eta_s.zip(seconds).map(|(slowest, seconds)| seconds.max(slowest));
    }
    MoveStatus {
        topic: image.topic(id.0).expect("a move ends with its topic").name.to_string(),
        partition: id.1,
        reason,
        from: original,
        to: partition.replicas[..partition.replication_factor()].to_vec(),
        bytes: log.bytes * partition.adding.len() as u64,
        bytes_left,
        bytes_per_s,
        eta_s,
    }
}

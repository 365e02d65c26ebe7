//! What the active controller remembers about directories. It is not stored: a new controller starts the timers again.

use crate::base::backoff::Backoff;
use crate::cluster::config::BalanceConfig;
use crate::cluster::metadata::Image;
use crate::cluster::metadata::balancing::BrokerMode;
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The pause after a broker's first aborted move. It doubles until a move completes.
const BACKOFF_MS_MIN: u64 = 5_000;
const BACKOFF_MS_MAX: u64 = 600_000;

/// The state of the timers at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Timeouts {
    /// Replicas whose last move was requested or ended less than `ringlog.balance.rest.ms` ago, with the time of that.
    pub resting: BTreeMap<(i32, PartitionKey), u64>,
    /// Brokers that start no move, because one was aborted. The cause may be a drive, so other replicas would fail too.
    pub backing_off: BTreeSet<i32>,
    /// Directories that have been offline for `ringlog.balance.dead.timeout.ms`, outside maintenance.
    pub dead: BTreeSet<(i32, Uuid)>,
}

#[derive(Default)]
struct Pause {
    backoff: Backoff<BACKOFF_MS_MIN, BACKOFF_MS_MAX>,
    until_ms: u64,
}

#[derive(Default)]
pub(crate) struct History {
    /// The target of each move in progress.
    targets: BTreeMap<(i32, PartitionKey), Uuid>,
    ended_ms: BTreeMap<(i32, PartitionKey), u64>,
    backoffs: BTreeMap<i32, Pause>,
    offline_since_ms: BTreeMap<(i32, Uuid), u64>,
}

impl History {
    pub fn on_image(&mut self, now_ms: u64, image: &Image) {
        let targets = image.directory_moves().map(|(node, key, it)| ((node, key), it.target)).collect();
        for ((node, key), target) in std::mem::replace(&mut self.targets, targets) {
            let exists =
                image.partition(key.topic, key.partition).is_some_and(|it| it.replicas.contains(&node));
            if !exists || self.targets.contains_key(&(node, key)) {
                continue;
            }
            self.ended_ms.insert((node, key), now_ms);
            let pause = self.backoffs.entry(node).or_default();
            if image.directory_of(node, &key) == Some(target) {
                pause.backoff.reset();
            } else if now_ms >= pause.until_ms {
                pause.until_ms = now_ms + pause.backoff.next_exact();
            }
        }
        self.backoffs.retain(|node, _| image.broker(*node).is_some());
        self.offline_since_ms = super::offline(image)
            .filter(|(node, _)| image.broker_mode(*node) != BrokerMode::Maintenance)
            .map(|(node, directory)| (node, directory.id))
            .map(|id| (id, self.offline_since_ms.get(&id).copied().unwrap_or(now_ms)))
            .collect();
    }

    /// An operator has named a replica's directory. If the replica is there already, no image shows that.
    pub fn on_requested(&mut self, now_ms: u64, image: &Image, node: i32, key: PartitionKey) {
        if image.partition(key.topic, key.partition).is_some() {
            self.ended_ms.insert((node, key), now_ms);
        }
    }

    pub fn expire(&mut self, now_ms: u64, rest_ms: u64) {
        self.ended_ms.retain(|_, ended_ms| now_ms - *ended_ms < rest_ms);
    }

    /// An operator has requested a rebalance.
    pub fn end_rests(&mut self) {
        self.ended_ms.clear();
        self.backoffs.clear();
    }

    /// An operator has requested moves on this broker.
    pub fn end_backoff(&mut self, node: i32) {
        self.backoffs.remove(&node);
    }

    pub fn at(&self, now_ms: u64, config: &BalanceConfig) -> Timeouts {
        let backing_off = self.backoffs.iter().filter(|(_, pause)| now_ms < pause.until_ms);
        let dead = self.offline_since_ms.iter().filter(|(_, ms)| now_ms - **ms >= config.dead_timeout_ms);
        Timeouts {
            resting: self.ended_ms.clone(),
            backing_off: backing_off.map(|(node, _)| *node).collect(),
            dead: dead.map(|(id, _)| *id).collect(),
        }
    }
}

//! Racks and capacities that are probably temporary: a forgotten `--rack`, or the middle of a rolling change. Moves for them
//! would be large and would have to be undone, so the balancer warns and waits. A requested rebalance does not wait.

use super::model::{Model, racks_and_weights};
use crate::base::capacity::Capacity;
use crate::cluster::metadata::Image;
use crate::cluster::metadata::balancing::BrokerMode;
use std::collections::BTreeMap;

/// When racks and capacities last changed.
pub(super) struct Topology {
    brokers: BTreeMap<i32, (Option<String>, Capacity)>,
    racks_changed_ms: u64,
    /// A broker that joins does not count: it gets its share without this wait.
    capacities_changed_ms: Option<u64>,
}

/// What has changed within `ringlog.balance.rest.ms`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecentChanges {
    pub racks: bool,
    pub capacities: bool,
}

impl Topology {
    /// The times are not stored, and every rolling restart replaces the controller. So a new controller assumes that the
    /// differences which it finds are new, unless no broker has ever restarted.
    pub fn new(now_ms: u64, image: &Image) -> Topology {
        let has_restarts = image.brokers().any(|broker| broker.start > 1);
        Topology {
            brokers: BTreeMap::new(),
            racks_changed_ms: now_ms,
            capacities_changed_ms: has_restarts.then_some(now_ms),
        }
    }

    pub fn on_image(&mut self, now_ms: u64, image: &Image) {
        self.brokers.retain(|id, _| image.broker(*id).is_some());
        for broker in image.brokers() {
            let (rack, capacity) = self.brokers.entry(broker.id).or_insert((None, broker.capacity));
            if *rack != broker.rack {
                (*rack, self.racks_changed_ms) = (broker.rack.clone(), now_ms);
            }
            if *capacity != broker.capacity {
                (*capacity, self.capacities_changed_ms) = (broker.capacity, Some(now_ms));
            }
        }
        // The change is complete once the brokers are equal again.
        self.capacities_changed_ms
            .take_if(|_| racks_and_weights(image).1.windows(2).all(|pair| pair[0] == pair[1]));
    }

    pub fn recent_changes(&self, now_ms: u64, rest_ms: u64) -> RecentChanges {
        let is_recent = |changed_ms: u64| now_ms - changed_ms < rest_ms;
        RecentChanges {
            racks: is_recent(self.racks_changed_ms),
            capacities: self.capacities_changed_ms.is_some_and(is_recent),
        }
    }
}

/// Why goals 4 and 5 wait. Goal 2 waits too if the cause is a rack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// These brokers have no rack, while others have one.
    MissingRacks(Vec<i32>),
    /// This rack would get a replica of nearly every partition.
    SmallRack(String),
    Capacities,
}

impl Wait {
    pub fn message(&self) -> String {
        let until = "balancing waits for ringlog.balance.rest.ms; finish the change, or run `ringlog cluster rebalance`";
        match self {
            Wait::MissingRacks(ids) => format!(
                "broker(s) {} have no rack while others have one, so balancing waits; restart them with --rack",
                ids.iter().map(i32::to_string).collect::<Vec<_>>().join(", ")
            ),
            Wait::SmallRack(rack) => {
                format!(
                    "rack {rack:?} has at most half the brokers of the largest rack and may be incomplete or misspelled, so {until}"
                )
            }
            Wait::Capacities => {
                format!(
                    "the brokers differ in shards, disk or network, perhaps during a rolling restart, so {until}"
                )
            }
        }
    }
}

/// Brokers that are draining, or empty and fenced, do not count.
pub(super) fn missing_racks(image: &Image) -> Option<Wait> {
    let stays = |id: i32| {
        image.broker_mode(id) != BrokerMode::Draining && (image.is_active(id) || image.load(id).replicas > 0)
    };
    let brokers = || image.brokers().filter(|broker| stays(broker.id));
    let ids: Vec<i32> = brokers().filter(|broker| broker.rack.is_none()).map(|broker| broker.id).collect();
    (!ids.is_empty() && brokers().any(|broker| broker.rack.is_some())).then_some(Wait::MissingRacks(ids))
}

/// A rack with at most half the brokers of the largest one, shortly after a change.
pub(super) fn small_rack(model: &Model<'_>) -> Option<Wait> {
    let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
    let brokers =
        model.situation.image.brokers().zip(&model.nodes).filter(|(_, node)| node.evacuation.is_none());
    brokers
        .filter_map(|(broker, _)| broker.rack.as_deref())
        .for_each(|rack| *sizes.entry(rack).or_default() += 1);
    let largest = *sizes.values().max()?;
    let (rack, _) = sizes.into_iter().find(|(_, size)| 2 * size <= largest)?;
    model.situation.recent_changes.racks.then(|| Wait::SmallRack(rack.to_owned()))
}

/// Whether capacities differ, shortly after a change.
pub(super) fn are_capacities_changing(model: &Model<'_>) -> bool {
    let weights = || model.nodes.iter().filter(|node| node.is_target).map(|node| node.weight as u64);
    model.situation.recent_changes.capacities && weights().min() != weights().max()
}

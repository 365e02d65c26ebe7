//! What the active controller has observed in its term, from which it makes each [`Situation`].

use super::directories::{History, can_move_replicas};
use super::loads::Loads;
use super::moves::Moves;
use super::plan::{BrokerView, Overloaded};
use super::presence::{Presence, Presences};
use super::topology::Topology;
use super::{BrokerLoad, Event, LogSample, MoveStatus, Situation};
use crate::cluster::config::BalanceConfig;
use crate::cluster::metadata::Image;
use crate::cluster::metadata::sharding::ShardMove;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) struct Observations {
    config: BalanceConfig,
    since_ms: u64,
    presences: Presences,
    topology: Topology,
    /// Shared with the plan that is being made.
    loads: Arc<Loads>,
    /// The brokers that have reported their loads. `None` once the wait for them is over.
    reported: Option<BTreeSet<i32>>,
    pub moves: Moves,
    pub directories: History,
    /// At the last refresh: each broker's presence, and whether its disk was over the limit, if known.
    last_seen: Vec<(Presence, Option<bool>)>,
}

impl Observations {
    pub fn new(now_ms: u64, image: &Image, config: BalanceConfig) -> Observations {
        let mut observations = Observations {
            config,
            since_ms: now_ms,
            presences: Presences::default(),
            topology: Topology::new(now_ms, image),
            loads: Arc::default(),
            reported: Some(BTreeSet::new()),
            moves: Moves::default(),
            directories: History::default(),
            last_seen: Vec::new(),
        };
        observations.on_image(now_ms, image, config);
        observations
    }

    pub fn config(&self) -> &BalanceConfig {
        &self.config
    }

    /// Returns an event for each move that has ended.
    pub fn on_image(&mut self, now_ms: u64, image: &Image, config: BalanceConfig) -> Vec<Event> {
        self.config = config;
        self.presences.on_image(now_ms, image);
        self.topology.on_image(now_ms, image);
        self.directories.on_image(now_ms, image);
        let mut ended = Vec::new();
        self.moves.on_image(now_ms, image, &self.loads, &mut ended);
        if !ended.is_empty() {
            Arc::make_mut(&mut self.loads).forget_ended_copies(image);
        }
        ended
    }

    pub fn on_report(&mut self, now_ms: u64, image: &Image, from: i32, samples: &[LogSample]) {
        Arc::make_mut(&mut self.loads).on_report(
            now_ms,
            image,
            from,
            samples,
            self.config.traffic_window_ms(),
        );
        self.reported.iter_mut().for_each(|reported| _ = reported.insert(from));
    }

    pub fn has_busy_shard(&self) -> bool {
        self.loads.busy_shards(&self.config).next().is_some()
    }

    /// The balancer is about to propose these moves. The next ones wait until CPU usage has been measured again.
    pub fn on_shard_moves(&mut self, now_ms: u64, moves: &[ShardMove]) {
        moves.iter().for_each(|it| self.moves.rest(now_ms, (it.topic, it.index)));
        Arc::make_mut(&mut self.loads).forget_cpu();
    }

    /// Whether the loads are known well enough to plan: every broker in service has reported, or has had the time to.
    pub fn has_loads(&mut self, now_ms: u64, image: &Image) -> bool {
        if !can_move_replicas(image) {
            return true;
        }
        let is_late = now_ms - self.since_ms >= self.config.delay_ms;
        let serving = || image.brokers().map(|broker| broker.id).filter(|id| image.is_unfenced(*id));
        self.reported.take_if(|reported| is_late || serving().all(|id| reported.contains(&id)));
        self.reported.is_none()
    }

    /// Advances the timers. Returns whether the next plan may differ because of them, or because of a disk.
    pub fn refresh(&mut self, now_ms: u64, loads: &BTreeMap<i32, BrokerLoad>) -> bool {
        let is_over_limit = |id: i32| {
            let load = loads.get(&id).filter(|load| load.disk_bytes > 0)?;
            Some(load.disk_free_bytes < load.disk_bytes / 100 * (100 - self.config.disk_percent_max))
        };
        let seen =
            self.presences.at(now_ms, &self.config).map(|(id, presence)| (presence, is_over_limit(id)));
        let before = std::mem::replace(&mut self.last_seen, seen.collect());
        self.directories.expire(now_ms, self.config.rest_ms);
        self.moves.expire(now_ms, self.config.rest_ms) || before != self.last_seen
    }

    pub fn situation(
        &self,
        now_ms: u64,
        image: &Arc<Image>,
        loads: &BTreeMap<i32, BrokerLoad>,
        behind: &BTreeSet<i32>,
        overloaded: &Overloaded,
    ) -> Situation {
        let deleting = self.moves.deleting_bytes();
        let brokers = self.presences.at(now_ms, &self.config).map(|(id, presence)| {
            let load = loads.get(&id).copied().unwrap_or_default();
            let view = BrokerView {
                presence,
                is_behind: behind.contains(&id),
                disk_bytes: load.disk_bytes,
                disk_used_bytes: load.disk_bytes.saturating_sub(load.disk_free_bytes),
                deleting_bytes: deleting.get(&id).copied().unwrap_or(0),
            };
            (id, view)
        });
        Situation {
            image: Arc::clone(image),
            config: self.config,
            brokers: brokers.collect(),
            loads: Arc::clone(&self.loads),
            rests: self.moves.rests(),
            directories: self.directories.at(now_ms, &self.config),
            overloaded: overloaded.clone(),
            is_requested: image.is_rebalancing(),
            include_manual: false,
            recent_changes: self.topology.recent_changes(now_ms, self.config.rest_ms),
            knows_traffic: now_ms - self.since_ms >= self.config.traffic_window_ms(),
        }
    }

    /// The brokers with this presence.
    pub fn brokers_that_are(&self, now_ms: u64, wanted: Presence) -> impl Iterator<Item = i32> {
        self.presences
            .at(now_ms, &self.config)
            .filter(move |(_, presence)| *presence == wanted)
            .map(|(id, _)| id)
    }

    pub fn moves_in_progress(&self, image: &Image) -> Vec<MoveStatus> {
        Moves::status(image, &self.loads)
    }
}

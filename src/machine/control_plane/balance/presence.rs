//! How long each broker has been in or out of service. The times are not stored: a new controller starts them again, which
//! can only delay a move.

use super::mutant::{self, Mutant};
use crate::cluster::config::BalanceConfig;
use crate::cluster::metadata::balancing::BrokerMode;
use crate::cluster::metadata::{BrokerState, Image};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// In service for less than `ringlog.balance.delay.ms`.
    New,
    Serving,
    /// Out of service for less than that.
    Away,
    /// Out of service for longer.
    Absent,
    /// Fenced for `ringlog.balance.dead.timeout.ms`, outside maintenance.
    Dead,
}

#[derive(Default)]
pub(crate) struct Presences {
    brokers: BTreeMap<i32, Timers>,
}

struct Timers {
    is_unfenced: bool,
    since_ms: u64,
    fenced_since_ms: Option<u64>,
}

impl Presences {
    pub fn on_image(&mut self, now_ms: u64, image: &Image) {
        self.brokers.retain(|id, _| image.broker(*id).is_some());
        for broker in image.brokers() {
            let is_unfenced = broker.state == BrokerState::Unfenced;
            let fresh = Timers { is_unfenced, since_ms: now_ms, fenced_since_ms: None };
            let timers = self.brokers.entry(broker.id).or_insert(fresh);
            if timers.is_unfenced != is_unfenced {
                (timers.is_unfenced, timers.since_ms) = (is_unfenced, now_ms);
            }
            let is_down = broker.state == BrokerState::Fenced
                && image.broker_mode(broker.id) != BrokerMode::Maintenance;
            timers.fenced_since_ms = is_down.then(|| timers.fenced_since_ms.unwrap_or(now_ms));
        }
    }

    /// The presence of every registered broker.
    pub fn at(&self, now_ms: u64, config: &BalanceConfig) -> impl Iterator<Item = (i32, Presence)> {
        self.brokers.iter().map(move |(id, timers)| {
            let timeout_ms =
                if mutant::on(Mutant::DeadTooSoon) { config.delay_ms } else { config.dead_timeout_ms };
            let is_dead = timers.fenced_since_ms.is_some_and(|ms| now_ms - ms >= timeout_ms);
            assert!(!(is_dead && timers.is_unfenced), "a broker in service is never replaced as dead");
            let presence = match (timers.is_unfenced, now_ms - timers.since_ms >= config.delay_ms) {
                _ if is_dead => Presence::Dead,
                (true, false) => Presence::New,
                (true, true) => Presence::Serving,
                (false, false) => Presence::Away,
                (false, true) => Presence::Absent,
            };
            (*id, presence)
        })
    }
}

//! The balancer's settings.

use super::layers::Layers;
use crate::metadata::OFFSETS_TOPIC;
use crate::transaction::TRANSACTION_TOPIC;
use serde::{Deserialize, Serialize};

/// What the balancer does without a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum BalanceMode {
    /// Nothing.
    Off,
    /// It restores redundancy and relieves full disks.
    Repair,
    /// It also evens out the load.
    Full,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BalanceConfig {
    pub mode: BalanceMode,
    pub delay_ms: u64,
    pub dead_timeout_ms: u64,
    pub disk_percent_max: u64,
    pub rest_ms: u64,
    /// `offsets.topic.replication.factor`, if it is set.
    offsets_factor: Option<usize>,
    /// `transaction.state.log.replication.factor`, if it is set.
    transactions_factor: Option<usize>,
}

impl BalanceConfig {
    /// `is_new_cluster` decides the default of the mode.
    pub fn resolve(layers: Layers<'_>, is_new_cluster: bool) -> BalanceConfig {
        let number = |name| layers.number_if_set(name).expect("it has a default");
        let factor = |topic| layers.number_if_set(Self::factor_option(topic)).map(|n| n as usize);
        let mode = match layers.text("ringlog.balance.mode") {
            Some("full") => BalanceMode::Full,
            None if is_new_cluster => BalanceMode::Full,
            Some("repair") => BalanceMode::Repair,
            _ => BalanceMode::Off,
        };
        BalanceConfig {
            mode,
            delay_ms: number("ringlog.balance.delay.ms"),
            dead_timeout_ms: number("ringlog.balance.dead.timeout.ms"),
            disk_percent_max: number("ringlog.balance.disk.max.percent"),
            rest_ms: number("ringlog.balance.rest.ms"),
            offsets_factor: factor(OFFSETS_TOPIC),
            transactions_factor: factor(TRANSACTION_TOPIC),
        }
    }

    /// The option that sets the replication factor of an internal topic.
    pub fn factor_option(topic: &str) -> &'static str {
        match topic {
            TRANSACTION_TOPIC => "transaction.state.log.replication.factor",
            _ => "offsets.topic.replication.factor",
        }
    }

    /// The value of that option, if it is set.
    pub fn internal_factor(&self, topic: &str) -> Option<usize> {
        if topic == TRANSACTION_TOPIC { self.transactions_factor } else { self.offsets_factor }
    }

    /// The interval of load reports, and of plans while nothing changes.
    pub fn interval_ms(&self) -> u64 {
        (self.delay_ms / 3).clamp(1_000, 10_000)
    }

    /// The time over which traffic is averaged.
    pub fn traffic_window_ms(&self) -> u64 {
        self.rest_ms / 6
    }
}

/// Whether a setting is one of the balancer's, which need metadata level 5.
pub(crate) fn is_balance_option(name: &str) -> bool {
    name.starts_with("ringlog.balance.")
}

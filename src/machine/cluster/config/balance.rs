//! The balancer's settings.

use super::{BrokerConfig, Layers, TransactionLogConfig};
use crate::base::topics::TRANSACTION_TOPIC;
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

impl BalanceMode {
    pub(super) fn from_setting(value: &str) -> BalanceMode {
        match value {
            "full" => BalanceMode::Full,
            "repair" => BalanceMode::Repair,
            _ => BalanceMode::Off,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BalanceConfig {
    pub mode: BalanceMode,
    pub delay_ms: u64,
    pub dead_timeout_ms: u64,
    pub disk_percent_max: u64,
    pub rest_ms: u64,
    pub shard_cpu_percent: u64,
    /// `offsets.topic.replication.factor`, if it is set.
    offsets_factor: Option<usize>,
    /// `transaction.state.log.replication.factor`, if it is set.
    transactions_factor: Option<usize>,
}

impl BalanceConfig {
    /// `is_new_cluster` decides the default of the mode.
    pub fn resolve(layers: Layers<'_>, is_new_cluster: bool) -> BalanceConfig {
        let default_mode = if is_new_cluster { BalanceMode::Full } else { BalanceMode::Off };
        BalanceConfig {
            mode: BrokerConfig::balance_mode(layers).unwrap_or(default_mode),
            delay_ms: BrokerConfig::balance_delay_ms(layers),
            dead_timeout_ms: BrokerConfig::balance_dead_timeout_ms(layers),
            disk_percent_max: BrokerConfig::balance_disk_percent_max(layers),
            rest_ms: BrokerConfig::balance_rest_ms(layers),
            shard_cpu_percent: BrokerConfig::balance_shard_cpu_percent(layers),
            offsets_factor: BrokerConfig::offsets_topic_replication_factor(layers).map(|n| n as usize),
            transactions_factor: TransactionLogConfig::replication_factor(layers).map(|n| n as usize),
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

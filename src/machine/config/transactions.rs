//! The settings of transactions.

use super::layers::Layers;
use super::option::Kind::Int;
use super::option::OptionDef;
use super::option::Unit::{Bytes, Milliseconds};

/// Kafka's static broker settings for transactions.
#[doc(hidden)]
pub const TRANSACTION_OPTIONS: &[OptionDef] = &[
    OptionDef::new(
        "transaction.max.timeout.ms",
        Int,
        "900000",
        "The highest transaction.timeout.ms that a producer may ask for.",
    )
    .unit(Milliseconds)
    .at_least(1),
    OptionDef::new(
        "transactional.id.expiration.ms",
        Int,
        "604800000",
        "How long a transactional id without an open transaction is kept after its last use.",
    )
    .unit(Milliseconds)
    .at_least(1),
    OptionDef::new(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        Int,
        "3600000",
        "How often expired transactional ids are removed.",
    )
    .unit(Milliseconds)
    .at_least(1),
    OptionDef::new(
        "transaction.state.log.num.partitions",
        Int,
        "50",
        "The partitions of __transaction_state. It counts only when the topic is created.",
    )
    .at_least(1),
    OptionDef::new(
        "transaction.state.log.replication.factor",
        Int,
        "",
        "The replicas of __transaction_state. Unless it is set, the topic grows to three as brokers join.",
    )
    .null()
    .at_least(1),
    OptionDef::new(
        "transaction.state.log.min.isr",
        Int,
        "",
        "min.insync.replicas of __transaction_state, when the topic is created.",
    )
    .null()
    .at_least(1),
    OptionDef::new(
        "transaction.state.log.segment.bytes",
        Int,
        "104857600",
        "segment.bytes of __transaction_state, when the topic is created.",
    )
    .unit(Bytes)
    .at_least(1024 * 1024),
];

/// The settings of a transaction coordinator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct TransactionConfig {
    pub max_timeout_ms: i32,
    pub id_expiration_ms: i64,
    pub expiry_interval_ms: u64,
}

impl TransactionConfig {
    pub fn resolve(layers: Layers<'_>) -> TransactionConfig {
        TransactionConfig {
            max_timeout_ms: i32::try_from(layers.number("transaction.max.timeout.ms"))
                .expect("the option is an Int"),
            id_expiration_ms: layers.number("transactional.id.expiration.ms"),
            expiry_interval_ms: layers
                .number("transaction.remove.expired.transaction.cleanup.interval.ms")
                .unsigned_abs(),
        }
    }
}

/// How `__transaction_state` is created.
#[doc(hidden)]
pub struct TransactionLogConfig {
    pub partitions: i32,
    pub min_isr: Option<u64>,
    pub segment_bytes: i64,
    replication_factor: Option<u64>,
}

impl TransactionLogConfig {
    pub fn resolve(layers: Layers<'_>) -> TransactionLogConfig {
        TransactionLogConfig {
            partitions: i32::try_from(layers.number("transaction.state.log.num.partitions"))
                .expect("the option is an Int"),
            min_isr: layers.number_if_set("transaction.state.log.min.isr"),
            segment_bytes: layers.number("transaction.state.log.segment.bytes"),
            replication_factor: layers.number_if_set("transaction.state.log.replication.factor"),
        }
    }

    /// The replication factor. Unless it is set, it is the number of voters, at most 3.
    pub fn replicas(&self, voters: usize) -> i16 {
        i16::try_from(self.replication_factor.unwrap_or(voters.clamp(1, 3) as u64))
            .expect("the option is a Short")
    }
}

//! The settings of transactions.

use super::layers::Layers;
use super::option::Kind::Int;
use super::option::OptionDef;
use super::option::Unit::{Bytes, Milliseconds};
use super::table::settings;

settings! {
    /// Kafka's static broker settings for a transaction coordinator.
    pub const TRANSACTION_OPTIONS;
    #[derive(Copy, Default, Eq)]
    pub struct TransactionConfig {}
    pub fn resolve(Layers<'_>);

    OptionDef::new("transaction.max.timeout.ms", Int, "900000",
        "The highest transaction.timeout.ms that a producer may ask for.")
        .unit(Milliseconds).at_least(1)
        => max_timeout_ms: i32,
    OptionDef::new("transactional.id.expiration.ms", Int, "604800000",
        "How long a transactional id without an open transaction is kept after its last use.")
        .unit(Milliseconds).at_least(1)
        => id_expiration_ms: i64,
    OptionDef::new("transaction.remove.expired.transaction.cleanup.interval.ms", Int, "3600000",
        "How often expired transactional ids are removed.")
        .unit(Milliseconds).at_least(1)
        => expiry_interval_ms: u64,
}

settings! {
    /// Kafka's static broker settings for the creation of `__transaction_state`.
    pub const TRANSACTION_LOG_OPTIONS;
    pub struct TransactionLogConfig {}
    pub fn resolve(Layers<'_>);

    OptionDef::new("transaction.state.log.num.partitions", Int, "50",
        "The partitions of __transaction_state. It counts only when the topic is created.")
        .at_least(1)
        => partitions: i32,
    OptionDef::new("transaction.state.log.replication.factor", Int, "",
        "The replicas of __transaction_state. Unless it is set, the topic grows to three as brokers join.")
        .null().at_least(1)
        => replication_factor: Option<u64>,
    OptionDef::new("transaction.state.log.min.isr", Int, "",
        "min.insync.replicas of __transaction_state, when the topic is created.")
        .null().at_least(1)
        => min_isr: Option<u64>,
    OptionDef::new("transaction.state.log.segment.bytes", Int, "104857600",
        "segment.bytes of __transaction_state, when the topic is created.")
        .unit(Bytes).at_least(1024 * 1024)
        => segment_bytes: i64,
}

impl TransactionLogConfig {
    /// The replication factor. Unless it is set, it is the number of voters, at most 3.
    pub fn replicas(&self, voters: usize) -> i16 {
        i16::try_from(self.replication_factor.unwrap_or(voters.clamp(1, 3) as u64))
            .expect("the option is a Short")
    }
}

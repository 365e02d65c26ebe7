//! Options as data: every topic and broker option under Kafka's name with type, unit, default, bounds and
//! documentation; the layers that set them; and the typed views that the data path reads.
//!
//! A value is text in every layer, as in Kafka. It is checked once, where it enters (the file, `--set`, a
//! CreateTopics or AlterConfigs request), and parsed when a typed view is resolved. `table` shows how to add a setting.

mod aliases;
mod balance;
mod broker;
mod broker_options;
mod cleaner;
mod connections;
mod coordinators;
pub mod describe;
pub mod groups;
pub mod kafka;
mod layers;
mod listener;
mod lookup;
mod no_effect;
mod option;
pub mod peers;
pub(crate) mod policy;
mod quorum;
mod remote;
pub mod security;
mod spelling;
mod table;
mod topic;
mod topic_options;
mod transactions;
mod validate;

pub(crate) use balance::BalanceConfig;
pub use balance::BalanceMode;
pub use broker_options::{BROKER_OPTIONS, BrokerConfig};
pub use cleaner::{CLEANER_OPTIONS, CleanerConfig, CompactionConfig};
pub(crate) use connections::check_resolved_lockout;
pub use coordinators::{COORDINATOR_OPTIONS, CoordinatorMemory};
pub use layers::{Layers, Settings};
pub use listener::{ListenerEntry, listener_entries, listener_limit, without_listener_prefix};
pub use lookup::{broker_option, nearest_broker_option, nearest_topic_option, topic_option};
pub use lookup::{broker_options, broker_setting, has_effect};
pub use no_effect::UNLISTED_TOPIC_OPTIONS;
pub use option::split_list;
pub use option::{Check, Kind, OptionDef, Unit, Update};
pub use policy::{PROTECTED_TOPICS, Protection, UNPROTECTED_TOPICS, protection};
pub use quorum::QuorumConfig;
pub use remote::{REMOTE_OPTIONS, RemoteConfig};
pub use remote::{REMOTE_STORAGE, is_tiered};
pub use spelling::canonical;
pub use topic::IndexMode;
pub(crate) use topic::leader_racks;
pub use topic::{CleanupPolicy, Compression, Durability, TimestampType, min_insync};
pub use topic_options::{TOPIC_OPTIONS, TopicConfig};
pub use transactions::{
    TRANSACTION_LOG_OPTIONS, TRANSACTION_OPTIONS, TransactionConfig, TransactionLogConfig,
};
pub use validate::{check_broker_settings, check_scope, check_static_settings, check_topic_settings};
pub use validate::{check_static_setting, static_conflicts};

//! The pure state machines, at their released paths.
//!
//! They live in the crate `ringlog-machine`. Where a type had to grow there, a module here shadows it with its frozen view.

pub use ringlog_machine::base::awaited;

pub use ringlog_machine::control_plane::balance;

pub use ringlog_machine::base::budget;

/// Topic and broker options: their tables, their layers and their parsed values.
pub mod config {
    pub use ringlog_machine::cluster::config::compat::{
        BROKER_OPTIONS, BrokerConfig, Durability, OptionDef, TOPIC_OPTIONS, TopicConfig, broker_option,
        topic_option,
    };
    pub use ringlog_machine::cluster::config::*;
}

pub use ringlog_machine::base::connection;

pub use ringlog_machine::control_plane::consensus;

pub use ringlog_machine::control_plane::control;

pub use ringlog_machine::coordinators::coordinator;

pub use ringlog_machine::base::deadlines;

pub use ringlog_machine::base::error;

pub use ringlog_machine::data_plane::fetch_session;

pub use ringlog_machine::coordinators::group;

/// Where the time of a request goes: its stages, and the slowest requests.
pub mod latency {
    pub use ringlog_machine::base::latency::compat::Stage;
    pub use ringlog_machine::base::latency::*;
}

/// The metadata state machine: brokers, topics, partitions and settings of the cluster.
pub mod metadata {
    pub use ringlog_machine::cluster::metadata::compat::{
        Asked, Batch, Command, Decided, Decision, Record, Registration, Reply, decide, decide_all,
        election_steps, restore_preferred_leaders,
    };
    pub use ringlog_machine::cluster::metadata::*;
}

/// Replication of partitions: the ISR, watermarks, divergence, and the messages of followers and leaders.
pub mod partition {
    pub use ringlog_machine::data_plane::partition::compat::{Action, Actions, Replication};
    pub use ringlog_machine::data_plane::partition::*;
}

pub use ringlog_machine::control_plane::peer;

pub use ringlog_machine::cluster::placement;

pub use ringlog_machine::data_plane::replica;

pub use ringlog_machine::base::rows;

pub use ringlog_machine::cluster::security;

pub use ringlog_machine::shard;

pub use ringlog_machine::coordinators::transaction;

pub use ringlog_machine::base::unsynced;

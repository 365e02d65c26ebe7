//! The pure state machines, at their released paths.
//!
//! They live in the crate `ringlog-machine`. Where a type had to grow there, a module here shadows it with its frozen view.

pub use ringlog_machine::awaited;

#[doc(hidden)]
pub use ringlog_machine::balance;

pub use ringlog_machine::budget;

/// Topic and broker options: their tables, their layers and their parsed values.
pub mod config {
    pub use ringlog_machine::config::compat::{
        BROKER_OPTIONS, BrokerConfig, Durability, OptionDef, TOPIC_OPTIONS, TopicConfig, broker_option,
        topic_option,
    };
    pub use ringlog_machine::config::*;
}

pub use ringlog_machine::connection;

pub use ringlog_machine::consensus;

#[doc(hidden)]
pub use ringlog_machine::control;

/// The machines above Raft: the command queue, broker sessions and the broker lifecycle.
pub mod controller {
    pub use ringlog_machine::controller::compat::{Controller, Requester, Sessions};
    pub use ringlog_machine::controller::*;

    /// Decides commands on the Raft leader.
    pub mod decider {
        pub use ringlog_machine::controller::compat::{Controller, ControllerAction as Action};
        pub use ringlog_machine::controller::decider::*;
    }

    /// Sends commands to the controller, and retries them.
    pub mod requester {
        pub use ringlog_machine::controller::compat::{Requester, RequesterAction as Action};
        pub use ringlog_machine::controller::requester::*;
    }
}

#[doc(hidden)]
pub use ringlog_machine::coordinator;

pub use ringlog_machine::deadlines;

pub use ringlog_machine::error;

pub use ringlog_machine::fetch_session;

pub use ringlog_machine::group;

/// Where the time of a request goes: its stages, and the slowest requests.
pub mod latency {
    pub use ringlog_machine::latency::compat::Stage;
    pub use ringlog_machine::latency::*;
}

/// The metadata state machine: brokers, topics, partitions and settings of the cluster.
pub mod metadata {
    pub use ringlog_machine::metadata::compat::{
        Asked, Batch, Command, Decided, Decision, Record, Registration, Reply, decide, decide_all,
        election_steps, restore_preferred_leaders,
    };
    pub use ringlog_machine::metadata::*;
}

/// Replication of partitions: the ISR, watermarks, divergence, and the messages of followers and leaders.
pub mod partition {
    pub use ringlog_machine::partition::compat::{Action, Actions, Replication};
    pub use ringlog_machine::partition::*;
}

pub use ringlog_machine::peer;

pub use ringlog_machine::placement;

#[doc(hidden)]
pub use ringlog_machine::replica;

pub use ringlog_machine::rows;

#[doc(hidden)]
pub use ringlog_machine::security;

#[doc(hidden)]
pub use ringlog_machine::shard;

#[doc(hidden)]
pub use ringlog_machine::transaction;

pub use ringlog_machine::unsynced;

//! Kafka's APIs: what each request asks of the machines, and what their answers are on the wire. One file per API;
//! `kafka-protocol`'s structs stop here.
//!
//! Everything is pure. `plan` turns a decoded request into questions and commands and refuses what can be refused
//! at once; `reply` turns the answers into the response of the version that was asked for. Between the two the
//! handlers in `shard` wait. Each file's `impl Api` holds the API's access rules, audit items, quotas and error codes.
//!
//! The request pipeline uses these shared modules:
//!
//! - [`table`]: lists every served API, and generates decoding and routing
//! - `definition`: the `Api` trait
//! - `exchange`: a request and its response without their types, for the pipeline
//! - `context`: the sender of a request
//! - `access`, `audit`, `quota`: what the APIs share for authorization, the audit log and quotas

pub mod access;
pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
pub mod add_raft_voter;
pub mod alter_backup;
pub mod alter_client_quotas;
pub mod alter_configs;
pub mod alter_partition_reassignments;
pub mod alter_replica_log_dirs;
pub mod alter_share_group_offsets;
pub mod alter_user_scram_credentials;
pub mod api_versions;
pub mod balance;
pub mod consumer_group_describe;
pub mod consumer_group_heartbeat;
pub mod context;
pub mod create_acls;
pub mod create_partitions;
pub mod create_topics;
pub mod delete_acls;
pub mod delete_groups;
pub mod delete_records;
pub mod delete_share_group_offsets;
pub mod delete_topics;
pub mod describe_acls;
pub mod describe_archive;
pub mod describe_client_quotas;
pub mod describe_cluster;
pub mod describe_compaction;
pub mod describe_configs;
pub mod describe_groups;
pub mod describe_latency;
pub mod describe_log_dirs;
pub mod describe_producers;
pub mod describe_quorum;
pub mod describe_share_group_offsets;
pub mod describe_topic_partitions;
pub mod describe_transactions;
pub mod describe_usage;
pub mod describe_user_scram_credentials;
pub mod elect_leaders;
pub mod end_txn;
pub mod exchange;
pub mod export;
pub mod export_metadata;
pub mod find_coordinator;
pub mod groups;
pub mod heartbeat;
pub mod import;
pub mod incremental_alter_configs;
pub mod init_producer_id;
pub mod join_group;
pub mod leaders;
pub mod leave_group;
pub mod list_config_resources;
pub mod list_groups;
pub mod list_offsets;
pub mod list_partition_reassignments;
pub mod list_transactions;
pub mod metadata;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod offset_for_leader_epoch;
pub mod partitions;
pub mod quota;
pub mod remove_raft_voter;
pub mod roles;
pub mod sasl;
pub mod scrub;
pub mod search_records;
pub mod share_acknowledge;
pub mod share_fetch;
pub mod share_group_describe;
pub mod share_group_heartbeat;
pub mod streams_group_describe;
pub mod streams_group_heartbeat;
pub mod sync_group;
pub mod table;
pub mod transactions;
pub mod txn_offset_commit;
pub mod unregister_broker;
pub mod unregister_controller;
pub mod update_features;
pub mod write_txn_markers;

pub mod audit;
mod cluster;
mod definition;
#[cfg(test)]
mod fixture;
mod operations;
mod quorum;
pub mod resource;
#[cfg(test)]
mod versions;
mod wire;

use crate::access::Access;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::config::Settings;
use ringlog_machine::cluster::metadata::{ApiError, Image};

pub use definition::Api;

/// The metadata as this broker sees it, for answers that are made of nothing else.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// This broker.
    pub node_id: i32,
    /// The broker whose node leads the metadata, where this one knows it.
    pub controller: Option<i32>,
    /// What it was started with.
    pub file: &'a Settings,
    /// The cluster's metadata.
    pub image: &'a Image,
}

/// A [`View`] for one client: with the addresses of its listener, and only the resources that it may see.
#[derive(Clone, Copy)]
pub struct ClientView<'a> {
    pub view: View<'a>,
    /// The name of the listener that the client is connected to.
    pub listener: &'a str,
    pub access: Access<'a>,
}

impl<'a> std::ops::Deref for ClientView<'a> {
    type Target = View<'a>;

    fn deref(&self) -> &View<'a> {
        &self.view
    }
}

/// What became of each thing that a command names, in its order; or why the command failed as a whole.
pub type Outcomes<K, T> = Result<Vec<(K, Result<T, ApiError>)>, ErrorCode>;

/// Who sent a request, as far as answers depend on it.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    /// The client id of the request's header.
    pub id: Option<&'a str>,
    /// Where it connected from, as Kafka writes it: `/10.0.0.1`.
    pub host: &'a str,
}

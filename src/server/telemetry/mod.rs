//! Seeing inside: the counters of each shard, where the time of requests goes, and the small HTTP server that shows both.
//!
//! A shard's thread only updates counters that it alone writes. Sums, limits and encoding are the work of the HTTP threads.

pub(crate) mod archive;
pub(crate) mod balance;
pub mod children;
pub mod cluster;
pub(crate) mod compaction;
pub(crate) mod consumer_lag;
pub(crate) mod counters;
pub(crate) mod directories;
pub(crate) mod errors;
mod exposition;
pub mod get;
pub(crate) mod groups;
pub mod histogram;
pub mod history;
pub mod http;
pub(crate) mod http_access;
pub mod io;
pub(crate) mod lag_age;
pub mod latency;
pub mod levels;
pub mod metrics;
pub mod peers;
pub(crate) mod probe;
mod process;
pub mod readings;
pub(crate) mod recorder;
pub mod replication;
pub mod report;
pub mod requests;
pub mod sample;
pub(crate) mod scrub;
pub(crate) mod security;
pub mod subscriber;
pub(crate) mod topics;
pub(crate) mod transactions;
pub mod usage;

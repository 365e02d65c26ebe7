//! Seeing inside: the counters of each shard, where the time of requests goes, and the small HTTP server that shows both.
//!
//! Nothing here runs on a shard's thread but a relaxed store into a counter that only that shard writes.

pub mod cluster;
mod exposition;
pub mod get;
pub mod histogram;
pub mod http;
pub mod latency;
pub mod levels;
pub mod metrics;
pub mod peers;
pub mod replication;
pub mod report;
pub mod requests;
pub mod socket;
pub mod stderr;

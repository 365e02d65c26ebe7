//! Partitions and replicas: what a shard decides about its logs.

pub mod call;
pub mod export;
pub mod fetch;
pub mod fetch_session;
pub mod import;
pub mod key_index;
pub mod partition;
pub mod replica;
pub mod search;

//! Partitions and replicas: what a shard decides about its logs.

pub(crate) mod call;
#[doc(hidden)]
pub mod export;
#[doc(hidden)]
pub mod fetch;
pub mod fetch_session;
#[doc(hidden)]
pub mod import;
#[doc(hidden)]
pub mod key_index;
pub mod partition;
#[doc(hidden)]
pub mod replica;
#[doc(hidden)]
pub mod search;

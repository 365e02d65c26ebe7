//! The codec for state that is stored under reserved setting and feature names.
//!
//! Metadata levels 2 to 8 added no record kind, and no field to a registration. Their state is encoded as settings and features,
//! which clients neither see nor change. Those bytes are on disks and are read by older brokers, so they never change. Only
//! this module knows the names. A new record gets a kind of its own instead.
//!
//! | file | what it encodes |
//! |---|---|
//! | `settings` | the records of shard keys, replaced directories, the balancer and security |
//! | `features` | the fields of [`super::BrokerFeatures`] |

mod features;
mod settings;
#[cfg(test)]
pub(super) mod tests;

pub(super) use settings::{from_setting, stored_as_setting, to_setting};

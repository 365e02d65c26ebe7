//! The coordinators of groups and transactions.

pub mod assignor;
pub mod coordinator;
pub mod group;
pub mod membership;
pub mod share;
pub mod transaction;

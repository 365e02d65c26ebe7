//! The coordinators of groups and transactions.

#[doc(hidden)]
pub mod assignor;
#[doc(hidden)]
pub mod coordinator;
pub mod group;
#[doc(hidden)]
pub mod membership;
#[doc(hidden)]
pub mod share;
#[doc(hidden)]
pub mod transaction;

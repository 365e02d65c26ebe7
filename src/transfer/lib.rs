//! The pure state machines of the commands that back up, restore, migrate and search records, and their planner for
//! changes of ACLs and roles. A broker runs none of them.
//!
//! The rules of [`ringlog_machine`] apply: no sockets, files, clocks, threads or `async`.

#[doc(hidden)]
pub mod access;
#[doc(hidden)]
pub mod backup;
#[doc(hidden)]
pub mod migrate;
#[doc(hidden)]
pub mod restore;
#[doc(hidden)]
pub mod search;
#[doc(hidden)]
pub mod sink;
#[doc(hidden)]
pub mod transfer;

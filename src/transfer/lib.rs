//! The pure state machines of the commands that back up, restore, migrate and search records, and their planner for
//! changes of ACLs and roles. A broker runs none of them.
//!
//! The rules of [`ringlog_machine`] apply: no sockets, files, clocks, threads or `async`.

pub mod access;
pub mod backup;
pub mod contract;
pub mod migrate;
pub mod restore;
pub mod search;
pub mod sink;

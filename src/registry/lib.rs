//! A schema registry with Confluent's REST API. It is a client of the brokers, and keeps its state in a compacted topic.
//!
//! Only the last three rows do I/O. The HTTP server and the logins are in `ringlog-cli`, and the formats in `ringlog-schema`.
//!
//! | file | what it does |
//! |---|---|
//! | `error`, `subject`, `content`, `record` | error codes, names, what an id stands for, and the topic's records |
//! | `state`, `follower` | apply records; decide what to fetch |
//! | `command`, `register`, `contract`, `references`, `settings` | decide on a request |
//! | `inherited` | what another registry's topic has that this one cannot serve |
//! | `write` | the protocol that commits a decision |
//! | `topic`, `store` | the requests to the brokers, and the shell that runs them |
//! | `acl` | ACLs by subject |
//! | `api/` | the routes |

#![deny(clippy::print_stderr)]

pub mod acl;
pub mod api;
mod command;
mod content;
mod contract;
pub mod error;
mod follower;
mod inherited;
mod record;
mod references;
mod register;
mod settings;
mod state;
pub mod store;
mod subject;
#[cfg(test)]
mod tests;
pub mod topic;
mod write;

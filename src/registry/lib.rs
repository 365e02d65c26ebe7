//! A schema registry with Confluent's REST API. It is a client of the brokers, and keeps its state in a compacted topic.

#![deny(clippy::print_stderr)]

mod format;

#[doc(hidden)]
pub use format::exercise_schemas;

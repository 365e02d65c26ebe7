//! What each client and topic costs a broker: the source of `ringlog top`, of `ringlog latency --topic` and `--user`, and of
//! the metrics by user and topic. Nothing here does I/O or reads a clock.
//!
//! ```text
//! shard:     requests --> Ledger              no lock; handed over once a second, or when it is full
//! recorder:  ledgers  --> Store               the last seconds, and totals by user and topic
//! worker:    Store    --> Report              names, filters and groups rows for one caller
//! client:    reports  --> one for the cluster
//! ```

mod amounts;
mod ledger;
mod report;
mod row;
mod store;
#[cfg(test)]
mod tests;
mod totals;

pub use amounts::Amounts;
pub(crate) use ledger::{Client, Direction, Ledger, PRODUCE_SLOT, Subject, Traffic};
pub use report::Report;
pub(crate) use report::{TopicName, Viewer};
pub use row::{OTHER, Row, is_named};
pub(crate) use store::Store;
pub(crate) use totals::{Totals, encode_totals};

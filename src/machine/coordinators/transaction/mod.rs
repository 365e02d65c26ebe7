//! The transaction coordinator, for the classic protocol and for `transaction.version` 2 (KIP-890).
//!
//! ```text
//!  producer              coordinator                                partition leader
//!  InitProducerId -----> log Empty
//!  Produce -------------------------------------------------------> hold the batch
//!                        log Ongoing <---------- Verify ------------'
//!                                    '---------- Verified ----------> append
//!  EndTxn -------------> log Prepare, respond -- Marker ------------> append, replicate
//!                        log Complete <--------- MarkerDone --------'
//! ```
//!
//! | file | what it does |
//! |---|---|
//! | `request` | clients' requests and their replies |
//! | `state` | one transactional id, and the tables for InitProducerId and EndTxn |
//! | `records` | that state as a record of `__transaction_state` |
//! | `coordinator` | all ids of one partition of that topic |
//! | `hold` | defers commits while a backup takes its cut |
//! | `usage` | their memory, and the order in which they expire |
//! | `journal` | its outputs, the requests that wait for an append, and the ids of failed appends |
//! | `markers` | sends the markers of prepared transactions until all are written |
//!
//! The leader's side is `machine/replica/transactions/`, and offsets in transactions are in `machine/group/pending.rs`.

mod coordinator;
mod hold;
mod journal;
mod markers;
mod records;
mod request;
mod state;
#[cfg(test)]
mod tests;
mod usage;

pub use coordinator::TransactionCoordinator;
pub use request::{Input, Reply, Request};
pub use state::{Status, Transaction};

/// The longest transactional id.
pub const TRANSACTIONAL_ID_BYTES_MAX: usize = 2_048;
/// The most partitions in one transaction.
pub const TRANSACTION_PARTITIONS_MAX: usize = 10_000;

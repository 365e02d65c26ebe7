//! `ringlog check` and `ringlog dump`, which read data directories.
//!
//! They loop over records, so they are not in the unoptimized `ringlog-cli`. They use the broker's code for the layout and the
//! lock of a data directory, so they are not in `ringlog-client`.

// `eprintln!` panics where standard error cannot be written; `ringlog_platform::stderr` does not.
#![deny(clippy::print_stderr)]

pub mod check;
pub mod dump;

//! What the broker and the commands share: clocks, logging, text files, TLS certificates, HTTP, Kerberos and object stores.
//!
//! The broker is compiled after this crate, so code that only one side needs belongs to that side. A small function on the
//! path of a request needs `#[inline]`, because the release build does not optimize across crates.

// `eprintln!` panics where standard error cannot be written; `stderr` does not.
#![deny(clippy::print_stderr)]

pub mod address;
pub mod clock;
pub mod http;
pub mod input;
pub mod kerberos;
pub mod logging;
pub mod objects;
pub mod owner;
pub mod properties;
pub mod providers;
pub mod socket;
pub mod stderr;
pub mod text;
pub mod tls;
pub mod units;
pub mod version;

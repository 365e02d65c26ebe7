//! What the broker and the commands share: clocks, logging, text files, TLS certificates, Kerberos and object stores.
//!
//! The broker is compiled after this crate, so code that only one side needs belongs to that side. A small function on the
//! path of a request needs `#[inline]`, because the release build does not optimize across crates.

// `eprintln!` panics where standard error cannot be written; `stderr` does not.
#![deny(clippy::print_stderr)]

#[doc(hidden)]
pub mod address;
pub mod clock;
#[doc(hidden)]
pub mod input;
#[doc(hidden)]
pub mod kerberos;
#[doc(hidden)]
pub mod logging;
#[doc(hidden)]
pub mod objects;
#[doc(hidden)]
pub mod owner;
#[doc(hidden)]
pub mod properties;
#[doc(hidden)]
pub mod providers;
pub mod socket;
pub mod stderr;
#[doc(hidden)]
pub mod text;
#[doc(hidden)]
pub mod tls;
#[doc(hidden)]
pub mod units;
#[doc(hidden)]
pub mod version;

#[doc(hidden)]
pub use ringlog_machine::escape;

//! The version that this process reports.
//!
//! Only the top crate knows the commit, so that a new commit does not recompile the crates below it.

use std::sync::OnceLock;

static WITH_COMMIT: OnceLock<&str> = OnceLock::new();

/// Replaces the package's version with one that names the commit: `0.4.0 (1a2b3c4)`. Only the first call has an effect.
pub fn set(version: &'static str) {
    WITH_COMMIT.get_or_init(|| version);
}

/// What [`set`] was given, or else the package's version.
pub fn get() -> &'static str {
    WITH_COMMIT.get().copied().unwrap_or(env!("CARGO_PKG_VERSION"))
}

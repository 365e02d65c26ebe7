//! The cluster's configuration and metadata.

pub mod config;
pub mod metadata;
pub mod placement;
#[doc(hidden)]
pub mod security;

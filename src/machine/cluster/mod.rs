//! The cluster's configuration and metadata.

pub mod config;
pub mod metadata;
pub mod placement;
pub mod security;

//! Metrics by topic, group and error code.

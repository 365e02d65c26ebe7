//! Replication throttles select replicas and apply on both sides.

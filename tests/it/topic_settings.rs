//! Kafka's topic and broker settings are accepted.

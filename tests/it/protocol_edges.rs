//! Addresses, strings and timeouts as Kafka treats them.

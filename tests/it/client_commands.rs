//! `produce` and `consume` with files as editors save them, and Kafka's usual flags.

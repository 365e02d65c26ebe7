//! The steps of `--transactions`, and their tables.
//!
//! | file | what it does |
//! |---|---|
//! | `java` | transactions of Java producers (`Loads.java`), on Ringlog and Kafka |
//! | `plain` | produce without transactions, on this build and the baseline |
//! | `page` | the tables |

pub mod java;
pub mod page;
pub mod plain;

//! Released items that the broker itself no longer uses.

pub mod machine;

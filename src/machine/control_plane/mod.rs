//! Consensus and control: what the control executor decides.

pub mod balance;
pub mod consensus;
pub mod control;
pub mod files;
pub mod peer;

//! Consensus and control: what the control executor decides.

#[doc(hidden)]
pub mod balance;
pub mod consensus;
#[doc(hidden)]
pub mod control;
pub mod controller;
pub mod files;
pub mod peer;

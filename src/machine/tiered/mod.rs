//! Tiered storage.
//!
//! `objects` and `archive` have its formats and state, which the layers above use. `replica/` has a shard's machines.
//! They work on the partitions' private state, so they are the module [`replica::archive`](crate::replica::archive).

#[doc(hidden)]
pub mod archive;
#[doc(hidden)]
pub mod objects;

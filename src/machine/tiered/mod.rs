//! The formats and state of tiered storage. A shard's machines for it are in [`crate::data_plane::replica::archive`].

pub mod archive;
pub mod objects;

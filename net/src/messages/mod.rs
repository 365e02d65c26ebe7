//! Ringlog's own declarations of the newest message versions of Kafka 4.4.
//!
//! Each type has its name in `kafka-protocol`, implements its traits, and encodes and decodes every version. There are two forms:
//!
//! - A *wrapper* holds the library's message in `base`, dereferences to it and converts from it.
//! - A *structure* has the library's field names plus the new ones. Nested types without a new field are the library's.
//!
//! The messages of streams groups are in `streams`.
//!
//! A new field is omitted in the versions that lack it, and decodes to its default there. Like the library, the decoders reserve
//! arrays by their announced length, so a request must pass the [guard](crate::guard) first.

mod admin;
mod codec;
mod offsets;
mod share;
mod share_fetch_writer;
pub mod streams;

pub use admin::*;
pub use offsets::*;
pub use share::*;
pub use share_fetch_writer::{
    AcquiredRange, ShareFetchPartition, ShareFetchResponseHead, ShareFetchResponseWriter,
};

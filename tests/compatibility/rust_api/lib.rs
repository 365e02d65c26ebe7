//! Uses every public Rust item of the released commit, as a dependent crate could. It only has to compile.
//!
//! An error here is a breaking change in `ringlog`, `ringlog-net` or `ringlog-storage`: undo that change, and do not edit
//! the included files. A moved item needs a `pub use` at its old path. New fields and variants go into new types.
//! `record` generates the included files at a release.
#![allow(warnings, missing_docs, clippy::all)]

mod ringlog_items {
    include!("ringlog.in");
}

mod net_items {
    include!("ringlog_net.in");
}

mod storage_items {
    include!("ringlog_storage.in");
}

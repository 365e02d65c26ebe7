//! Uses every public Rust item of each release, as a dependent crate could. It only has to compile.
//!
//! An error here is a breaking change in `ringlog`, `ringlog-net` or `ringlog-storage`: undo that change, and do not edit
//! the included files. A moved item needs a `pub use` at its old path. A released type that must grow becomes a
//! frozen view, in a `compat` module, of an internal type.
//! `record` generates the included files at a release.
#![allow(warnings, missing_docs, clippy::all)]

macro_rules! release {
    ($module:ident, $version:literal) => {
        mod $module {
            mod ringlog_items {
                include!(concat!("../", $version, "/ringlog.in"));
            }

            mod net_items {
                include!(concat!("../", $version, "/ringlog_net.in"));
            }

            mod storage_items {
                include!(concat!("../", $version, "/ringlog_storage.in"));
            }
        }
    };
}

release!(v0_1, "0.1.0");
release!(v0_2, "0.2.0");
release!(v0_3, "0.3.0");
release!(v0_4, "0.4.0");

//! What the released commit wrote and offered. `tests/compatibility/main.rs` records it with the released binary, and
//! `tests/it/compatibility.rs` checks the current binary against that.
//!
//! | file | what it does |
//! |---|---|
//! | `contents` | writes topics, records, offsets and settings to a cluster, and reads them back |
//! | `fixture` | archives of data directories |
//! | `flags` | the flags of all subcommands |
//! | `interface` | API versions, settings, metrics and routes, and the whole list |
//! | `outputs` | exit codes and JSON keys of the subcommands |

pub mod contents;
pub mod fixture;
mod flags;
pub mod interface;
mod outputs;

use std::path::{Path, PathBuf};

/// The path of a recorded file.
#[must_use]
pub fn recorded(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("compatibility").join(name)
}

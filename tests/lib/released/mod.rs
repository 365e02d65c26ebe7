//! What the releases wrote and offered. `tests/compatibility/main.rs` records it with a released binary, and
//! `tests/it/compatibility.rs` checks the current binary against that.
//!
//! | file | what it does |
//! |---|---|
//! | `contents` | writes topics, records, offsets and settings to a cluster, and reads them back |
//! | `features` | the same for compaction, transactions, users, ACLs and quotas |
//! | `fixture` | archives of data directories |
//! | `flags` | the flags of all subcommands |
//! | `interface` | API versions, settings, metrics and routes, and the whole list |
//! | `outputs` | exit codes and JSON keys of the subcommands |

pub mod contents;
pub mod features;
pub mod fixture;
mod flags;
pub mod interface;
mod outputs;

use std::path::{Path, PathBuf};

/// A release of Ringlog.
#[derive(Clone, Copy)]
pub struct Release {
    /// Its version, and the directory of its recordings.
    pub version: &'static str,
    /// The newest data directory format that it opens.
    pub format: u32,
    /// Whether it can store the state of [`features`].
    pub has_features: bool,
}

/// Commit 8cea9e1.
pub const V0_1: Release = Release { version: "0.1.0", format: 6, has_features: false };
/// Commit 8c86e7c.
pub const V0_2: Release = Release { version: "0.2.0", format: 8, has_features: true };
/// All releases, oldest first.
pub const RELEASES: [Release; 2] = [V0_1, V0_2];

impl Release {
    /// The path of a recorded file.
    #[must_use]
    pub fn recorded(self, name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("compatibility").join(self.version).join(name)
    }

    /// The settings of its brokers in these tests. Committed offsets must not expire, however old the recordings get.
    #[must_use]
    pub fn settings(self) -> Vec<&'static str> {
        let common = ["offsets.retention.minutes=2147483647", "offsets.topic.num.partitions=3"];
        [&common[..], if self.has_features { features::SETTINGS } else { &[] }].concat()
    }
}

//! What the releases wrote and offered. `tests/compatibility/main.rs` records it with a released binary, and
//! `tests/it/compatibility.rs` checks the current binary against that.
//!
//! | file | what it does |
//! |---|---|
//! | `contents` | writes topics, records, offsets and settings to a cluster, and reads them back |
//! | `features` | the same for compaction, transactions, users, ACLs and quotas |
//! | `fixture` | archives of data directories |
//! | `flags` | the flags of all subcommands |
//! | `gathered` | records on slow drives, so that the brokers gather batches |
//! | `groups` | writes and checks consumer groups and share groups |
//! | `interface` | API versions, settings, metrics and routes, and the whole list |
//! | `outputs` | exit codes and JSON keys of the subcommands |
//! | `outputs_0_3` | the same for the subcommands that 0.3.0 added |
//! | `outputs_0_4`, `outputs_0_5` | the same for 0.4.0 and 0.5.0 |
//! | `registry` | writes and checks schemas |
//! | `state` | selects the kinds of state that a release can store |
//! | `store` | writes and checks a tiered topic and a backup |
//! | `streams` | writes and checks a streams group |
//! | `teams` | writes and checks a role and topic policies |

pub mod contents;
pub mod features;
pub mod fixture;
mod flags;
pub mod gathered;
mod groups;
pub mod interface;
mod outputs;
mod outputs_0_3;
mod outputs_0_4;
mod outputs_0_5;
mod registry;
pub mod state;
pub mod store;
mod streams;
pub mod teams;

use std::path::{Path, PathBuf};

/// A release of Ringlog.
#[derive(Clone, Copy)]
pub struct Release {
    /// Its version, and the directory of its recordings.
    pub version: &'static str,
    /// The newest data directory format that it opens.
    pub format: u32,
    /// Its highest metadata level.
    pub level: i16,
    /// Whether it can store the state of [`features`].
    pub has_features: bool,
    /// Whether it has consumer groups (KIP-848) and share groups.
    pub has_groups: bool,
    /// Whether it has tiered storage and backups.
    pub has_store: bool,
    /// Whether it has the schema registry, streams groups and `quorum` durability.
    pub has_streams: bool,
    /// Whether it has roles and topic policies.
    pub has_teams: bool,
    /// The number of data directories of each of its brokers in these tests.
    pub directories: usize,
}

/// Commit 8cea9e1.
pub const V0_1: Release = Release {
    version: "0.1.0",
    format: 6,
    level: 2,
    has_features: false,
    has_groups: false,
    has_store: false,
    has_streams: false,
    has_teams: false,
    directories: 1,
};
/// Commit 8c86e7c.
pub const V0_2: Release = Release { version: "0.2.0", format: 8, level: 8, has_features: true, ..V0_1 };
/// Commit 1b4e0e1.
pub const V0_3: Release = Release {
    version: "0.3.0",
    format: 9,
    level: 12,
    has_groups: true,
    has_store: true,
    directories: 2,
    ..V0_2
};
/// Commit 750f78c.
pub const V0_4: Release = Release { version: "0.4.0", level: 13, has_streams: true, ..V0_3 };
/// Commit 7d9f6f4.
pub const V0_5: Release = Release { version: "0.5.0", format: 10, level: 14, has_teams: true, ..V0_4 };
/// All releases, oldest first.
pub const RELEASES: [Release; 5] = [V0_1, V0_2, V0_3, V0_4, V0_5];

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
        let features = if self.has_features { features::SETTINGS } else { &[] };
        let groups = if self.has_groups { groups::SETTINGS } else { &[] };
        [&common[..], features, groups, if self.has_streams { streams::SETTINGS } else { &[] }].concat()
    }
}

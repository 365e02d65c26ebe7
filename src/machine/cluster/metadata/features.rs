//! Features whose levels the cluster agrees on, so that no broker writes what another cannot read (KIP-584).
//!
//! | level of `ringlog.metadata.level` | what the metadata may hold |
//! |---|---|
//! | 1 to 13 | what releases before 0.5.0 wrote. It is replayed, but no broker serves at these levels: see `floor.rs` |
//! | 14 | everything that is not listed below |
//! | 15 | topic policies for `async` and unclean elections; lifted protections; atomic changes of ACLs and roles; marks of copied ACLs |
//!
//! Every cluster is founded at level 2, so that all versions write the same first entry. A new cluster then raises the level
//! itself, when its last founder registers (`founder_level`). An upgraded cluster waits for the operator, and can be rolled
//! back until then.

use super::copies::FileId;
use crate::base::levels::{LEVEL_MAX, LEVEL_MIN, METADATA_LEVEL};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Kafka's features that are always on and are not stored, each with the level that clients see.
pub const IMPLIED_FEATURES: [(&str, i16); 4] =
    [("group.version", 1), ("share.version", 2), ("transaction.version", 2), ("streams.version", 1)];

/// What a registering process supports. It is sent and stored as one map: see `reserved/features.rs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, (i16, i16)>", into = "BTreeMap<String, (i16, i16)>")]
pub struct BrokerFeatures {
    /// The lowest and highest level of each feature. Clients see only these, and only these can be finalized.
    pub levels: BTreeMap<String, (i16, i16)>,
    /// The highest metadata level that a founder supported when the cluster was created, until the cluster has reached it.
    pub founder_level: Option<i16>,
    /// The hash base, unless it is the number of shards: see [`super::sharding`].
    pub hash_base: Option<i16>,
    /// Whether the peer port is safe for enforcing ACLs.
    pub has_secured_peers: bool,
    /// Whether the peer port serves offset ranges. It always does, but release 0.5.0 checks this.
    pub serves_peer_offsets: bool,
    /// Whether it has an object store for tiered topics.
    pub has_remote_store: bool,
    /// Whether it runs without io_uring.
    pub has_portable_io: bool,
    /// The version of Ringlog. Releases before 0.3.0 state none.
    pub version: Option<String>,
    /// The files by which a [copy](super::copies) of its directories is recognized. Releases before 0.6.0 state none.
    pub lock_files: BTreeSet<FileId>,
    /// The generation of the claim to the archives in which it is a copy.
    pub copied_at: Option<u64>,
}

/// The levels that this version of Ringlog supports, lowest and highest, as a broker registers with them.
#[must_use]
pub fn supported_features() -> BTreeMap<String, (i16, i16)> {
    BTreeMap::from([(METADATA_LEVEL.to_owned(), (LEVEL_MIN, LEVEL_MAX))])
}

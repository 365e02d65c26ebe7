//! Features whose levels the cluster agrees on, so that no broker writes what another cannot read (KIP-584).
//!
//! | level of `ringlog.metadata.level` | what the metadata may hold |
//! |---|---|
//! | 1 | what a single node needs |
//! | 2 | answers kept by origin, starts of folders, reassignments |
//! | 3 | settings, values and batch sizes that release 0.1.0 refuses |
//! | 4 | shard keys; brokers may also write records directly to segments, which needs data directory format 7 |
//! | 5 | the balancer's settings and state |
//! | 6 | ACLs and their mode, SCRAM credentials, quotas |
//! | 7 | nothing new; brokers compact logs, which needs data directory format 8 and a new replication frame |
//! | 8 | nothing new; brokers serve transactions, and send each other verifications and markers |
//! | 9 | settings that release 0.2.0 refuses; outcomes of security and balance changes, which travel as commands; several data directories; brokers also write commits beside their direct writes |
//! | 10 | group settings; brokers also serve consumer and share groups, which need new records in `__consumer_offsets` and a new peer frame |
//! | 11 | the state of imports, and reports of backups |
//! | 12 | tiered topics and their archives; leaders also seed followers, which needs a new peer frame and WAL frame |
//! | 13 | settings that release 0.3.0 refuses; the claim to the archives; unverified, emptied and degraded replicas; leaders also repair archives, and followers report records in memory; brokers serve streams groups |
//! | 14 | the log ends of partitions without a leader; packet loss as a symptom; the times of broker failures; roles, and ACLs for roles and groups; topic policies and leader racks; quotas by IP address, and connection limits of 0; brokers also gather batches on a busy drive, which needs data directory format 10, and patch damaged replicas, which needs a new peer frame |
//! | 15 | topic policies for `async` and unclean elections; lifted protections |
//!
//! Level 1 is that of a folder which a version without Raft wrote. No broker of such a version can join a cluster, so what
//! level 2 adds is written at either. From level 3 on whoever decides must look at the level first.
//!
//! Every cluster is founded at level 2, so that all versions write the same first entry. A new cluster then raises the level
//! itself, when its last founder registers (`founder_level`). An upgraded cluster waits for the operator, and can be rolled
//! back until then.

use super::copies::FileId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub use crate::base::levels::*;

/// Kafka's feature for the transaction protocol. It is not stored: clients see level 2 from [`LEVEL_8`] on.
pub const TRANSACTION_VERSION: &str = "transaction.version";
/// Kafka's features that follow from the metadata level and are not stored: the name, the level that clients see, and the
/// metadata level from which they see it.
pub const IMPLIED_FEATURES: [(&str, i16, i16); 4] = [
    ("group.version", 1, LEVEL_10),
    ("share.version", 2, LEVEL_10),
    (TRANSACTION_VERSION, 2, LEVEL_8),
    ("streams.version", 1, LEVEL_13),
];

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
    /// Whether the peer port serves offset ranges.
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

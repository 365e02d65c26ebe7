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
//! | 9 | settings that release 0.2.0 refuses |
//!
//! Level 1 is that of a folder which a version without Raft wrote. No broker of such a version can join a cluster, so what
//! level 2 adds is written at either. From level 3 on whoever decides must look at the level first.
//!
//! Every cluster is founded at level 2, so that all versions write the same first entry. A new cluster then raises the level
//! itself, when its last founder registers ([`FOUNDER_LEVEL`]). An upgraded cluster waits for the operator, and can be rolled
//! back until then.

use super::image::Image;
use std::collections::BTreeMap;

/// The feature that says what the metadata log may hold.
pub const METADATA_LEVEL: &str = "ringlog.metadata.level";

/// The lowest level that this version can apply.
pub const LEVEL_MIN: i16 = 1;
/// The highest.
pub const LEVEL_MAX: i16 = LEVEL_9;
/// The first level that release 0.1.0 cannot apply.
pub(crate) const LEVEL_3: i16 = 3;
/// The first level with shard keys and direct segment writes.
#[doc(hidden)]
pub const LEVEL_4: i16 = 4;
/// The first level with a balancer.
#[doc(hidden)]
pub const LEVEL_5: i16 = 5;
/// The first level with ACLs, SCRAM credentials and quotas.
pub(crate) const LEVEL_6: i16 = 6;
/// The first level with log compaction.
#[doc(hidden)]
pub const LEVEL_7: i16 = 7;
/// The first level with transactions.
#[doc(hidden)]
pub const LEVEL_8: i16 = 8;
/// The first level that release 0.2.0 cannot apply.
pub(crate) const LEVEL_9: i16 = 9;
/// Kafka's feature for the transaction protocol. It is not stored: clients see level 2 from [`LEVEL_8`] on.
#[doc(hidden)]
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// Listed among the features of a founder's registration until the cluster has reached the level that it names: the highest
/// that the founder supported when the cluster was created. It is never finalized, and clients do not see it.
#[doc(hidden)]
pub const FOUNDER_LEVEL: &str = "ringlog.founder.level";

/// Listed among the features of a registration whose hash base is not its number of shards: see [`super::sharding`]. It is
/// never finalized, and clients do not see it.
pub(crate) const HASH_BASE: &str = "ringlog.shard.hash.base";

/// Listed among the features of a registration if the broker serves offset ranges on its peer port. Its range is 0 to 0, so
/// that an older controller cannot finalize it either. Clients do not see it.
#[doc(hidden)]
pub const PEER_OFFSETS: &str = "ringlog.peers.offsets";

/// Listed among the features of a registration, with any range, if the broker's peer port is safe for enforcing ACLs. It is
/// never finalized, and clients do not see it.
#[doc(hidden)]
pub const PEERS_SECURED: &str = "ringlog.peers.secured";

/// The prefix of a registration's feature whose name continues with the broker's version. It is never finalized.
const VERSION_PREFIX: &str = "ringlog.version=";

/// The feature by which a registration states the broker's version.
#[doc(hidden)]
pub fn version_marker(version: &str) -> (String, (i16, i16)) {
    (format!("{VERSION_PREFIX}{version}"), (0, 0))
}

/// The version of a broker that registered with these features. Releases before 0.3.0 state none, and are recognized by their
/// highest level.
#[doc(hidden)]
pub fn version_of(features: &BTreeMap<String, (i16, i16)>) -> Option<&str> {
    let stated = features.keys().find_map(|name| name.strip_prefix(VERSION_PREFIX));
    stated.or(match features.get(METADATA_LEVEL) {
        Some((_, 2)) => Some("0.1.0"),
        Some((_, LEVEL_8)) => Some("0.2.0"),
        _ => None,
    })
}

/// Whether a feature of a registration only describes the broker.
#[doc(hidden)]
pub fn is_marker(name: &str) -> bool {
    [FOUNDER_LEVEL, HASH_BASE, PEER_OFFSETS, PEERS_SECURED].contains(&name)
        || name.starts_with(VERSION_PREFIX)
}

impl Image {
    /// The finalized level of [`METADATA_LEVEL`].
    #[doc(hidden)]
    pub fn metadata_level(&self) -> i16 {
        self.features.get(METADATA_LEVEL).copied().unwrap_or(LEVEL_MIN)
    }
}

/// The levels that this version of Ringlog supports, lowest and highest, as a broker registers with them.
#[must_use]
pub fn supported_features() -> BTreeMap<String, (i16, i16)> {
    BTreeMap::from([(METADATA_LEVEL.to_owned(), (LEVEL_MIN, LEVEL_MAX))])
}

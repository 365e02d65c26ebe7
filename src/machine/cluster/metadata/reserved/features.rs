//! [`BrokerFeatures`] as one map of feature ranges, in a forwarded registration and in [`Broker::features`].
//!
//! | name | range | field |
//! |---|---|---|
//! | `ringlog.founder.level` | the level, twice | `founder_level` |
//! | `ringlog.shard.hash.base` | the base, twice | `hash_base` |
//! | `ringlog.peers.secured` | 1 to 1 | `has_secured_peers` |
//! | `ringlog.peers.offsets` | 0 to 0 | `serves_peer_offsets` |
//! | `ringlog.remote.store` | 0 to 0 | `has_remote_store` |
//! | `ringlog.io.portable` | 0 to 0 | `has_portable_io` |
//! | `ringlog.version=<version>` | 0 to 0 | `version` |
//! | `ringlog.lock=<inode>[@<birth time>]` | 0 to 0 | each of `lock_files` |
//! | `ringlog.copy=<generation>` | 0 to 0 | `copied_at` |
//!
//! A controller stores the entries that it does not know unchanged. It cannot finalize one whose range is 0 to 0, so such an
//! entry is safe at every metadata level.

use crate::base::levels::METADATA_LEVEL;
use crate::cluster::metadata::copies::FileId;
use crate::cluster::metadata::features::BrokerFeatures;
use crate::cluster::metadata::record::Broker;
use std::collections::BTreeMap;

const FOUNDER_LEVEL: &str = "ringlog.founder.level";
const HASH_BASE: &str = "ringlog.shard.hash.base";
const PEERS_SECURED: &str = "ringlog.peers.secured";
const PEER_OFFSETS: &str = "ringlog.peers.offsets";
const REMOTE_STORE: &str = "ringlog.remote.store";
const PORTABLE_IO: &str = "ringlog.io.portable";
const VERSION_PREFIX: &str = "ringlog.version=";
const LOCK_PREFIX: &str = "ringlog.lock=";
const COPY_PREFIX: &str = "ringlog.copy=";

fn lock_file_name(file: FileId) -> String {
    let born = file.born_ns.map(|born_ns| format!("@{born_ns}")).unwrap_or_default();
    format!("{LOCK_PREFIX}{}{born}", file.inode)
}

fn parse_lock_file(name: &str) -> Option<FileId> {
    let text = name.strip_prefix(LOCK_PREFIX)?;
    let (inode, born) = text.split_once('@').map_or((text, None), |(inode, born)| (inode, Some(born)));
    Some(FileId { inode: inode.parse().ok()?, born_ns: born.map(str::parse).transpose().ok()? })
}

fn parse_copied_at(name: &str) -> Option<u64> {
    name.strip_prefix(COPY_PREFIX)?.parse().ok()
}

impl From<BrokerFeatures> for BTreeMap<String, (i16, i16)> {
    fn from(features: BrokerFeatures) -> Self {
        let BrokerFeatures {
            mut levels,
            founder_level,
            hash_base,
            has_secured_peers,
            serves_peer_offsets,
            has_remote_store,
            has_portable_io,
            version,
            lock_files,
            copied_at,
        } = features;
        let entry = |name: &str, level| (name.to_owned(), (level, level));
        levels.extend(founder_level.map(|level| entry(FOUNDER_LEVEL, level)));
        levels.extend(hash_base.map(|base| entry(HASH_BASE, base)));
        levels.extend(has_secured_peers.then(|| entry(PEERS_SECURED, 1)));
        levels.extend(serves_peer_offsets.then(|| entry(PEER_OFFSETS, 0)));
        levels.extend(has_remote_store.then(|| entry(REMOTE_STORE, 0)));
        levels.extend(has_portable_io.then(|| entry(PORTABLE_IO, 0)));
        levels.extend(version.map(|version| entry(&format!("{VERSION_PREFIX}{version}"), 0)));
        levels.extend(lock_files.into_iter().map(|file| entry(&lock_file_name(file), 0)));
        levels.extend(copied_at.map(|generation| entry(&format!("{COPY_PREFIX}{generation}"), 0)));
        levels
    }
}

impl From<BTreeMap<String, (i16, i16)>> for BrokerFeatures {
    fn from(entries: BTreeMap<String, (i16, i16)>) -> Self {
        let mut features = BrokerFeatures::default();
        for (name, range) in entries {
            match (name.as_str(), range) {
                (FOUNDER_LEVEL, (low, high)) if low == high => features.founder_level = Some(low),
                (HASH_BASE, (low, high)) if low == high => features.hash_base = Some(low),
                (PEERS_SECURED, (1, 1)) => features.has_secured_peers = true,
                (PEER_OFFSETS, (0, 0)) => features.serves_peer_offsets = true,
                (REMOTE_STORE, (0, 0)) => features.has_remote_store = true,
                (PORTABLE_IO, (0, 0)) => features.has_portable_io = true,
                (_, (0, 0)) if features.version.is_none() && name.starts_with(VERSION_PREFIX) => {
                    features.version = name.strip_prefix(VERSION_PREFIX).map(str::to_owned);
                }
                (_, (0, 0)) if name.starts_with(LOCK_PREFIX) => {
                    features.lock_files.extend(parse_lock_file(&name))
                }
                (_, (0, 0)) if name.starts_with(COPY_PREFIX) => features.copied_at = parse_copied_at(&name),
                _ => _ = features.levels.insert(name, range),
            }
        }
        features
    }
}

/// The fields of the broker's [`BrokerFeatures`], read without allocating.
impl Broker {
    /// The features that it supports, each with its lowest and highest level.
    pub fn feature_levels(&self) -> impl Iterator<Item = (&str, (i16, i16))> {
        self.features.iter().map(|(name, range)| (name.as_str(), *range)).filter(|(name, _)| {
            ![FOUNDER_LEVEL, HASH_BASE, PEERS_SECURED, PEER_OFFSETS, REMOTE_STORE, PORTABLE_IO].contains(name)
                && ![VERSION_PREFIX, LOCK_PREFIX, COPY_PREFIX].iter().any(|prefix| name.starts_with(prefix))
        })
    }

    /// Its version. Releases before 0.3.0 state none, and are recognized by their highest metadata level.
    #[must_use]
    pub fn version(&self) -> Option<&str> {
        let stated = self.features.keys().find_map(|name| name.strip_prefix(VERSION_PREFIX));
        stated.or(match self.features.get(METADATA_LEVEL) {
            Some((_, 2)) => Some("0.1.0"),
            Some((_, 8)) => Some("0.2.0"),
            _ => None,
        })
    }

    pub(crate) fn founder_level(&self) -> Option<i16> {
        self.features.get(FOUNDER_LEVEL).map(|(_, level)| *level)
    }

    pub(crate) fn copied_at(&self) -> Option<u64> {
        self.features.keys().find_map(|name| parse_copied_at(name))
    }

    pub(crate) fn hash_base(&self) -> Option<i16> {
        self.features.get(HASH_BASE).map(|(base, _)| *base)
    }

    /// Whether it has an object store for tiered topics.
    #[must_use]
    pub fn has_remote_store(&self) -> bool {
        self.features.contains_key(REMOTE_STORE)
    }

    /// The name of its I/O back end.
    #[must_use]
    pub fn io_backend(&self) -> &'static str {
        if self.features.contains_key(PORTABLE_IO) { "portable" } else { "uring" }
    }

    pub(crate) fn has_secured_peers(&self) -> bool {
        self.features.contains_key(PEERS_SECURED)
    }
}

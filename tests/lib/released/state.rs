//! Writes and checks all the kinds of state that a release can store. The fixtures and the rolling upgrade share it.

use super::contents::{Contents, mixed_batch};
use super::store::{self, Store};
use super::{Release, features, groups, registry, streams, teams};
use crate::broker::Broker;
use crate::cluster::Cluster;
use ringlog_storage::compression::Codec;
use tempfile::TempDir;

/// The topic with `ringlog.durability=quorum`. [`Contents::read`] lists its setting and its batches.
const QUORUM_TOPIC: &str = "majority";

/// The state of one cluster. It must outlive the brokers.
pub struct State {
    release: Release,
    /// The object store, if the release has one.
    pub store: Option<Store>,
}

impl State {
    /// Calls `directory` if the release needs one for its object store.
    pub fn new(release: Release, directory: impl FnOnce() -> TempDir) -> State {
        State { release, store: release.has_store.then(directory).map(Store) }
    }

    /// Gives the brokers their settings, from their next start on.
    pub fn configure(&self, cluster: &mut Cluster, more: &[&'static str]) {
        let of_store: Vec<String> = self.store.iter().flat_map(Store::settings).collect();
        let mut settings = [&self.release.settings(), more].concat();
        settings.extend(of_store.iter().map(String::as_str));
        cluster.configure(&settings);
    }

    /// Fills a new cluster.
    pub fn create(&self, cluster: &Cluster) {
        Contents(&cluster.broker(1).address).create();
        if self.release.has_features {
            features::create(cluster);
        }
        if self.release.has_groups {
            groups::create(cluster);
        }
        if self.release.has_streams {
            Contents(&cluster.broker(1).address).create_topic(
                QUORUM_TOPIC,
                1,
                &[("ringlog.durability", "quorum")],
            );
            streams::create(cluster);
            registry::create(cluster);
        }
        if self.release.has_teams {
            teams::create(cluster);
        }
        if self.store.is_some() {
            store::create(cluster);
        }
    }

    /// Writes one round, and then adds a restore point. Rounds count from 0.
    pub fn write(&self, cluster: &Cluster, round: i32) {
        Contents(&cluster.broker(1).address).write(round);
        if self.release.has_groups {
            groups::write(cluster, round);
        }
        if self.release.has_streams {
            Contents(&cluster.broker(1).address).produce(QUORUM_TOPIC, 0, &mixed_batch(Codec::None, round));
            registry::write(cluster, round);
        }
        if self.release.has_teams {
            teams::write(cluster, round);
        }
        if let Some(store) = &self.store {
            store::write(cluster, round);
            store.back_up(cluster);
        }
    }

    /// Checks the state that [`Contents::read`] does not list. At least one round must be written.
    pub fn verify(&self, cluster: &Cluster) {
        if self.release.has_features {
            features::verify(cluster);
        }
        if self.release.has_groups {
            groups::verify(cluster);
        }
        if self.release.has_streams {
            streams::verify(cluster);
            registry::verify(cluster);
        }
        if self.release.has_teams {
            teams::verify(cluster);
        }
        if let Some(store) = &self.store {
            store.verify(cluster);
        }
    }

    /// Checks the groups, the user, the ACL and the quota on a broker into which the backup was restored.
    pub fn verify_restored(broker: &Broker) {
        features::verify_security(broker);
        groups::verify_offsets(broker);
    }

    /// Continues the open transaction and the groups' members. [`verify`](Self::verify) fails afterwards.
    pub fn resume(&self, cluster: &Cluster) {
        if self.release.has_features {
            features::commit_open_transaction(cluster);
        }
        if self.release.has_groups {
            groups::resume(cluster);
        }
        if self.release.has_streams {
            streams::resume(cluster);
        }
    }
}

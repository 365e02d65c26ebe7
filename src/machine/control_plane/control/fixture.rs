//! The context of a node that has just started, for tests of its parts.

use super::context::Context;
use super::{Config, IdConflict, encode_snapshot};
use crate::cluster::config::{QuorumConfig, Settings};
use crate::cluster::metadata::Image;
use crate::control_plane::consensus::log::Stored;
use crate::control_plane::consensus::{Action, Journal, Limits, Members, Peer, Profile};
use std::collections::BTreeSet;
use uuid::Uuid;

/// The node's id.
pub(super) const ME: i32 = 7;

pub(super) fn peer(node: i32) -> Peer {
    Peer { node, directory: Uuid::from_u128(100 + node as u128) }
}

/// The node's log holds only a snapshot of `image`, which is installed. Raft has not ticked.
pub(super) fn context(voters: &[i32], image: &Image) -> Context {
    let config = Config {
        me: peer(ME),
        incarnation: Uuid::from_u128(9),
        seed: 5,
        shards: 1,
        peer_address: None,
        listed_voters: BTreeSet::new(),
        settings: Settings::new(),
        quorum: QuorumConfig {
            timing: Profile::Lan.timing(),
            broker_heartbeat_ms: 200,
            broker_session_ms: 1_000,
            replica_lag_ms: 1_000,
            node_id_wait_ms: 0,
            snapshot_bytes: 64 << 10,
            snapshot_interval_ms: None,
        },
        shutdown_timeout_ms: 30_000,
        limits: Limits::default(),
        journal: Journal::SILENT,
        id_conflict: IdConflict::default(),
        upgrade: false,
    };
    let voters: Vec<Peer> = voters.iter().copied().map(peer).collect();
    let mut stored = Stored::founding(Members::founding(Uuid::from_u128(1), &voters), encode_snapshot(image));
    stored.count_up();
    let mut cx = Context::new(0, config, stored);
    let Action::Install(snapshot) = cx.actions.remove(0) else { panic!("the snapshot comes first") };
    cx.loader.install(&snapshot);
    cx.consensus.applied(snapshot.index, &mut cx.actions);
    cx
}

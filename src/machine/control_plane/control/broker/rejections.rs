//! What a node does when a peer rejects its connection.
//!
//! | reason | this broker | action |
//! |---|---|---|
//! | duplicate node id | has never registered | wait up to `ringlog.node.id.wait.ms`, then exit |
//! | wrong cluster | is not registered | keep trying while a majority of its own voters may still be found, then exit |
//! | either of these | is registered | warn once and go on: the peer is the one that is misconfigured |
//! | metadata level | has `--upgrade` and is registered | the same: the peer has missed the upgrade |
//! | any other | | exit |

use crate::control_plane::consensus::formation::Astray;
use crate::control_plane::control::context::Context;
use crate::control_plane::control::{Effect, Event, Exit};
use crate::control_plane::peer::Identity;
use crate::control_plane::peer::admit::Refusal;
use core::net::SocketAddr;
use std::collections::BTreeSet;
use uuid::Uuid;

/// A peer has rejected this node's connection.
#[derive(Clone, Copy, Debug)]
pub struct Rejection {
    /// The peer.
    pub by: Identity,
    /// The node that was expected at the address.
    pub node: i32,
    /// The address that was dialled.
    pub address: SocketAddr,
    /// The reason.
    pub refusal: Refusal,
}

/// A new process's wait for its node id. The previous process, on another data directory, may have ended a moment ago, and
/// peers reject the new one until they have noticed.
#[derive(Clone, Copy, Debug, Default)]
pub struct IdConflict {
    since_ms: Option<u64>,
}

impl IdConflict {
    /// Whether to ignore this rejection and keep waiting. Calls `report` when the wait begins.
    pub fn may_wait(
        &mut self,
        now_ms: u64,
        refusal: Refusal,
        wait_ms: u64,
        report: impl FnOnce(Event),
    ) -> bool {
        if refusal != Refusal::DuplicateNodeId || wait_ms == 0 {
            return false;
        }
        if self.since_ms.is_none() {
            report(Event::WaitingForNodeId(wait_ms));
        }
        now_ms < *self.since_ms.get_or_insert(now_ms) + wait_ms
    }
}

pub(crate) struct Rejections {
    id_conflict: IdConflict,
    /// Where nodes of another cluster responded before this broker was registered.
    astray: Astray,
    /// The misconfigured processes that were already reported.
    reported: BTreeSet<Uuid>,
}

impl Rejections {
    pub(crate) fn new(cx: &Context) -> Rejections {
        Rejections {
            id_conflict: cx.config.id_conflict,
            astray: Astray::default(),
            reported: BTreeSet::new(),
        }
    }

    pub(crate) fn on_rejected(
        &mut self,
        cx: &mut Context,
        rejection: Rejection,
        is_registered: bool,
        connected: &[i32],
    ) {
        let Rejection { by, node, refusal, .. } = rejection;
        let (now_ms, wait_ms) = (cx.now_ms, cx.config.quorum.node_id_wait_ms);
        if !cx.loader.has_shards()
            && self.id_conflict.may_wait(now_ms, refusal, wait_ms, |event| cx.report(event))
        {
            return;
        }
        let rejection = Box::new(rejection);
        match (refusal, is_registered) {
            (Refusal::WrongCluster | Refusal::DuplicateNodeId | Refusal::MetadataLevel, true)
                if refusal != Refusal::MetadataLevel || cx.config.upgrade =>
            {
                if self.reported.insert(by.incarnation) {
                    cx.report(Event::Rejected(rejection));
                }
            }
            // This broker cannot tell yet which of the two is in the wrong cluster.
            (Refusal::WrongCluster, false) => {
                let is_new = self.astray.note(by.directory, node);
                let is_up = |node| connected.contains(&node);
                if !self.astray.may_be_found(cx.config.me, cx.consensus.members(), is_up) {
                    cx.emit(Effect::Exit(Exit::Rejected(rejection)));
                } else if is_new {
                    cx.report(Event::TryingOtherVoters(rejection));
                }
            }
            _ => cx.emit(Effect::Exit(Exit::Rejected(rejection))),
        }
    }
}

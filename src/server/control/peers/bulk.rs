//! Snapshots on their way to peers: each such peer gets a connection for bulk, for as long as something is sent on it.

use super::BULK_QUEUE_BYTES_MAX;
use super::dial::Dialled;
use bytes::Bytes;
use ringlog_machine::control_plane::consensus::Peer;
use ringlog_net::peer::Message;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// A bulk connection on which nothing was sent for so long is closed.
pub const BULK_IDLE_MS: u64 = 30_000;

#[derive(Default)]
struct Waiting {
    /// When nobody wants it any more.
    until_ms: u64,
    /// What is to be sent as soon as there is a connection.
    held: Vec<(Peer, Bytes)>,
    held_bytes: usize,
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Bulk {
    wanted: RefCell<BTreeMap<i32, Waiting>>,
}

impl Bulk {
    /// The nodes that are to have a connection.
    pub(super) fn wanted(&self) -> Vec<i32> {
        self.wanted.borrow().keys().copied().collect()
    }

    /// Something is sent to this node. Whether that is new.
    pub(super) fn want(&self, now_ms: u64, node: i32) -> bool {
        let mut wanted = self.wanted.borrow_mut();
        let is_new = !wanted.contains_key(&node);
        wanted.entry(node).or_default().until_ms = now_ms + BULK_IDLE_MS;
        is_new
    }

    /// Keeps a frame until the connection is there. Not where too much waits: what is lost is sent again.
    pub(super) fn hold(&self, to: Peer, frame: Bytes) -> bool {
        let mut wanted = self.wanted.borrow_mut();
        let waiting = wanted.entry(to.node).or_default();
        if waiting.held_bytes >= BULK_QUEUE_BYTES_MAX {
            return false;
        }
        waiting.held_bytes += frame.len();
        waiting.held.push((to, frame));
        true
    }

    /// The connection is there: what was held for that folder leaves.
    pub(super) fn came_up(&self, dialled: &Dialled) {
        let (Some(identity), Some(wire)) = (dialled.identity.get(), dialled.wire()) else { return };
        let held = match self.wanted.borrow_mut().get_mut(&identity.node_id) {
            None => return,
            Some(waiting) => {
                waiting.held_bytes = 0;
                std::mem::take(&mut waiting.held)
            }
        };
        for (to, frame) in held.into_iter().filter(|(to, _)| to.directory == identity.directory) {
            debug_assert_eq!(to.node, identity.node_id);
            wire.push(&Message::Raft(frame), usize::MAX);
        }
    }

    /// Forgets those to whom nothing was sent for long. Whether there were any.
    pub(super) fn expire(&self, now_ms: u64) -> bool {
        let mut wanted = self.wanted.borrow_mut();
        let before = wanted.len();
        wanted.retain(|_, waiting| waiting.until_ms > now_ms);
        wanted.len() != before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn wanted_while_something_is_sent_and_held_within_bounds() {
        let bulk = Bulk::default();
        assert!(bulk.want(1_000, 7) && !bulk.want(2_000, 7));
        assert!(!bulk.expire(2_000 + BULK_IDLE_MS - 1));
        assert_eq!(bulk.wanted(), [7]);
        let to = Peer { node: 7, directory: Uuid::from_u128(1) };
        let frame = Bytes::from(vec![0; BULK_QUEUE_BYTES_MAX - 1]);
        assert!(bulk.hold(to, frame.clone()) && bulk.hold(to, frame.clone()) && !bulk.hold(to, frame));
        assert!(bulk.expire(2_000 + BULK_IDLE_MS));
        assert!(bulk.wanted().is_empty());
    }
}

//! A member of a group, and the memory that members take.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;

use super::records::MemberValue;
use super::request::JoinRequest;

/// Bytes that a member takes besides what clients say of it, about.
const MEMBER_BYTES: usize = 512;
/// The same for each of its protocols.
const PROTOCOL_BYTES: usize = 128;

/// Bytes that the members of all groups of a coordinator take.
#[derive(Clone, Default)]
pub(crate) struct MemberBytes(Rc<Cell<usize>>);

impl MemberBytes {
    pub(crate) fn get(&self) -> usize {
        self.0.get()
    }

    /// What took so many bytes takes others now.
    pub(crate) fn change(&self, before: usize, after: usize) {
        self.0.set(self.0.get() + after - before);
    }
}

/// Bytes that a member id takes which was handed out and is not a member's yet.
pub(super) fn pending_bytes(id: &str) -> usize {
    MEMBER_BYTES + id.len()
}

/// Bytes that a member's protocols take.
pub(crate) fn protocol_bytes(protocols: &[(String, Bytes)]) -> usize {
    protocols.iter().map(|(name, metadata)| PROTOCOL_BYTES + name.len() + metadata.len()).sum()
}

/// A member: what it said when it joined, what it is assigned, and which of its requests are parked.
#[derive(Clone, Default)]
pub(crate) struct Member {
    pub(crate) id: Rc<str>,
    pub(crate) instance_id: Option<Rc<str>>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) session_timeout_ms: i32,
    pub(crate) rebalance_timeout_ms: i32,
    /// Supported protocols, the preferred one first, each once.
    pub(crate) protocols: Vec<(String, Bytes)>,
    pub(crate) assignment: Bytes,
    /// The parked JoinGroup request.
    pub(super) awaiting_join: Option<u64>,
    /// The parked SyncGroup request.
    pub(super) awaiting_sync: Option<u64>,
    /// Whether the member waits in its first JoinGroup, so that it cannot know its member id yet.
    pub(crate) is_new: bool,
}

impl Member {
    /// A member that joins for the first time.
    pub(super) fn new(id: Rc<str>, join: &JoinRequest) -> Member {
        Member {
            id,
            instance_id: join.instance_id.as_deref().map(Rc::from),
            client_id: join.client_id.clone(),
            client_host: join.client_host.clone(),
            session_timeout_ms: join.session_timeout_ms,
            rebalance_timeout_ms: join.effective_rebalance_timeout_ms(),
            protocols: join.distinct_protocols(),
            assignment: Bytes::new(),
            awaiting_join: None,
            awaiting_sync: None,
            is_new: true,
        }
    }

    /// A member from the record of its generation.
    pub(super) fn restore(value: MemberValue, protocol: &str) -> Member {
        Member {
            id: Rc::from(value.member_id),
            instance_id: value.instance_id.map(Rc::from),
            client_id: value.client_id,
            client_host: value.client_host,
            session_timeout_ms: value.session_timeout_ms,
            rebalance_timeout_ms: value.rebalance_timeout_ms,
            protocols: vec![(protocol.to_owned(), value.subscription)],
            assignment: value.assignment,
            awaiting_join: None,
            awaiting_sync: None,
            is_new: false,
        }
    }

    /// Bytes that the member takes.
    pub(crate) fn bytes(&self) -> usize {
        let instance = self.instance_id.as_deref().unwrap_or_default();
        let names = self.id.len() + instance.len() + self.client_id.len() + self.client_host.len();
        MEMBER_BYTES + names + protocol_bytes(&self.protocols) + self.assignment.len()
    }

    /// The member in the record of a generation.
    pub(super) fn value(&self, protocol: &str, assignment: Bytes) -> MemberValue {
        MemberValue {
            member_id: self.id.to_string(),
            instance_id: self.instance_id.as_deref().map(str::to_owned),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            session_timeout_ms: self.session_timeout_ms,
            subscription: self.metadata(protocol),
            assignment,
        }
    }

    /// The member's metadata for a protocol; empty for one that it does not support.
    pub(super) fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| name == protocol);
        found.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    /// Whether silence is no failure right now: a member with a parked request cannot send heartbeats. New
    /// members expire nevertheless, or clients that gave up would stay for ever.
    pub(super) fn may_be_silent(&self) -> bool {
        !self.is_new && (self.awaiting_join.is_some() || self.awaiting_sync.is_some())
    }

    /// Session timeout for deadlines.
    pub(super) fn session_ms(&self) -> u64 {
        u64::try_from(self.session_timeout_ms).unwrap_or(0)
    }
}

impl JoinRequest {
    /// The id for a member that has none.
    pub(crate) fn new_member_id(&self) -> String {
        format!("{}-{}", self.instance_id.as_ref().unwrap_or(&self.client_id), self.uuid)
    }

    /// The rebalance timeout, which is the session timeout for clients from before KIP-62.
    pub(crate) fn effective_rebalance_timeout_ms(&self) -> i32 {
        if self.rebalance_timeout_ms < 0 { self.session_timeout_ms } else { self.rebalance_timeout_ms }
    }

    /// The protocols without repeated names; the first of a name counts.
    pub(crate) fn distinct_protocols(&self) -> Vec<(String, Bytes)> {
        let mut seen = BTreeSet::new();
        self.protocols.iter().filter(|(name, _)| seen.insert(name)).cloned().collect()
    }
}

//! The requests that wait for share partitions: long polls, and acknowledgements whose writes are not committed yet.

use super::{Poll, ShareEffect};
use crate::base::error::ErrorCode;
use std::collections::{BTreeMap, VecDeque};

/// A poll is woken after this time, so that those which have ended need no message.
pub(super) const POLL_MS_MAX: u64 = 5_000;
/// An acknowledgement fails after this time. Its write is still retried.
const ACK_TIMEOUT_MS: u64 = 5_000;

/// One partition of a waiting acknowledgement.
#[derive(Clone, Copy)]
pub(super) struct AckPart {
    pub request: u64,
    pub index: usize,
}

struct PendingAck<T> {
    token: T,
    results: Vec<ErrorCode>,
    missing: usize,
    deadline_ms: u64,
}

/// Ids rise with time, so both maps are ordered by deadline too.
pub(super) struct Waits<T> {
    polls: BTreeMap<u64, (u64, Poll)>,
    acks: BTreeMap<u64, PendingAck<T>>,
    last_id: u64,
    pub effects: VecDeque<ShareEffect<T>>,
}

impl<T> Waits<T> {
    pub fn new() -> Waits<T> {
        Waits { polls: BTreeMap::new(), acks: BTreeMap::new(), last_id: 0, effects: VecDeque::new() }
    }

    pub fn add_poll(&mut self, now_ms: u64, poll: Poll) -> u64 {
        self.last_id += 1;
        self.polls.insert(self.last_id, (now_ms + POLL_MS_MAX, poll));
        self.last_id
    }

    /// Wakes a poll, unless another partition has done so.
    pub fn wake(&mut self, id: u64) {
        self.effects.extend(self.polls.remove(&id).map(|(_, poll)| ShareEffect::Wake(poll)));
    }

    pub fn add_ack(&mut self, now_ms: u64, token: T, partitions: usize) -> u64 {
        self.last_id += 1;
        let results = vec![ErrorCode::COORDINATOR_NOT_AVAILABLE; partitions];
        let ack = PendingAck { token, results, missing: partitions, deadline_ms: now_ms + ACK_TIMEOUT_MS };
        self.acks.insert(self.last_id, ack);
        if partitions == 0 {
            self.respond(self.last_id);
        }
        self.last_id
    }

    pub fn complete(&mut self, part: AckPart, result: ErrorCode) {
        let Some(ack) = self.acks.get_mut(&part.request) else { return };
        (ack.results[part.index], ack.missing) = (result, ack.missing - 1);
        if ack.missing == 0 {
            self.respond(part.request);
        }
    }

    fn respond(&mut self, id: u64) {
        self.effects
            .extend(self.acks.remove(&id).map(|ack| ShareEffect::Acknowledged(ack.token, ack.results)));
    }

    pub fn is_waiting(&self, id: u64) -> bool {
        self.polls.contains_key(&id) || self.acks.contains_key(&id)
    }

    /// The regular ticks are frequent enough for these deadlines.
    #[inline]
    pub fn expire(&mut self, now_ms: u64) {
        while let Some((&id, _)) = self.polls.first_key_value().filter(|(_, (due_ms, _))| *due_ms <= now_ms) {
            self.wake(id);
        }
        while let Some((&id, _)) = self.acks.first_key_value().filter(|(_, ack)| ack.deadline_ms <= now_ms) {
            self.respond(id);
        }
    }
}

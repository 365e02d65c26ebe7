//! Linearizable reads. Raft's ReadIndex returns an index, and the read succeeds once that index is applied.

use super::Token;
use super::context::Context;
use super::quorum::ReplyTo;
use crate::control_plane::consensus::ReadId;
use std::collections::BTreeMap;

/// A read can be lost on its way to the leader without any notice. It counts as lost after this time.
const READ_TIMEOUT_MS: u64 = 200;

/// What waits for a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reader {
    /// The broker's start. Retried until it succeeds.
    CatchUp,
    /// A description of the quorum. Retried until it succeeds.
    Describe(ReplyTo),
    /// The controller, to confirm that it still leads. It has a timeout of its own.
    Controller(u64),
    /// The host.
    Host(Token),
}

#[derive(Default)]
pub(super) struct Reads {
    /// To be retried at the next tick.
    unsent: Vec<Reader>,
    /// Waiting for an index, each with the time at which it was sent.
    in_flight: BTreeMap<ReadId, (u64, Reader)>,
    /// Waiting for their index to be applied.
    indexed: Vec<(u64, Reader)>,
    failed: Vec<Reader>,
}

impl Reads {
    pub(super) fn begin(&mut self, cx: &mut Context, reader: Reader) {
        match cx.consensus.read(&mut cx.actions) {
            Ok(read) => drop(self.in_flight.insert(read, (cx.now_ms, reader))),
            Err(_) => self.retry_or_fail(reader),
        }
    }

    pub(super) fn retry_or_fail(&mut self, reader: Reader) {
        match reader {
            Reader::CatchUp | Reader::Describe(_) => self.unsent.push(reader),
            Reader::Controller(_) | Reader::Host(_) => self.failed.push(reader),
        }
    }

    pub(super) fn on_ready(&mut self, read: ReadId, index: u64) {
        self.indexed.extend(self.in_flight.remove(&read).map(|(_, reader)| (index, reader)));
    }

    pub(super) fn on_lost(&mut self, read: ReadId) {
        if let Some((_, reader)) = self.in_flight.remove(&read) {
            self.retry_or_fail(reader);
        }
    }

    #[inline]
    pub(super) fn tick(&mut self, cx: &mut Context) {
        let is_late = |(sent_ms, reader): &(u64, Reader)| {
            !matches!(reader, Reader::Controller(_)) && cx.now_ms >= sent_ms + READ_TIMEOUT_MS
        };
        let late: Vec<ReadId> =
            self.in_flight.iter().filter(|(_, read)| is_late(read)).map(|(id, _)| *id).collect();
        for read in late {
            cx.consensus.forget_read(read);
            self.on_lost(read);
        }
        for reader in std::mem::take(&mut self.unsent) {
            self.begin(cx, reader);
        }
    }

    /// Removes a read that is over, and returns it with whether it succeeded.
    pub(super) fn pop_finished(&mut self, applied: u64) -> Option<(Reader, bool)> {
        if let Some(reader) = self.failed.pop() {
            return Some((reader, false));
        }
        let at = self.indexed.iter().position(|(index, _)| *index <= applied)?;
        Some((self.indexed.remove(at).1, true))
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }
}

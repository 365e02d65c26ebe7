//! The write protocol, with which any number of instances share one topic without a leader.
//!
//! ```text
//! read, decide -> begin -> read, decide -> append -> read up to the append -> commit -> read it back -> respond
//! ```
//! All instances use one transactional id, so `begin` aborts the open transaction and fences its writer. A write commits only
//! if no other record lies between the state that it was decided on and its own records. That check covers a read from a
//! deposed leader. The loser of a race must be aborted, not ignored: compaction would keep its record and drop the winner's.
//!
//! The shell runs one [`Call`] at a time, and passes its result to [`Write::advance`]. It owns the pauses and the deadline.

use serde_json::Value;
use uuid::Uuid;

use crate::command::{Command, Decision};
use crate::error::Result;
use crate::follower::{Fault, Follower};
use crate::record::Record;

pub(crate) enum Call {
    /// Brings the follower to the end of the topic.
    Read,
    /// Fences all other writers, and ends the open transaction.
    Begin,
    /// Its result is the offset of the first record. Those of the other calls are ignored.
    Append(Vec<Record>),
    Commit,
    /// The attempt has failed for this reason. A random pause lets a competing instance finish.
    BackOff(String),
    /// A short pause, until a transaction marker is replicated.
    Wait,
    Respond(Result<Value>),
}

/// The pause of [`Call::BackOff`], where a transaction takes `write_ms`.
///
/// Even the first one outlasts the competitor's transaction, and it grows slowly. With exponential backoff, a busy instance
/// would always return first and starve the others.
pub(crate) fn backoff_ms(write_ms: u64, failures: u64, random: u64) -> u64 {
    /// The competitor first waits for the abort of this instance's transaction.
    const ABORT_MS: u64 = 100;
    /// A slower transaction has met a failover, and says nothing about the next one.
    const WRITE_MS_MAX: u64 = 500;
    let turn_ms = ABORT_MS + write_ms.min(WRITE_MS_MAX);
    turn_ms + random % (turn_ms * (3 + failures / 2))
}

/// The call that is running.
#[derive(Clone, Copy)]
enum Phase {
    FirstRead,
    Begin,
    FencedRead,
    Append,
    Verify { offset: i64 },
    Commit { offset: i64 },
    ReadBack { offset: i64 },
    Wait { offset: i64 },
    BackOff,
}

/// One command on its way into the topic. Its first call is [`Call::Read`].
pub(crate) struct Write {
    command: Command,
    phase: Phase,
    decision: Decision,
    /// The topic and the revision that `decision` is based on.
    basis: Option<(Uuid, i64)>,
    /// The last decision whose commit was sent.
    in_doubt: Option<Decision>,
    /// Whether an earlier attempt may have left a transaction open.
    has_appended: bool,
}

impl Write {
    pub fn new(command: Command) -> Write {
        let (phase, decision) = (Phase::FirstRead, Decision::default());
        Write { command, phase, decision, basis: None, in_doubt: None, has_appended: false }
    }

    pub fn advance(&mut self, follower: &Follower, result: std::result::Result<i64, Fault>) -> Call {
        let (phase, call) = match (self.phase, result) {
            (_, Err(Fault::Fatal(error))) => return Call::Respond(Err(error)),
            (Phase::ReadBack { offset }, _) if follower.position() <= offset => {
                (Phase::Wait { offset }, Call::Wait)
            }
            (Phase::ReadBack { .. }, _) => return Call::Respond(Ok(self.decision.reply.take())),
            (_, Err(Fault::Transient(reason))) => (Phase::BackOff, Call::BackOff(reason)),
            (Phase::BackOff, _) if self.has_appended => (Phase::Begin, Call::Begin),
            (Phase::BackOff, _) => (Phase::FirstRead, Call::Read),
            (Phase::FirstRead | Phase::FencedRead, _) => match (self.decide(follower), self.phase) {
                (Some(response), _) => return Call::Respond(response),
                (None, Phase::FirstRead) => (Phase::Begin, Call::Begin),
                (None, _) => {
                    self.has_appended = true;
                    (Phase::Append, Call::Append(follower.state().encode(&self.decision.changes)))
                }
            },
            (Phase::Begin, _) => (Phase::FencedRead, Call::Read),
            (Phase::Append, Ok(offset)) => (Phase::Verify { offset }, Call::Read),
            (Phase::Verify { offset }, _) => {
                if follower.position() == offset && self.basis == Some(follower.revision()) {
                    self.in_doubt = Some(self.decision.clone());
                    (Phase::Commit { offset }, Call::Commit)
                } else {
                    (Phase::BackOff, Call::BackOff("another writer has changed the topic".to_owned()))
                }
            }
            (Phase::Commit { offset } | Phase::Wait { offset }, _) => {
                (Phase::ReadBack { offset }, Call::Read)
            }
        };
        self.phase = phase;
        call
    }

    /// Returns the response if there is nothing to write.
    fn decide(&mut self, follower: &Follower) -> Option<Result<Value>> {
        let state = follower.state();
        // Deciding again would refuse a deletion, or delete a second "latest" version.
        if let Some(done) = self.in_doubt.take_if(|it| it.changes.iter().all(|change| state.reflects(change)))
        {
            return Some(Ok(done.reply));
        }
        if self.basis.replace(follower.revision()) != self.basis {
            match self.command.decide(state) {
                Ok(decision) => self.decision = decision,
                Err(error) => return Some(Err(error)),
            }
        }
        self.decision.changes.is_empty().then(|| Ok(self.decision.reply.take()))
    }
}

//! Who asked a command, and what came of what each node asked lately.
//!
//! A node numbers its commands and asks again until it is answered: over other connections, of other leaders, any
//! number of times. The image keeps the answers from the lowest command on that the node still waits for. So an answer
//! that got lost is given again, and a request that was late in the network does nothing any more.
//!
//! UnregisterBroker forgets a node with its answers: a request of its that is still on its way then may take effect once
//! more.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::command::Command;
use super::mutant::{self, Mutant};
use super::record::Record;

/// Most commands that a node may wait for at a time; so many of its answers are kept.
pub const OUTCOMES_MAX: usize = 1024;

/// Names a command: who asked it, and which of its commands it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// The node.
    pub node: i32,
    /// Its process, as it registers.
    pub incarnation: Uuid,
    /// The command's number; grows from command to command of the process.
    pub sequence: u64,
    /// Every command with a lower number is settled: the node does not wait for its answer and never asks it again.
    pub low: u64,
}

impl Origin {
    /// The origin that the controller gives to a command that it queues itself, without retries. It only matches the reply
    /// to the command, and is never stored.
    pub(crate) fn anonymous(sequence: u64) -> Origin {
        Origin { node: -1, incarnation: Uuid::nil(), sequence, low: sequence }
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        *self == Origin::anonymous(self.sequence)
    }
}

/// A command as it is asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asked {
    /// Who asks.
    pub origin: Origin,
    /// What.
    pub command: Command,
}

/// What is known of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Not decided yet.
    New,
    /// Decided; this is the answer, as [`super::Reply::encode`] made it.
    Done(Bytes),
    /// The node waits for no answer, or it is not the node's newest process that asks: never to be decided.
    Settled,
}

/// What came of the commands of a node's newest process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Window {
    incarnation: Uuid,
    low: u64,
    outcomes: BTreeMap<u64, Bytes>,
}

impl Window {
    pub(super) fn incarnation(&self) -> Uuid {
        self.incarnation
    }

    pub(super) fn standing(&self, origin: &Origin) -> Standing {
        if mutant::on(Mutant::NoWindow) {
            return Standing::New;
        }
        if origin.incarnation != self.incarnation || origin.sequence < self.low {
            return Standing::Settled;
        }
        self.outcomes.get(&origin.sequence).map_or(Standing::New, |reply| Standing::Done(reply.clone()))
    }

    /// Keeps an answer, and forgets those that nobody waits for any more.
    ///
    /// # Panics
    /// Where the command was decided before, or should never have been.
    pub(super) fn note(&mut self, origin: &Origin, reply: Bytes) {
        if self.incarnation != origin.incarnation {
            *self = Window { incarnation: origin.incarnation, ..Window::default() };
        }
        let is_checked = !mutant::on(Mutant::NoWindow);
        assert!(self.low <= origin.sequence || !is_checked, "what is settled is not decided again");
        self.low = self.low.max(origin.low);
        self.outcomes = self.outcomes.split_off(&self.low);
        let before = self.outcomes.insert(origin.sequence, reply);
        assert!(before.is_none() || !is_checked, "a command is decided once");
        assert!(self.outcomes.len() <= OUTCOMES_MAX, "a node waits for so many commands at most");
    }

    /// Forgets all but the last answer of a node that is gone for good: enough to know what comes late.
    pub(super) fn retire(&mut self) {
        let last = self.outcomes.last_key_value().map(|(sequence, _)| *sequence);
        self.low = last.expect("a window is made by an outcome");
        self.outcomes = self.outcomes.split_off(&self.low);
    }

    /// The records that make this window again.
    pub(super) fn records(&self, node: i32) -> impl Iterator<Item = Record> {
        self.outcomes.iter().map(move |(sequence, reply)| Record::Outcome {
            origin: Origin { node, incarnation: self.incarnation, sequence: *sequence, low: self.low },
            reply: reply.clone(),
        })
    }

    /// Asserts every invariant.
    pub(super) fn check(&self) {
        assert!(!self.outcomes.is_empty(), "a window is made by an outcome, which stays until the next");
        assert!(self.outcomes.len() <= OUTCOMES_MAX, "a node waits for so many commands at most");
        let is_open = |sequence: &u64| *sequence >= self.low || mutant::on(Mutant::NoWindow);
        assert!(self.outcomes.keys().all(is_open), "what is settled is forgotten");
    }
}

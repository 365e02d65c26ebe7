//! Asking the controller, from any node: each command has its sequence number, is sent to whoever is believed to lead,
//! and is asked again until it is answered or its caller's deadline passes; what this node's own controller wants, only
//! as long as it is the controller. The image remembers what was answered, so that a command that is asked twice takes
//! effect once.

use super::Refused;
use crate::base::backoff::{Backoff, jitter};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::mutant::{self, Mutant};
use crate::cluster::metadata::{ApiError, Asked, COMMAND_BYTES_MAX, Command, OUTCOMES_MAX, Origin, Reply};
use std::collections::BTreeMap;
use uuid::Uuid;

/// Most sequence numbers between the oldest command under way and the next one: what the image remembers of a node.
/// It bounds the span, not the number: one command that is not answered for long would otherwise push the answers of
/// those behind it out of the image's memory.
pub const IN_FLIGHT_MAX: u64 = 1_024;
/// The first wait before a command is asked again, in milliseconds.
pub const WAIT_FIRST_MS: u64 = 20;
/// The longest wait before a command is asked again, in milliseconds.
pub const WAIT_LONGEST_MS: u64 = 500;
/// How far a wait is moved at random, in percent of it.
pub const JITTER_PERCENT: u64 = crate::base::backoff::JITTER_PERCENT;
/// Silence for so long counts as no answer. A controller that is merely slow knows a command that comes again.
pub const SILENCE_MS: u64 = 1_000;
/// How long what this node's own controller wants (fencing a broker, say) is asked for, in milliseconds.
pub const OWN_MS: u64 = 10_000;

const _: () = assert!(IN_FLIGHT_MAX == OUTCOMES_MAX as u64);
const _: () =
    assert!(WAIT_FIRST_MS < WAIT_LONGEST_MS && WAIT_LONGEST_MS < SILENCE_MS && JITTER_PERCENT < 100);

/// Names a command to whoever submitted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// What the shell is to do.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Give it to this node's own controller.
    Local(Asked),
    /// Send it to another node's. An answer that takes longer is not waited for.
    Forward {
        /// The node.
        to: i32,
        /// The command with its origin.
        asked: Asked,
        /// How long an answer is waited for, in milliseconds.
        timeout_ms: u64,
    },
    /// The command is over: answered, or given up.
    Done {
        /// As `submit` returned it.
        ticket: Ticket,
        /// The answer. An error here is the asking's own; what the controller refuses is inside the reply.
        result: Result<Reply, ApiError>,
    },
}

/// Where a command stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Nobody is known to lead.
    NoLeader,
    /// Sent, and silence counts as no answer from then on.
    Sent { to: i32, until_ms: u64 },
    /// To be sent again.
    Waits { until_ms: u64 },
}

struct Waiting {
    command: Command,
    deadline_ms: u64,
    stage: Stage,
    /// How often it was asked in vain since a leader became known.
    failures: u32,
    backoff: Backoff<WAIT_FIRST_MS, WAIT_LONGEST_MS>,
    /// This node's own controller wants it.
    is_own: bool,
    /// How long one attempt waits for its response.
    attempt_ms: u64,
}

/// The commands that a node has under way.
///
/// Contract: every method takes what has happened and the time, and appends to the caller's queue. Call
/// [`tick`](Requester::tick) no later than [`next_deadline`](Requester::next_deadline). Every ticket ends in exactly
/// one [`Action::Done`].
pub struct Requester {
    node: i32,
    incarnation: Uuid,
    seed: u64,
    next: u64,
    leader: Option<i32>,
    waiting: BTreeMap<u64, Waiting>,
}

impl Requester {
    /// Nothing is under way. `incarnation` names the process: no two of a node have the same.
    #[must_use]
    pub fn new(node: i32, incarnation: Uuid, seed: u64) -> Requester {
        Requester { node, incarnation, seed, next: 0, leader: None, waiting: BTreeMap::new() }
    }

    /// Everything below was answered or given up.
    fn low(&self) -> u64 {
        self.waiting.first_key_value().map_or(self.next, |(sequence, _)| *sequence)
    }

    /// Asks the controller for something, until the deadline.
    ///
    /// # Errors
    /// `POLICY_VIOLATION`: the command is larger than any may be, whichever node decides it.
    ///
    /// Too much is under way. `THROTTLING_QUOTA_EXCEEDED` is what Kafka answers when it takes no more changes of topics
    /// for now, and the one error of a topic that Kafka's admin client asks again after by itself; a shell that
    /// answers an API without it (`InitProducerId`) says `COORDINATOR_LOAD_IN_PROGRESS`, as Kafka does there.
    pub fn submit(
        &mut self,
        now_ms: u64,
        command: Command,
        deadline_ms: u64,
        out: &mut Vec<Action>,
    ) -> Result<Ticket, ApiError> {
        self.begin(now_ms, Waiting::new(command, deadline_ms, false), out)
    }

    /// [`submit`](Requester::submit) for a command that the controller does not deduplicate. It is retried only after a
    /// refusal or a lost connection.
    pub(crate) fn submit_without_deduplication(
        &mut self,
        now_ms: u64,
        command: Command,
        deadline_ms: u64,
        out: &mut Vec<Action>,
    ) -> Result<Ticket, ApiError> {
        self.begin(now_ms, Waiting { attempt_ms: u64::MAX, ..Waiting::new(command, deadline_ms, false) }, out)
    }

    /// Asks for what this node's own controller wants, of that alone. It follows from what was heard of brokers here: it is
    /// over as soon as another node leads, or none, and whoever leads next hears for itself.
    ///
    /// # Errors
    /// As for [`submit`](Requester::submit).
    pub fn submit_own(
        &mut self,
        now_ms: u64,
        command: Command,
        out: &mut Vec<Action>,
    ) -> Result<Ticket, ApiError> {
        let is_own = !mutant::on(Mutant::OfficeOutlived);
        self.begin(now_ms, Waiting::new(command, now_ms + OWN_MS, is_own), out)
    }

    fn begin(&mut self, now_ms: u64, waiting: Waiting, out: &mut Vec<Action>) -> Result<Ticket, ApiError> {
        if self.next - self.low() >= IN_FLIGHT_MAX {
            let message = "Too many metadata changes are waiting for the controller. Retry later.";
            return Err(ApiError::new(ErrorCode::THROTTLING_QUOTA_EXCEEDED, message));
        }
        if waiting.command.encode().len() > COMMAND_BYTES_MAX {
            return Err(too_large());
        }
        let sequence = self.next;
        self.next += 1;
        let is_late = waiting.deadline_ms <= now_ms;
        let is_void = waiting.is_own && self.leader != Some(self.node);
        self.waiting.insert(sequence, waiting);
        if is_void {
            self.end(sequence, resigned(), out);
        } else if is_late {
            self.end(sequence, timed_out(), out);
        } else {
            self.send(now_ms, sequence, out);
        }
        Ok(Ticket(sequence))
    }

    fn send(&mut self, now_ms: u64, sequence: u64, out: &mut Vec<Action>) {
        let origin = Origin { node: self.node, incarnation: self.incarnation, sequence, low: self.low() };
        let waiting = self.waiting.get_mut(&sequence).expect("only what waits is sent");
        let Some(to) = self.leader else {
            waiting.stage = Stage::NoLeader;
            return;
        };
        assert!(now_ms < waiting.deadline_ms, "what is over is not asked");
        let timeout_ms = waiting.attempt_ms.min(waiting.deadline_ms - now_ms);
        waiting.stage = Stage::Sent { to, until_ms: now_ms + timeout_ms };
        let asked = Asked { origin, command: waiting.command.clone() };
        out.push(if to == self.node {
            Action::Local(asked)
        } else {
            Action::Forward { to, asked, timeout_ms }
        });
    }

    fn end(&mut self, sequence: u64, result: Result<Reply, ApiError>, out: &mut Vec<Action>) {
        self.waiting.remove(&sequence).expect("it ends once");
        out.push(Action::Done { ticket: Ticket(sequence), result });
    }

    /// It was asked in vain: it is asked again after a wait that doubles.
    fn failed(&mut self, now_ms: u64, sequence: u64) {
        let seed = self.seed;
        let waiting = self.waiting.get_mut(&sequence).expect("only what waits fails");
        let wait_ms = jitter(waiting.backoff.next_exact(), random(seed, sequence, waiting.failures));
        waiting.failures = waiting.failures.saturating_add(1);
        waiting.stage = Stage::Waits { until_ms: now_ms + wait_ms };
    }

    /// What this node's consensus knows of the leader. Where a new one is known, all that waits is asked there at once.
    pub fn leader(&mut self, now_ms: u64, leader: Option<i32>, out: &mut Vec<Action>) {
        self.follow(leader, out);
        let Some(leader) = leader else { return };
        self.tick(now_ms, out);
        // Without deduplication, a second attempt beside an open one could apply the command twice.
        let is_asked = |waiting: &Waiting| matches!(waiting.stage, Stage::Sent { to, .. } if to == leader || waiting.attempt_ms == u64::MAX);
        let elsewhere = self.waiting.iter().filter(|(_, waiting)| !is_asked(waiting));
        for sequence in elsewhere.map(|(sequence, _)| *sequence).collect::<Vec<_>>() {
            let waiting = self.waiting.get_mut(&sequence).expect("it was just found");
            waiting.failures = 0;
            waiting.backoff.reset();
            self.send(now_ms, sequence, out);
        }
    }

    /// Takes this one for the leader. What this node's own controller wants ends with its office.
    fn follow(&mut self, leader: Option<i32>, out: &mut Vec<Action>) {
        self.leader = leader;
        if leader != Some(self.node) {
            let own = self.waiting.iter().filter(|(_, waiting)| waiting.is_own);
            for sequence in own.map(|(sequence, _)| *sequence).collect::<Vec<_>>() {
                self.end(sequence, resigned(), out);
            }
        }
    }

    /// A node's answer to a command. An answer to what is over changes nothing.
    pub fn answered(
        &mut self,
        now_ms: u64,
        from: i32,
        origin: &Origin,
        result: Result<Reply, Refused>,
        out: &mut Vec<Action>,
    ) {
        let sequence = origin.sequence;
        let Some(waiting) = self.waiting.get(&sequence) else { return };
        if origin.node != self.node || origin.incarnation != self.incarnation {
            return;
        }
        let is_last = matches!(waiting.stage, Stage::Sent { to, .. } if to == from);
        match result {
            // The image has no room for one more answer, or this process is not registered yet.
            Ok(Reply::Refused(error)) if is_for_later(error.code) => {
                if is_last {
                    self.failed(now_ms, sequence);
                }
            }
            Ok(reply) => self.end(sequence, Ok(reply), out),
            Err(Refused::TooLarge) => self.end(sequence, Err(too_large()), out),
            // Somebody who was asked before: the one who was asked since has yet to answer.
            Err(_) if !is_last => {}
            Err(refused) => {
                self.failed(now_ms, sequence);
                // A hint is hearsay: it is followed after the wait, so that two nodes that take each other for the
                // leader are not asked in turn without a pause.
                if let Refused::NotController { leader: Some(leader) } = refused
                    && leader != from
                    && self.leader.is_none_or(|known| known == from)
                {
                    self.follow(Some(leader), out);
                    self.send_unsent(now_ms, out);
                }
            }
        }
    }

    /// Sends what waits for want of a leader.
    fn send_unsent(&mut self, now_ms: u64, out: &mut Vec<Action>) {
        self.tick(now_ms, out);
        let unsent = self.waiting.iter().filter(|(_, waiting)| waiting.stage == Stage::NoLeader);
        for sequence in unsent.map(|(sequence, _)| *sequence).collect::<Vec<_>>() {
            self.send(now_ms, sequence, out);
        }
    }

    /// The connection to that node is lost, and with it every answer.
    pub fn lost(&mut self, now_ms: u64, node: i32) {
        let sent = |waiting: &Waiting| matches!(waiting.stage, Stage::Sent { to, .. } if to == node);
        let lost = self.waiting.iter().filter(|(_, waiting)| sent(waiting)).map(|(sequence, _)| *sequence);
        for sequence in lost.collect::<Vec<_>>() {
            self.failed(now_ms, sequence);
        }
    }

    /// Time has passed: what is over is given up, what is due is asked again.
    pub fn tick(&mut self, now_ms: u64, out: &mut Vec<Action>) {
        let due = self.waiting.iter().filter(|(_, waiting)| waiting.due_ms() <= now_ms);
        for sequence in due.map(|(sequence, _)| *sequence).collect::<Vec<_>>() {
            let waiting = &self.waiting[&sequence];
            if waiting.deadline_ms <= now_ms {
                self.end(sequence, timed_out(), out);
            } else if matches!(waiting.stage, Stage::Sent { .. }) {
                self.failed(now_ms, sequence);
            } else {
                self.send(now_ms, sequence, out);
            }
        }
    }

    /// When [`tick`](Requester::tick) is wanted next.
    #[must_use]
    #[inline]
    pub fn next_deadline(&self) -> Option<u64> {
        self.waiting.values().map(Waiting::due_ms).min()
    }

    /// How many commands are under way.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.waiting.len()
    }

    /// Asserts every invariant.
    pub fn check(&self) {
        assert!(self.next - self.low() <= IN_FLIGHT_MAX, "the image remembers all that may be asked again");
        assert!(
            self.waiting.keys().all(|sequence| *sequence < self.next),
            "every command has its own number"
        );
        for waiting in self.waiting.values() {
            let is_stuck = waiting.stage == Stage::NoLeader && self.leader.is_some();
            assert!(!is_stuck, "what waits for a leader is sent to it");
            let is_void = waiting.is_own && self.leader != Some(self.node);
            assert!(!is_void, "what its own controller wants ends with its office");
        }
    }
}

impl Waiting {
    fn new(command: Command, deadline_ms: u64, is_own: bool) -> Waiting {
        Waiting {
            command,
            deadline_ms,
            stage: Stage::NoLeader,
            failures: 0,
            backoff: Backoff::default(),
            is_own,
            attempt_ms: SILENCE_MS,
        }
    }

    /// When something is to be done about it.
    fn due_ms(&self) -> u64 {
        match self.stage {
            Stage::NoLeader => self.deadline_ms,
            Stage::Sent { until_ms, .. } | Stage::Waits { until_ms } => until_ms.min(self.deadline_ms),
        }
    }
}

/// Whether the metadata machine has not decided, and may later.
fn is_for_later(code: ErrorCode) -> bool {
    [ErrorCode::THROTTLING_QUOTA_EXCEEDED, ErrorCode::OPERATION_NOT_ATTEMPTED].contains(&code)
}

fn too_large() -> ApiError {
    let message =
        "The request exceeds the maximum size of a metadata log entry. Split it into smaller requests.";
    ApiError::new(ErrorCode::POLICY_VIOLATION, message)
}

fn timed_out() -> Result<Reply, ApiError> {
    let message = "The controller did not respond in time. The change may or may not have been applied.";
    Err(ApiError::new(ErrorCode::REQUEST_TIMED_OUT, message))
}

fn resigned() -> Result<Reply, ApiError> {
    let message = "This node is no longer the active controller.";
    Err(ApiError::new(ErrorCode::NOT_CONTROLLER, message))
}

/// A number that only its arguments decide (SplitMix64 over them in turn).
fn random(seed: u64, sequence: u64, failures: u32) -> u64 {
    [seed, sequence, failures.into()].into_iter().fold(0x9e37_79b9_7f4a_7c15, |state, part| {
        let mut z = (state ^ part).wrapping_add(0x9e37_79b9_7f4a_7c15);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    })
}

#[cfg(test)]
mod tests;

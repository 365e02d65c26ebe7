//! Deciding commands, on every voter, active where it leads. What arrives while one batch is on its way through the log
//! is the next batch, or several where it is much, each decided on the image after the one before: one entry for many
//! commands, and never two decisions on one image.

use crate::cluster::metadata::mutant::{self, Mutant};
use crate::cluster::metadata::{self, Asked, Context, Image, Origin, Reply};
use crate::control_plane::consensus::{Part, Proposed, Refusal, Role};
use crate::control_plane::control::Refused;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use uuid::Uuid;

/// Most commands that wait for their turn; beyond it they are refused as `Busy`, and asked again later.
pub const QUEUE_MAX: usize = 4_096;
/// Most commands of one batch: what it costs to decide them is time in which nothing else is done.
pub const BATCH_MAX: usize = 256;
/// How long consensus may take to confirm that this node still leads, before what waits for it is asked again.
pub const CONFIRM_MS: u64 = 1_000;

const _: () = assert!(BATCH_MAX <= QUEUE_MAX);

/// What the shell is to do.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Propose this entry, and say `proposed` or `refused` before anything else.
    Propose(Bytes),
    /// Ask consensus for a read, and say `confirmed` with the number once it is ready, or `unconfirmed`. Answers that
    /// change nothing need no entry, but a leader that is none any more must not give them.
    Confirm {
        /// Names it.
        number: u64,
    },
    /// Answer a command.
    Answer {
        /// The node that asked.
        to: i32,
        /// Names the command to it.
        origin: Origin,
        /// The answer, or why there is none.
        result: Result<Reply, Refused>,
    },
}

/// Names a command, however often it is asked.
type Key = (i32, Uuid, u64);

fn key(origin: &Origin) -> Key {
    (origin.node, origin.incarnation, origin.sequence)
}

/// What the node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Office {
    /// It does not lead.
    None,
    /// It leads and has yet to apply an entry of its term: until then its image may lack what is committed.
    Elected { term: u64 },
    /// It leads and decides.
    Active { term: u64 },
}

/// Where a batch stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The shell is asked to propose it.
    Decided,
    /// In the log, there.
    Proposed(Proposed),
    /// There is nothing to propose: it waits for word that this node still leads.
    Confirming { number: u64, until_ms: u64 },
}

/// Commands that were decided, with their answers.
struct Batch {
    stage: Stage,
    decided: Vec<(Origin, Reply)>,
}

/// See the file's documentation.
///
/// Contract: inputs are [`on_role`](Controller::on_role) for every `Action::Role` of consensus,
/// [`on_request`](Controller::on_request), [`applied`](Controller::applied) for every entry in order, and what came of
/// the actions. After any of them [`decide`](Controller::decide) makes the next batch, where there is one to make; call
/// [`tick`](Controller::tick) no later than [`next_deadline`](Controller::next_deadline). Every request ends in one
/// [`Action::Answer`].
pub struct Controller {
    /// Most bytes of an entry.
    entry_bytes_max: usize,
    office: Office,
    leader: Option<i32>,
    queue: VecDeque<Asked>,
    /// Whom to answer, for all that waits or was decided.
    askers: BTreeMap<Key, i32>,
    /// What was decided and is not applied: one at most.
    batches: VecDeque<Batch>,
    /// Everything up to here is applied.
    applied: u64,
    confirms: u64,
}

impl Controller {
    /// A node that does not lead. An entry has `entry_bytes_max` at most.
    #[must_use]
    pub fn new(entry_bytes_max: usize) -> Controller {
        Controller {
            entry_bytes_max,
            office: Office::None,
            leader: None,
            queue: VecDeque::new(),
            askers: BTreeMap::new(),
            batches: VecDeque::new(),
            applied: 0,
            confirms: 0,
        }
    }

    /// The term in which this node decides; none where it does not.
    #[must_use]
    pub fn active_term(&self) -> Option<u64> {
        match self.office {
            Office::Active { term } => Some(term),
            Office::Elected { term } if mutant::on(Mutant::DecidesEarly) => Some(term),
            Office::Elected { .. } | Office::None => None,
        }
    }

    fn not_controller(&self) -> Refused {
        Refused::NotController { leader: self.leader }
    }

    /// Consensus has another role, term or leader.
    pub fn on_role(&mut self, role: Role, out: &mut Vec<Action>) {
        self.leader = role.leader;
        let is_same = match self.office {
            Office::Elected { term } | Office::Active { term } => term == role.term,
            Office::None => false,
        };
        if role.part == Part::Leader && is_same {
            return;
        }
        // What was decided in another term may be committed or not: whoever asked asks again, and the image knows.
        self.refuse_all(self.not_controller(), out);
        let is_leader = role.part == Part::Leader;
        self.office = if is_leader { Office::Elected { term: role.term } } else { Office::None };
    }

    fn refuse_all(&mut self, why: Refused, out: &mut Vec<Action>) {
        for batch in std::mem::take(&mut self.batches) {
            self.refuse(batch, why, out);
        }
        for asked in std::mem::take(&mut self.queue) {
            self.answer(&asked.origin, Err(why), out);
        }
    }

    fn refuse(&mut self, batch: Batch, why: Refused, out: &mut Vec<Action>) {
        for (origin, _) in batch.decided {
            self.answer(&origin, Err(why), out);
        }
    }

    fn answer(&mut self, origin: &Origin, result: Result<Reply, Refused>, out: &mut Vec<Action>) {
        let to = self.askers.remove(&key(origin)).expect("every command has who asked for it");
        out.push(Action::Answer { to, origin: *origin, result });
    }

    /// A node asks for something. A command that waits already is not queued again: it is answered once.
    pub fn on_request(&mut self, asked: Asked, from: i32, out: &mut Vec<Action>) {
        let refused = match self.office {
            Office::None => Some(self.not_controller()),
            _ if self.askers.contains_key(&key(&asked.origin)) => None,
            _ => (self.queue.len() >= QUEUE_MAX).then_some(Refused::Busy),
        };
        if let Some(refused) = refused {
            out.push(Action::Answer { to: from, origin: asked.origin, result: Err(refused) });
        } else if self.askers.insert(key(&asked.origin), from).is_none() {
            self.queue.push_back(asked);
        }
    }

    /// Queues a command of the active controller ahead of all others.
    pub(crate) fn push_first(&mut self, asked: Asked, out: &mut Vec<Action>) {
        let queued = self.queue.len();
        let from = asked.origin.node;
        self.on_request(asked, from, out);
        self.queue.rotate_right(self.queue.len() - queued);
    }

    pub(crate) fn queued_commands(&self) -> impl Iterator<Item = &metadata::Command> {
        self.queue.iter().map(|asked| &asked.command)
    }

    /// Whether [`decide`](Controller::decide) would make a batch now.
    pub(crate) fn can_decide(&self) -> bool {
        let is_turn = self.batches.is_empty() || mutant::on(Mutant::DecidesTwice);
        self.active_term().is_some() && is_turn && !self.queue.is_empty()
    }

    /// Decides what waits, if it is its turn. The image is the newest: that after the last entry that was applied.
    pub fn decide(
        &mut self,
        now_ms: u64,
        image: &Image,
        context: &mut Context<'_>,
        timestamp_ms: i64,
        out: &mut Vec<Action>,
    ) {
        if !self.can_decide() {
            return;
        }
        let offset = image.offset().unwrap_or(0);
        assert!(u64::try_from(offset).is_ok_and(|offset| offset <= self.applied), "the image is no newer");
        // A leader's clock may be behind that of the one before.
        let timestamp_ms = timestamp_ms.max(image.timestamp_ms());
        let mut number = self.queue.len().min(BATCH_MAX);
        while number > 0 {
            let asked = &self.queue.make_contiguous()[..number];
            let decided = metadata::decide_all(image, context, timestamp_ms, asked);
            // The others stay in the queue, for the next batch.
            number = decided.replies.len();
            let entry = decided.batch.map(|batch| Bytes::from(batch.encode()));
            let is_too_large = entry.as_ref().is_some_and(|entry| entry.len() > self.entry_bytes_max);
            if is_too_large && number > 1 {
                number /= 2;
                continue;
            }
            let origins: Vec<Origin> = self.queue.drain(..number).map(|asked| asked.origin).collect();
            if !is_too_large {
                return self.send(now_ms, entry, origins.into_iter().zip(decided.replies).collect(), out);
            }
            self.answer(&origins[0], Err(Refused::TooLarge), out);
            if self.next_alone().is_some() {
                // The caller inspects it first.
                return;
            }
            number = self.queue.len().min(BATCH_MAX);
        }
    }

    /// The next command, if it will be the only one of its batch.
    pub(crate) fn next_alone(&self) -> Option<&Asked> {
        self.queue.front().filter(|asked| asked.command.needs_own_batch())
    }

    /// Refuses the next command without deciding it.
    pub(crate) fn refuse_next(&mut self, out: &mut Vec<Action>) {
        let asked = self.queue.pop_front().expect("a command is queued");
        self.answer(&asked.origin, Err(Refused::Busy), out);
    }

    /// The reply to a command whose entry is about to be proposed.
    pub(crate) fn pending_reply(&self, origin: &Origin) -> Option<&Reply> {
        let batch = self.batches.back().filter(|batch| batch.stage == Stage::Decided)?;
        batch.decided.iter().find(|(other, _)| other == origin).map(|(_, reply)| reply)
    }

    fn send(
        &mut self,
        now_ms: u64,
        entry: Option<Bytes>,
        decided: Vec<(Origin, Reply)>,
        out: &mut Vec<Action>,
    ) {
        let stage = match entry {
            Some(entry) => {
                out.push(Action::Propose(entry));
                Stage::Decided
            }
            None => {
                self.confirms += 1;
                out.push(Action::Confirm { number: self.confirms });
                Stage::Confirming { number: self.confirms, until_ms: now_ms + CONFIRM_MS }
            }
        };
        self.batches.push_back(Batch { stage, decided });
        if mutant::on(Mutant::AnswersUnconfirmed) && stage != Stage::Decided {
            self.confirmed(self.confirms, out);
        }
    }

    /// The entry that was last to be proposed is in the log, there.
    pub fn proposed(&mut self, proposed: Proposed, out: &mut Vec<Action>) {
        let batch = self.batches.back_mut().expect("what is proposed was decided");
        assert_eq!(batch.stage, Stage::Decided, "an entry is proposed once");
        batch.stage = Stage::Proposed(proposed);
        if mutant::on(Mutant::AnswersEarly) {
            for (origin, reply) in std::mem::take(&mut batch.decided) {
                self.answer(&origin, Ok(reply), out);
            }
        }
    }

    /// The entry that was last to be proposed was not taken.
    pub fn refused(&mut self, refusal: Refusal, out: &mut Vec<Action>) {
        let batch = self.batches.pop_back().expect("what is proposed was decided");
        assert_eq!(batch.stage, Stage::Decided, "an entry is proposed once");
        let why = match refusal {
            Refusal::NotLeader { leader } => Refused::NotController { leader },
            Refusal::HandingOver | Refusal::NoPart => Refused::NotController { leader: None },
            Refusal::Busy | Refusal::NoRoom => Refused::Busy,
            Refusal::Size => Refused::TooLarge,
        };
        self.refuse(batch, why, out);
    }

    /// This node led when it was asked to confirm that: what was decided before that is as committed as anything.
    pub fn confirmed(&mut self, number: u64, out: &mut Vec<Action>) {
        if let Some(batch) = self.confirming(number) {
            for (origin, reply) in batch.decided {
                self.answer(&origin, Ok(reply), out);
            }
        }
    }

    /// Consensus cannot tell, or not now.
    pub fn unconfirmed(&mut self, number: u64, out: &mut Vec<Action>) {
        if let Some(batch) = self.confirming(number) {
            self.refuse(batch, Refused::Busy, out);
        }
    }

    fn confirming(&mut self, number: u64) -> Option<Batch> {
        let is_it =
            |batch: &Batch| matches!(batch.stage, Stage::Confirming { number: other, .. } if other == number);
        let at = self.batches.iter().position(is_it)?;
        self.batches.remove(at)
    }

    /// An entry was applied: the image holds it. Answers leave that waited for it.
    pub fn applied(&mut self, index: u64, term: u64, out: &mut Vec<Action>) {
        assert!(index > self.applied, "entries are applied in order");
        self.applied = index;
        let is_over =
            |batch: &Batch| matches!(batch.stage, Stage::Proposed(proposed) if proposed.index <= index);
        while self.batches.front().is_some_and(is_over) {
            let batch = self.batches.pop_front().expect("it was just seen");
            if batch.stage == Stage::Proposed(Proposed { index, term }) {
                for (origin, reply) in batch.decided {
                    self.answer(&origin, Ok(reply), out);
                }
            } else {
                // Another leader's entry took its place.
                self.refuse(batch, self.not_controller(), out);
            }
        }
        if self.office == (Office::Elected { term }) {
            self.office = Office::Active { term };
        }
    }

    /// A snapshot took the place of all entries up to `index`.
    pub fn installed(&mut self, index: u64, out: &mut Vec<Action>) {
        assert!(index >= self.applied, "a snapshot is newer than what it replaces");
        self.applied = index;
        let is_in_it =
            |batch: &Batch| matches!(batch.stage, Stage::Proposed(proposed) if proposed.index <= index);
        while self.batches.front().is_some_and(is_in_it) {
            let batch = self.batches.pop_front().expect("it was just seen");
            self.refuse(batch, self.not_controller(), out);
        }
    }

    /// Time has passed: what consensus does not confirm is asked again.
    pub fn tick(&mut self, now_ms: u64, out: &mut Vec<Action>) {
        let late = |batch: &Batch| match batch.stage {
            Stage::Confirming { number, until_ms } if until_ms <= now_ms => Some(number),
            _ => None,
        };
        if let Some(number) = self.batches.iter().find_map(late) {
            self.unconfirmed(number, out);
        }
    }

    /// When [`tick`](Controller::tick) is wanted next.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        let until = |batch: &Batch| match batch.stage {
            Stage::Confirming { until_ms, .. } => Some(until_ms),
            Stage::Decided | Stage::Proposed(_) => None,
        };
        self.batches.iter().filter_map(until).min()
    }

    /// How many commands wait for their turn.
    #[must_use]
    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Asserts every invariant.
    pub fn check(&self) {
        let decided: usize = self.batches.iter().map(|batch| batch.decided.len()).sum();
        assert_eq!(
            self.askers.len(),
            self.queue.len() + decided,
            "everything that waits has who asked for it"
        );
        assert!(self.queue.len() <= QUEUE_MAX, "the queue is bounded");
        let is_idle = self.queue.is_empty() && self.batches.is_empty();
        assert!(self.office != Office::None || is_idle, "who does not lead keeps nobody waiting");
        if !mutant::on(Mutant::DecidesTwice) {
            assert!(self.batches.len() <= 1, "one batch at a time");
        }
    }
}

#[cfg(test)]
mod tests;

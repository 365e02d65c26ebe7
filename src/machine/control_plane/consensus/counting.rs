//! Counts: how peers know a folder that was restored from an older copy. The decision is in `formation`.

use super::action::{Action, Actions, RefusedFolder, Write};
use super::formation::{TakesPart, decide_part, is_majority, objects};
use super::frame::Frame;
use super::log::{Body, Counts, Remembered, Stored};
use super::member::{Members, Peer};
use super::mutant::{self, Mutant};
use super::node::Consensus;
use super::settings::Settings;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

enum Stage {
    /// The folder knows no members, and so no peers to ask. It is fresh, or a copy of when it was: then it has
    /// forgotten promises. It takes the log, and says nothing that counts.
    Outside,
    /// It listens meanwhile, as one outside does: with the log it learns on which folders the voters are by now, and
    /// can register, so that they know where to answer.
    Asking {
        since_ms: u64,
        answers: BTreeMap<i32, Remembered>,
    },
    /// Nobody objected. It tells a higher count, and listens still.
    Telling {
        remember: BTreeSet<i32>,
    },
    Inside,
    Refused,
}

/// A folder's own count and what it remembers of others'.
pub(super) struct Counting {
    stage: Stage,
    counts: Counts,
    run: u64,
    /// The newest members that a peer told of, and after which entry.
    told: (u64, Members),
    asked_ms: Option<u64>,
    counted_ms: u64,
    /// The next count does not wait for its interval.
    is_early: bool,
}

/// Announcements between two counts, for peers that missed one.
const ANNOUNCEMENTS: u64 = 6;
/// A folder whose log has no reserve waits so many times longer between two counts. It does count: folders are copied when
/// their disk is full, and by a write the log finds out whether there is room again.
const SPARING: u64 = 10;

impl Counting {
    pub(super) fn new(settings: &Settings, stored: &Stored, members: &Members, now_ms: u64) -> Counting {
        let knows_none = members.directories.is_empty();
        let asking = Stage::Asking { since_ms: now_ms, answers: BTreeMap::new() };
        Counting {
            stage: if knows_none { Stage::Outside } else { asking },
            counts: stored.counts.clone(),
            run: settings.incarnation,
            told: (0, Members::default()),
            asked_ms: None,
            counted_ms: now_ms,
            is_early: false,
        }
    }

    pub(super) fn takes_part(&self) -> bool {
        matches!(self.stage, Stage::Inside | Stage::Outside)
    }

    fn is_outside(&self) -> bool {
        matches!(self.stage, Stage::Outside)
    }

    /// Whether it takes the log and says nothing that counts.
    pub(super) fn only_listens(&self) -> bool {
        matches!(self.stage, Stage::Outside | Stage::Asking { .. } | Stage::Telling { .. })
    }

    /// Whether it hears what the group says.
    pub(super) fn hears(&self) -> bool {
        !self.is_refused()
    }

    pub(super) fn is_inside(&self) -> bool {
        matches!(self.stage, Stage::Inside)
    }

    pub(super) fn is_refused(&self) -> bool {
        matches!(self.stage, Stage::Refused)
    }

    pub(super) fn counts(&self) -> &Counts {
        &self.counts
    }

    /// The highest count heard of a peer's folder.
    pub(super) fn known(&self, peer: Peer) -> u64 {
        self.counts.remembered.get(&peer).map_or(0, |known| known.count)
    }

    /// The folder knows members: it asks them before it takes part.
    pub(super) fn joined(&mut self, now_ms: u64) {
        if self.is_outside() {
            self.stage = Stage::Asking { since_ms: now_ms, answers: BTreeMap::new() };
            if mutant::on(Mutant::JoinsUnasked) {
                (self.stage, self.counted_ms, self.asked_ms) = (Stage::Inside, now_ms, Some(now_ms));
            }
        }
    }

    /// Returns whether that is new.
    pub(super) fn refuse(&mut self) -> bool {
        let is_new = !matches!(self.stage, Stage::Refused);
        self.stage = Stage::Refused;
        is_new
    }
}

impl Consensus {
    /// Raises the run counter at the next tick, unless the disk is full.
    pub fn count_early(&mut self) {
        self.counting.is_early = true;
    }

    /// Asks peers before the folder takes part, and tells them its count; afterwards counts on.
    pub(super) fn tick_counting(&mut self, out: &mut Actions) {
        let (now, timing) = (self.now_ms, self.settings.timing);
        let interval = match self.counting.stage {
            Stage::Asking { .. } | Stage::Telling { .. } => timing.heartbeat_ms,
            Stage::Inside => (timing.count_ms / ANNOUNCEMENTS).max(timing.heartbeat_ms),
            Stage::Outside | Stage::Refused => return,
        };
        let me = self.settings.me.node;
        let mut others: Vec<Peer> = self.newest_members().voting().filter(|peer| peer.node != me).collect();
        let sparing = if self.has_reserve { 1 } else { SPARING };
        let is_due = now >= self.counting.counted_ms + sparing * timing.count_ms
            || (self.counting.is_early && self.has_reserve);
        // Who was alone has told nobody yet.
        let is_untold = !others.is_empty() && self.counting.counts.said.run != self.counting.run;
        if self.counting.is_inside() && (is_due || is_untold) && self.can_take_entries() {
            self.counting.counts.own += u64::from(is_due);
            self.tell(out);
        }
        if self.counting.asked_ms.is_none_or(|asked| now >= asked + interval) {
            self.counting.asked_ms = Some(now);
            let Remembered { count, run } = self.counting.counts.said;
            let is_asking = matches!(self.counting.stage, Stage::Asking { .. });
            if is_asking {
                // All voters may run on other folders by now than its log names: who leads tells the members.
                let unnamed = self.spoke.values().filter(|peer| !others.contains(peer)).copied();
                others.extend(unnamed.collect::<Vec<_>>());
            }
            let frame = if is_asking {
                Frame::Ask { run: self.counting.run }
            } else {
                Frame::Announce { count, run }
            };
            let frame = frame.encode();
            others.into_iter().for_each(|to| self.gate.hold(self.gate.last_write(), 0, to, frame.clone()));
        }
        self.decide_part(out);
    }

    /// The newest members that this node knows of. Its own log may be behind, and the majority that it names be lost.
    fn newest_members(&self) -> &Members {
        let (index, told) = &self.counting.told;
        if *index > self.applied && !self.counting.is_inside() { told } else { &self.members }
    }

    /// Notes what the peers are told from now on.
    fn tell(&mut self, out: &mut Actions) {
        let counting = &mut self.counting;
        let said = Remembered { count: counting.counts.own, run: counting.run };
        (counting.counts.said, counting.counted_ms, counting.asked_ms) = (said, self.now_ms, None);
        counting.is_early = false;
        let mut body = Body::default();
        body.said(said);
        // Some of it may have been heard while the log had no reserve.
        let heard = &counting.counts.remembered;
        heard.iter().for_each(|(peer, known)| body.peer_count(*peer, *known));
        self.write(body, out);
    }

    /// Asks for a write that is not a Ready's. Like every write it carries the hard state.
    pub(super) fn write(&mut self, mut body: Body, out: &mut Actions) {
        body.hard_state(&self.hard);
        let number = self.gate.issue(None, false, self.hard.term, self.now_ms);
        self.ask_for(number, Write::Append(body.finish()), out);
    }

    fn decide_part(&mut self, out: &mut Actions) {
        let me = self.settings.me;
        if let Stage::Asking { since_ms, answers } = &self.counting.stage {
            let (said, run) = (self.counting.counts.said, self.counting.run);
            let grace_has_passed = self.now_ms >= since_ms + self.settings.timing.grace_ms;
            match decide_part(me, self.newest_members(), (said, run), answers, grace_has_passed) {
                // There is nobody to tell.
                TakesPart::Yes if self.newest_members().voting().all(|peer| peer == me) => {
                    (self.counting.stage, self.counting.counted_ms) = (Stage::Inside, self.now_ms);
                }
                TakesPart::Yes if self.can_take_entries() => {
                    self.counting.stage = Stage::Telling { remember: BTreeSet::new() };
                    self.tell(out);
                }
                TakesPart::Yes | TakesPart::Wait => {}
                TakesPart::No { peer, known } => self.refuse_copy(peer, known, out),
            }
        }
        if let Stage::Telling { remember } = &self.counting.stage
            && is_majority(me, self.newest_members(), |node| remember.contains(&node))
        {
            self.counting.stage = Stage::Inside;
        }
    }

    fn refuse_copy(&mut self, peer: i32, known: Remembered, out: &mut Actions) {
        let count = self.counting.counts.said.count;
        self.refuse(RefusedFolder::OlderCopy { peer, remembered: known.count, count }, out);
    }

    /// A peer asks what is remembered of its folder.
    pub(super) fn asked(&mut self, from: Peer, run: u64, out: &mut Actions) {
        let known = self.counting.counts.remembered.get(&from).copied().unwrap_or_default();
        let (index, members) = (self.applied, Box::new(self.members.clone()));
        out.push(unbound(from, Frame::Recall { run, known, index, members }.encode()));
    }

    /// A peer has answered what it remembers of this folder, and who is a member by now.
    pub(super) fn recalled(
        &mut self,
        from: Peer,
        run: u64,
        known: Remembered,
        told: (u64, Members),
        out: &mut Actions,
    ) {
        let Stage::Asking { answers, .. } = &mut self.counting.stage else { return };
        if run != self.counting.run {
            return;
        }
        if told.0 > self.counting.told.0 {
            // Some may have answered on folders that they run on no longer.
            if told.1.directories != self.counting.told.1.directories {
                answers.clear();
            }
            self.counting.told = told;
        }
        let is_member = self.newest_members().knows(from);
        if let Stage::Asking { answers, .. } = &mut self.counting.stage
            && is_member
        {
            let is_ignored = mutant::on(Mutant::RestoredAccepted);
            answers.insert(from.node, if is_ignored { Remembered::default() } else { known });
            self.decide_part(out);
        }
    }

    /// A peer tells how far its folder has counted. The answer to a new run waits until it is remembered durably.
    pub(super) fn announced(&mut self, from: Peer, count: u64, run: u64, out: &mut Actions) {
        let next = Remembered { count, run };
        let known = self.counting.counts.remembered.get(&from).copied().unwrap_or_default();
        let is_new_run = known.run != run;
        let is_news = is_new_run || known.count < count;
        if !objects(known, next, run) && is_news {
            if !self.can_take_entries() {
                return;
            }
            let remembered = &mut self.counting.counts.remembered;
            remembered.insert(from, next);
            // A member's replaced directories may come back, and so may stale copies of them: their counts are kept.
            let Members { directories, awaited, .. } = &self.members;
            let is_member = |node: i32| directories.contains_key(&node) || awaited.contains(&node);
            remembered.retain(|peer, _| peer.node == from.node || is_member(peer.node));
            // Without a reserve, that a run counts on is written together with this folder's next count.
            if is_new_run || self.has_reserve {
                let mut body = Body::default();
                body.peer_count(from, next);
                self.write(body, out);
            }
        }
        let answer = Frame::Remember { count, run, known }.encode();
        self.gate.hold(self.gate.last_write(), 0, from, answer);
    }

    /// A peer has heard this folder's count, and says what it knew before.
    pub(super) fn remembered(
        &mut self,
        from: Peer,
        count: u64,
        run: u64,
        known: Remembered,
        out: &mut Actions,
    ) {
        if run != self.counting.run || !self.newest_members().knows(from) {
            return;
        }
        if objects(known, Remembered { count, run }, run) && !mutant::on(Mutant::RestoredAccepted) {
            self.refuse_copy(from.node, known, out);
        } else if let Stage::Telling { remember } = &mut self.counting.stage {
            remember.insert(from.node);
            self.decide_part(out);
        }
    }
}

/// A frame on its way that binds nobody.
pub(super) fn unbound(to: Peer, frame: Bytes) -> Action {
    Action::Send { to, frame }
}

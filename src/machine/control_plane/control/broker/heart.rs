//! A broker's heartbeat: when to send one, to whom, and what its answers say. Answers may be lost, doubled and late; only
//! the newest counts.

use crate::control_plane::balance::BrokerLoad;
use crate::control_plane::control::{Beaten, Heartbeat, Wants};

/// Heartbeats in an interval of a broker that waits for the controller's word to serve, or to stop.
const WAITING_BEATS: u64 = 10;
/// Sessions without a word from a controller after which there is probably none: an election takes less than one.
const SILENT_SESSIONS: u64 = 5;

/// When heartbeats are sent, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Between two heartbeats (`broker.heartbeat.interval.ms`).
    pub interval_ms: u64,
    /// The controller takes a broker that it has not heard of for so long out of service
    /// (`broker.session.timeout.ms`).
    pub session_ms: u64,
    /// A broker that is to stop waits for so long at most until it leads nothing.
    pub stop_ms: u64,
}

impl Timing {
    /// Whether a session outlives a heartbeat that is lost.
    #[must_use]
    pub const fn is_sound(&self) -> bool {
        self.interval_ms > 0 && self.session_ms >= 3 * self.interval_ms
    }
}

/// What an answer says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heard {
    /// Nothing: it is not the newest, or the node does not lead.
    Nothing,
    /// The registration is not known any more: register again.
    Unknown,
    /// The broker is out of service.
    Fenced,
    /// It is in service, or on its way out of it.
    InService,
    /// It may stop.
    MayStop,
}

/// A heartbeat to be sent. Its answer is to come back with the number; an answer that takes longer than a session is
/// not waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Beat {
    /// The node, this one itself included.
    pub to: i32,
    /// Grows from one to the next.
    pub number: u64,
    /// What to send.
    pub heartbeat: Heartbeat,
}

/// See the file's documentation.
///
/// Contract: [`tick`](Heart::tick) no later than [`next_deadline`](Heart::next_deadline).
#[derive(Debug)]
pub struct Heart {
    id: i32,
    timing: Timing,
    /// The epoch of the registration; none while the broker is not registered.
    epoch: Option<i64>,
    leader: Option<i32>,
    wants: Wants,
    disk_hangs: bool,
    load: BrokerLoad,
    next_ms: u64,
    sent: u64,
    /// The newest heartbeat that was answered, and when.
    answered: u64,
    answered_ms: Option<u64>,
}

impl Heart {
    /// A broker that is not registered yet.
    ///
    /// # Panics
    /// The timing is not sound.
    #[must_use]
    pub fn new(id: i32, timing: Timing) -> Heart {
        assert!(timing.is_sound(), "a session outlives a lost heartbeat: {timing:?}");
        Heart {
            id,
            timing,
            epoch: None,
            leader: None,
            wants: Wants::Serve,
            disk_hangs: false,
            load: BrokerLoad::default(),
            next_ms: 0,
            sent: 0,
            answered: 0,
            answered_ms: None,
        }
    }

    /// The broker is registered, with this epoch: the first heartbeat is due.
    pub fn registered(&mut self, now_ms: u64, epoch: i64) {
        (self.epoch, self.next_ms) = (Some(epoch), now_ms);
        // What was sent for an older registration says nothing of this one.
        self.answered = self.sent;
    }

    /// Who leads by what is known here. A new leader hears of this broker at once.
    pub fn leader(&mut self, now_ms: u64, leader: Option<i32>) {
        if leader != self.leader && leader.is_some() {
            self.next_ms = now_ms;
        }
        self.leader = leader;
    }

    /// The leader, unless it is this broker.
    pub(super) fn remote_leader(&self) -> Option<i32> {
        self.leader.filter(|leader| *leader != self.id)
    }

    /// What the broker wants, by the next heartbeat, which is due.
    pub fn wants(&mut self, now_ms: u64, wants: Wants) {
        if wants != self.wants {
            self.next_ms = now_ms;
        }
        self.wants = wants;
    }

    /// Whether the disk hangs: the next heartbeat says so, whenever it is due.
    pub fn disk_hangs(&mut self, hangs: bool) {
        self.disk_hangs = hangs;
    }

    /// What the broker carries: the next heartbeat says so, whenever it is due.
    pub fn carries(&mut self, load: BrokerLoad) {
        self.load = load;
    }

    /// The heartbeat that is due, if one is. `metadata_offset` is what the broker's image holds; -1 for nothing.
    pub fn tick(&mut self, now_ms: u64, metadata_offset: i64) -> Option<Beat> {
        let (epoch, to) = (self.epoch?, self.leader?);
        if now_ms < self.next_ms {
            return None;
        }
        self.next_ms = now_ms + self.timing.interval_ms;
        self.sent += 1;
        let Heart { id, wants, disk_hangs, load, .. } = *self;
        let heartbeat = Heartbeat { id, epoch, metadata_offset, wants, disk_hangs, load };
        Some(Beat { to, number: self.sent, heartbeat })
    }

    /// The answer to a heartbeat; none from a node that does not lead.
    pub fn answered(&mut self, now_ms: u64, number: u64, answer: Option<Beaten>) -> Heard {
        assert!(number <= self.sent, "only what was sent is answered");
        let Some(answer) = answer.filter(|_| number > self.answered && self.epoch.is_some()) else {
            return Heard::Nothing;
        };
        (self.answered, self.answered_ms) = (number, Some(now_ms));
        if !answer.epoch_is_known {
            (self.epoch, self.answered_ms) = (None, None);
            return Heard::Unknown;
        }
        if answer.may_stop {
            return Heard::MayStop;
        }
        if answer.fenced || self.wants == Wants::Stop {
            self.next_ms = self.next_ms.min(now_ms + self.timing.interval_ms / WAITING_BEATS);
        }
        if answer.fenced { Heard::Fenced } else { Heard::InService }
    }

    /// Whether the controller's word is younger than a session. Where it is not, this broker is probably fenced: it need
    /// not be asked to find out.
    #[must_use]
    pub fn is_in_touch(&self, now_ms: u64) -> bool {
        self.answered_ms.is_some_and(|answered_ms| now_ms < answered_ms + self.timing.session_ms)
    }

    /// From when on there is probably no controller any more, if none says a word until then; none where none ever did.
    #[must_use]
    pub fn forsaken_ms(&self) -> Option<u64> {
        Some(self.answered_ms? + SILENT_SESSIONS * self.timing.session_ms)
    }

    /// When [`tick`](Heart::tick) is wanted next.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        (self.epoch.is_some() && self.leader.is_some()).then_some(self.next_ms)
    }

    /// Asserts every invariant.
    pub fn check(&self) {
        assert!(self.answered <= self.sent, "only what was sent is answered");
        assert!(self.answered_ms.is_none() || self.epoch.is_some(), "who is not registered hears nothing");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMING: Timing = Timing { interval_ms: 200, session_ms: 1_000, stop_ms: 30_000 };
    const FINE: Beaten = Beaten { epoch_is_known: true, fenced: false, may_stop: false };

    fn beating() -> Heart {
        let mut heart = Heart::new(7, TIMING);
        heart.leader(0, Some(1));
        assert_eq!(heart.tick(0, -1), None, "who is not registered has nothing to say");
        heart.registered(10, 3);
        heart
    }

    #[test]
    fn it_beats_at_its_interval_and_at_once_for_a_new_leader_or_a_new_wish() {
        let mut heart = beating();
        let load = BrokerLoad { disk_bytes: 9, ..BrokerLoad::default() };
        heart.carries(load);
        heart.disk_hangs(true);
        let beat = heart.tick(10, 5).expect("the first is due at once");
        let (wants, disk_hangs) = (Wants::Serve, true);
        let expected = Heartbeat { id: 7, epoch: 3, metadata_offset: 5, wants, disk_hangs, load };
        assert_eq!((beat.to, beat.heartbeat), (1, expected));
        assert_eq!((heart.tick(209, 5), heart.next_deadline()), (None, Some(210)));
        assert!(heart.tick(210, 5).is_some());
        heart.leader(220, Some(2));
        assert_eq!(heart.tick(220, 5).map(|beat| beat.to), Some(2));
        heart.leader(230, None);
        assert_eq!((heart.tick(900, 5), heart.next_deadline()), (None, None), "there is nobody to tell");
        heart.leader(910, Some(2));
        assert!(heart.tick(910, 5).is_some());
        heart.wants(920, Wants::Stop);
        assert_eq!(heart.tick(920, 5).map(|beat| beat.heartbeat.wants), Some(Wants::Stop));
        heart.check();
    }

    #[test]
    fn who_waits_for_the_controllers_word_asks_sooner() {
        let mut heart = beating();
        let mut answered = |now_ms: u64, fenced, wants| {
            heart.wants(now_ms, wants);
            let number = heart.tick(now_ms, 0).expect("due").number;
            heart.answered(now_ms + 1, number, Some(Beaten { fenced, ..FINE }));
            heart.next_deadline()
        };
        assert_eq!(answered(10, true, Wants::Serve), Some(31));
        assert_eq!(answered(31, false, Wants::Serve), Some(231));
        assert_eq!(answered(231, false, Wants::Stop), Some(252));
    }

    #[test]
    fn only_the_newest_answer_counts() {
        let mut heart = beating();
        let numbers: Vec<u64> = [10, 210, 410].map(|now| heart.tick(now, 0).expect("due").number).to_vec();
        assert_eq!(heart.answered(420, numbers[1], Some(FINE)), Heard::InService);
        let fenced = Beaten { fenced: true, ..FINE };
        assert_eq!(heart.answered(430, numbers[0], Some(fenced)), Heard::Nothing, "it is older");
        assert_eq!(heart.answered(430, numbers[1], Some(fenced)), Heard::Nothing, "it came twice");
        assert_eq!(heart.answered(440, numbers[2], None), Heard::Nothing, "it does not lead");
        assert_eq!(heart.answered(440, numbers[2], Some(fenced)), Heard::Fenced);
        assert!(heart.is_in_touch(1_439) && !heart.is_in_touch(1_440));
    }

    #[test]
    fn a_registration_that_is_not_known_ends_the_heartbeats_until_the_next() {
        let mut heart = beating();
        let first = heart.tick(10, 0).expect("due").number;
        let unknown = Beaten { epoch_is_known: false, fenced: true, may_stop: false };
        let second = heart.tick(210, 0).expect("due").number;
        assert_eq!(heart.answered(220, first, Some(unknown)), Heard::Unknown);
        assert_eq!((heart.tick(500, 0), heart.is_in_touch(221)), (None, false));
        heart.registered(600, 4);
        assert_eq!(
            heart.answered(610, second, Some(unknown)),
            Heard::Nothing,
            "it was the old registration's"
        );
        assert_eq!(heart.tick(610, 0).map(|beat| beat.heartbeat.epoch), Some(4));
        heart.check();
    }
}

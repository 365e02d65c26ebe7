//! The life of a broker, from its start to its end in order: it catches up with the log, looks at what its disk holds,
//! registers, is taken into service, and leaves it before it stops.
//!
//! ```text
//!   CatchingUp --current--> Recovering --recovered--> Registering --epoch--> Fenced <--> Serving
//!                                                          ^                    |           |
//!                                                          +----- unknown ------+-----------+
//!   any --stop--> Stopping --may stop, or it takes too long--> Stopped
//! ```
//!
//! What the image on its own disk says of leadership is of an earlier life: a broker acts as leader only by an image that
//! holds its present registration ([`Life::epoch`]).

use super::heart::{Beat, Heard, Heart, Timing};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::ApiError;
use crate::control_plane::balance::BrokerLoad;
use crate::control_plane::consensus::Members;
use crate::control_plane::control::{Beaten, Wants};
use std::collections::BTreeSet;

/// Between two attempts to register, in milliseconds.
const REGISTER_AGAIN_MS: u64 = 500;
/// A broker whose disk took nothing is back after so long in which it did, in milliseconds: it does not come and go.
pub(crate) const REST_MS: u64 = 3_000;
/// Between two attempts to find out what is committed, in milliseconds: the answer to one may never come.
const CATCH_UP_AGAIN_MS: u64 = 100;

/// Where a broker stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It asks what is committed, and waits for its image to hold it.
    CatchingUp,
    /// It looks at what its disk holds.
    Recovering,
    /// It asks to be registered.
    Registering,
    /// It is registered, and out of service.
    Fenced,
    /// It is in service.
    Serving,
    /// It leaves.
    Stopping,
    /// It may end.
    Stopped,
}

/// What the shell is to do.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Find out what is committed (a read of the consensus machine), and say `current` once the image holds it.
    CatchUp,
    /// Recover what the disk holds, and say `recovered`.
    Recover,
    /// Submit the registration, with recovery's verdict, and say `registered` with what comes of it.
    Register,
    /// Send a heartbeat, and say `answered` with what comes back.
    Beat(Beat),
    /// The stage has changed.
    Stage(Stage),
    /// The cluster does not take this broker: the process is to stop and say why.
    Refused(ApiError),
}

/// See the file's documentation.
///
/// Contract: every method takes what has happened and the time, and appends to the caller's queue;
/// [`tick`](Life::tick) no later than [`next_deadline`](Life::next_deadline).
#[derive(Debug)]
pub struct Life {
    heart: Heart,
    stop_ms: u64,
    stage: Stage,
    epoch: Option<i64>,
    /// When to do again what has led to nothing: to ask what is committed, or to register.
    again_at_ms: Option<u64>,
    /// When a broker that leaves does not wait any longer.
    stop_at_ms: Option<u64>,
    /// Until when a broker whose disk is full leaves the leading to others, if it has room from now on.
    rests_until_ms: Option<u64>,
    is_stalled: bool,
    /// The nodes whose process is proven to have ended, and that have not been connected since.
    gone: BTreeSet<i32>,
}

impl Life {
    /// A broker that was started. What to do first is in the queue.
    #[must_use]
    pub fn new(now_ms: u64, id: i32, timing: Timing, out: &mut Vec<Action>) -> Life {
        out.push(Action::CatchUp);
        Life {
            heart: Heart::new(id, timing),
            stop_ms: timing.stop_ms,
            stage: Stage::CatchingUp,
            epoch: None,
            again_at_ms: Some(now_ms + CATCH_UP_AGAIN_MS),
            stop_at_ms: None,
            rests_until_ms: None,
            is_stalled: false,
            gone: BTreeSet::new(),
        }
    }

    fn go(&mut self, stage: Stage, out: &mut Vec<Action>) {
        if self.stage != stage {
            self.stage = stage;
            out.push(Action::Stage(stage));
        }
    }

    /// The image holds all that was committed when the broker started.
    pub fn current(&mut self, out: &mut Vec<Action>) {
        if self.stage == Stage::CatchingUp {
            self.again_at_ms = None;
            self.go(Stage::Recovering, out);
            out.push(Action::Recover);
        }
    }

    /// Recovery has its verdict.
    pub fn recovered(&mut self, out: &mut Vec<Action>) {
        if self.stage == Stage::Recovering {
            self.go(Stage::Registering, out);
            out.push(Action::Register);
        }
    }

    /// What came of the registration: its epoch, or why not. What may pass is tried again.
    pub fn registered(&mut self, now_ms: u64, result: Result<i64, ApiError>, out: &mut Vec<Action>) {
        if self.stage != Stage::Registering {
            return;
        }
        match result {
            Ok(epoch) => {
                self.epoch = Some(epoch);
                self.heart.registered(now_ms, epoch);
                self.go(Stage::Fenced, out);
            }
            Err(error) if may_pass(error.code) => self.again_at_ms = Some(now_ms + REGISTER_AGAIN_MS),
            Err(error) => out.push(Action::Refused(error)),
        }
    }

    /// Who leads, by what is known here.
    pub fn leader(&mut self, now_ms: u64, leader: Option<i32>) {
        self.heart.leader(now_ms, leader);
    }

    /// The answer to a heartbeat; none from a node that does not lead.
    pub fn answered(&mut self, now_ms: u64, number: u64, answer: Option<Beaten>, out: &mut Vec<Action>) {
        match (self.heart.answered(now_ms, number, answer), self.stage) {
            (Heard::Nothing, _) | (_, Stage::Stopped) => {}
            (Heard::Unknown, Stage::Stopping) => self.go(Stage::Stopped, out),
            (Heard::Unknown, _) => {
                self.epoch = None;
                self.go(Stage::Registering, out);
                out.push(Action::Register);
            }
            (Heard::MayStop, Stage::Stopping) => self.go(Stage::Stopped, out),
            (_, Stage::Stopping) => {}
            (Heard::Fenced, _) => self.go(Stage::Fenced, out),
            // A broker that is on its way out by the controller's word, and does not want to be, is so no longer.
            (Heard::InService | Heard::MayStop, _) => self.go(Stage::Serving, out),
        }
    }

    /// Whether the disk takes records: it may be full, or hang. While it does not, others are to lead; a while after it does
    /// again, this broker is back. Returns whether that has changed.
    pub fn note_disk(&mut self, now_ms: u64, takes_records: bool) -> bool {
        self.note_disk_faults(now_ms, !takes_records, false)
    }

    /// Like [`note_disk`](Life::note_disk), but a stalled broker wants to rest only while the stall lasts. Otherwise it would
    /// hand over after its disk has recovered. If it has handed over by then, the controller delays its return.
    pub(crate) fn note_disk_faults(&mut self, now_ms: u64, is_full: bool, is_stalled: bool) -> bool {
        if !matches!(self.stage, Stage::Fenced | Stage::Serving) {
            return false;
        }
        let rested = self.rests();
        self.is_stalled = is_stalled;
        if is_full {
            self.rests_until_ms = Some(now_ms + REST_MS);
        }
        self.rests_until_ms = self.rests_until_ms.filter(|until_ms| now_ms < *until_ms);
        let rests = self.rests();
        self.heart.wants(now_ms, if rests { Wants::Rest } else { Wants::Serve });
        rests != rested
    }

    /// Whether the disk hangs, for its heartbeats to say.
    pub fn disk_hangs(&mut self, hangs: bool) {
        self.heart.disk_hangs(hangs);
    }

    /// What the broker carries, for its heartbeats to say.
    pub fn carries(&mut self, load: BrokerLoad) {
        self.heart.carries(load);
    }

    /// Whether it leaves the leading to others, as its disk takes nothing.
    #[must_use]
    pub fn rests(&self) -> bool {
        self.rests_until_ms.is_some() || self.is_stalled
    }

    /// The broker is to stop in order. One that is not registered has nothing to leave.
    pub fn stop(&mut self, now_ms: u64, out: &mut Vec<Action>) {
        match self.stage {
            Stage::Fenced | Stage::Serving => {
                self.stop_at_ms = Some(now_ms + self.stop_ms);
                self.heart.wants(now_ms, Wants::Stop);
                self.go(Stage::Stopping, out);
            }
            Stage::Stopping | Stage::Stopped => {}
            Stage::CatchingUp | Stage::Recovering | Stage::Registering => self.go(Stage::Stopped, out),
        }
    }

    /// There is proof that another node's process has ended.
    pub(crate) fn on_process_gone(&mut self, node: i32) {
        self.gone.insert(node);
    }

    /// Ends a controlled shutdown that no controller can approve, because too many voters have ended. Returns whether it
    /// did. Call it before each [`tick`](Life::tick), with the nodes that are connected.
    pub(crate) fn stop_if_quorum_lost(
        &mut self,
        members: &Members,
        connected: &[i32],
        out: &mut Vec<Action>,
    ) -> bool {
        self.gone.retain(|node| !connected.contains(node));
        // A firewall that rejects connections also counts as proof, and the leader may still reach those voters.
        if self.stage != Stage::Stopping
            || self.heart.remote_leader().is_some_and(|it| connected.contains(&it))
        {
            return false;
        }
        let lacks_majority = |voters: &BTreeSet<i32>| {
            !voters.is_empty() && 2 * voters.intersection(&self.gone).count() >= voters.len()
        };
        let is_lost = lacks_majority(&members.voters) || lacks_majority(&members.outgoing);
        if is_lost {
            self.go(Stage::Stopped, out);
        }
        is_lost
    }

    /// Time has passed. `metadata_offset` is what the broker's image holds; -1 for nothing.
    #[inline]
    pub fn tick(&mut self, now_ms: u64, metadata_offset: i64, out: &mut Vec<Action>) {
        if self.again_at_ms.is_some_and(|at_ms| at_ms <= now_ms) {
            self.again_at_ms = None;
            match self.stage {
                Stage::CatchingUp => {
                    self.again_at_ms = Some(now_ms + CATCH_UP_AGAIN_MS);
                    out.push(Action::CatchUp);
                }
                Stage::Registering => out.push(Action::Register),
                _ => {}
            }
        }
        if self.gives_up_ms().is_some_and(|at_ms| at_ms <= now_ms) {
            self.stop_at_ms = None;
            self.go(Stage::Stopped, out);
        }
        if self.stage != Stage::Stopped {
            out.extend(self.heart.tick(now_ms, metadata_offset).map(Action::Beat));
        }
    }

    /// When a broker that leaves waits no longer for leave to go. Where there is no controller, as all are being stopped, nobody
    /// gives it.
    fn gives_up_ms(&self) -> Option<u64> {
        let stop_at_ms = self.stop_at_ms?;
        Some(self.heart.forsaken_ms().map_or(stop_at_ms, |at_ms| at_ms.min(stop_at_ms)))
    }

    /// Where it stands.
    #[must_use]
    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// The epoch of the present registration. Only an image that holds this registration may make this broker a leader.
    #[must_use]
    pub fn epoch(&self) -> Option<i64> {
        self.epoch
    }

    /// Whether the controller's word is younger than a session.
    #[must_use]
    pub fn is_in_touch(&self, now_ms: u64) -> bool {
        self.heart.is_in_touch(now_ms)
    }

    /// When [`tick`](Life::tick) is wanted next.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        let due =
            [self.heart.next_deadline(), self.again_at_ms, self.gives_up_ms()].into_iter().flatten().min();
        due.filter(|_| self.stage != Stage::Stopped)
    }

    /// Asserts every invariant.
    pub fn check(&self) {
        self.heart.check();
        let is_registered = matches!(self.stage, Stage::Fenced | Stage::Serving | Stage::Stopping);
        assert!(!is_registered || self.epoch.is_some(), "who is registered has an epoch");
        assert!(self.stage != Stage::Registering || self.epoch.is_none(), "who has none asks for one");
    }
}

/// Whether a refused registration may be taken later: the controller was not reached, or another process of this broker
/// still has its session.
fn may_pass(code: ErrorCode) -> bool {
    [
        ErrorCode::REQUEST_TIMED_OUT,
        ErrorCode::THROTTLING_QUOTA_EXCEEDED,
        ErrorCode::DUPLICATE_BROKER_REGISTRATION,
    ]
    .contains(&code)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMING: Timing = Timing { interval_ms: 200, session_ms: 1_000, stop_ms: 30_000 };
    const FINE: Beaten = Beaten { epoch_is_known: true, fenced: false, may_stop: false };

    fn refused(code: ErrorCode) -> Result<i64, ApiError> {
        Err(ApiError::new(code, "no"))
    }

    /// A broker that is registered, and what it has to do at 10 ms: its first heartbeat.
    fn registered() -> Life {
        let mut out = Vec::new();
        let mut life = Life::new(0, 7, TIMING, &mut out);
        life.leader(0, Some(1));
        life.current(&mut out);
        life.recovered(&mut out);
        life.registered(10, Ok(3), &mut out);
        let stages = [Stage::Recovering, Stage::Registering, Stage::Fenced].map(Action::Stage);
        let [recovering, registering, fenced] = stages;
        let expected = [Action::CatchUp, recovering, Action::Recover, registering, Action::Register, fenced];
        assert_eq!(out, expected);
        assert_eq!((life.epoch(), life.next_deadline()), (Some(3), Some(10)));
        life.check();
        life
    }

    fn beat(life: &mut Life, now_ms: u64) -> u64 {
        let mut out = Vec::new();
        life.tick(now_ms, 5, &mut out);
        let [Action::Beat(beat)] = &out[..] else { panic!("{out:?}") };
        beat.number
    }

    fn hears(life: &mut Life, now_ms: u64, answer: Beaten) -> Vec<Action> {
        let number = beat(life, now_ms);
        let mut out = Vec::new();
        life.answered(now_ms, number, Some(answer), &mut out);
        life.check();
        out
    }

    #[test]
    fn what_is_committed_is_asked_for_until_it_is_known() {
        let mut out = Vec::new();
        let mut life = Life::new(0, 7, TIMING, &mut out);
        for at_ms in [100, 200, 300] {
            assert_eq!(life.next_deadline(), Some(at_ms));
            out.clear();
            life.tick(at_ms, -1, &mut out);
            assert_eq!(out, [Action::CatchUp]);
        }
        life.recovered(&mut out);
        assert_eq!(life.stage(), Stage::CatchingUp, "nothing is recovered against an old image");
        life.current(&mut out);
        assert_eq!((life.stage(), life.next_deadline()), (Stage::Recovering, None));
    }

    #[test]
    fn it_follows_the_controllers_word_into_service_and_out_of_it() {
        let mut life = registered();
        let fenced = Beaten { fenced: true, ..FINE };
        assert_eq!(hears(&mut life, 10, fenced), []);
        assert_eq!(hears(&mut life, 210, FINE), [Action::Stage(Stage::Serving)]);
        assert_eq!(hears(&mut life, 410, FINE), []);
        assert_eq!(hears(&mut life, 610, fenced), [Action::Stage(Stage::Fenced)]);
        assert!(life.is_in_touch(1_609) && !life.is_in_touch(1_610));
    }

    #[test]
    fn a_broker_that_is_not_known_registers_again() {
        let mut life = registered();
        let unknown = Beaten { epoch_is_known: false, fenced: true, may_stop: false };
        let expected = [Action::Stage(Stage::Registering), Action::Register];
        assert_eq!(hears(&mut life, 10, unknown), expected);
        assert_eq!(life.epoch(), None);
        let mut out = Vec::new();
        life.registered(20, Ok(4), &mut out);
        assert_eq!((out, life.epoch()), (vec![Action::Stage(Stage::Fenced)], Some(4)));
    }

    #[test]
    fn refusals_that_may_pass_are_tried_again_and_others_are_not() {
        let passing = [ErrorCode::REQUEST_TIMED_OUT, ErrorCode::DUPLICATE_BROKER_REGISTRATION];
        for code in passing {
            let mut out = Vec::new();
            let mut life = Life::new(0, 7, TIMING, &mut out);
            life.current(&mut out);
            life.recovered(&mut out);
            out.clear();
            life.registered(50, refused(code), &mut out);
            assert_eq!((out.len(), life.next_deadline()), (0, Some(50 + REGISTER_AGAIN_MS)));
            life.tick(50 + REGISTER_AGAIN_MS, -1, &mut out);
            assert_eq!(out, [Action::Register]);
            out.clear();
            life.registered(700, refused(ErrorCode::INCONSISTENT_CLUSTER_ID), &mut out);
            assert!(matches!(out[..], [Action::Refused(_)]));
        }
    }

    #[test]
    fn it_leaves_the_leading_to_others_while_its_disk_takes_nothing() {
        let wish = |life: &mut Life, now_ms| {
            let mut out = Vec::new();
            life.tick(now_ms, 5, &mut out);
            let [Action::Beat(beat)] = &out[..] else { panic!("{out:?}") };
            beat.heartbeat.wants
        };
        let mut life = registered();
        hears(&mut life, 10, FINE);
        assert!(!life.note_disk(20, true) && life.note_disk(30, false) && life.rests());
        assert_eq!(wish(&mut life, 30), Wants::Rest);
        assert!(!life.note_disk(1_000, false));
        assert!(!life.note_disk(1_000 + REST_MS - 1, true), "there is hardly room yet");
        assert!(life.note_disk(1_000 + REST_MS, true) && !life.rests());
        assert_eq!(wish(&mut life, 1_000 + REST_MS), Wants::Serve);
        let (mut out, now_ms) = (Vec::new(), 2_000 + REST_MS);
        hears(&mut life, now_ms, FINE);
        life.stop(now_ms, &mut out);
        assert!(!life.note_disk(now_ms, false), "it leaves for good");
        assert_eq!(wish(&mut life, now_ms), Wants::Stop);
    }

    #[test]
    fn a_stalled_broker_wants_to_serve_as_soon_as_its_disk_recovers() {
        let mut life = registered();
        assert!(life.note_disk_faults(20, false, true) && life.rests());
        assert!(life.note_disk_faults(30, false, false) && !life.rests());
    }

    #[test]
    fn a_shutdown_ends_as_soon_as_the_voters_lack_a_majority() {
        let three = Members { voters: [1, 2, 7].into(), ..Members::default() };
        let five = Members { voters: [1, 2, 3, 4, 7].into(), ..Members::default() };
        let joint = Members { outgoing: three.voters.clone(), ..five.clone() };
        for (case, members, leader, gone, connected, stops) in [
            ("the leader has ended", &three, Some(1), &[1, 2][..], &[][..], true),
            ("this broker leads", &three, Some(7), &[1, 2], &[], true),
            ("an election is possible", &three, None, &[1], &[], false),
            ("a voter has returned", &three, None, &[1, 2], &[2], false),
            ("other brokers do not count", &three, None, &[1, 3, 4], &[], false),
            ("the leader is connected", &five, Some(4), &[1, 2, 3], &[4], false),
            ("a joint configuration needs both majorities", &joint, None, &[1, 2], &[], true),
        ] {
            let (mut life, mut out) = (registered(), Vec::new());
            life.leader(10, leader);
            gone.iter().for_each(|node| life.on_process_gone(*node));
            assert!(!life.stop_if_quorum_lost(members, connected, &mut out), "{case}: it is not stopping");
            life.stop(20, &mut out);
            assert_eq!(life.stop_if_quorum_lost(members, connected, &mut out), stops, "{case}");
            assert_eq!(out.contains(&Action::Stage(Stage::Stopped)), stops, "{case}");
        }
    }

    #[test]
    fn it_stops_when_it_may_or_when_it_takes_too_long() {
        let mut life = registered();
        hears(&mut life, 10, FINE);
        let mut out = Vec::new();
        life.stop(20, &mut out);
        assert_eq!(out, [Action::Stage(Stage::Stopping)]);
        assert_eq!(hears(&mut life, 20, FINE), [], "it still leads something");
        let may_stop = Beaten { may_stop: true, ..FINE };
        assert_eq!(hears(&mut life, 220, may_stop), [Action::Stage(Stage::Stopped)]);
        assert_eq!(life.next_deadline(), None);

        let mut life = registered();
        life.stop(20, &mut out);
        life.leader(30, None);
        out.clear();
        life.tick(20 + TIMING.stop_ms, 5, &mut out);
        assert_eq!(out, [Action::Stage(Stage::Stopped)], "nobody gives it leave");

        let mut life = registered();
        hears(&mut life, 10, FINE);
        life.stop(20, &mut out);
        life.leader(30, None);
        out.clear();
        life.tick(5_009, 5, &mut out);
        assert_eq!((&out[..], life.next_deadline()), (&[][..], Some(5_010)));
        life.tick(5_010, 5, &mut out);
        assert_eq!(out, [Action::Stage(Stage::Stopped)], "there is nobody any more who could");

        let mut life = Life::new(0, 7, TIMING, &mut out);
        life.stop(0, &mut out);
        assert_eq!(life.stage(), Stage::Stopped, "there is nothing to leave");
    }
}

//! A broker's registration, heartbeats and controlled shutdown.

use super::*;
use crate::base::io::{DriveState, Writes};
use crate::cluster::metadata::fixture::{Cluster, registration};
use crate::control_plane::control::fixture::{ME, context};

const UNFENCED: HeartbeatResponse =
    HeartbeatResponse { epoch_is_known: true, fenced: false, may_stop: false };
const FENCED: HeartbeatResponse = HeartbeatResponse { fenced: true, ..UNFENCED };

/// A broker that votes with brokers 1 and 2, of which the first is the controller.
struct Lab {
    cx: Context,
    lifecycle: BrokerLifecycle,
    proposals: Proposals,
    controller: Controller,
    disk: DriveState,
}

impl Lab {
    fn started() -> Lab {
        let mut cx = context(&[1, 2, ME], &Cluster::of(2).image);
        let (mut lifecycle, mut proposals) = (BrokerLifecycle::new(&cx), Proposals::default());
        lifecycle.on_leader(&cx, Some(1));
        proposals.on_leader(&mut cx, Some(1));
        Lab { controller: Controller::new(&cx), cx, lifecycle, proposals, disk: DriveState::default() }
    }

    fn registering() -> Lab {
        let mut lab = Lab::started();
        assert!(matches!(lab.run(0, BrokerLifecycle::on_caught_up)[..], [Effect::Recover(_)]));
        assert!(registers(&lab.run(0, |it, cx| it.on_recovered(cx, registration(ME)))));
        lab
    }

    /// Its first heartbeat is due at 10 ms.
    fn registered() -> Lab {
        let mut lab = Lab::registering();
        lab.on_registered(10, Ok(3));
        assert_eq!((lab.stage(), lab.lifecycle.epoch()), (Stage::Fenced, Some(3)));
        lab
    }

    /// Runs an input at this time, and returns its effects.
    fn run(&mut self, now_ms: u64, input: impl FnOnce(&mut BrokerLifecycle, &mut Context)) -> Vec<Effect> {
        let cx = &mut self.cx;
        cx.advance(now_ms);
        input(&mut self.lifecycle, cx);
        while self.lifecycle.step(cx, &mut self.proposals, &mut self.controller) {}
        cx.loader.publish(&mut cx.effects);
        self.lifecycle.check();
        cx.effects.drain(..).collect()
    }

    fn on_registered(&mut self, now_ms: u64, result: Result<i64, ErrorCode>) -> Vec<Effect> {
        let reply = Reply::Registered(result.map_err(ApiError::bare));
        self.run(now_ms, |it, cx| it.on_registered(cx, Some(0), Ok(reply)))
    }

    fn tick(&mut self, now_ms: u64) -> Vec<Effect> {
        let sample = Sample { disk: self.disk, ..Sample::default() };
        self.run(now_ms, |it, cx| it.tick(cx, &sample))
    }

    /// The heartbeat that must be due at this time, and its number.
    fn heartbeat(&mut self, now_ms: u64) -> (HeartbeatRequest, u64) {
        match self.tick(now_ms).pop() {
            Some(Effect::Request {
                to: 1,
                call: rpc::Call { purpose: Purpose::Heartbeat { number }, .. },
                request,
            }) => (rpc::decode(&request.body).unwrap(), number),
            other => panic!("no heartbeat at {now_ms}: {other:?}"),
        }
    }

    fn respond(&mut self, now_ms: u64, response: HeartbeatResponse) -> Vec<Effect> {
        let (_, number) = self.heartbeat(now_ms);
        self.run(now_ms, |it, cx| it.on_heartbeat_response(cx, number, Some(response)))
    }

    fn stage(&self) -> Stage {
        self.lifecycle.stage()
    }
}

fn registers(effects: &[Effect]) -> bool {
    let [Effect::Request { request, .. }] = effects else { return false };
    matches!(request.command().map(|asked| asked.command), Some(Command::RegisterBroker(_)))
}

#[test]
fn a_broker_does_not_register_before_it_has_caught_up() {
    let mut lab = Lab::started();
    assert!(lab.run(0, |it, cx| it.on_recovered(cx, registration(ME))).is_empty());
    assert!(lab.tick(1_000).is_empty());
    assert_eq!(lab.stage(), Stage::CatchingUp);
}

#[test]
fn the_controllers_responses_unfence_and_fence_the_broker() {
    let mut lab = Lab::registered();
    assert!(lab.respond(10, FENCED).is_empty());
    assert_eq!(lab.lifecycle.next_deadline(), Some(30), "a fenced broker sends heartbeats more often");
    assert!(matches!(lab.respond(30, UNFENCED)[..], [Effect::Serving]));
    assert_eq!(lab.lifecycle.next_deadline(), Some(230));
    assert!(lab.respond(230, UNFENCED).is_empty());
    assert!(matches!(lab.respond(430, FENCED)[..], [Effect::Event(Event::Fenced)]));
    assert!(matches!(lab.respond(450, UNFENCED)[..], [Effect::Event(Event::Unfenced)]));
}

#[test]
fn a_broker_with_a_stale_epoch_registers_again() {
    let (mut lab, stale) = (Lab::registered(), HeartbeatResponse { epoch_is_known: false, ..FENCED });
    let [first, second] = [10, 210].map(|now_ms| lab.heartbeat(now_ms).1);
    assert!(registers(&lab.run(220, |it, cx| it.on_heartbeat_response(cx, first, Some(stale)))));
    assert_eq!((lab.lifecycle.epoch(), lab.lifecycle.is_in_touch(&lab.cx)), (None, false));
    assert!(lab.tick(500).is_empty(), "an unregistered broker sends no heartbeats");
    lab.on_registered(600, Ok(4));
    assert!(lab.run(610, |it, cx| it.on_heartbeat_response(cx, second, Some(stale))).is_empty());
    assert_eq!((lab.stage(), lab.heartbeat(610).0.epoch), (Stage::Fenced, 4));
}

#[test]
fn only_retriable_refusals_of_the_registration_are_retried() {
    for code in [ErrorCode::REQUEST_TIMED_OUT, ErrorCode::DUPLICATE_BROKER_REGISTRATION] {
        let mut lab = Lab::registering();
        assert!(lab.on_registered(50, Err(code)).is_empty() && lab.tick(49 + REGISTER_RETRY_MS).is_empty());
        assert!(registers(&lab.tick(50 + REGISTER_RETRY_MS)));
        let effects = lab.on_registered(700, Err(ErrorCode::INCONSISTENT_CLUSTER_ID));
        assert!(matches!(effects[..], [Effect::Exit(Exit::RegistrationRefused(_))]));
    }
}

#[test]
fn a_broker_rests_until_its_disk_has_had_room_for_a_while() {
    let mut lab = Lab::registered();
    lab.respond(10, UNFENCED);
    lab.disk.is_full = true;
    assert_eq!(lab.heartbeat(30).0.wants, Wants::Rest);
    lab.tick(1_000);
    lab.disk.is_full = false;
    assert_eq!(lab.heartbeat(999 + REST_MS).0.wants, Wants::Rest);
    assert!(matches!(
        lab.tick(1_000 + REST_MS)[..],
        [Effect::Event(Event::DiskChanged(_)), Effect::Request { .. }]
    ));
    assert_eq!(lab.heartbeat(1_200 + REST_MS).0.wants, Wants::Serve);
    lab.run(1_200 + REST_MS, BrokerLifecycle::begin_shutdown);
    lab.disk.is_full = true;
    assert_eq!(lab.heartbeat(1_200 + REST_MS).0.wants, Wants::Stop, "a shutdown is final");
}

#[test]
fn a_stalled_broker_wants_to_serve_as_soon_as_its_disk_recovers() {
    let mut lab = Lab::registered();
    for (now_ms, is_stalled, wants) in [(20, true, Wants::Rest), (30, false, Wants::Serve)] {
        lab.disk.writes = if is_stalled { Writes::Stalled } else { Writes::Healthy };
        let (heartbeat, _) = lab.heartbeat(now_ms);
        assert_eq!((heartbeat.id, heartbeat.wants, heartbeat.disk_hangs), (ME, wants, is_stalled));
    }
}

#[test]
fn the_quorum_is_lost_once_the_voters_lack_a_majority() {
    let three = Members { voters: [1, 2, ME].into(), ..Members::default() };
    let five = Members { voters: [1, 2, 3, 4, ME].into(), ..Members::default() };
    let joint = Members { outgoing: three.voters.clone(), ..five.clone() };
    for (case, members, leader, gone, connected, is_lost) in [
        ("the leader has ended", &three, Some(1), &[1, 2][..], &[][..], true),
        ("this broker leads", &three, Some(ME), &[1, 2], &[], true),
        ("an election is possible", &three, None, &[1], &[], false),
        ("a voter has returned", &three, None, &[1, 2], &[2], false),
        ("other brokers do not count", &three, None, &[1, 3, 4], &[], false),
        ("the leader is connected", &five, Some(4), &[1, 2, 3], &[4], false),
        ("a joint configuration needs both majorities", &joint, None, &[1, 2], &[], true),
    ] {
        let mut lab = Lab::registered();
        lab.lifecycle.on_leader(&lab.cx, leader);
        gone.iter().for_each(|node| lab.lifecycle.on_process_gone(*node));
        lab.run(10, |it, cx| it.tick(cx, &Sample { connected, ..Sample::default() }));
        assert_eq!(lab.stage(), Stage::Fenced, "{case}: only a shutdown ends without a quorum");
        assert_eq!(lab.lifecycle.is_quorum_lost(ME, members, connected), is_lost, "{case}");
    }
}

#[test]
fn a_shutdown_ends_when_the_controller_allows_it() {
    let mut lab = Lab::registered();
    lab.respond(10, UNFENCED);
    lab.run(20, BrokerLifecycle::begin_shutdown);
    assert!(lab.respond(20, UNFENCED).is_empty(), "it still leads partitions");
    assert_eq!((lab.stage(), lab.lifecycle.next_deadline()), (Stage::Stopping, Some(40)));
    let may_stop = HeartbeatResponse { may_stop: true, ..UNFENCED };
    assert!(matches!(lab.respond(40, may_stop)[..], [Effect::ShutdownComplete]));
    assert!(lab.tick(1_000).is_empty());
}

#[test]
fn a_shutdown_ends_without_a_controller() {
    for (case, was_answered, gone, stops_ms) in [
        ("the timeout", false, &[][..], 30_020),
        ("five sessions without a response", true, &[], 5_010),
        ("a lost quorum", true, &[1, 2], 21),
    ] {
        let mut lab = Lab::registered();
        if was_answered {
            lab.respond(10, UNFENCED);
        }
        lab.run(20, BrokerLifecycle::begin_shutdown);
        lab.tick(stops_ms - 1);
        assert_eq!(lab.stage(), Stage::Stopping, "{case}");
        gone.iter().for_each(|node| lab.lifecycle.on_process_gone(*node));
        assert!(matches!(lab.tick(stops_ms)[..], [.., Effect::ShutdownComplete]), "{case}");
    }
    let effects = Lab::started().run(0, BrokerLifecycle::begin_shutdown);
    assert!(
        matches!(effects[..], [Effect::ShutdownComplete]),
        "an unregistered broker has nothing to hand over"
    );
}

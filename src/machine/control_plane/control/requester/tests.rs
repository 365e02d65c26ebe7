//! Tests of asking the controller.

use super::*;
use crate::cluster::metadata::TopicRef;
use proptest::prelude::*;
use std::collections::BTreeSet;

const ME: i32 = 3;

fn incarnation() -> Uuid {
    Uuid::from_u128(9)
}

fn requester() -> Requester {
    Requester::new(ME, incarnation(), 5)
}

fn led_by(leader: i32) -> Requester {
    let mut requester = requester();
    requester.leader(0, Some(leader), &mut Vec::new());
    requester
}

fn submit(requester: &mut Requester, now_ms: u64, deadline_ms: u64) -> (Ticket, Vec<Action>) {
    let mut out = Vec::new();
    let ticket = requester.submit(now_ms, Command::AllocateProducerIds, deadline_ms, &mut out);
    (ticket.expect("there is room"), out)
}

fn origin(ticket: Ticket) -> Origin {
    Origin { node: ME, incarnation: incarnation(), sequence: ticket.0, low: 0 }
}

fn reply() -> Reply {
    Reply::ProducerIds(Ok((0, 1_000)))
}

fn sent_to(out: &[Action]) -> Vec<(i32, u64, u64)> {
    let sent = out.iter().filter_map(|action| match action {
        Action::Local(asked) => Some((ME, asked.origin)),
        Action::Forward { to, asked, .. } => Some((*to, asked.origin)),
        Action::Done { .. } => None,
    });
    sent.map(|(to, origin)| (to, origin.sequence, origin.low)).collect()
}

fn tick(requester: &mut Requester, now_ms: u64) -> Vec<Action> {
    let mut out = Vec::new();
    requester.tick(now_ms, &mut out);
    requester.check();
    out
}

fn error(result: &Action) -> ErrorCode {
    let Action::Done { result: Err(error), .. } = result else { panic!("{result:?}") };
    error.code
}

#[test]
fn a_command_waits_for_a_leader_and_is_sent_as_soon_as_one_is_known() {
    let mut requester = requester();
    let (ticket, out) = submit(&mut requester, 10, 5_000);
    assert_eq!(out, [], "there is nobody to ask");
    assert_eq!(requester.next_deadline(), Some(5_000));
    let mut out = Vec::new();
    requester.leader(700, Some(ME), &mut out);
    assert_eq!(sent_to(&out), [(ME, ticket.0, 0)]);
    out.clear();
    requester.answered(710, ME, &origin(ticket), Ok(reply()), &mut out);
    assert_eq!(out, [Action::Done { ticket, result: Ok(reply()) }]);
    out.clear();
    requester.answered(711, ME, &origin(ticket), Ok(reply()), &mut out);
    assert_eq!((out.len(), requester.in_flight()), (0, 0), "an answer that comes twice is nobody's");
}

#[test]
fn refusals_lead_to_waits_that_double_within_their_jitter() {
    for refused in [Refused::Busy, Refused::NotController { leader: None }] {
        let mut requester = led_by(1);
        let (ticket, _) = submit(&mut requester, 0, 100_000);
        let mut now_ms = 0;
        for exact_ms in [20, 40, 80, 160, 320, 500, 500, 500] {
            requester.answered(now_ms, 1, &origin(ticket), Err(refused), &mut Vec::new());
            let at_ms = requester.next_deadline().expect("it waits");
            let wait_ms = at_ms - now_ms;
            assert!((exact_ms * 8 / 10..=exact_ms * 12 / 10).contains(&wait_ms), "{wait_ms} for {exact_ms}");
            assert_eq!(tick(&mut requester, at_ms - 1), []);
            assert_eq!(sent_to(&tick(&mut requester, at_ms)).len(), 1);
            now_ms = at_ms;
        }
    }
}

#[test]
fn silence_and_lost_connections_are_no_answers() {
    let mut requester = led_by(1);
    let (_, out) = submit(&mut requester, 0, 10_000);
    assert!(matches!(out[..], [Action::Forward { to: 1, timeout_ms: SILENCE_MS, .. }]));
    assert_eq!(requester.next_deadline(), Some(SILENCE_MS));
    assert_eq!(tick(&mut requester, SILENCE_MS), [], "it waits first");
    let at_ms = requester.next_deadline().expect("it waits");
    assert!(at_ms <= SILENCE_MS + 24);
    assert_eq!(tick(&mut requester, at_ms).len(), 1);
    requester.lost(at_ms + 1, 2);
    assert_eq!(requester.next_deadline(), Some(at_ms + SILENCE_MS), "another's connection");
    requester.lost(at_ms + 1, 1);
    assert!(requester.next_deadline().is_some_and(|again_ms| again_ms <= at_ms + 1 + 48));
}

#[test]
fn a_new_leader_is_asked_at_once_and_the_old_ones_answer_still_counts() {
    let mut requester = led_by(1);
    let (first, _) = submit(&mut requester, 0, 10_000);
    let (second, _) = submit(&mut requester, 0, 10_000);
    requester.answered(1, 1, &origin(second), Err(Refused::Busy), &mut Vec::new());
    let mut out = Vec::new();
    requester.leader(2, None, &mut out);
    assert_eq!(out, []);
    requester.leader(3, Some(2), &mut out);
    assert_eq!(sent_to(&out), [(2, first.0, 0), (2, second.0, 0)]);
    out.clear();
    requester.answered(4, 1, &origin(first), Err(Refused::Busy), &mut out);
    assert_eq!(requester.next_deadline(), Some(3 + SILENCE_MS), "the one asked before is not waited for");
    requester.answered(5, 1, &origin(first), Ok(reply()), &mut out);
    assert_eq!(out, [Action::Done { ticket: first, result: Ok(reply()) }]);
}

/// It may rest on that nobody was heard of here, as this node was cut off: whoever leads next hears for itself.
#[test]
fn what_the_own_controller_wants_ends_with_its_office() {
    let submit_own = |requester: &mut Requester| {
        let mut out = Vec::new();
        let ticket = requester.submit_own(0, Command::AllocateProducerIds, &mut out);
        (ticket.expect("there is room"), out)
    };
    for successor in [None, Some(1)] {
        let mut requester = led_by(ME);
        let (own, out) = submit_own(&mut requester);
        assert!(matches!(out[..], [Action::Local(_)]));
        let (other, _) = submit(&mut requester, 0, 10_000);
        let mut out = Vec::new();
        requester.leader(1, successor, &mut out);
        assert!(matches!(out[0], Action::Done { ticket, .. } if ticket == own));
        assert_eq!(error(&out[0]), ErrorCode::NOT_CONTROLLER);
        let elsewhere: Vec<_> = successor.map(|to| (to, other.0, other.0)).into_iter().collect();
        assert_eq!(sent_to(&out[1..]), elsewhere, "a client's command is asked of whoever leads");
        let (_, out) = submit_own(&mut requester);
        assert_eq!(error(&out[0]), ErrorCode::NOT_CONTROLLER, "it was wanted before the office ended");
        requester.check();
    }
    let mut requester = led_by(ME);
    let (own, _) = submit_own(&mut requester);
    let (mut out, deposed) = (Vec::new(), Refused::NotController { leader: Some(1) });
    requester.answered(1, ME, &origin(own), Err(deposed), &mut out);
    assert_eq!((out.len(), requester.in_flight()), (1, 0), "hearsay of a successor is enough");
}

#[test]
fn a_hint_is_followed_after_the_wait() {
    let mut requester = led_by(1);
    let (ticket, _) = submit(&mut requester, 0, 10_000);
    let mut out = Vec::new();
    let hint = Refused::NotController { leader: Some(2) };
    requester.answered(5, 1, &origin(ticket), Err(hint), &mut out);
    assert_eq!(out, []);
    let at_ms = requester.next_deadline().expect("it waits");
    assert!(at_ms > 5);
    assert_eq!(sent_to(&tick(&mut requester, at_ms)), [(2, ticket.0, 0)]);
    // By hearsay nobody was known: what waits for anybody goes there too.
    let mut requester = led_by(1);
    let (ticket, _) = submit(&mut requester, 0, 10_000);
    requester.leader(1, None, &mut out);
    let (unsent, out_of_submit) = submit(&mut requester, 2, 10_000);
    assert_eq!(out_of_submit, []);
    requester.answered(5, 1, &origin(ticket), Err(hint), &mut out);
    assert_eq!(sent_to(&out), [(2, unsent.0, 0)]);
    requester.check();
}

#[test]
fn what_the_image_cannot_take_yet_is_asked_again_and_what_is_too_large_is_not() {
    let mut requester = led_by(1);
    let (ticket, _) = submit(&mut requester, 0, 10_000);
    for code in [ErrorCode::THROTTLING_QUOTA_EXCEEDED, ErrorCode::OPERATION_NOT_ATTEMPTED] {
        let refused = Reply::Refused(ApiError::new(code, "later"));
        requester.answered(1, 1, &origin(ticket), Ok(refused), &mut Vec::new());
        let at_ms = requester.next_deadline().expect("it waits");
        assert_eq!(tick(&mut requester, at_ms).len(), 1, "{code:?}");
    }
    let mut out = Vec::new();
    requester.answered(200, 1, &origin(ticket), Err(Refused::TooLarge), &mut out);
    assert_eq!(error(&out[0]), ErrorCode::POLICY_VIOLATION);
}

/// Clients may send more at a time than brokers may send each other.
#[test]
fn a_command_that_is_too_large_is_refused_before_it_is_asked() {
    let topics = vec![TopicRef { name: Some("n".repeat(COMMAND_BYTES_MAX)), id: None }];
    let command = Command::DeleteTopics { topics };
    for leader in [ME, 1] {
        let (mut requester, mut out) = (led_by(leader), Vec::new());
        let refused = requester.submit(0, command.clone(), 10_000, &mut out);
        assert_eq!(refused.map_err(|error| error.code), Err(ErrorCode::POLICY_VIOLATION));
        assert_eq!((out.len(), requester.in_flight()), (0, 0));
    }
}

#[test]
fn the_deadline_ends_it_whatever_it_waits_for() {
    let mut requester = requester();
    submit(&mut requester, 0, 100);
    assert_eq!(error(&tick(&mut requester, 100)[0]), ErrorCode::REQUEST_TIMED_OUT);
    let mut requester = led_by(1);
    let (ticket, out) = submit(&mut requester, 0, 100);
    assert!(matches!(out[..], [Action::Forward { timeout_ms: 100, .. }]));
    requester.answered(99, 1, &origin(ticket), Err(Refused::Busy), &mut Vec::new());
    assert_eq!(requester.next_deadline(), Some(100));
    assert_eq!(error(&tick(&mut requester, 100)[0]), ErrorCode::REQUEST_TIMED_OUT);
    let (_, out) = submit(&mut requester, 100, 100);
    assert_eq!(error(&out[0]), ErrorCode::REQUEST_TIMED_OUT, "its deadline has passed before it is sent");
}

#[test]
fn one_that_is_not_answered_bounds_the_numbers_of_those_behind_it() {
    let mut requester = led_by(1);
    let (oldest, _) = submit(&mut requester, 0, 10_000);
    for _ in 1..IN_FLIGHT_MAX {
        let (ticket, out) = submit(&mut requester, 0, 10_000);
        assert_eq!(sent_to(&out)[0].2, oldest.0, "nothing below the oldest is settled");
        requester.answered(0, 1, &origin(ticket), Ok(reply()), &mut Vec::new());
    }
    let mut out = Vec::new();
    let refused = requester.submit(0, Command::AllocateProducerIds, 10_000, &mut out);
    assert_eq!(refused.map_err(|error| error.code), Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED));
    requester.answered(0, 1, &origin(oldest), Ok(reply()), &mut out);
    let (ticket, out) = submit(&mut requester, 0, 10_000);
    assert_eq!(sent_to(&out), [(1, IN_FLIGHT_MAX, IN_FLIGHT_MAX)]);
    assert_eq!(ticket.0, IN_FLIGHT_MAX);
    requester.check();
}

proptest! {
    /// Whatever happens in whatever order, every command ends once, by its deadline, and `low` never passes one that waits.
    #[test]
    fn every_command_ends_once(steps in prop::collection::vec((0u8..9, 0u64..400, 0u64..20), 1..300), seed: u64) {
        let mut requester = Requester::new(ME, incarnation(), seed);
        let (mut now_ms, mut open, mut own, mut out) = (0, BTreeSet::new(), BTreeSet::new(), Vec::new());
        for (step, pass_ms, which) in steps {
            let of = origin(Ticket(which));
            match step {
                0 => {
                    if let Ok(ticket) = requester.submit_own(now_ms, Command::AllocateProducerIds, &mut out) {
                        prop_assert!(open.insert(ticket) && own.insert(ticket));
                    }
                }
                1..3 => {
                    if let Ok(ticket) = requester.submit(now_ms, Command::AllocateProducerIds, now_ms + pass_ms * 5, &mut out) {
                        prop_assert!(open.insert(ticket));
                    }
                }
                3 => requester.leader(now_ms, (which < 15).then_some(which as i32 % 4), &mut out),
                4 => requester.lost(now_ms, which as i32 % 4),
                5 => requester.answered(now_ms, which as i32 % 4, &of, Err(Refused::Busy), &mut out),
                6 => {
                    let hint = Refused::NotController { leader: Some(pass_ms as i32 % 4) };
                    requester.answered(now_ms, which as i32 % 4, &of, Err(hint), &mut out);
                }
                7 => requester.answered(now_ms, which as i32 % 4, &of, Ok(reply()), &mut out),
                _ => {
                    now_ms += pass_ms;
                    requester.tick(now_ms, &mut out);
                    prop_assert!(requester.next_deadline().is_none_or(|at_ms| at_ms > now_ms));
                }
            }
            requester.check();
            for action in out.drain(..) {
                if let Action::Forward { asked, .. } = &action {
                    prop_assert!(!own.contains(&Ticket(asked.origin.sequence)), "it is for its own controller");
                }
                match action {
                    Action::Done { ticket, .. } => prop_assert!(open.remove(&ticket), "it ends once"),
                    Action::Local(asked) | Action::Forward { asked, .. } => {
                        prop_assert!(open.contains(&Ticket(asked.origin.sequence)));
                        prop_assert!(open.iter().all(|ticket| ticket.0 >= asked.origin.low));
                    }
                }
            }
        }
        requester.tick(u64::MAX, &mut out);
        prop_assert_eq!(out.len(), open.len());
    }
}

#[test]
fn a_slow_controller_gets_a_command_without_deduplication_once() {
    let (mut requester, mut out) = (Requester::new(1, Uuid::from_u128(1), 0), Vec::new());
    requester.leader(0, Some(2), &mut out);
    requester.submit_without_deduplication(0, Command::AllocateProducerIds, 30_000, &mut out).unwrap();
    (0..200).for_each(|tick| requester.tick(100 * tick, &mut out));
    assert!(matches!(out[..], [Action::Forward { to: 2, timeout_ms: 30_000, .. }]), "{out:?}");
    requester.leader(20_000, Some(3), &mut out);
    assert_eq!(out.len(), 1, "the old leader may still respond");
    requester.lost(20_000, 2);
    requester.tick(25_000, &mut out);
    assert!(matches!(out[1..], [Action::Forward { to: 3, timeout_ms: 5_000, .. }]), "{out:?}");
}

//! How a node's commands are forwarded, retried and completed.

use super::*;
use crate::cluster::metadata::{Image, TopicRef};
use crate::control_plane::consensus::Committed;
use crate::control_plane::control::fixture::{ME, context};
use bytes::Bytes;
use proptest::prelude::*;
use std::collections::BTreeSet;

/// An effect or a message of the proposals.
#[derive(Debug, PartialEq)]
enum Output {
    Sent { to: i32, sequence: u64, low: u64 },
    Done(Option<u64>, Result<Reply, ErrorCode>),
}

fn sent(to: i32, sequence: u64) -> Output {
    Output::Sent { to, sequence, low: 0 }
}

fn failed(sequence: u64, code: ErrorCode) -> Output {
    Output::Done(Some(sequence), Err(code))
}

fn reply() -> Reply {
    Reply::ProducerIds(Ok((0, 1_000)))
}

fn succeeded(sequence: u64) -> Output {
    Output::Done(Some(sequence), Ok(reply()))
}

struct Lab {
    cx: Context,
    proposals: Proposals,
    /// The timeout of the last request.
    timeout_ms: u64,
}

impl Lab {
    fn led_by(leader: Option<i32>) -> Lab {
        let mut lab =
            Lab { cx: context(&[ME], &Image::default()), proposals: Proposals::default(), timeout_ms: 0 };
        lab.on_leader(0, leader);
        lab
    }

    /// Runs an input at this time, and returns its messages and then its requests.
    fn run(&mut self, now_ms: u64, input: impl FnOnce(&mut Proposals, &mut Context)) -> Vec<Output> {
        self.cx.advance(now_ms);
        input(&mut self.proposals, &mut self.cx);
        self.proposals.check(&self.cx);
        let sent = |to, Asked { origin, .. }| Output::Sent { to, sequence: origin.sequence, low: origin.low };
        let messages = self.cx.messages.drain(..).map(|message| match message {
            Message::Command(asked) => sent(ME, asked),
            Message::Done { sequence, result, .. } => {
                Output::Done(sequence, result.map_err(|error| error.code))
            }
            other => panic!("{other:?}"),
        });
        let requests = self.cx.effects.drain(..).map(|effect| {
            let Effect::Request { to, request, .. } = effect else { panic!("{effect:?}") };
            self.timeout_ms = request.timeout_ms;
            sent(to, request.command().unwrap())
        });
        messages.chain(requests).collect()
    }

    fn submit(&mut self, now_ms: u64, deadline_ms: u64) -> Vec<Output> {
        self.run(now_ms, |it, cx| {
            it.submit(cx, Caller::Host(Token(0)), Command::AllocateProducerIds, deadline_ms)
        })
    }

    fn submit_own(&mut self, now_ms: u64) -> Vec<Output> {
        self.run(now_ms, |it, cx| it.submit_own(cx, Command::AllocateProducerIds))
    }

    fn on_leader(&mut self, now_ms: u64, leader: Option<i32>) -> Vec<Output> {
        self.run(now_ms, |it, cx| it.on_leader(cx, leader))
    }

    fn on_result(
        &mut self,
        now_ms: u64,
        from: i32,
        sequence: u64,
        result: Result<Reply, Refused>,
    ) -> Vec<Output> {
        self.run(now_ms, |it, cx| it.on_result(cx, from, sequence, result))
    }

    fn tick(&mut self, now_ms: u64) -> Vec<Output> {
        self.run(now_ms, Proposals::tick)
    }

    fn due_ms(&self) -> u64 {
        self.proposals.open.values().map(Proposal::due_ms).min().unwrap_or(u64::MAX)
    }
}

#[test]
fn a_command_is_sent_as_soon_as_a_leader_is_known() {
    let mut lab = Lab::led_by(None);
    assert_eq!((lab.submit(10, 5_000), lab.due_ms()), (vec![], 5_000));
    assert_eq!(lab.on_leader(700, Some(ME)), [sent(ME, 0)]);
    assert_eq!(lab.on_result(710, ME, 0, Ok(reply())), [succeeded(0)]);
    assert_eq!(lab.on_result(711, ME, 0, Ok(reply())), [], "it is a duplicate");
    assert!(lab.proposals.is_idle());
}

#[test]
fn the_backoff_doubles_within_its_jitter() {
    for refused in [Refused::Busy, Refused::NotController { leader: None }] {
        let (mut lab, mut now_ms) = (Lab::led_by(Some(1)), 0);
        lab.submit(0, 100_000);
        for exact_ms in [20, 40, 80, 160, 320, 500, 500, 500] {
            lab.on_result(now_ms, 1, 0, Err(refused));
            let wait_ms = lab.due_ms() - now_ms;
            assert!((exact_ms * 8 / 10..=exact_ms * 12 / 10).contains(&wait_ms), "{wait_ms} for {exact_ms}");
            now_ms += wait_ms;
            assert_eq!((lab.tick(now_ms - 1), lab.tick(now_ms)), (vec![], vec![sent(1, 0)]));
        }
    }
}

#[test]
fn a_timeout_or_a_lost_connection_fails_the_attempt() {
    let mut lab = Lab::led_by(Some(1));
    assert_eq!(lab.submit(0, 10_000), [sent(1, 0)]);
    assert_eq!((lab.timeout_ms, lab.due_ms()), (ATTEMPT_TIMEOUT_MS, ATTEMPT_TIMEOUT_MS));
    assert_eq!(lab.tick(ATTEMPT_TIMEOUT_MS), [], "it backs off first");
    let at_ms = lab.due_ms();
    assert!(at_ms <= ATTEMPT_TIMEOUT_MS + 24);
    assert_eq!(lab.tick(at_ms), [sent(1, 0)]);
    lab.run(at_ms, |it, cx| it.on_disconnected(cx, 2));
    assert_eq!(lab.due_ms(), at_ms + ATTEMPT_TIMEOUT_MS, "that was another connection");
    lab.run(at_ms, |it, cx| it.on_disconnected(cx, 1));
    assert!(lab.due_ms() <= at_ms + 48);
}

#[test]
fn a_new_leader_gets_the_commands_at_once_and_the_old_ones_reply_still_counts() {
    let mut lab = Lab::led_by(Some(1));
    lab.submit(0, 10_000);
    lab.submit(0, 10_000);
    lab.on_result(1, 1, 1, Err(Refused::Busy));
    assert_eq!(lab.on_leader(2, None), []);
    assert_eq!(lab.on_leader(3, Some(2)), [sent(2, 0), sent(2, 1)]);
    lab.on_result(4, 1, 0, Err(Refused::Busy));
    assert_eq!(lab.due_ms(), 3 + ATTEMPT_TIMEOUT_MS, "the old leader's refusal is ignored");
    assert_eq!(lab.on_result(5, 1, 0, Ok(reply())), [succeeded(0)]);
}

#[test]
fn a_remote_reply_is_held_until_its_entry_is_known() {
    let mut lab = Lab::led_by(Some(1));
    lab.submit(0, 10_000);
    let response = CommandResponse { result: Ok(reply()), index: 2 };
    assert_eq!(lab.run(1, |it, cx| it.on_response(cx, 1, 0, Some(response))), []);
    assert_eq!(lab.run(1, |it, cx| assert!(!it.release_held(cx))), []);
    lab.cx.loader.apply(&[Committed { index: 2, term: 1, data: Bytes::new(), context: Bytes::new() }]);
    assert_eq!(lab.run(2, |it, cx| assert!(it.release_held(cx))), [succeeded(0)]);
}

#[test]
fn a_controllers_commands_end_when_it_resigns() {
    for successor in [None, Some(1)] {
        let mut lab = Lab::led_by(Some(ME));
        assert_eq!(lab.submit_own(0), [sent(ME, 0)]);
        lab.submit(0, 10_000);
        let mut expected = vec![failed(0, ErrorCode::NOT_CONTROLLER)];
        expected.extend(successor.map(|to| Output::Sent { to, sequence: 1, low: 1 }));
        assert_eq!(lab.on_leader(1, successor), expected, "only the client's command is forwarded");
        assert_eq!(lab.submit_own(1), [failed(2, ErrorCode::NOT_CONTROLLER)]);
    }
    let mut lab = Lab::led_by(Some(ME));
    lab.submit_own(0);
    let hint = Refused::NotController { leader: Some(1) };
    assert_eq!(
        lab.on_result(1, ME, 0, Err(hint)),
        [failed(0, ErrorCode::NOT_CONTROLLER)],
        "a hint is enough"
    );
}

#[test]
fn a_hint_is_followed_after_the_backoff() {
    let hint = Refused::NotController { leader: Some(2) };
    let mut lab = Lab::led_by(Some(1));
    lab.submit(0, 10_000);
    assert_eq!(lab.on_result(5, 1, 0, Err(hint)), []);
    assert!(lab.due_ms() > 5);
    assert_eq!(lab.tick(lab.due_ms()), [sent(2, 0)]);

    let mut lab = Lab::led_by(Some(1));
    lab.submit(0, 10_000);
    lab.on_leader(1, None);
    assert_eq!(lab.submit(2, 10_000), []);
    assert_eq!(lab.on_result(5, 1, 0, Err(hint)), [sent(2, 1)], "an unsent command follows it at once");
}

#[test]
fn an_undecided_command_is_retried_unless_it_is_too_large() {
    let mut lab = Lab::led_by(Some(1));
    lab.submit(0, 10_000);
    for code in [ErrorCode::THROTTLING_QUOTA_EXCEEDED, ErrorCode::OPERATION_NOT_ATTEMPTED] {
        lab.on_result(1, 1, 0, Ok(Reply::Refused(ApiError::new(code, "later"))));
        assert_eq!(lab.tick(lab.due_ms()), [sent(1, 0)], "{code:?}");
    }
    assert_eq!(lab.on_result(200, 1, 0, Err(Refused::TooLarge)), [failed(0, ErrorCode::POLICY_VIOLATION)]);
}

/// Clients may send larger requests than brokers may send each other.
#[test]
fn an_oversized_command_is_refused_on_submission() {
    let topics = vec![TopicRef { name: Some("n".repeat(COMMAND_BYTES_MAX)), id: None }];
    let command = Command::DeleteTopics { topics };
    for leader in [ME, 1] {
        let outputs = Lab::led_by(Some(leader))
            .run(0, |it, cx| it.submit(cx, Caller::Host(Token(0)), command.clone(), 10_000));
        assert_eq!(outputs, [Output::Done(None, Err(ErrorCode::POLICY_VIOLATION))]);
    }
}

#[test]
fn the_deadline_ends_a_command_in_any_state() {
    let timed_out = |sequence| [failed(sequence, ErrorCode::REQUEST_TIMED_OUT)];
    let mut lab = Lab::led_by(None);
    lab.submit(0, 100);
    assert_eq!(lab.tick(100), timed_out(0));
    let mut lab = Lab::led_by(Some(1));
    assert_eq!((lab.submit(0, 100), lab.timeout_ms), (vec![sent(1, 0)], 100));
    lab.on_result(99, 1, 0, Err(Refused::Busy));
    assert_eq!(lab.tick(100), timed_out(0));
    assert_eq!(lab.submit(100, 100), timed_out(1));
}

#[test]
fn one_slow_command_limits_the_sequence_numbers_after_it() {
    let mut lab = Lab::led_by(Some(1));
    lab.submit(0, 10_000);
    for sequence in 1..IN_FLIGHT_MAX {
        assert_eq!(lab.submit(0, 10_000), [sent(1, sequence)]);
        lab.on_result(0, 1, sequence, Ok(reply()));
    }
    assert_eq!(lab.submit(0, 10_000), [Output::Done(None, Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED))]);
    lab.on_result(0, 1, 0, Ok(reply()));
    assert_eq!(lab.submit(0, 10_000), [Output::Sent { to: 1, sequence: IN_FLIGHT_MAX, low: IN_FLIGHT_MAX }]);
}

proptest! {
    /// In any order of inputs, every command ends once, by its deadline, and `low` never passes an open one.
    #[test]
    fn every_command_ends_once(steps in prop::collection::vec((0u8..9, 0u64..400, 0u64..20), 1..300), seed: u64) {
        let mut lab = Lab::led_by(None);
        lab.cx.config.seed = seed;
        let (mut now_ms, mut open, mut own) = (0, BTreeSet::new(), BTreeSet::new());
        let node = |number: u64| ME - (number % 4) as i32;
        for (step, pass_ms, which) in steps {
            if step < 3 {
                open.insert(lab.proposals.next_sequence);
            }
            let outputs = match step {
                0 => {
                    own.insert(lab.proposals.next_sequence);
                    lab.submit_own(now_ms)
                }
                1..3 => lab.submit(now_ms, now_ms + pass_ms * 5),
                3 => lab.on_leader(now_ms, (which < 15).then(|| node(which))),
                4 => lab.run(now_ms, |it, cx| it.on_disconnected(cx, node(which))),
                5 => lab.on_result(now_ms, node(which), which, Err(Refused::Busy)),
                6 => lab.on_result(now_ms, node(which), which, Err(Refused::NotController { leader: Some(node(pass_ms)) })),
                7 => lab.on_result(now_ms, node(which), which, Ok(reply())),
                _ => {
                    now_ms += pass_ms;
                    let outputs = lab.tick(now_ms);
                    prop_assert!(lab.due_ms() > now_ms);
                    outputs
                }
            };
            for output in outputs {
                match output {
                    Output::Done(sequence, _) => prop_assert!(open.remove(&sequence.unwrap()), "it ends once"),
                    Output::Sent { to, sequence, low } => {
                        prop_assert!(to == ME || !own.contains(&sequence), "a controller's command is not forwarded");
                        prop_assert!(open.contains(&sequence) && open.iter().all(|other| *other >= low));
                    }
                }
            }
        }
        prop_assert_eq!(lab.tick(u64::MAX).len(), open.len());
    }
}

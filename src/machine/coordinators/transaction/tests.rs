//! The coordinator's limits, holds and the expiry of ids. The cluster simulator covers its protocol.

use super::coordinator::{IN_FLIGHT_BYTES_MAX, WAITING_MAX};
use super::*;
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::config::{CoordinatorMemory, Settings, TransactionConfig};
use crate::cluster::metadata::{Image, Partition, Record};
use crate::coordinators::coordinator::{Environment, Output, StateMachine};
use crate::data_plane::export::HOLD_MS_MAX;
use ringlog_storage::PartitionKey;
use ringlog_storage::transactions::{Outcome, Producer};
use std::ops::Range;
use std::sync::Arc;
use uuid::Uuid;

const TOPIC: Uuid = Uuid::from_u128(2);
const PRODUCER: Producer = Producer { id: 7, epoch: 0 };
const TIMEOUT_MS: i32 = 60_000;
const EXPIRATION_MS: u64 = 10_000;
const DONE: Reply = Reply::Done(PRODUCER);
const OVER_LIMIT: Reply = Reply::Failed(ErrorCode::POLICY_VIOLATION);
const RETRY: Reply = Reply::Failed(ErrorCode::COORDINATOR_NOT_AVAILABLE);

struct Harness {
    coordinator: TransactionCoordinator,
    env: Environment,
    now: Time,
}

impl Harness {
    fn new(partitions: i32) -> Harness {
        let mut image = Image::default();
        image.apply_record(&Record::Topic { id: TOPIC, name: "t".into() });
        for index in 0..partitions {
            image.apply_record(&Record::Partition { topic: TOPIC, index, partition: Partition::default() });
        }
        let mut coordinator =
            TransactionCoordinator::new(&image.resolve_broker_config(1, &Settings::default()));
        let env = Environment {
            transactions: TransactionConfig {
                max_timeout_ms: TIMEOUT_MS,
                id_expiration_ms: EXPIRATION_MS as i64,
                expiry_interval_ms: 1_000,
            },
            ..Environment::fixture(Arc::new(image))
        };
        let now = Time { monotonic_ns: 0, wall_ms: 0 };
        coordinator.activate(now, &env);
        Harness { coordinator, env, now }
    }

    fn send(&mut self, request: impl Into<Input>) {
        self.coordinator.handle(self.now, &self.env, 0, request.into());
    }

    /// Commits all appends, and returns the replies.
    fn commit(&mut self) -> Vec<Reply> {
        let mut replies = Vec::new();
        while let Some(output) = self.coordinator.poll() {
            match output {
                Output::AppendApplied(id, _) => self.coordinator.on_appended(self.now, &self.env, id, Ok(())),
                Output::Reply(_, reply) => replies.push(reply),
                _ => {}
            }
        }
        replies
    }

    fn call(&mut self, request: impl Into<Input>) -> Reply {
        self.send(request);
        let [reply] = self.commit()[..] else { panic!("a request has one reply") };
        reply
    }

    fn advance_to(&mut self, end_ms: u64) {
        while let Some(ms) = self.coordinator.next_deadline().filter(|ms| *ms <= end_ms) {
            self.now = Time { monotonic_ns: ms * 1_000_000, wall_ms: ms as i64 };
            self.coordinator.tick(self.now, &self.env);
            self.commit();
        }
        self.coordinator.check();
    }
}

fn init(id: &str) -> Request {
    Request::Init {
        id: id.into(),
        timeout_ms: TIMEOUT_MS,
        producer: None,
        unused_producer_id: Some(PRODUCER.id),
    }
}

fn add(id: &str, partitions: Range<i32>) -> Request {
    let partitions = partitions.map(|partition| PartitionKey { topic: TOPIC, partition }).collect();
    Request::Add { id: id.into(), producer: PRODUCER, partitions }
}

fn end(id: &str, outcome: Outcome) -> Request {
    Request::End { id: id.into(), producer: PRODUCER, outcome, bumps_epoch: false, unused_producer_id: None }
}

#[test]
fn ids_beyond_the_limit_are_refused_until_unused_ones_expire() {
    let mut harness = Harness::new(1);
    let memory = &mut harness.env.memory;
    assert_eq!(memory.transactional_ids_min, 100_000);
    (memory.transactional_ids_min, memory.transactional_id_bytes) = (2_000, 1);
    let taken = (0..9_000).take_while(|id| harness.call(init(&id.to_string())) == DONE).count();
    assert_eq!(taken, 2_000);
    harness.env.memory.transactional_id_bytes = 3_000 * (usage::ID_BYTES + 4);
    let more = (taken..9_000).take_while(|id| harness.call(init(&id.to_string())) == DONE).count();
    assert!((1_000..1_010).contains(&more), "{more}");
    assert_eq!(harness.call(init("new")), OVER_LIMIT);
    assert_eq!(harness.call(init("0")), Reply::Done(Producer { epoch: 1, ..PRODUCER }));
    assert_eq!(harness.call(add("1", 0..1)), DONE);

    harness.advance_to(EXPIRATION_MS - 1);
    assert_eq!(harness.call(init("new")), OVER_LIMIT);
    harness.advance_to(2 * EXPIRATION_MS);
    let ids: Vec<&str> = harness.coordinator.list().unwrap().map(|(id, _)| &**id).collect();
    assert_eq!(ids, ["1"], "an id with an open transaction stays");
    assert_eq!(harness.call(init("new")), DONE);
    assert_eq!(harness.call(add("2", 0..1)), Reply::Failed(ErrorCode::INVALID_PRODUCER_ID_MAPPING));
}

#[test]
fn a_new_id_displaces_the_longest_unused_one_but_none_that_is_open_or_recent() {
    let mut harness = Harness::new(1);
    harness.env.memory.transactional_ids_min = 0;
    harness.env.memory.transactional_id_bytes = 3 * (usage::ID_BYTES + 1);
    for request in [init("a"), add("a", 0..1), init("b"), init("c"), init("b")] {
        harness.now.wall_ms += 1;
        assert!(matches!(harness.call(request), Reply::Done(_)));
    }
    harness.now.wall_ms += i64::from(TIMEOUT_MS);
    for (id, reply, left) in [("d", DONE, "abd"), ("e", DONE, "ade"), ("f", OVER_LIMIT, "ade")] {
        assert_eq!(harness.call(init(id)), reply);
        assert_eq!(harness.coordinator.list().unwrap().map(|(id, _)| &**id).collect::<String>(), left);
        harness.coordinator.check();
    }
}

#[test]
fn a_transaction_at_the_limit_of_partitions_can_still_commit() {
    let max = TRANSACTION_PARTITIONS_MAX as i32;
    let mut harness = Harness::new(max + 1);
    harness.call(init("x"));
    assert_eq!(harness.call(add("x", 0..max)), DONE);
    assert_eq!(harness.call(add("x", max..max + 1)), OVER_LIMIT);
    assert_eq!(harness.call(end("x", Outcome::Commit)), DONE);
    assert_eq!(harness.coordinator.describe("x").unwrap().partitions.len(), TRANSACTION_PARTITIONS_MAX);
}

#[test]
fn a_stalled_log_bounds_the_waiting_requests_and_their_bytes() {
    let longest = "x".repeat(TRANSACTIONAL_ID_BYTES_MAX);
    let cases =
        [(add("x", 0..1), WAITING_MAX), (init(&longest), IN_FLIGHT_BYTES_MAX / TRANSACTIONAL_ID_BYTES_MAX)];
    for (request, bound) in cases {
        let mut harness = Harness::new(1);
        harness.call(init("x"));
        (0..=bound).for_each(|_| harness.send(request.clone()));
        let (refused, served): (Vec<_>, Vec<_>) = harness.commit().into_iter().partition(|it| *it == RETRY);
        assert_eq!(refused.len() + served.len(), bound + 1);
        assert!((bound * 9 / 10..=bound).contains(&served.len()), "{} of {bound}", served.len());
        assert!(matches!(harness.call(request), Reply::Done(_)));
    }
}

#[test]
fn a_full_disk_lets_transactions_end_but_not_begin() {
    let mut harness = Harness::new(1);
    [init("open"), add("open", 0..1), init("idle")]
        .into_iter()
        .for_each(|it| assert_eq!(harness.call(it), DONE));
    harness.env.is_read_only = true;
    assert_eq!(harness.call(init("new")), RETRY);
    assert_eq!(harness.call(add("idle", 0..1)), RETRY);
    assert_eq!(harness.call(end("open", Outcome::Abort)), DONE);
}

#[test]
fn a_failed_record_is_appended_again_before_anything_that_depends_on_it_leaves() {
    let mut harness = Harness::new(1);
    [init("x"), add("x", 0..1)].into_iter().for_each(|it| assert_eq!(harness.call(it), DONE));
    harness.send(end("x", Outcome::Commit));
    for replies in [&[RETRY][..], &[]] {
        let Some(Output::AppendApplied(id, written)) = harness.coordinator.poll() else {
            panic!("no append")
        };
        let logged = records::decode_value(written[0].value.as_ref().unwrap()).unwrap().unwrap();
        assert_eq!(logged.status, Status::Prepare(Outcome::Commit));
        harness.coordinator.on_appended(harness.now, &harness.env, id, Err(ErrorCode::KAFKA_STORAGE_ERROR));
        assert_eq!(harness.commit(), replies);
        assert_eq!(harness.call(end("x", Outcome::Commit)), RETRY);
        harness.now.monotonic_ns = harness.coordinator.next_deadline().unwrap() * 1_000_000;
        harness.coordinator.tick(harness.now, &harness.env);
    }
    assert_eq!(harness.call(end("x", Outcome::Commit)), RETRY, "the record is still in flight");
    assert_eq!(harness.call(end("x", Outcome::Commit)), DONE);
    harness.coordinator.check();
}

#[test]
fn the_default_limits_follow_the_memory_total() {
    let settings: Settings =
        [("ringlog.memory.total.bytes".to_owned(), "17179869184".to_owned())].into_iter().collect();
    let memory = CoordinatorMemory::resolve(Image::default().layers(1, &settings));
    assert_eq!((memory.member_bytes, memory.transactional_id_bytes), (1 << 30, 2 << 30));
}

const ENDED: Reply = Reply::Failed(ErrorCode::REQUEST_TIMED_OUT);

/// A coordinator with the ongoing transactions `a` and `b`.
fn ongoing() -> Harness {
    let mut harness = Harness::new(1);
    for id in ["a", "b"] {
        assert_eq!([harness.call(init(id)), harness.call(add(id, 0..1))], [DONE; 2]);
    }
    harness
}

#[test]
fn commits_wait_for_the_last_holder_and_aborts_for_none() {
    let mut harness = ongoing();
    let held = harness.call(Input::Hold(1));
    assert!(held.held().is_ok());
    harness.send(end("a", Outcome::Commit));
    assert_eq!(harness.call(end("b", Outcome::Abort)), DONE);
    assert_eq!(
        [Input::Hold(2), Input::Release(1), Input::Release(1)].map(|it| harness.call(it)),
        [held, held, ENDED]
    );
    harness.send(Input::Release(2));
    assert_eq!(harness.commit(), [held, DONE]);
}

#[test]
fn a_hold_begins_when_the_earlier_commits_are_complete() {
    let mut harness = ongoing();
    harness.send(end("a", Outcome::Commit));
    harness.send(Input::Hold(1));
    assert_eq!(harness.commit(), [DONE]);
    // The marker of a deleted topic counts as written.
    harness.env.image = Arc::default();
    harness.coordinator.tick(harness.now, &harness.env);
    assert!(matches!(harness.commit()[..], [Reply::Held(_)]));
}

#[test]
fn an_abandoned_hold_ends_without_failing_a_commit_and_cannot_be_revived() {
    let mut harness = ongoing();
    let start_ms = TIMEOUT_MS as u64 - 1_000;
    harness.advance_to(start_ms);
    let held = harness.call(Input::Hold(1));
    harness.send(end("a", Outcome::Commit));
    harness.advance_to(start_ms + 1_000);
    assert_eq!(harness.call(Input::Hold(2)), held);
    harness.advance_to(start_ms + HOLD_MS_MAX);
    let statuses = ["a", "b"].map(|id| harness.coordinator.describe(id).unwrap().status);
    assert_eq!(statuses, [Outcome::Commit, Outcome::Abort].map(Status::Prepare));
    assert_eq!(harness.call(Input::Release(1)), ENDED);

    // A late copy of the first request.
    harness.send(Input::Hold(1));
    harness.send(Input::Release(1));
    assert!(!harness.commit().contains(&held));
}

#[test]
fn a_deposed_coordinator_cannot_prove_its_hold() {
    let mut harness = ongoing();
    [1, 2].into_iter().for_each(|holder| assert!(harness.call(Input::Hold(holder)).held().is_ok()));
    harness.send(end("a", Outcome::Commit));
    harness.send(Input::Release(1));
    assert!(matches!(harness.coordinator.poll(), Some(Output::AppendApplied(..))));
    harness.coordinator.resign(ErrorCode::NOT_COORDINATOR);
    assert_eq!(harness.commit(), [Reply::Failed(ErrorCode::NOT_COORDINATOR); 2]);
}

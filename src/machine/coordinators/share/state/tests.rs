//! Fencing, resets, limits and deleted topics. Every step checks that the log replays to the live state.

use super::sweep::STATES_PER_TICK;
use super::table::{MEMORY_LIMIT, PARTITIONS_LIMIT};
use super::*;
use crate::cluster::metadata::{Image, Partition, Record};
use crate::data_plane::call::share::{Load, Route, Snapshot, StoredRange, StoredState, Version, Write};
use uuid::Uuid;

const TOPIC: Uuid = Uuid::from_u128(2);
const KEY: PartitionKey = PartitionKey { topic: TOPIC, partition: 0 };
const NOW: Time = Time { monotonic_ns: 0, wall_ms: 0 };

fn image(partitions: i32) -> Arc<Image> {
    let mut image = Image::default();
    image.apply_record(&Record::Topic { id: TOPIC, name: "t".into() });
    for index in 0..partitions {
        image.apply_record(&Record::Partition { topic: TOPIC, index, partition: Partition::default() });
    }
    Arc::new(image)
}

/// A write in which every second offset after the start is accepted.
fn write(version: Version, sequence: u64, start_offset: i64, ranges: i64) -> Write {
    let offsets = (0..ranges).map(|index| start_offset + 2 * index + 1);
    let range =
        |first| StoredRange { first, last: first, state: StoredState::Acknowledged, delivery_count: 1 };
    let snapshot = Snapshot { start_offset, ranges: offsets.map(range).collect() };
    Write { key: KEY, version: Version { sequence, ..version }, snapshot }
}

fn reset(offsets: impl IntoIterator<Item = (i32, i64)>) -> OffsetsAction {
    OffsetsAction::Alter(vec![("t".to_owned(), offsets.into_iter().collect())])
}

struct Harness {
    states: ShareStates,
    replayed: ShareStates,
    journal: Journal<()>,
    env: Environment,
    group: String,
    is_subscribed: bool,
    /// The number of records in each committed batch.
    batches: Vec<usize>,
    limits: Vec<&'static str>,
}

impl Harness {
    fn new(partitions: i32) -> Harness {
        let (states, replayed, journal, batches, limits) = Default::default();
        let (env, group) = (Environment::fixture(image(partitions)), "g".to_owned());
        Harness { states, replayed, journal, env, group, is_subscribed: true, batches, limits }
    }

    fn send<T>(&mut self, kind: fn(Route, Vec<T>) -> ShareCall, all: Vec<T>) {
        let call =
            kind(Route { from: self.env.address, coordinator: 0, group: self.group.as_str().into() }, all);
        self.states.on_call(NOW, &self.env, &mut self.journal, call, |_| self.is_subscribed);
    }

    /// Commits all appends, and returns the responses.
    fn commit(&mut self) -> Vec<ShareCall> {
        let mut responses = Vec::new();
        while let Some(output) = self.journal.poll() {
            match output {
                Output::AppendApplied(id, records) => {
                    records.iter().for_each(|it| self.replayed.replay(&it.key, it.value.as_deref()).unwrap());
                    self.batches.push(records.len());
                    self.journal.on_committed(id);
                }
                Output::Call(_, Call::Share(call)) => responses.push(call),
                Output::LimitReached(limit, _) => self.limits.push(limit),
                _ => panic!("unexpected output"),
            }
        }
        self.states.check();
        assert!(self.states.snapshot(NOW).eq(self.replayed.snapshot(NOW)));
        responses
    }

    fn load(&mut self, partition: i32, leader_epoch: i32) -> Result<Stored, ErrorCode> {
        self.send(
            ShareCall::Load,
            vec![Load { key: PartitionKey { partition, ..KEY }, leader_epoch, ticket: 0 }],
        );
        let ShareCall::Loaded(_, mut all) = self.commit().remove(0) else { panic!("wrong response") };
        all.remove(0).result
    }

    fn write(&mut self, write: Write) -> Result<(), ErrorCode> {
        self.send(ShareCall::Write, vec![write]);
        let ShareCall::Written(_, all) = self.commit().remove(0) else { panic!("wrong response") };
        all[0].result
    }

    fn request(&mut self, action: OffsetsAction) -> OffsetsReply {
        let (request, mut records) = (OffsetsRequest { group: self.group.clone(), action }, Vec::new());
        let reply = self.states.handle(NOW, &self.env, &mut self.journal, &request, &mut records);
        if !records.is_empty() {
            self.journal.append(records);
        }
        self.commit();
        reply
    }

    fn tick(&mut self) {
        let now = Time { monotonic_ns: self.states.next_deadline().unwrap() * 1_000_000, ..NOW };
        self.states.tick(now, &self.env, &mut self.journal);
        self.commit();
    }
}

#[test]
fn a_new_leader_gets_the_last_write_and_fences_the_old_one() {
    let mut harness = Harness::new(1);
    let old = harness.load(0, 1).unwrap().version;
    assert_eq!(harness.write(write(old, 5, 10, 2)), Ok(()));
    let new = harness.load(0, 2).unwrap();
    assert_eq!(new.snapshot, write(old, 5, 10, 2).snapshot);
    assert_eq!(new.written_epoch, 1);
    assert_eq!(harness.write(write(old, 6, 20, 0)), Err(ErrorCode::FENCED_LEADER_EPOCH));
    assert_eq!(harness.load(0, 1), Err(ErrorCode::FENCED_LEADER_EPOCH));
    assert_eq!(harness.write(write(new.version, 1, 30, 0)), Ok(()));
}

#[test]
fn only_a_later_write_or_an_exact_repeat_succeeds() {
    let mut harness = Harness::new(1);
    let version = harness.load(0, 0).unwrap().version;
    let fenced = Err(ErrorCode::FENCED_STATE_EPOCH);
    for (sequence, start_offset, result) in
        [(2, 20, Ok(())), (2, 20, Ok(())), (2, 21, fenced), (1, 10, fenced)]
    {
        assert_eq!(harness.write(write(version, sequence, start_offset, 0)), result);
    }
    assert_eq!(
        harness.write(write(Version { leader_epoch: 1, ..version }, 3, 30, 0)),
        fenced,
        "it has not loaded"
    );
    assert_eq!(harness.batches, [1, 1]);
    assert_eq!(harness.load(0, 0).unwrap().version.sequence, 2, "a late load does not admit late writes");
}

#[test]
fn a_write_and_its_repeat_wait_for_the_commit_and_fail_without_it() {
    let mut harness = Harness::new(1);
    let version = harness.load(0, 0).unwrap().version;
    (0..2).for_each(|_| harness.send(ShareCall::Write, vec![write(version, 1, 10, 0)]));
    assert_eq!(harness.journal.waiting(), 2);
    harness.journal.fail_all(ErrorCode::NOT_COORDINATOR, |(), _| ());
    let is_refusal = |call: &&ShareCall| matches!(call, ShareCall::Written(_, all) if all[0].result.is_err());
    assert_eq!(harness.commit().iter().filter(is_refusal).count(), 2);
}

#[test]
fn a_call_is_one_batch_and_a_revalidation_is_one_record() {
    let mut harness = Harness::new(3);
    let load = |partition| Load { key: PartitionKey { partition, ..KEY }, leader_epoch: 0, ticket: 0 };
    (0..2).for_each(|_| harness.send(ShareCall::Load, (0..3).map(load).collect()));
    let responses = harness.commit();
    assert_eq!(responses[0], responses[1]);
    assert_eq!(harness.batches, [3, 1]);
}

#[test]
fn an_added_partition_starts_at_offset_zero() {
    let mut harness = Harness::new(2);
    assert_eq!(harness.load(0, 0).unwrap().snapshot.start_offset, -1);
    assert_eq!(harness.load(2, 0), Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    harness.env.image = image(3);
    assert_eq!([1, 2].map(|partition| harness.load(partition, 0).unwrap().snapshot.start_offset), [-1, 0]);
}

#[test]
fn a_reset_fences_the_leader_even_after_a_reload() {
    let mut harness = Harness::new(2);
    let old = harness.load(0, 3).unwrap().version;
    let log: Vec<_> = std::mem::take(&mut harness.states).snapshot(NOW).collect();
    harness.states.replay(&log[0].key, log[0].value.as_deref()).unwrap();
    harness.env.end_offset = 1;
    let topics = harness.request(reset([(0, 7), (1, -2), (2, 7)])).unwrap();
    let errors: Vec<_> = topics[0].partitions.iter().map(|it| it.error).collect();
    assert_eq!(errors, [ErrorCode::NONE, ErrorCode::INVALID_REQUEST, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION]);
    assert_eq!(harness.write(write(old, 1, 10, 0)), Err(ErrorCode::FENCED_STATE_EPOCH));
    let new = harness.load(0, 3).unwrap();
    assert!(new.version.state_epoch > old.state_epoch && new.snapshot.start_offset == 7);
}

#[test]
fn late_calls_do_not_revive_a_deleted_group() {
    let mut harness = Harness::new(1);
    let (version, mut records) = (harness.load(0, 0).unwrap().version, Vec::new());
    harness.states.delete_group(NOW, "g", &mut records);
    harness.journal.append(records);
    harness.is_subscribed = false;
    assert_eq!(harness.load(0, 0), Err(ErrorCode::GROUP_ID_NOT_FOUND));
    assert_eq!(harness.write(write(version, 1, 10, 0)), Err(ErrorCode::FENCED_STATE_EPOCH));
    assert_eq!(harness.states.groups().count(), 0);
}

#[test]
fn offsets_are_described_with_their_lag_until_they_are_deleted() {
    let mut harness = Harness::new(1);
    let version = harness.load(0, 0).unwrap().version;
    harness.write(write(version, 1, 10, 3)).unwrap();
    let found = harness.request(OffsetsAction::Describe(None)).unwrap()[0].partitions[0];
    assert_eq!([Some(20), Some(5), None].map(|end| found.lag(end)), [7, 0, -1]);
    let deleted = harness.request(OffsetsAction::Delete(vec!["t".to_owned(); 2])).unwrap();
    assert_eq!(
        [deleted[0].error, deleted[1].error],
        [ErrorCode::NONE, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION]
    );
    let named = OffsetsAction::Describe(Some(vec![("t".to_owned(), vec![0])]));
    let found = harness.request(named).unwrap()[0].partitions[0];
    assert_eq!((found.start_offset, found.lag(Some(20))), (-1, -1));
}

#[test]
fn a_topic_that_is_deleted_during_a_sweep_loses_all_states() {
    let partitions = STATES_PER_TICK as i32 - 1;
    let mut harness = Harness::new(partitions);
    for group in ["a", "b", "c"] {
        harness.group = group.to_owned();
        harness.request(reset((0..partitions).map(|partition| (partition, 0)))).unwrap();
    }
    harness.states.activate(NOW, &harness.env);
    harness.tick();
    let deleted = std::mem::take(&mut harness.env.image).topics().cloned().collect();
    harness.states.on_image(NOW, &Delta { deleted, ..Delta::default() });
    harness.env.is_read_only = true;
    harness.tick();
    assert_eq!(harness.batches.len(), 3);
    harness.env.is_read_only = false;
    (0..3).for_each(|_| harness.tick());
    assert_eq!(harness.batches[3..], [STATES_PER_TICK, STATES_PER_TICK - 3, STATES_PER_TICK]);
    assert_eq!((harness.states.groups().count(), harness.states.next_deadline()), (0, None));
}

#[test]
fn a_limit_refuses_growth_and_is_named() {
    let mut harness = Harness::new(600);
    let (version, full) = (harness.load(0, 0).unwrap().version, ErrorCode::GROUP_MAX_SIZE_REACHED);
    harness.env.memory.member_bytes = 1;
    assert_eq!(harness.load(1, 0), Err(full));
    assert_eq!(harness.write(write(version, 1, 10, 1)), Err(full));
    assert_eq!(harness.write(write(version, 2, 20, 0)), Ok(()));
    harness.group = "g".repeat(32_000);
    assert_eq!(harness.request(reset((0..600).map(|partition| (partition, 0)))), Err(full));
    assert_eq!(harness.limits, [MEMORY_LIMIT, MEMORY_LIMIT, PARTITIONS_LIMIT]);
    harness.group = "g".repeat(33_000);
    assert_eq!(harness.request(reset([(0, 0)])), Err(ErrorCode::INVALID_GROUP_ID));
}

#[test]
fn calls_are_refused_under_min_isr_and_with_too_much_in_flight() {
    let mut harness = Harness::new(1);
    harness.env.is_under_min_isr = true;
    assert_eq!(harness.load(0, 0), Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    harness.env.is_under_min_isr = false;
    let large = StateRecord { key: vec![0; IN_FLIGHT_BYTES_MAX].into(), value: None, timestamp_ms: 0 };
    let append = harness.journal.append(vec![large]);
    harness.journal.poll();
    assert_eq!(harness.load(0, 0), Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    assert_eq!(harness.limits, [IN_FLIGHT_LIMIT]);
    harness.journal.on_committed(append);
    assert!(harness.load(0, 0).is_ok());
}

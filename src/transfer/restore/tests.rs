//! Whole restores, with kills, lost responses and damaged backups.

mod salvage;
mod world;

use super::*;
use ringlog_machine::base::topics::OFFSETS_TOPIC;
use ringlog_machine::coordinators::group::{CommittedOffset, encode_offset_key, encode_offset_value};
use ringlog_machine::data_plane::import::request::Phase;
use ringlog_storage::batch::{BatchBuilder, filler};
use ringlog_storage::compression::Codec;
use ringlog_storage::transactions::{Outcome, Producer, marker_batch};
use world::{Log, World};

const WEEK_MS: i64 = 7 * 24 * 3_600_000;

/// Batch number `index` of a log with two records per batch.
fn batch(index: i64, value_bytes: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Codec::None);
    for _ in 0..2 {
        builder.push(1, None, Some(&vec![index as u8; value_bytes]), &[]);
    }
    builder.build(2 * index, 0)
}

fn commit(group: &str, topic_id: u128, offset: i64, producer: Option<i64>) -> Vec<u8> {
    let (topic_id, metadata) = (topic_id.to_be_bytes(), String::new());
    let value =
        CommittedOffset { offset, leader_epoch: 4, metadata, commit_ms: 0, expire_ms: None, topic_id };
    let mut builder = BatchBuilder::new(Codec::None);
    if let Some(id) = producer {
        builder = builder.producer(id, 0, 0).transactional(true, false);
    }
    builder.push(0, Some(&encode_offset_key(group, "t", 0)), Some(&encode_offset_value(&value)), &[]);
    builder.build(0, 0)
}

/// Topic `t` has offsets 3..40 in enough objects for a manifest page, and `u` is empty at a huge offset.
fn backup() -> World {
    let marker = |id, outcome| marker_batch(Producer { id, epoch: 0 }, outcome, 0, 0);
    let mut commits = [
        commit("beyond", 1, 99, None),
        commit("of-deleted-topic", 9, 5, None),
        commit("g", 1, 6, Some(1)),
        marker(1, Outcome::Commit),
        commit("g", 1, 7, Some(2)),
        marker(2, Outcome::Abort),
        filler(0..1, 0).to_vec(),
        commit("g", 1, 8, Some(3)),
    ];
    (0_i64..).zip(&mut commits).for_each(|(offset, batch)| batch[..8].copy_from_slice(&offset.to_be_bytes()));
    let mut world = World::default();
    let topics = vec![
        world.topic("t", 1, 3, &(0..20).map(|index| batch(index, 10)).collect::<Vec<_>>()),
        world.topic("u", 2, 1 << 40, &[]),
        world.topic(OFFSETS_TOPIC, 3, 0, &commits),
    ];
    world.commit(topics);
    world
}

#[track_caller]
fn assert_restored(world: &World) {
    let records = (1..20).flat_map(|index| batch(index, 10)).collect();
    assert_eq!(world.topics[0].log, Log { start: 3, end: 40, records });
    assert_eq!(world.topics[1].log, Log { start: 1 << 40, end: 1 << 40, records: Vec::new() });
    assert_eq!(world.offsets, [("beyond".to_owned(), 40), ("g".to_owned(), 6)].into());
    assert!(world.topics.iter().all(|topic| topic.imported.state.phase == Phase::Open));
}

#[track_caller]
fn assert_fails(world: &mut World, options: &Options, text: &str) {
    let failure = world.restore(options).unwrap_err().0;
    assert!(failure.contains(text), "{failure}");
}

fn only(pattern: &str) -> Options {
    Options { selection: Selection::new(&[pattern.to_owned()]).unwrap(), ..Options::default() }
}

fn with_setting(name: &str, value: &str) -> Options {
    Options { settings: [(name.to_owned(), value.to_owned())].into(), ..Options::default() }
}

#[test]
fn a_restore_survives_a_kill_or_a_lost_response_at_every_call() {
    let options =
        Options { limits: Limits { memory_bytes: 1_000, ..Limits::default() }, ..Options::default() };
    for call in 0..1_000 {
        let (mut lossy, mut killed) = (backup(), backup());
        lossy.run(&options, call, usize::MAX).unwrap().unwrap();
        assert_restored(&lossy);
        if killed.run(&options, usize::MAX, call).is_some() {
            return assert!(call > 50);
        }
        killed.restore(&options).unwrap();
        assert_restored(&killed);
    }
    panic!("the restore does not end");
}

#[test]
fn a_group_with_members_keeps_the_topics_closed_and_the_next_run_keeps_the_point() {
    let mut world = backup();
    world.has_members = true;
    assert_fails(&mut world, &Options::default(), "group beyond has members");
    assert_eq!(world.topics[0].imported.state.phase, Phase::Sealed);
    world.commit(Vec::new());
    world.has_members = false;
    let restored = world.restore(&Options::default()).unwrap();
    assert_eq!((restored.point, restored.copied_bytes, restored.topics[0].state), (1, 0, "resumed"));
    assert_restored(&world);
}

#[test]
fn a_sealed_log_that_has_lost_records_is_not_opened() {
    let mut world = backup();
    world.has_members = true;
    world.restore(&Options::default()).unwrap_err();
    (world.has_members, world.topics[0].log.end) = (false, 10);
    assert_fails(&mut world, &Options::default(), "but its source at 40");
}

#[test]
fn a_finished_restore_does_not_rewind_groups() {
    let mut world = backup();
    world.restore(&Options::default()).unwrap();
    world.offsets.clear();
    assert_eq!(world.restore(&Options::default()).unwrap().topics[0].state, "unchanged");
    assert!(world.offsets.is_empty());
}

#[test]
fn a_dry_run_or_one_existing_topic_creates_nothing() {
    let mut world = backup();
    assert_eq!(world.restore(&Options { dry_run: true, ..Options::default() }).unwrap().groups, 2);
    world.restore(&Options { rename: Some("u".into()), ..only("t") }).unwrap();
    assert_fails(&mut world, &Options::default(), "topic u already exists");
    assert_eq!((world.topics.len(), world.offsets.len()), (1, 0));
}

#[test]
fn a_time_selects_the_last_point_at_or_before_it() {
    assert_fails(&mut World::default(), &Options::default(), "no backup");
    let mut world = backup();
    world.commit(Vec::new());
    let points =
        [At::Time(99), At::Time(199), At::Time(200), At::Point(1), At::Point(3), At::Newest].map(|at| {
            world.restore(&Options { at, dry_run: true, ..Options::default() }).ok().map(|it| it.point)
        });
    assert_eq!(points, [None, Some(1), Some(2), Some(1), None, Some(2)]);
}

#[test]
fn records_beyond_retention_need_a_decision() {
    let mut world = World::default();
    let topic = world.topic("t", 1, 0, &[filler(0..2, 0).to_vec(), batch(1, 10)]);
    world.commit(vec![topic]);
    assert_fails(&mut world, &with_setting("retention.bytes", "10"), "--config retention.bytes=-1");
    world.wall_ms = 2 * WEEK_MS;
    assert_fails(&mut world, &Options::default(), "--config retention.ms=-1");
    world.restore(&Options { dry_run: true, ..with_setting("cleanup.policy", "compact") }).unwrap();
    assert!(world.topics.is_empty());
    world.restore(&Options { allow_expiry: true, ..Options::default() }).unwrap();
}

#[test]
fn records_that_expire_during_the_copy_are_kept_by_the_next_run() {
    let mut world = backup();
    world.import_ms = WEEK_MS;
    assert_fails(&mut world, &Options::default(), "--allow-expiry");
    assert_eq!(world.restore(&with_setting("retention.ms", "-1")).unwrap().copied_bytes, 0);
    assert_eq!(world.topics[0].settings, [("retention.ms".to_owned(), Some("-1".to_owned()))]);
    assert_restored(&world);
}

#[test]
fn a_missing_or_damaged_object_is_named_and_never_becomes_a_gap() {
    for read_bytes in [1, 1 << 20] {
        let options = Options { limits: Limits { read_bytes, ..Limits::default() }, ..Options::default() };
        let mut world = backup();
        let name = world.objects[10].clone();
        let intact = world.store.objects.remove(&name).unwrap();
        assert_fails(&mut world, &options, &format!("{name} of partition t-0 is missing"));
        for damaged in [intact.slice(..20), [&[1], &intact[1..]].concat().into()] {
            world.store.objects.insert(name.clone(), damaged);
            assert_fails(&mut world, &options, &format!("{name} of partition t-0 is damaged"));
        }
        world.store.objects.insert(name, intact);
        world.restore(&options).unwrap();
        assert_restored(&world);
    }
}

#[test]
fn a_large_object_is_read_in_parallel_within_the_budget() {
    let batches: Vec<_> = (0..8).map(|index| batch(index, 300_000)).collect();
    let mut world = World::default();
    let topic = world.topic("t", 1, 2, &[batches.concat()]);
    world.commit(vec![topic]);
    let limits = Limits { memory_bytes: 2_000_000, read_bytes: 1_300_000, ..Limits::default() };
    world.restore(&Options { limits, ..Options::default() }).unwrap();
    assert!(world.topics[0].log.records == batches[1..].concat());
    assert_eq!(world.reading_max, 4 * batches[0].len() as u64);
}

#[test]
fn invalid_and_internal_names_are_never_created() {
    let mut world = World::default();
    let topics = ["../../x", "__transaction_state", "a", "b", "twice", "twice"]
        .map(|name| world.topic(name, 1, 0, &[]));
    world.commit(topics.into());
    assert_fails(&mut world, &Options::default(), "'../../x' contains");
    assert_fails(&mut world, &only("__transaction_state"), "has no topic");
    assert_fails(&mut world, &only("twice"), "damaged");
    assert_fails(&mut world, &Options { rename: Some(OFFSETS_TOPIC.into()), ..only("a") }, "internal topic");
    assert_fails(&mut world, &Options { rename: Some("c".into()), ..only("a|b") }, "exactly one topic");
    assert!(world.topics.is_empty());
}

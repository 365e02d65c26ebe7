//! Removals beside writes, step by step.

use super::*;
use crate::PartitionKey;
use crate::checkpoint::{PartitionState, SegmentState};
use crate::disk::faulty::FaultyDisk;
use crate::job::{JobId, Output};
use crate::store::fixture::{batch, commit_all, commit_last, open, store, store_of, take_jobs};
use crate::store::life::Life;
use crate::store::{FLUSHES_MAX, LogSettings, Store, VolumeIx};
use uuid::Uuid;

const STEPS: [&str; 4] = ["list directory", "remove file", "remove directory", "sync removals"];

fn steps(out: &[(JobId, &str)]) -> Vec<usize> {
    (0..out.len()).filter(|at| STEPS.contains(&out[*at].1)).collect()
}

fn next_dropped(store: &mut Store<Vec<u8>>) -> Option<Current> {
    let volume = &mut store.volumes[0];
    let (durable, last_blocks) = (volume.wal.durable(), &volume.last_blocks);
    let conditions = Conditions { durable, wal_wants_room: false, last_blocks, index_write: None };
    volume.removals.next_dropped(&mut store.shard.logs, &conditions)
}

/// Two files in each folder.
fn answer(name: &str) -> Output {
    match name {
        "list directory" => Output::Names(vec!["one".to_owned(), "two".to_owned()]),
        _ => Output::Done,
    }
}

/// Does all that there is to do but the seals, which stay out.
fn do_all_but_seals(store: &mut Store<Vec<u8>>, out: &mut Vec<(JobId, &'static str)>) {
    loop {
        commit_last(store);
        out.extend(take_jobs(store));
        let Some(at) = out.iter().position(|job| job.1 != "seal segment") else { break };
        let (id, name) = out.remove(at);
        store.job_done(id, answer(name));
    }
}

#[test]
fn a_topic_of_ten_thousand_partitions_is_removed_a_file_at_a_time_beside_the_writes() {
    const PARTITIONS: i32 = 10_000;
    let mut store = store();
    let gone: Vec<_> =
        (0..PARTITIONS).map(|partition| open(&mut store, partition, LogSettings::default())).collect();
    let kept = PARTITIONS..PARTITIONS + 3 * FLUSHES_MAX as i32;
    let kept: Vec<_> = kept.map(|partition| open(&mut store, partition, LogSettings::default())).collect();
    for ix in gone {
        store.delete(ix);
    }
    commit_last(&mut store);
    let mut out = take_jobs(&mut store);
    assert_eq!(steps(&out).len(), 1, "{out:?}");
    // One job writes all of them. Each is sealed by one of its own.
    for ix in &kept {
        assert!(!store.must_wait(*ix));
        store.append(*ix, &batch(1, 10), 0, 1);
        store.roll(*ix);
    }
    commit_last(&mut store);
    out.extend(take_jobs(&mut store));
    let seals = |out: &[(JobId, &str)]| out.iter().filter(|job| job.1 == "seal segment").count();
    let done = |store: &mut crate::store::Store<Vec<u8>>, out: &mut Vec<(JobId, &'static str)>, at: usize| {
        let (id, name) = out.remove(at);
        store.job_done(id, answer(name));
        out.extend(take_jobs(store));
        assert!(steps(out).len() <= 1, "one at a time: {out:?}");
    };
    let write = out.iter().position(|job| job.1 == "write segments").unwrap();
    done(&mut store, &mut out, write);
    assert_eq!(seals(&out), FLUSHES_MAX, "as many as without the removals");
    let step = steps(&out)[0];
    done(&mut store, &mut out, step);
    assert_eq!(steps(&out).len(), 1, "the next step waits for no seal");
    while seals(&out) > 0 {
        let at = out.iter().position(|job| job.1 == "seal segment").unwrap();
        done(&mut store, &mut out, at);
    }
    // Nothing waits any more: one after the other, and every partition comes to its turn.
    let mut counts = std::collections::BTreeMap::new();
    while let [at, ..] = steps(&out)[..] {
        *counts.entry(out[at].1).or_insert(0) += 1;
        done(&mut store, &mut out, at);
    }
    store.check();
    let all = PARTITIONS as usize;
    assert!(counts["remove directory"] == all && counts["remove file"] >= 2 * all - 2, "{counts:?}");
    assert!(counts["sync removals"] <= all / 64 + 1, "{counts:?}");
    assert_eq!(store.shard.logs.iter().count(), kept.len());
    let places = (all + kept.len()) * size_of::<usize>();
    assert_eq!(store.shard.logs.table_bytes(), places, "what is left of a partition is its place");
}

#[test]
fn a_deletion_that_a_move_waits_for_overtakes_expired_segments() {
    let mut store = store();
    let [gone, kept] = [0, 1].map(|partition| open(&mut store, partition, LogSettings::default()));
    (1..100).for_each(|base| store.volumes[0].removals.remove_later(0, kept, vec![base]));
    store.delete(gone);
    store.volumes[0].removals.prefer_deletions();
    for _ in 0..20 {
        commit_last(&mut store);
        for (id, name) in take_jobs(&mut store) {
            store.job_done(id, answer(name));
        }
    }
    assert!(store.shard.logs.get(gone).is_none() && !store.volumes[0].removals.dropped.is_empty());
}

#[test]
fn a_deletion_inherits_the_debt_of_the_wal() {
    let mut store = store();
    let gone: Vec<_> =
        (0..100).map(|partition| open(&mut store, partition, LogSettings::default())).collect();
    let kept = 100..100 + 3 * FLUSHES_MAX as i32;
    let kept: Vec<_> = kept.map(|partition| open(&mut store, partition, LogSettings::default())).collect();
    let mut out = Vec::new();
    while store.wal().used_bytes()
        < store.volumes[0].space.checkpoint_due_bytes(usize::from(u16::MAX)) / 8 * 9
    {
        for ix in &kept {
            store.append(*ix, &batch(1, 20 << 10), 0, 1);
            store.roll(*ix);
        }
        do_all_but_seals(&mut store, &mut out);
    }
    assert_eq!(out.len(), FLUSHES_MAX, "other seals wait: {out:?}");
    assert_eq!(store.volume(VolumeIx::FIRST).removal_debt(), Debt::NONE);
    for ix in gone {
        store.delete(ix);
    }
    assert!(store.volume(VolumeIx::FIRST).removal_debt() > Debt::NONE);
    do_all_but_seals(&mut store, &mut out);
    assert_eq!(out.len(), FLUSHES_MAX, "and still do: {out:?}");
    assert_eq!(store.shard.logs.iter().count(), kept.len());
}

#[test]
fn many_segments_below_the_log_start_are_a_debt() {
    const SEGMENTS: i64 = 2 * DEBT_SEGMENTS.0 as i64;
    let key = PartitionKey { topic: Uuid::from_u128(1), partition: 0 };
    let sealed = |base: i64| SegmentState { end: base + 1, bytes: 100, ..SegmentState::empty(base) };
    let segments = (0..SEGMENTS).map(sealed).chain([SegmentState::empty(SEGMENTS)]).collect();
    let mut store = store_of(vec![PartitionState { segments, ..PartitionState::fresh(key) }]);
    let trimmed = open(&mut store, 0, LogSettings::default());
    store.advance_start(trimmed, SEGMENTS / 2);
    assert_eq!(store.volume(VolumeIx::FIRST).removal_debt(), Debt::NONE);
    store.advance_start(trimmed, SEGMENTS);
    assert!(store.volume(VolumeIx::FIRST).removal_debt() > Debt::NONE);
    do_all_but_seals(&mut store, &mut Vec::new());
    assert_eq!(
        (store.log(trimmed).dropped.len(), store.volume(VolumeIx::FIRST).removal_debt()),
        (0, Debt::NONE)
    );
}

#[test]
fn a_removal_that_blocks_a_discard_has_full_debt() {
    let mut store = store();
    let moved = open(&mut store, 0, LogSettings::default());
    store.volumes[0].removals.remove_later(0, moved, vec![0]);
    store.volumes[0].removals.current = next_dropped(&mut store);
    assert_eq!(store.volume(VolumeIx::FIRST).removal_debt(), Debt::NONE);
    store.discard(moved);
    assert_eq!(store.volume(VolumeIx::FIRST).removal_debt(), Debt::FULL);
}

#[test]
fn many_replaced_segments_are_a_debt() {
    let mut store = store();
    let compacted = open(&mut store, 0, LogSettings::default());
    let key = store.log(compacted).key;
    let cleaning = &mut store.log_mut(compacted).cleaning;
    cleaning.on_replaced((0..DEBT_SEGMENTS.1 as i64).flat_map(|base| layout::segment_files(&key, base)), 1);
    assert!(cleaning.on_checkpoint(0));
    store.volumes[0].removals.remove_replaced(compacted);
    store.volumes[0].removals.current = next_dropped(&mut store);
    assert_eq!(store.volume(VolumeIx::FIRST).removal_debt(), Debt::FULL);
}

#[test]
fn what_went_with_its_partition_is_left_out_when_its_turn_comes_and_not_before() {
    let mut store = store();
    let parts: Vec<_> = (0..4).map(|partition| open(&mut store, partition, LogSettings::default())).collect();
    for ix in &parts {
        store.volumes[0].removals.remove_later(0, *ix, vec![0]);
    }
    for gone in [0, 3] {
        store.shard.logs.remove(parts[gone]);
    }
    for (next, left) in [(1, 2), (2, 1)] {
        let found = next_dropped(&mut store);
        assert!(matches!(found, Some(Current::Segments { partition, .. }) if partition == parts[next]));
        assert_eq!(store.volumes[0].removals.dropped.len(), left, "a look at the first ones, not at all");
    }
    assert!(next_dropped(&mut store).is_none() && store.volumes[0].removals.dropped.is_empty());
    let not_durable = store.wal().durable() + 1;
    store.volumes[0].removals.remove_later(not_durable, parts[1], vec![0]);
    assert!(next_dropped(&mut store).is_none(), "its frame is not durable");
    assert_eq!(store.volumes[0].removals.dropped.len(), 1);
}

#[test]
fn a_step_waits_for_no_write_that_waits_for_room() {
    let mut store = store();
    let parts: Vec<_> =
        (0..20).map(|partition| open(&mut store, partition, LogSettings::default())).collect();
    for ix in &parts {
        store.append(*ix, &batch(1, 20 << 10), 0, 1);
    }
    commit_all(&mut store);
    for (id, name) in take_jobs(&mut store) {
        let full = Output::FullFor((0..parts.len()).collect());
        store.job_done(id, if name == "write segments" { full } else { Output::Done });
    }
    assert!(store.is_full());
    store.delete(parts[0]);
    store.delete(parts[19]);
    commit_all(&mut store);
    assert_eq!(take_jobs(&mut store).iter().map(|job| job.1).collect::<Vec<_>>(), ["list directory"]);
}

#[test]
fn what_is_removed_is_gone_and_stays_gone() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let mut life = Life::start(&disk);
    let settings = LogSettings { segment_bytes: 20_000, ..LogSettings::default() };
    let key = |partition| PartitionKey { topic: Uuid::from_u128(1), partition };
    let parts: Vec<_> = (0..100).map(|partition| life.open(key(partition), settings)).collect();
    for ix in &parts {
        (0..4).for_each(|_| assert!(life.append(*ix, 9000)));
    }
    life.settle();
    let files = |partition: i32| {
        let dir = folder.path().join(layout::partition_dir(&key(partition)));
        std::fs::read_dir(dir).map(|entries| entries.count()).ok()
    };
    assert_eq!(files(0), Some(3), "two segments and an index");
    life.store.advance_start(parts[0], 2);
    for ix in &parts[1..] {
        life.store.delete(*ix);
    }
    life.settle();
    assert_eq!((files(0), files(1), files(99)), (Some(1), None, None));
    let mut life = Life::start(&disk);
    let first = life.open(key(0), settings);
    assert_eq!((life.store.start_offset(first), life.store.end_offset(first)), (2, 4));
    life.store.delete(first);
    life.settle();
    assert!(
        !folder.path().join(layout::topic_dir(key(0).topic)).exists(),
        "its folder went with the last one"
    );
}

#[test]
fn a_log_of_which_nothing_is_left_gives_all_its_room_back() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let key = PartitionKey { topic: Uuid::from_u128(1), partition: 0 };
    let mut life = Life::start(&disk);
    let ix = life.open(key, LogSettings::default());
    for _ in 0..6 {
        assert!(life.append(ix, 200_000));
        life.settle();
    }
    // An index of the segment would be made by reading what the process before wrote.
    let mut life = Life::start(&disk);
    assert_eq!(life.open(key, LogSettings::default()), ix);
    let before = disk.bytes_read();
    life.store.advance_start(ix, 6);
    life.settle();
    let files = std::fs::read_dir(folder.path().join(layout::partition_dir(&key))).unwrap();
    assert_eq!((files.count(), life.store.bytes(ix)), (0, 0));
    assert_eq!(disk.bytes_read(), before, "what goes is not read");
    let next = life.store.wal().next_lsn();
    life.store.roll(ix);
    assert_eq!(life.store.wal().next_lsn(), next, "nothing happens to an empty segment");
    assert!(life.append(ix, 10));
    life.settle();
    life.store.advance_start(ix, 7);
    assert!(life.store.bytes(ix) > 0, "little room can wait");
    life.settle();
    let mut life = Life::start(&disk);
    assert_eq!(life.open(key, LogSettings::default()), ix);
    assert_eq!((life.store.start_offset(ix), life.store.end_offset(ix)), (7, 7));
}

/// The log has frames of it, which go on from what an earlier checkpoint says.
#[test]
fn what_is_not_removed_yet_is_known_after_any_number_of_checkpoints() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let mut life = Life::start(&disk);
    let key = |partition| PartitionKey { topic: Uuid::from_u128(1), partition };
    let [gone, kept] = [0, 1].map(|partition| life.open(key(partition), LogSettings::default()));
    assert!(life.append(gone, 100) && life.append(kept, 100));
    life.settle();
    assert!(life.append(gone, 100));
    life.commit();
    life.store.delete(gone);
    for _ in 0..40 {
        assert!(life.append(kept, 100));
        life.checkpoint_without(&STEPS);
    }
    drop(life);
    let mut life = Life::start(&disk);
    let kept = life.open(key(1), LogSettings::default());
    assert_eq!(life.store.end_offset(kept), 41);
    life.settle();
    assert!(!folder.path().join(layout::partition_dir(&key(0))).exists());
}

#[test]
fn a_log_may_begin_anew_below_its_start() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let settings = LogSettings { segment_bytes: 20_000, ..LogSettings::default() };
    let key = PartitionKey { topic: Uuid::from_u128(1), partition: 0 };
    let mut life = Life::start(&disk);
    let ix = life.open(key, settings);
    (0..6).for_each(|_| assert!(life.append(ix, 9000)));
    life.settle();
    life.store.advance_start(ix, 5);
    life.store.restart_at(ix, 2);
    life.settle();
    assert_eq!((life.store.start_offset(ix), life.store.end_offset(ix)), (2, 2));
    (0..4).for_each(|_| assert!(life.append(ix, 9000)));
    life.settle();
    for _ in 0..2 {
        let mut offset = 2;
        while offset < 6 {
            offset = life.read(ix, offset, 1 << 20).unwrap();
        }
        life = Life::start(&disk);
        assert_eq!(life.open(key, settings), ix);
        assert_eq!((life.store.start_offset(ix), life.store.end_offset(ix)), (2, 6));
    }
}

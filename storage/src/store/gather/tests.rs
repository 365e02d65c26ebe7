//! Which batches are gathered, and how turns write them.

use super::{Pace, TurnSize};
use crate::PartitionKey;
use crate::disk::faulty::FaultyDisk;
use crate::layout;
use crate::store::fixture::{batch, commit_all, open, store};
use crate::store::life::Life;
use crate::store::{Appended, LogSettings, PartitionIx, Store, VolumeIx};
use crate::wal::Frame;
use crate::wal::format::{COMMIT_HEAD, open_own_commit};
use crate::wal::mutant::{self, Mutant};
use std::fs::File;
use std::os::unix::fs::FileExt;
use uuid::Uuid;

const GATHERING: Pace = Pace {
    gathering: Some(TurnSize { bytes: 64 << 10, operation_bytes: 0, is_for_readers: false }),
    commits_take_turns: false,
};

fn gather(store: &mut Store<Vec<u8>>) {
    store.volume_mut(VolumeIx::FIRST).set_pace(GATHERING);
}

fn is_gathered(store: &mut Store<Vec<u8>>, ix: PartitionIx, bytes: usize) -> bool {
    store.append_or_gather(ix, &batch(1, bytes), 0, 1).lsn == Appended::GATHERED
}

#[test]
fn a_turn_takes_the_partitions_that_have_waited_longest_with_all_their_batches() {
    let mut store = store();
    let logs = [0, 1, 2].map(|partition| open(&mut store, partition, LogSettings::default()));
    gather(&mut store);
    for at in [1, 2, 0, 1, 2, 0] {
        assert!(is_gathered(&mut store, logs[at], 20 << 10));
    }
    assert!(store.next_commit().is_none() && store.wal().backlog_bytes() > 120 << 10);
    store.volume_mut(VolumeIx::FIRST).take_turn();
    assert_eq!(store.volume(VolumeIx::FIRST).turns_in_flight(), 1);
    commit_all(&mut store);
    assert_eq!(logs.map(|ix| store.durable_offset(ix)), [0, 2, 2]);
    assert_eq!(store.volume(VolumeIx::FIRST).turns_in_flight(), 0);
    store.volume_mut(VolumeIx::FIRST).set_pace(Pace::default());
    commit_all(&mut store);
    assert_eq!(logs.map(|ix| store.durable_offset(ix)), [2; 3], "nothing waits for a turn that never comes");
    store.check();
}

#[test]
fn quiet_and_exempt_partitions_and_plain_appends_do_not_wait() {
    let mut store = store();
    let [busy, quiet, exempt] =
        [0, 1, 2].map(|partition| open(&mut store, partition, LogSettings::default()));
    store.exempt_from_gathering(exempt);
    gather(&mut store);
    let small: Vec<bool> = (0..6).map(|_| is_gathered(&mut store, busy, 2 << 10)).collect();
    assert_eq!(small, [false, false, false, true, true, true]);
    assert!(!is_gathered(&mut store, quiet, 100) && !is_gathered(&mut store, exempt, 20 << 10));
    assert!(store.volume(VolumeIx::FIRST).append_totals().passed > 20 << 10);
    store.append(busy, &batch(1, 10), 0, 1);
    commit_all(&mut store);
    assert_eq!([busy, quiet, exempt].map(|ix| store.durable_offset(ix)), [7, 1, 1]);
}

#[test]
fn commits_that_need_no_turn_cannot_starve_gathered_batches() {
    let mut store = store();
    let [busy, other] = [0, 1].map(|partition| open(&mut store, partition, LogSettings::default()));
    gather(&mut store);
    for _ in 0..4 {
        store.append(other, &batch(1, 10), 0, 1);
        assert!(store.next_commit().is_some());
    }
    assert!(is_gathered(&mut store, busy, 20 << 10) && store.volume(VolumeIx::FIRST).wants_turn());
    store.volume_mut(VolumeIx::FIRST).take_turn();
    assert!(is_gathered(&mut store, busy, 20 << 10));
    assert!(!store.volume(VolumeIx::FIRST).wants_turn(), "only one turn waits for a slot");
}

#[test]
fn a_commit_waits_for_its_turn_only_on_a_crowded_drive() {
    let mut store = store();
    let ix = open(&mut store, 0, LogSettings::default());
    store.volume_mut(VolumeIx::FIRST).set_pace(Pace { gathering: None, commits_take_turns: true });
    store.append(ix, &batch(1, 10), 0, 1);
    assert!(store.next_commit().is_none() && store.volume(VolumeIx::FIRST).wants_turn());
    store.volume_mut(VolumeIx::FIRST).take_turn();
    assert!(!store.volume(VolumeIx::FIRST).wants_turn() && store.next_commit().is_some());
    store.append(ix, &batch(1, 10), 0, 1);
    assert!(store.next_commit().is_none());
    store.volume_mut(VolumeIx::FIRST).set_pace(Pace::default());
    assert!(store.next_commit().is_some());
}

/// The frames that a change writes for a log with one durable and one gathered batch. `true` is an append.
fn frames_after(change: fn(&mut Store<Vec<u8>>, PartitionIx)) -> Vec<bool> {
    let mut store = store();
    let ix = open(&mut store, 0, LogSettings::default());
    store.append(ix, &batch(1, 10), 0, 1);
    commit_all(&mut store);
    gather(&mut store);
    assert!(is_gathered(&mut store, ix, 20 << 10));
    change(&mut store, ix);
    let mut frames = Vec::new();
    while let Some(commit) = store.next_commit() {
        let info = open_own_commit(&commit.buffer, 1, commit.position).unwrap();
        let body = &commit.buffer[COMMIT_HEAD..][..info.body_len as usize];
        frames.extend(Frame::decode_all(body).map(|(_, frame)| matches!(frame, Frame::Append { .. })));
    }
    frames
}

#[test]
fn no_frame_overtakes_gathered_batches() {
    type Change = fn(&mut Store<Vec<u8>>, PartitionIx);
    let changes: [Change; 7] = [
        |store, ix| _ = store.start_epoch(ix, 1),
        |store, ix| _ = store.note_high_watermark(ix, 2),
        |store, ix| store.note_in_memory(ix, true),
        |store, ix| store.set_quorum_durability(ix, true),
        |store, ix| store.roll(ix),
        |store, ix| _ = store.advance_start(ix, 1),
        |store, ix| _ = store.delete(ix),
    ];
    for (at, change) in changes.into_iter().enumerate() {
        assert_eq!(frames_after(change), [true, false], "change {at}");
    }
    let below_them = frames_after(|store, ix| _ = store.note_high_watermark(ix, 1));
    assert_eq!(below_them, [false], "a high watermark of durable batches costs no run");
    mutant::set(Some(Mutant::FrameOvertakesGathered));
    assert_eq!(frames_after(changes[0]), [false], "the test sees an overtaking frame");
}

const KEY: PartitionKey = PartitionKey { topic: Uuid::from_u128(1), partition: 0 };

/// Writes four turns of 20 small batches. Returns the number of frames of each.
fn write_four_runs(disk: &FaultyDisk) -> Vec<u64> {
    let mut life = Life::start(disk);
    let ix = life.open(KEY, LogSettings::default());
    gather(&mut life.store);
    let mut turn = || {
        let before = life.store.wal().next_lsn();
        (0..20).for_each(|_| _ = is_gathered(&mut life.store, ix, 2_000));
        life.store.volume_mut(VolumeIx::FIRST).take_turn();
        for _ in 0..2 {
            while let Some((id, job)) = life.store.next_job() {
                life.run(id, job);
            }
            life.commit();
        }
        life.store.wal().next_lsn() - before
    };
    let frames = (0..4).map(|_| turn()).collect();
    assert_eq!(life.store.durable_offset(ix), 80);
    frames
}

fn recovered_end(disk: &FaultyDisk) -> i64 {
    let mut life = Life::start(disk);
    let ix = life.open(KEY, LogSettings::default());
    life.store.end_offset(ix)
}

#[test]
fn small_batches_are_written_once_and_recovered_from_one_frame() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let frames = write_four_runs(&disk);
    assert_eq!((frames[0], frames[3]), (20, 1), "the segment is allocated first: {frames:?}");
    assert_eq!(recovered_end(&disk), 80);
}

#[test]
fn a_tear_in_the_middle_of_the_last_run_drops_the_whole_run() {
    for (bug, end) in [(None, 60), (Some(Mutant::OnlyFirstBatchChecked), 80)] {
        let directory = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(directory.path());
        write_four_runs(&disk);
        let path = directory.path().join(layout::segment_file(&KEY, 0));
        let position = 70 * batch(1, 2_000).info.size as u64;
        File::options().write(true).open(path).unwrap().write_all_at(&[0xAA; 512], position).unwrap();
        mutant::set(bug);
        assert_eq!(recovered_end(&disk), end, "{bug:?}");
    }
}

#[test]
fn runs_below_the_threshold_do_not_pile_up_in_the_wal() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let mut life = Life::start(&disk);
    let ix = life.open(KEY, LogSettings::default());
    gather(&mut life.store);
    let mut is_logged = |operation_bytes| {
        let gathering = Some(TurnSize { bytes: 1 << 20, operation_bytes, is_for_readers: false });
        life.store.volume_mut(VolumeIx::FIRST).set_pace(Pace { gathering, ..GATHERING });
        let before = life.store.volume(VolumeIx::FIRST).append_totals().logged;
        assert!(is_gathered(&mut life.store, ix, 16 << 10));
        life.store.volume_mut(VolumeIx::FIRST).take_turn();
        // Background writes would take the logged bytes away.
        for _ in (0..2).filter(|_| operation_bytes == 0) {
            while let Some((id, job)) = life.store.next_job() {
                life.run(id, job);
            }
            life.commit();
        }
        life.store.volume(VolumeIx::FIRST).append_totals().logged > before
    };
    assert!((0..40).any(|_| !is_logged(0)), "the segment is allocated");
    assert_eq!([(); 3].map(|()| is_logged(23 << 10)), [true, true, false]);
}

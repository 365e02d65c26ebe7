//! Tests of the checkpoint cycle.

use super::*;
use crate::batch::BatchInfo;
use crate::disk::Disk;
use crate::disk::faulty::{Broken, Fault, FaultyDisk};
use crate::job::{Files, Job, Output, run};
use crate::layout;
use crate::store::fixture::{batch, commit_last, open, store, take_jobs};
use crate::store::life::Life;
use crate::store::{Event, LogSettings, PRODUCERS_KEPT_MS, SYNCS_MAX, Store, VolumeIx};
use uuid::Uuid;

fn key(partition: i32) -> PartitionKey {
    PartitionKey { topic: Uuid::from_u128(1), partition }
}

/// Writes checkpoints until the next one is a base.
fn until_base(life: &mut Life<'_>, ix: PartitionIx) {
    while life.store.volumes[0].cycle.chain.deltas < life.store.volumes[0].cycle.chain.deltas_max {
        assert!(life.append(ix, 10));
        life.checkpoint_without(&[]);
    }
}

#[test]
fn a_base_replaces_every_checkpoint_before_it() {
    for deltas_max in [1, DELTAS_MAX] {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let mut life = Life::start(&disk);
        life.store.volumes[0].cycle.chain.deltas_max = deltas_max;
        let ix = life.open(key(0), LogSettings::default());
        let files = || disk.list(&layout::checkpoint_dir(1, 0)).unwrap().len() as u64;
        until_base(&mut life, ix);
        assert_eq!(files(), 1 + deltas_max, "behind the base that recovery wrote");
        assert!(life.append(ix, 10));
        life.checkpoint_without(&[]);
        assert_eq!(files(), 1);
    }
}

#[test]
fn a_partition_that_is_opened_while_a_base_finds_no_room_is_not_forgotten() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let mut life = Life::start(&disk);
    for partition in [0, 1] {
        let ix = life.open(key(partition), LogSettings::default());
        assert!(life.append(ix, 10));
    }
    life.settle();
    let mut life = Life::start(&disk);
    let busy = life.open(key(0), LogSettings::default());
    until_base(&mut life, busy);
    assert!(life.append(busy, 10));
    life.store.begin_checkpoint();
    let (id, job) = loop {
        life.commit();
        let Some((id, job)) = life.store.next_job() else { continue };
        if job.name() == "write checkpoint" {
            break (id, job);
        }
        life.run(id, job);
    };
    assert_eq!(life.store.volumes[0].cycle.kind, Kind::Base);
    life.open(key(1), LogSettings::default());
    disk.broken(&[Broken::full(Fault::Write, ".ckpt")]);
    life.run(id, job);
    assert!(life.store.is_full());
    disk.broken(&[]);
    life.settle();
    let mut life = Life::start(&disk);
    let late = life.open(key(1), LogSettings::default());
    assert_eq!(life.store.end_offset(late), 1);
}

#[test]
fn a_cut_waits_for_no_checkpoint_that_waits_for_room() {
    // For what it captured, and for itself.
    for path in ["topics/", ".ckpt"] {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let mut life = Life::start(&disk);
        let [cut, other] = [0, 1].map(|partition| life.open(key(partition), LogSettings::default()));
        assert!(life.append(cut, 10) && life.append(other, 10));
        life.settle();
        assert!(life.append(cut, 10) && life.append(other, 10));
        // A base would forget what it leaves out.
        life.store.volumes[0].cycle.chain.deltas = DELTAS_MAX;
        disk.broken(&[Broken::full(Fault::Write, path)]);
        life.store.begin_checkpoint();
        assert_eq!(life.store.volumes[0].cycle.kind, Kind::Base);
        life.go_on_until(|life| life.store.is_full());
        assert!(life.store.truncate(cut, 1));
        life.go_on_until(|life| life.events.contains(&Event::Truncated(cut)));
        assert!(life.store.is_full() && life.store.is_checkpointing());
        disk.broken(&[]);
        life.go_on_until(|life| !life.store.is_checkpointing());
        // A crash.
        let mut life = Life::start(&disk);
        let ends = [0, 1].map(|partition| {
            let ix = life.open(key(partition), LogSettings::default());
            life.store.end_offset(ix)
        });
        assert_eq!(ends, [1, 2], "no room in {path}");
    }
}

#[test]
fn what_comes_while_a_checkpoint_is_written_is_in_the_next_one_before_the_end() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let mut life = Life::start(&disk);
    let ix = life.open(key(0), LogSettings::default());
    assert!(life.append(ix, 10));
    life.store.begin_checkpoint();
    assert!(life.append(ix, 10));
    while !life.store.write_out() {
        life.commit();
        while let Some((id, job)) = life.store.next_job() {
            life.run(id, job);
        }
    }
    let (mut life, report) = Life::start_reported(&disk);
    assert_eq!(report.frames, 0, "there is nothing to replay");
    let ix = life.open(key(0), LogSettings::default());
    assert_eq!(life.store.end_offset(ix), 2);
}

#[test]
fn a_replica_that_catches_up_bounds_only_producers_with_old_records() {
    const MAX: i64 = crate::store::logs::COPIED_PRODUCERS_MAX as i64;
    const NOW_MS: i64 = 36_000_000;
    let (mut store, first) = (store(), batch(1, 10).info);
    let ix = open(&mut store, 0, LogSettings::default());
    for (ids, age_ms, known) in
        [(0..MAX + 9, PRODUCERS_KEPT_MS as i64 + 1, MAX), (MAX + 9..2 * MAX + 18, 0, MAX + 9)]
    {
        for producer_id in ids {
            let max_timestamp = NOW_MS - age_ms;
            let sent = BatchInfo { producer_id, producer_epoch: 0, base_sequence: 0, max_timestamp, ..first };
            store.log_mut(ix).state.producers.apply(&sent, producer_id);
            store.expire_copied_producers(ix, NOW_MS);
        }
        assert_eq!(store.producers(ix).len() as i64, known);
    }
    assert!(store.producers(ix).knows(MAX + 9));
}

#[test]
fn of_too_many_producers_the_longest_idle_go_but_none_within_ten_minutes() {
    const HOUR_MS: i64 = 3_600_000;
    const NOW_MS: i64 = 10 * HOUR_MS;
    let (kept_ms, first) = (PRODUCERS_KEPT_MS as i64, batch(1, 10).info);
    let mut store = store();
    let parts: Vec<_> = (0..4).map(|at| open(&mut store, at, LogSettings::default())).collect();
    for (ix, idle_ms) in parts.iter().zip([7 * HOUR_MS, HOUR_MS, kept_ms, kept_ms - 1]) {
        let producers = &mut store.log_mut(*ix).state.producers;
        producers.set_time(NOW_MS - idle_ms);
        producers.apply(&BatchInfo { producer_id: 7, producer_epoch: 0, base_sequence: 0, ..first }, 0);
    }
    for (wanted, known) in [(4, [1, 1, 1, 1]), (3, [0, 1, 1, 1]), (2, [0, 0, 1, 1]), (0, [0, 0, 0, 1])] {
        store.expire_producers(NOW_MS, 24 * HOUR_MS as u64, wanted);
        assert_eq!(parts.iter().map(|ix| store.producers(*ix).len()).collect::<Vec<_>>(), known);
    }
    store.postpone_producers(100 * HOUR_MS);
    store.expire_producers(NOW_MS + 100 * HOUR_MS, 24 * HOUR_MS as u64, 0);
    assert!(store.producers(parts[3]).knows(7), "a step of the clock makes no write older");
}

#[test]
fn however_many_files_there_are_a_few_jobs_sync_them() {
    let mut store = store();
    for partition in 0..400 {
        let ix = open(&mut store, partition, LogSettings::default());
        store.append(ix, &batch(1, 10), 0, 1);
    }
    commit_last(&mut store);
    store.begin_checkpoint();
    let (mut out, mut most) = (take_jobs(&mut store), 0);
    while let Some((id, _)) = out.pop() {
        store.job_done(id, Output::Done);
        out.extend(take_jobs(&mut store));
        most = most.max(out.iter().filter(|(_, name)| *name == "sync segments").count());
    }
    assert_eq!((most, store.is_checkpointing()), (SYNCS_MAX, false));
}

#[test]
fn from_the_disks_minimum_on_one_job_syncs_all_files_before_the_checkpoint() {
    let by_file = ["sync segments", "sync segments", "write checkpoint"];
    for (partitions, expected) in [(9, &by_file[..]), (10, &["sync file system", "write checkpoint"])] {
        let mut store = store();
        store.volume_mut(VolumeIx::FIRST).set_bulk_sync(Some(10));
        for partition in 0..partitions {
            let ix = open(&mut store, partition, LogSettings::default());
            store.append(ix, &batch(1, 10), 0, 1);
        }
        commit_last(&mut store);
        store.begin_checkpoint();
        for name in ["write segments"].iter().chain(expected) {
            let mut jobs = take_jobs(&mut store);
            jobs.retain(|(_, name)| *name != "prepare WAL file");
            assert_eq!(jobs.iter().map(|job| job.1).collect::<Vec<_>>(), [*name]);
            store.job_done(jobs[0].0, Output::Done);
        }
        assert!(!store.is_checkpointing());
    }
}

#[test]
fn a_bulk_sync_that_finds_the_disk_full_is_fatal() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    disk.broken(&[Broken::full(Fault::Sync, "0.log")]);
    let job = Job(Work::SyncTopics { segment: "0.log".to_owned() });
    let error = run(&disk, &Files::new(1), job).unwrap_err();
    assert!(error.to_string().contains("fsync failed"), "{error}");
}

#[test]
fn a_checkpoint_of_many_partitions_waits_for_half_of_the_wal() {
    for (partitions, due_mib) in [(4, 1), (100, 2)] {
        let mut store = store();
        let parts: Vec<_> = (0..partitions).map(|at| open(&mut store, at, LogSettings::default())).collect();
        store.tick(RETRY_FULL_AFTER_MS);
        for ix in parts.iter().cycle() {
            store.append(*ix, &batch(1, 10 << 10), 0, 1);
            commit_last(&mut store);
            while let Some((id, _)) = store.next_job() {
                store.job_done(id, Output::Done);
            }
            store.tick(RETRY_FULL_AFTER_MS);
            if store.is_checkpointing() {
                break;
            }
        }
        assert_eq!(store.volumes[0].wal.used_bytes() >> 20, due_mib);
    }
}

#[test]
fn a_checkpoint_writes_the_chunks_and_the_padded_block_of_a_partition_with_one_request() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let mut life = Life::start(&disk);
    let ix = life.open(key(0), LogSettings::default());
    for bytes in [100_000, 400_000] {
        assert!(life.append(ix, bytes));
        commit_last_to_disk(&mut life);
        life.checkpoint_without(&[]);
        assert_eq!(disk.take_writes(), 1);
    }
    let mut life = Life::start(&disk);
    let ix = life.open(key(0), LogSettings::default());
    assert_eq!(life.read(ix, 0, 1 << 20).unwrap(), 2);
}

/// Leaves the disk free for segment writes of any size.
fn commit_last_to_disk(life: &mut Life<'_>) {
    life.commit();
    life.store.volumes[0].wal.state_durable();
    life.commit();
}

#[test]
fn a_checkpoint_waits_for_whatever_is_written_last_and_looks_there_first() {
    let mut store = store();
    let parts: Vec<_> =
        (0..100).map(|partition| open(&mut store, partition, LogSettings::default())).collect();
    let write = |store: &mut Store<Vec<u8>>, output| {
        let (id, _) = take_jobs(store).into_iter().find(|job| job.1 == "write segments").unwrap();
        store.job_done(id, output);
    };
    // Behind the place where the checkpoint before ended its search, and before it.
    for last in [99, 0, 50] {
        for ix in &parts {
            store.append(*ix, &batch(1, 10), 0, 1);
        }
        commit_last(&mut store);
        store.begin_checkpoint();
        write(&mut store, Output::FullFor(vec![last]));
        assert!(take_jobs(&mut store).is_empty(), "nothing is synced yet");
        assert_eq!(store.volumes[0].cycle.pass.next, last);
        store.tick(store.shard.now_ms + RETRY_FULL_AFTER_MS);
        write(&mut store, Output::Done);
        while store.is_checkpointing() {
            for (id, _) in take_jobs(&mut store) {
                store.job_done(id, Output::Done);
            }
        }
    }
}

#[test]
fn a_turn_captures_or_releases_one_step_of_logs() {
    let mut store = store();
    let step = store.volumes[0].cycle.pass.step_logs;
    for partition in 0..=2 * step {
        let ix = open(&mut store, partition as i32, LogSettings::default());
        store.note_in_memory(ix, true);
    }
    commit_last(&mut store);
    store.begin_checkpoint();
    let mut captured = Vec::new();
    while store.is_checkpointing() {
        captured.push(store.shard.logs.iter().filter(|log| log.coverage.capture.is_some()).count());
        take_jobs(&mut store).into_iter().for_each(|(id, _)| store.job_done(id, Output::Done));
    }
    captured.dedup();
    assert_eq!(captured, [step, 2 * step, 2 * step + 1, step + 1, 1, 0]);
    assert!(!store.is_dirty());
}

#[test]
fn a_log_can_be_deleted_or_truncated_at_every_step_of_a_base() {
    for (steps, victim, deletes) in (0..56).map(|case| (case / 4, case % 2 * 2, case % 4 < 2)) {
        let directory = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(directory.path());
        let mut life = Life::start(&disk);
        let logs = [0, 1, 2].map(|partition| life.open(key(partition), LogSettings::default()));
        assert!(logs.iter().all(|ix| life.append(*ix, 10)));
        life.settle();
        assert!(logs.iter().all(|ix| life.append(*ix, 10)));
        life.store.volume_mut(VolumeIx::FIRST).set_checkpoint_step(1);
        life.store.volumes[0].cycle.chain.deltas = DELTAS_MAX;
        life.store.begin_checkpoint();
        let (mut yields, mut held) = (0, Vec::new());
        let mut run_until = |life: &mut Life<'_>| loop {
            life.commit();
            let Some((id, job)) = life.store.next_job() else { break };
            yields += usize::from(job.name() == "yield");
            if job.name() == "yield" && yields > steps { held.push((id, job)) } else { life.run(id, job) }
        };
        run_until(&mut life);
        if deletes {
            life.store.delete(logs[victim]);
        } else {
            assert!(life.store.truncate(logs[victim], 1));
        }
        run_until(&mut life);
        held.into_iter().for_each(|(id, job)| life.run(id, job));
        life.go_on_until(|life| {
            !life.store.is_checkpointing() && (deletes || !life.store.is_truncating(logs[victim]))
        });
        // A crash.
        let mut life = Life::start(&disk);
        for partition in 0..3 {
            let ix = life.open(key(partition as i32), LogSettings::default());
            let expected = if partition == victim { i64::from(!deletes) } else { 2 };
            assert_eq!(
                life.store.end_offset(ix),
                expected,
                "step {steps}, log {partition}, deletes: {deletes}"
            );
        }
    }
}

//! Direct writes on real files. The simulator covers their interleavings and power loss.

use crate::PartitionKey;
use crate::background::Debt;
use crate::batch::{crc_is_right, peek};
use crate::chunk::AlignedBuffer;
use crate::disk::faulty::{Broken, Fault, FaultyDisk};
use crate::disk::{BLOCK, Disk, Open, block_floor, read_file};
use crate::job::{Files, Output, run};
use crate::layout;
use crate::store::fixture::recovered;
use crate::store::life::Life;
use crate::store::{LogSettings, PartitionIx, VolumeIx};
use crate::survey::{cut, survey};
use uuid::Uuid;

const KEY: PartitionKey = PartitionKey { topic: Uuid::from_u128(1), partition: 0 };
const LARGE: usize = 300_000;

fn run_jobs(life: &mut Life<'_>) {
    while let Some((id, job)) = life.store.next_job() {
        life.run(id, job);
    }
}

/// Appends a batch and makes it durable, without a checkpoint. Returns whether it went direct.
fn produce(life: &mut Life<'_>, ix: PartitionIx, bytes: usize) -> bool {
    let before = life.store.direct_bytes();
    assert!(life.append(ix, bytes));
    while life.store.durable_offset(ix) < life.store.end_offset(ix) {
        run_jobs(life);
        life.commit();
    }
    run_jobs(life);
    life.store.direct_bytes() > before
}

/// A partition with two batches, whose next large batch goes direct.
fn streaming(disk: &FaultyDisk) -> (Life<'_>, PartitionIx) {
    let mut life = Life::start(disk);
    let ix = life.open(KEY, LogSettings::default());
    assert_eq!([LARGE; 2].map(|bytes| produce(&mut life, ix, bytes)), [false, true]);
    (life, ix)
}

/// Recovers, checks every batch of the first segment, and returns their number.
fn recovered_batches(disk: &FaultyDisk) -> i64 {
    let state = recovered(disk, 1).unwrap().shards.remove(0).partitions.remove(0);
    let segment = read_file(disk, &layout::segment_file(&KEY, 0)).unwrap();
    let mut rest = &segment[..state.active().bytes as usize];
    for offset in 0..state.end() {
        let info = peek(rest).unwrap();
        assert!(info.base_offset == offset && crc_is_right(&rest[..info.size]), "batch {offset}");
        rest = &rest[info.size..];
    }
    assert!(rest.is_empty());
    state.end()
}

#[test]
fn large_batches_are_written_once_and_small_ones_are_logged() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = streaming(&disk);
    let logged = life.store.wal().used_bytes();
    let sizes = [LARGE, 100, LARGE, 5_000, 100, LARGE, LARGE];
    assert_eq!(sizes.map(|bytes| produce(&mut life, ix, bytes)), sizes.map(|bytes| bytes == LARGE));
    assert!(life.store.wal().used_bytes() - logged <= 48 << 10);
    assert_eq!(recovered_batches(&disk), 9);
}

#[test]
fn idle_partitions_take_no_space_from_direct_writes() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = streaming(&disk);
    (1..1_000).for_each(|partition| _ = life.open(PartitionKey { partition, ..KEY }, LogSettings::default()));
    life.store.volume_mut(VolumeIx::FIRST).set_disk_share(8 << 20);
    assert!((0..30).all(|_| produce(&mut life, ix, LARGE)));
}

#[test]
fn medium_batches_go_direct_only_while_many_of_them_wait() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = streaming(&disk);
    life.store.volumes[0].wal.resize(1 << 20, 64 << 20);
    let mut is_last_direct = |waiting: usize, commits: usize| {
        let commit = |_| {
            (1..waiting).for_each(|_| assert!(life.append(ix, 64 << 10)));
            produce(&mut life, ix, 64 << 10)
        };
        (0..commits).map(commit).collect::<Vec<_>>().pop().unwrap()
    };
    assert!(!is_last_direct(2, 3));
    assert!(!is_last_direct(12, 1), "the queue behind one slow commit");
    assert_eq!([is_last_direct(12, 8), is_last_direct(1, 120)], [true, false]);
    life.store.expect_backlog(ix);
    assert!([64 << 10; 2].map(|bytes| produce(&mut life, ix, bytes))[1]);
}

#[test]
fn a_commit_is_durable_only_with_its_direct_write_but_earlier_frames_do_not_wait() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = streaming(&disk);
    [100, LARGE, 100].into_iter().for_each(|bytes| assert!(life.append(ix, bytes)));
    let (id, job) = life.store.next_job().unwrap();
    assert!(job.is_direct_write());
    life.commit();
    assert_eq!(life.store.durable_offset(ix), 3);
    assert!(life.store.wal().is_held() && !life.store.wal().is_out_of_room() && !life.store.wal().has_due());
    assert!(life.store.wal().backlog_bytes() > LARGE as u64);
    life.run(id, job);
    life.commit();
    assert_eq!((life.store.durable_offset(ix), life.store.wal().backlog_bytes()), (5, 0));
}

#[test]
fn a_commit_beside_its_direct_write_counts_only_with_it() {
    for (is_written, batches) in [(false, 2), (true, 4)] {
        let directory = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(directory.path());
        let (mut life, ix) = streaming(&disk);
        assert!(life.append(ix, LARGE) && life.append(ix, 100));
        let (id, job) = life.store.next_job().unwrap();
        assert!(life.store.wal().has_due());
        life.commit();
        if is_written {
            life.run(id, job);
        }
        assert_eq!((life.store.durable_offset(ix), recovered_batches(&disk)), (batches, batches));
    }
}

#[test]
fn a_torn_batch_is_reported_and_stays_discarded_after_an_interrupted_drain() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = streaming(&disk);
    assert!(life.append(ix, LARGE));
    let (_, job) = life.store.next_job().unwrap();
    life.commit();
    assert_eq!(survey(&disk, 1, 0).unwrap().torn, 1);
    let paths = std::fs::read_dir(directory.path().join(layout::wal_dir(1, 0)))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let wal: Vec<_> = paths.map(|path| (std::fs::read(&path).unwrap(), path)).collect();
    crate::recovery::space::drain_shards(&disk, 0).unwrap();
    wal.into_iter().for_each(|(bytes, path)| std::fs::write(path, bytes).unwrap());
    // The replay's padding can happen to complete the batch.
    run(&disk, &Files::new(1), job).unwrap();
    assert_eq!(recovered_batches(&disk), 2);
}

#[test]
fn a_new_log_start_is_written_only_after_earlier_direct_writes() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = streaming(&disk);
    assert!(life.append(ix, LARGE));
    let (id, job) = life.store.next_job().unwrap();
    life.commit();
    life.store.advance_start(ix, 1);
    assert!(life.store.next_commit().is_none());
    life.run(id, job);
    assert!(life.store.next_commit().is_some());
}

#[test]
fn the_batches_of_a_turn_share_a_direct_write() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = streaming(&disk);
    let writes = [true, true, false].map(|may_grow| {
        life.store.let_runs_grow(may_grow);
        assert!(life.append(ix, LARGE));
        std::iter::from_fn(|| life.store.next_job()).filter(|(_, job)| job.is_direct_write()).count()
    });
    assert_eq!(writes, [0, 0, 1]);
}

#[test]
fn a_direct_write_that_finds_the_disk_full_is_fatal() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = streaming(&disk);
    assert!(life.append(ix, LARGE));
    disk.broken(&[Broken::full(Fault::Write, &layout::segment_file(&KEY, 0))]);
    let (_, job) = life.store.next_job().unwrap();
    let error = run(&disk, &Files::new(1), job).unwrap_err().to_string();
    assert!(error.starts_with("direct write: topics/"), "{error}");
}

#[test]
fn a_truncated_partition_is_logged_until_a_checkpoint_covers_its_truncation() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = streaming(&disk);
    assert!(life.store.truncate(ix, 0));
    life.go_on_until(|life| !life.store.is_truncating(ix));
    assert_eq!([LARGE; 3].map(|bytes| produce(&mut life, ix, bytes)), [false; 3]);
    life.settle();
    assert_eq!([LARGE; 2].map(|bytes| produce(&mut life, ix, bytes)), [false, true]);
    assert_eq!(recovered_batches(&disk), 5);
}

#[test]
fn a_late_commit_counts_only_if_an_interrupted_recovery_left_its_batch_intact() {
    for (is_interrupted, batches) in [(false, 3), (true, 2)] {
        let directory = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(directory.path());
        let (mut life, ix) = streaming(&disk);
        assert!(life.append(ix, LARGE));
        run_jobs(&mut life);
        let commit = life.store.next_commit().unwrap();
        if is_interrupted {
            disk.broken(&[Broken::full(Fault::Write, &layout::wal_file(2, 0, 0))]);
            assert!(recovered(&disk, 1).is_err());
            disk.broken(&[]);
        }
        let mut bytes = AlignedBuffer::zeroed(commit.buffer.len());
        bytes.copy_from_slice(&commit.buffer);
        let file = disk.open(&life.store.wal_path(commit.file), Open::Direct).unwrap();
        file.write_at(commit.position, &bytes).unwrap();
        assert_eq!(recovered_batches(&disk), batches);
    }
}

#[test]
fn partitions_do_not_keep_their_last_direct_batch_beyond_the_memory_limit() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let mut life = Life::start(&disk);
    life.store.shard.memory.configured = 2 << 20;
    let open = |partition| life.open(PartitionKey { partition, ..KEY }, LogSettings::default());
    let partitions: Vec<_> = (0..8).map(open).collect();
    for (bytes, is_direct) in [(LARGE, false), (900_000, true)] {
        assert!(partitions.iter().all(|ix| produce(&mut life, *ix, bytes) == is_direct));
    }
    assert!(life.store.memory() <= 3 << 20, "{}", life.store.memory());
}

#[test]
fn a_flush_inherits_the_priority_of_a_direct_write_behind_it() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = streaming(&disk);
    life.store.volumes[0].wal.resize(1 << 20, 64 << 20);
    life.store.shard.memory.configured = 16 << 20;
    assert!((0..150).all(|_| life.append(ix, 7_000)) && life.commit());
    let jobs: Vec<_> = std::iter::from_fn(|| life.store.next_job()).collect();
    assert!(jobs.iter().any(|(_, job)| job.name() == "write segments"));
    assert!(life.store.volume(VolumeIx::FIRST).flush_debt() < Debt::FULL);
    assert!(life.append(ix, LARGE));
    assert!(std::iter::from_fn(|| life.store.next_job()).all(|(_, job)| !job.is_direct_write()));
    assert_eq!(life.store.volume(VolumeIx::FIRST).flush_debt(), Debt::FULL);
}

#[test]
fn an_allocation_that_finds_no_space_only_pauses_direct_writes() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let mut life = Life::start(&disk);
    let ix = life.open(KEY, LogSettings::default());
    assert!(life.append(ix, LARGE) && life.commit());
    while let Some((id, job)) = life.store.next_job() {
        match job.name() {
            "allocate segment" => life.store.job_done(id, Output::Full),
            _ => life.run(id, job),
        }
    }
    assert!(!life.store.is_full());
    assert_eq!([LARGE; 2].map(|bytes| produce(&mut life, ix, bytes)), [false; 2]);
    life.settle();
    assert_eq!([LARGE; 2].map(|bytes| produce(&mut life, ix, bytes)), [false, true]);
}

#[test]
fn cutting_the_wal_at_a_hole_keeps_all_frames_before_it() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = streaming(&disk);
    let other = life.open(PartitionKey { partition: 1, ..KEY }, LogSettings::default());
    assert!(life.append(ix, LARGE));
    produce(&mut life, other, 100);
    assert!(life.append(other, 100));
    let lost = life.store.next_commit().unwrap();
    life.store.commit_written(lost.commit);
    assert!(life.store.truncate(ix, 1));
    life.go_on_until(|life| !life.store.is_truncating(ix));

    let hole = survey(&disk, 1, 0).unwrap().hole.unwrap();
    cut(&disk, 1, 0, &hole, "aside").unwrap();
    let partitions = recovered(&disk, 1).unwrap().shards.remove(0).partitions;
    assert_eq!(partitions.iter().map(|state| state.end()).collect::<Vec<_>>(), [3, 1]);
}

#[test]
fn logged_bytes_that_share_a_block_with_the_last_direct_batch_are_restored() {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    let (mut life, ix) = streaming(&disk);
    produce(&mut life, ix, 100);
    let position = life.store.bytes(ix);
    assert!(produce(&mut life, ix, LARGE));
    let segment = disk.open(&layout::segment_file(&KEY, 0), Open::Direct).unwrap();
    let mut block = AlignedBuffer::zeroed(BLOCK);
    segment.read_at(block_floor(position), &mut block).unwrap();
    block[..position as usize % BLOCK].fill(0xa5);
    segment.write_at(block_floor(position), &block).unwrap();
    assert_eq!(recovered_batches(&disk), 4);
}

//! How much a start reads, and that the skipped files hide neither records nor damage.

use super::{Error, read_logs, read_wal_heads};
use crate::PartitionKey;
use crate::chunk::AlignedBuffer;
use crate::disk::faulty::{Broken, Fault, FaultyDisk};
use crate::disk::{BLOCK, Disk, Open, RealDisk};
use crate::layout::{self, Current};
use crate::store::fixture::recovered;
use crate::store::life::Life;
use crate::store::{LogSettings, PartitionIx, VolumeIx};
use tempfile::TempDir;
use uuid::Uuid;

const KEY: PartitionKey = PartitionKey { topic: Uuid::from_u128(1), partition: 0 };
/// The closing file, the other files' headers and the checkpoints.
const CLEAN_BYTES_MAX: u64 = 100 << 10;

fn disk() -> (TempDir, FaultyDisk) {
    let directory = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(directory.path());
    (directory, disk)
}

fn run_io(life: &mut Life<'_>) {
    life.commit();
    while let Some((id, job)) = life.store.next_job() {
        life.run(id, job);
    }
    life.commit();
    life.store.check();
}

/// Three WAL files of 1 MiB with one uncovered record each, and a prepared fourth.
fn used(disk: &FaultyDisk) -> (Life<'_>, PartitionIx) {
    let mut life = Life::start(disk);
    // Every batch goes through the WAL.
    life.store.volume_mut(VolumeIx::FIRST).set_direct_run_bytes(1 << 20);
    let ix = life.open(KEY, LogSettings::default());
    for _ in 0..3 {
        assert!(life.append(ix, 600 << 10));
        run_io(&mut life);
    }
    (life, ix)
}

fn close(life: &mut Life<'_>) {
    let mut step = || {
        life.wait(10);
        run_io(life);
        life.store.close_wals()
    };
    assert!((0..20).any(|_| step()), "the WAL closes");
}

/// Recovers, and returns the log's end and the bytes read.
fn restart(disk: &FaultyDisk) -> (i64, u64) {
    disk.take_all_read();
    let end = recovered(disk, 1).unwrap().shards[0].partitions.first().map_or(0, |state| state.end());
    (end, disk.take_all_read())
}

/// Zeroes a block of the file at this place in the order of use.
fn zero(disk: &FaultyDisk, file: usize, block: usize) {
    let file = disk.open(&read_wal_heads(disk, 1, 0, 0).unwrap()[file].0, Open::Direct).unwrap();
    file.write_at((block * BLOCK) as u64, &AlignedBuffer::zeroed(BLOCK)).unwrap();
}

#[test]
fn a_clean_start_reads_one_small_wal_file() {
    for records in [0, 3] {
        let (_directory, disk) = disk();
        close(&mut if records == 0 { Life::start(&disk) } else { used(&disk).0 });
        let (end, read) = restart(&disk);
        assert!(end == records && read < CLEAN_BYTES_MAX, "{end} records, {read} bytes");
    }
}

#[test]
fn a_clean_stop_replaces_large_deltas() {
    let (_directory, disk) = disk();
    let mut life = Life::start(&disk);
    let logs: Vec<_> = (0..500)
        .map(|partition| life.open(PartitionKey { partition, ..KEY }, LogSettings::default()))
        .collect();
    for epoch in 1..25 {
        logs.iter().for_each(|ix| _ = life.store.start_epoch(*ix, epoch));
        life.settle();
    }
    close(&mut life);
    let (_, read) = restart(&disk);
    assert!(read < 3 * CLEAN_BYTES_MAX, "{read} bytes");
    assert_eq!(recovered(&disk, 1).unwrap().report.partitions, 500);
}

#[test]
fn after_a_crash_only_the_current_and_the_prepared_file_of_a_covered_wal_are_read() {
    let (_directory, disk) = disk();
    used(&disk).0.settle();
    assert_eq!(super::space::wal_bytes(&disk).unwrap(), 4 << 20);
    let (end, read) = restart(&disk);
    assert_eq!((end, read >> 20), (3, 2));
}

#[test]
fn a_record_after_the_close_survives_a_crash() {
    for bytes in [100, 600 << 10] {
        let (_directory, disk) = disk();
        let (mut life, ix) = used(&disk);
        close(&mut life);
        assert!(life.append(ix, bytes));
        run_io(&mut life);
        assert_eq!((life.store.durable_offset(ix), restart(&disk).0), (4, 4));
    }
}

#[test]
fn a_closed_wal_is_replayed_if_its_checkpoint_is_lost_and_damage_is_found() {
    // The header or the first commit of a file. The last two files hold no records.
    for (file, block) in (0..5).flat_map(|file| [(file, 0), (file, 1)]) {
        let (_directory, disk) = disk();
        close(&mut used(&disk).0);
        disk.remove_file(&layout::checkpoint_file(1, 0, 1)).unwrap();
        zero(&disk, file, block);
        if file < 3 {
            assert!(matches!(recovered(&disk, 1), Err(Error::Damaged { .. })), "{file}, {block}");
        } else {
            assert_eq!(restart(&disk).0, 3, "{file}, {block}");
        }
    }
}

#[test]
fn a_full_disk_does_not_hold_up_the_stop() {
    let (_directory, disk) = disk();
    let (mut life, _) = used(&disk);
    disk.broken(&[Broken::full(Fault::Write, &layout::wal_file(1, 0, 4))]);
    close(&mut life);
    assert!(life.store.is_full());
    assert_eq!(restart(&disk).0, 3);
}

/// The simulator reads on one thread.
#[test]
fn parallel_reads_keep_the_order_of_the_shards_and_of_their_errors() {
    let directory = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(directory.path());
    recovered(&disk, 4).unwrap();
    let read = || read_logs(&disk, Current { generation: 1, shards: 4 }, 8 << 20, Some(1 << 20));
    assert!(read().unwrap().iter().map(|log| log.files[0].1.shard).eq(0..4));
    for shard in [3, 1] {
        disk.remove_file(&layout::checkpoint_file(1, shard, 0)).unwrap();
        assert!(
            matches!(read(), Err(Error::Damaged { path, .. }) if path == layout::checkpoint_dir(1, shard))
        );
    }
}

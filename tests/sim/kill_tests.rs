//! A kill, a restart, and a power loss during its recovery. Recovery deletes segments because of what it reads, so it
//! must first sync what it read: otherwise the power loss undoes the reason and keeps the deletion.

use crate::disk::{SimDisk, Survives};
use crate::rng::Rng;
use crate::survey::surveyed;
use crate::traffic::checked;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_storage::job::{Files, run};
use ringlog_storage::recovery::{Error, Plan, Recovered, recover};
use ringlog_storage::store::{LogSettings, Store, StoreSettings};
use ringlog_storage::wal::writer::WalSettings;

const KEY: PartitionKey = PartitionKey { topic: uuid::Uuid::from_u128(1), partition: 0 };

fn start(disk: &SimDisk) -> Result<Recovered, Error> {
    let mut plan = Plan {
        shards: 1,
        shard_of: &|_| 0,
        knows: &|_| true,
        expects_data: false,
        random: &mut || 77,
        wall_ms: 0,
        first_file_bytes: 64 << 10,
    };
    recover(disk, &mut plan)
}

/// Submits the next commit and returns its number at the store and at the disk.
fn submit(store: &mut Store<Vec<u8>>, disk: &SimDisk) -> (u64, u64) {
    let commit = store.next_commit().expect("frames were logged");
    let write = disk.submit(&store.wal_path(commit.file), commit.position, &commit.buffer);
    (commit.commit, write.expect("no crash is set"))
}

/// Writes a checkpoint, unless the disk crashes first.
fn checkpoint(store: &mut Store<Vec<u8>>, disk: &SimDisk) {
    let files = Files::new(4);
    store.begin_checkpoint();
    while let Some((id, job)) = store.next_job() {
        let Ok(output) = run(disk, &files, job) else { return };
        store.job_done(id, output);
    }
}

/// A checkpointed log of two segments. The frame that moves the log start past the first one is not written yet.
fn store_with_pending_deletion(disk: &SimDisk) -> Store<Vec<u8>> {
    let settings = StoreSettings {
        wal: WalSettings { file_bytes: 64 << 10, max_bytes: 256 << 10, commits_in_flight: 4 },
        memory_bytes: 1 << 20,
        write_bytes: 256 << 10,
        checkpoint_bytes: 1 << 20,
        checkpoint_ms: 1_000,
        deltas_max: 32,
    };
    let mut store = Store::new(settings, start(disk).expect("an empty disk").shards.remove(0), 7);
    let ix = store.open(KEY, LogSettings { segment_bytes: 1, ..LogSettings::default() });
    for _ in 0..2 {
        let mut batch = BatchBuilder::new(Codec::None);
        batch.push(1, None, Some(b"value"), &[]);
        store.append(ix, &checked(&batch.build(0, 0)), 0, 1);
    }
    let (commit, write) = submit(&mut store, disk);
    disk.complete(write).expect("no crash is set");
    store.commit_written(commit);
    checkpoint(&mut store, disk);
    store.advance_start(ix, 1);
    store
}

/// Runs `until_kill` in ten variants, each followed by a power loss at every operation of the next recovery.
fn lose_power_after_kill(until_kill: impl Fn(&mut Store<Vec<u8>>, &SimDisk, u64)) {
    let mut undone = 0;
    for variant in 0..10 {
        for operations in 0.. {
            let disk = SimDisk::new(Rng::new(variant));
            until_kill(&mut store_with_pending_deletion(&disk), &disk, variant);
            disk.power_on(Survives::Written);
            let (visible_start, ..) = surveyed(&disk, &mut Vec::new())[&KEY];
            disk.crash_in(Some(operations));
            let has_recovered = start(&disk).is_ok();
            disk.power_on(Survives::Percent(0));
            // This also checks that every segment above the log start has its file.
            let (log_start, end, _) = surveyed(&disk, &mut Vec::new())[&KEY];
            assert_eq!(end, 2);
            undone += u32::from(log_start < visible_start);
            if has_recovered {
                assert_eq!(log_start, visible_start, "what a recovery found is durable");
                break;
            }
        }
    }
    assert!(undone > 0, "a kill left the new log start visible but not durable");
}

#[test]
fn recovery_syncs_a_checkpoint_whose_rename_is_not_durable() {
    lose_power_after_kill(|store, disk, operations| {
        disk.crash_in(Some(operations));
        checkpoint(store, disk);
    });
}

#[test]
fn recovery_syncs_a_commit_that_was_in_flight() {
    lose_power_after_kill(|store, disk, _| {
        submit(store, disk);
    });
}

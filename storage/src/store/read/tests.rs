//! What is read of an open segment that an earlier process began.

use crate::PartitionKey;
use crate::disk::faulty::FaultyDisk;
use crate::store::life::Life;
use crate::store::{LogSettings, PartitionIx};
use uuid::Uuid;

const KEY: PartitionKey = PartitionKey { topic: Uuid::from_u128(1), partition: 0 };
/// All that these tests append lies in one segment.
const LOG: LogSettings = LogSettings {
    segment_bytes: 8 << 20,
    segment_ms: i64::MAX,
    segment_jitter_ms: 0,
    segment_index_bytes: 10 << 20,
    index_interval_bytes: 4096,
};

/// Appends batches of this size, a record each. Everything is in files and in a checkpoint then.
fn fill(life: &mut Life<'_>, ix: PartitionIx, batches: usize, bytes: usize) {
    for _ in 0..batches / 10 {
        (0..10).for_each(|_| assert!(life.append(ix, bytes)));
        life.settle();
    }
}

/// The next process.
fn restarted(disk: &FaultyDisk) -> (Life<'_>, PartitionIx) {
    let mut life = Life::start(disk);
    let ix = life.open(KEY, LOG);
    (life, ix)
}

#[test]
fn an_open_segment_is_not_read_all_over_after_a_start() {
    // Batches and their size in each of two lives. In the second case the first life ends before there is any index.
    for lives in [[(100, 50_000), (30, 50_000)], [(10, 5_000), (120, 50_000)]] {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        for (batches, bytes) in lives {
            let (mut life, ix) = restarted(&disk);
            fill(&mut life, ix, batches, bytes);
            // It is killed with something in the log alone.
            assert!(life.append(ix, 10));
            life.commit();
        }
        let (life, ix) = restarted(&disk);
        assert_eq!(life.store.segments(ix).len(), 1);
        let before = disk.bytes_read();
        for offset in [0, 70, 131] {
            assert_eq!(life.read(ix, offset, 1000).unwrap(), offset + 1);
        }
        let (read, all) = (disk.bytes_read() - before, life.store.bytes(ix));
        assert!(read < all / 10, "{read} bytes were read of {all}");
    }
}

#[test]
fn no_index_tells_of_what_was_cut() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let (mut life, ix) = restarted(&disk);
    fill(&mut life, ix, 60, 50_000);
    let (mut life, ix) = restarted(&disk);
    assert!(life.store.truncate(ix, 20));
    life.settle();
    // Other batches lie where the old ones were.
    fill(&mut life, ix, 60, 30_000);
    let (life, ix) = restarted(&disk);
    for offset in 0..80 {
        assert_eq!(life.read(ix, offset, 1000).unwrap(), offset + 1);
    }
}

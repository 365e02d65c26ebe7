//! A broker for tests, whose disk holds logs.

use super::{Replication, Settings};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::checkpoint::{PartitionState, SegmentState};
use ringlog_storage::compression::Codec;
use ringlog_storage::store::{DELTAS_MAX, LogSettings, PartitionIx, Store, StoreSettings, StoreState};
use ringlog_storage::wal::format::FileUse;
use ringlog_storage::wal::writer::WalSettings;
use uuid::Uuid;

const MIB: u64 = 1 << 20;

/// A partition of the one topic.
pub const fn key(partition: i32) -> PartitionKey {
    PartitionKey { topic: Uuid::nil(), partition }
}

/// The settings of a small store.
pub fn store_settings() -> StoreSettings {
    let wal = WalSettings { file_bytes: MIB, max_bytes: 4 * MIB, commits_in_flight: 4 };
    StoreSettings {
        wal,
        memory_bytes: 1 << 20,
        write_bytes: 256 << 10,
        checkpoint_bytes: MIB,
        checkpoint_ms: 1_000,
        deltas_max: DELTAS_MAX,
    }
}

/// Broker 1, whose disk holds a log of 250 records for each of so many partitions: in three segments of so many bytes.
pub fn broker(partitions: i32, bytes: u64) -> (Replication, Store<Vec<u8>>, Vec<PartitionIx>) {
    let segment = |base, end| SegmentState { end, bytes, ..SegmentState::empty(base) };
    let log = |key| {
        let segments = vec![segment(0, 100), segment(100, 200), segment(200, 250)];
        PartitionState { segments, ..PartitionState::fresh(key) }
    };
    let first_file =
        FileUse { generation: 1, use_id: 1, sequence: 1, file_bytes: MIB, first_lsn: 1, shard: 0 };
    let logs = (0..partitions).map(key).map(log).collect();
    let state = StoreState { shard: 0, first_file, partitions: logs, next_checkpoint: 1 };
    let mut store = Store::new(store_settings(), state, 7);
    let settings = Settings {
        lag_ms: 1_000,
        window_bytes: MIB,
        all_windows_bytes: MIB,
        catch_up_bytes_per_s: MIB,
        read_bytes: 1 << 20,
        marks_at_once: false,
    };
    let mut replication = Replication::new(1, settings);
    let open = |key| {
        let ix = store.open(key, LogSettings::default());
        replication.open(ix, key, false, &mut store);
        ix
    };
    let all = (0..partitions).map(key).map(open).collect();
    (replication, store, all)
}

/// A batch with one record of so many bytes.
pub fn batch(base: i64, bytes: usize) -> Vec<u8> {
    let mut batch = BatchBuilder::new(Codec::None);
    batch.push(1, None, Some(&vec![7; bytes]), &[]);
    batch.build(base, 1)
}

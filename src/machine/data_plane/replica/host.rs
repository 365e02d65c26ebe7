//! What a [`ReplicaManager`](super::ReplicaManager) needs from the process that runs it: a shard, or the simulator.

use super::CleanerLimits;
use super::archive::{ArchiveOptions, ArchiveRates};
use crate::base::awaited::Awaited;
use crate::base::io::Writes;
use crate::base::time::Time;
use crate::cluster::metadata::sharding::Holders;
use crate::data_plane::partition::{Quotas, Settings};
use ringlog_storage::store::{LogSettings, VolumeIx};
use ringlog_storage::wal::writer::CommitBuffer;

/// The host's token types, and the state that all shards of a broker share.
pub trait Host {
    /// The memory of a WAL commit.
    type Buffer: CommitBuffer;
    /// Identifies a client's append.
    type AppendToken: Clone;
    /// Identifies a long poll, a DeleteRecords request, or another wait.
    type WaitToken;
    /// Identifies a request to a coordinator.
    type RequestToken;

    /// Whether a volume is down to its reserve.
    fn is_disk_low(&self, volume: VolumeIx) -> bool;

    /// The bytes that can be written before it is.
    fn disk_headroom(&self, volume: VolumeIx) -> u64;

    /// Whether the coordinators have used up their part of a volume's reserve. By default they have no part.
    fn is_disk_exhausted(&self, volume: VolumeIx) -> bool {
        self.is_disk_low(volume)
    }

    /// Subtracts a large batch from the headroom, so that other shards do not count on the same space.
    fn take_disk_headroom(&self, volume: VolumeIx, bytes: u64);

    /// Lends the rejected batches that idempotent producers will retry. Any shard may have rejected one.
    fn with_awaited<T>(&self, access: impl FnOnce(&mut Awaited) -> T) -> T;

    /// Lends the shards that have each partition's logs.
    fn with_holders<T>(&self, access: impl FnOnce(&mut Holders) -> T) -> T;
    /// Lends the state of the replication throttles, if it exists yet.
    fn with_quotas(&self, access: impl FnOnce(&mut Quotas));

    /// Lends the limits of the log cleaners, if they exist yet.
    fn with_cleaner_limits<T>(&self, access: impl FnOnce(&mut CleanerLimits) -> T) -> Option<T>;

    /// The most bytes that the shard itself decompresses to validate a batch.
    fn inline_validation_bytes(&self) -> usize {
        super::validation::BATCH_BYTES_MAX
    }

    /// The budgets and sizes of tiered storage. It is called once.
    fn archive_options(&self) -> ArchiveOptions {
        ArchiveOptions::default()
    }

    /// Lends the rate limits of tiered storage. Without them there is no limit.
    fn with_archive_rates<T>(&self, _access: impl FnOnce(&mut ArchiveRates) -> T) -> Option<T> {
        None
    }

    /// Whether the object store had this marker when it last responded.
    fn has_found_marker(&self, _id: uuid::Uuid) -> bool {
        true
    }

    /// How full a volume's file system is.
    fn disk_used_percent(&self, _volume: VolumeIx) -> u64 {
        0
    }

    /// Whether a volume's drive has left a read or a write unfinished for too long.
    fn is_hung(&self, _volume: VolumeIx) -> bool {
        false
    }

    /// The state of this shard's own writes to a volume.
    fn writes(&self, _volume: VolumeIx) -> Writes {
        Writes::Healthy
    }

    /// Whether the broker may have been fenced without learning it. A leader that has also lost all its followers then
    /// refuses records, because another broker probably leads.
    fn lacks_controller(&self) -> bool {
        false
    }

    /// Whether any shard has written a commit a moment ago.
    fn is_disk_busy(&self, now: Time) -> bool;

    /// Records of a topic that is not internal have become durable.
    fn on_produced(&self, _now: Time, _volume: VolumeIx) {}

    /// Lets the simulator use smaller windows than the broker's settings allow.
    fn tune_replication(&self, settings: Settings) -> Settings {
        settings
    }

    /// How many replicas one step of applying an image updates. Each takes a few microseconds.
    fn updates_per_step(&self) -> usize {
        64
    }

    /// Lets the simulator use up producer epochs early.
    fn producer_epoch_max(&self) -> i16 {
        i16::MAX
    }

    /// Lets the simulator use smaller segments than a topic's settings allow.
    fn tune_log(&self, settings: LogSettings) -> LogSettings {
        settings
    }
}

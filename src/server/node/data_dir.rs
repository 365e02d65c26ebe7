//! A data directory: its open files, and what the shards and the space thread publish about it.

use super::{IndexList, per_shard};
use crate::device::{Device, Padded, ReadWatch, ScheduledDisk, Trash};
use crate::host;
use crate::runtime::stalls::Stalls;
use crate::telemetry::metrics::DiskRoom;
use ringlog_machine::control_plane::control::DriveSample;
use ringlog_storage::disk::Disk;
use ringlog_storage::job::Files;
use ringlog_storage::reader::Segments;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use uuid::Uuid;

pub(crate) struct DataDir {
    pub id: Uuid,
    pub path: PathBuf,
    /// See [`host::drives::file_system_of`].
    pub file_system: Option<u64>,
    /// Its background I/O waits for `device`.
    pub disk: Arc<dyn Disk>,
    pub device: Arc<Device>,
    pub trash: Arc<Trash>,
    /// The segments that are open for writing.
    pub files: Arc<Files>,
    /// The segments that are open for reading.
    pub segments: Arc<Segments>,
    /// The directory's part of its file system's size and free space, at the last sample.
    pub room: Arc<DiskRoom>,
    /// Whether the directory is so full that produce requests are refused.
    pub is_low: AtomicBool,
    pub headroom: DiskHeadroom,
    /// One for each shard.
    pub shares: Vec<DiskShare>,
    /// Whether each shard's store has recently run out of space.
    pub stores_full: Vec<AtomicBool>,
    /// Whether a commit of each shard has been pending for longer than `replica.lag.time.max.ms`.
    pub stores_stalled: Vec<AtomicBool>,
    pub stalls: Stalls,
    pub reads: Arc<ReadWatch>,
    /// The bytes written through `disk`, and through each shard's ring.
    pub(super) written_bytes: (Arc<AtomicU64>, Vec<Padded>),
    /// Set from a failed write until the process has ended.
    pub has_failed: AtomicBool,
    pub index_list: IndexList,
}

/// What may still be written. The space thread sets it at each sample.
pub(crate) struct DiskHeadroom {
    /// For producers. Shards subtract the large batches that they admit in between.
    pub bytes: AtomicU64,
    /// Whether the coordinators' records are refused too.
    pub is_exhausted: AtomicBool,
}

/// One shard's share of the free space, and its usage. All values are bytes.
#[derive(Default)]
pub(crate) struct DiskShare {
    /// Set by the space thread: see [`set_disk_share`](ringlog_storage::store::VolumeMut::set_disk_share).
    pub share: AtomicU64,
    /// Set by the shard, like the fields below: see [`DiskUsage`](ringlog_storage::store::DiskUsage).
    pub wal: AtomicU64,
    pub unwritten: AtomicU64,
    pub recovery: AtomicU64,
}

impl DataDir {
    /// The headroom and the shares are unlimited until the space thread starts.
    pub(super) fn new(
        id: Uuid,
        path: PathBuf,
        disk: ScheduledDisk,
        shards: usize,
        files: Files,
        segments: Segments,
    ) -> DataDir {
        let unlimited = |_| DiskShare { share: AtomicU64::new(u64::MAX), ..DiskShare::default() };
        DataDir {
            id,
            file_system: host::drives::file_system_of(&path),
            path,
            device: Arc::clone(&disk.device),
            trash: Arc::clone(&disk.trash),
            written_bytes: (
                Arc::clone(&disk.written_bytes),
                (0..shards).map(|_| Padded::default()).collect(),
            ),
            reads: Arc::clone(&disk.reads),
            disk: Arc::new(disk),
            files: Arc::new(files),
            segments: Arc::new(segments),
            room: Arc::default(),
            is_low: Default::default(),
            headroom: DiskHeadroom { bytes: AtomicU64::new(u64::MAX), is_exhausted: AtomicBool::new(false) },
            shares: (0..shards).map(unlimited).collect(),
            stores_full: per_shard(shards),
            stores_stalled: per_shard(shards),
            stalls: Stalls::default(),
            index_list: IndexList::default(),
            has_failed: AtomicBool::new(false),
        }
    }

    /// Whether a shard has run out of space, or produce requests are refused to prevent that.
    pub fn is_full(&self) -> bool {
        self.is_low.load(Ordering::Relaxed) || is_any_set(&self.stores_full)
    }

    /// Whether a shard has waited for the disk for longer than a replica may lag.
    pub fn is_stalled(&self) -> bool {
        is_any_set(&self.stores_stalled)
    }

    /// Whether a commit or a read waits for too long.
    pub fn is_hung(&self) -> bool {
        self.is_stalled() || self.reads.is_hung()
    }

    /// Counts a write through a shard's ring.
    pub fn add_written(&self, shard: usize, bytes: u64) {
        let (_, rings) = &self.written_bytes;
        rings[shard].0.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn written_bytes(&self) -> u64 {
        let (disk, rings) = &self.written_bytes;
        disk.load(Ordering::Relaxed) + rings.iter().map(|ring| ring.0.load(Ordering::Relaxed)).sum::<u64>()
    }

    pub fn sample(&self) -> DriveSample {
        DriveSample {
            directory: self.id,
            stalled_ms: self.stalls.total_ms(),
            written_bytes: self.written_bytes(),
            hangs: self.is_hung(),
        }
    }
}

fn is_any_set(flags: &[AtomicBool]) -> bool {
    flags.iter().any(|flag| flag.load(Ordering::Relaxed))
}

//! A data directory: its open files, and what the shards and the space thread publish about it.

use super::{IndexList, per_shard};
use crate::device::{Device, Padded, ReadWatch, ScheduledDisk, Trash};
use crate::host;
use crate::runtime::stalls::Stalls;
use crate::telemetry::metrics::DiskRoom;
use ringlog_machine::base::io::{DriveState, Writes};
use ringlog_machine::control_plane::control::DriveSample;
use ringlog_storage::disk::Disk;
use ringlog_storage::job::Files;
use ringlog_storage::reader::Segments;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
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
    /// What each shard has found at its last check.
    findings: Vec<Finding>,
    pub stalls: Stalls,
    pub reads: Arc<ReadWatch>,
    /// The bytes written through `disk`, and through each shard's ring.
    pub(super) written_bytes: (Arc<AtomicU64>, Vec<Padded>),
    /// Set from a failed write until the process has ended.
    pub has_failed: AtomicBool,
    pub index_list: IndexList,
}

/// A shard's [`DriveState`], for other threads.
#[derive(Default)]
struct Finding {
    writes: AtomicU8,
    is_full: AtomicBool,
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
            findings: per_shard(shards),
            stalls: Stalls::default(),
            index_list: IndexList::default(),
            has_failed: AtomicBool::new(false),
        }
    }

    /// The health of the directory's drive.
    pub fn state(&self) -> DriveState {
        let shared = DriveState {
            writes: Writes::Healthy,
            has_hung_read: self.reads.is_hung(),
            is_full: self.is_low.load(Ordering::Relaxed),
        };
        self.shard_states().fold(shared, DriveState::worst)
    }

    /// The parts of that state that the shards have published.
    pub fn shard_states(&self) -> impl Iterator<Item = DriveState> {
        self.findings.iter().map(|it| DriveState {
            writes: Writes::ALL[usize::from(it.writes.load(Ordering::Relaxed))],
            has_hung_read: false,
            is_full: it.is_full.load(Ordering::Relaxed),
        })
    }

    pub fn publish(&self, shard: usize, state: DriveState) {
        self.findings[shard].writes.store(state.writes as u8, Ordering::Relaxed);
        self.findings[shard].is_full.store(state.is_full, Ordering::Relaxed);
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
            written_bytes: self.device.meter.foreground_bytes(),
            hangs: self.state().is_hung(),
        }
    }
}

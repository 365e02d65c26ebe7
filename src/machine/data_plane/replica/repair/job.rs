//! The blocking work of repairs. It runs on worker threads, and changes no log.

use crate::data_plane::call::repair::Request;
use crate::data_plane::replica::scrub::{ScrubJob, ScrubOutput};
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::Disk;
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::reader::Segments;
use ringlog_storage::repair::{self, Patch};
use ringlog_storage::store::{PartitionIx, VolumeIx};

pub struct RepairJob {
    pub(super) volume: VolumeIx,
    pub(super) work: Work,
}

pub(super) enum Work {
    /// One step of a patch.
    Patch(PartitionIx, Box<Patch>),
    /// Finds the end of the damage at an offset.
    Measure(PartitionIx, Box<ColdRead>, i64),
    FreeSpace(PartitionIx),
    /// A read for another broker.
    Read(Request, Box<ScrubJob>),
    /// Lists the partitions that have files of a repair.
    List,
    /// Removes those of one.
    Remove(PartitionKey),
}

pub struct RepairOutput(pub(super) Done);

pub(super) enum Done {
    Attempt(PartitionIx, Step),
    Read(Request, Box<ScrubOutput>),
    Listed(Vec<(VolumeIx, PartitionKey)>),
}

/// The result of a job of an attempt.
pub(super) enum Step {
    Patch(Box<Patch>),
    Measured(std::ops::Range<i64>),
    FreeSpace(u64),
}

impl RepairJob {
    #[must_use]
    pub fn volume(&self) -> VolumeIx {
        self.volume
    }

    /// Whether it only lists or removes files.
    #[must_use]
    pub fn is_housekeeping(&self) -> bool {
        matches!(self.work, Work::List | Work::Remove(_))
    }

    pub fn run(self, segments: &Segments, disk: &dyn Disk) -> RepairOutput {
        RepairOutput(match self.work {
            Work::Patch(ix, mut patch) => {
                patch.step(segments, disk);
                Done::Attempt(ix, Step::Patch(patch))
            }
            Work::Measure(ix, read, offset) => {
                Done::Attempt(ix, Step::Measured(offset..segments.skip_damage(disk, &read, offset)))
            }
            Work::FreeSpace(ix) => Done::Attempt(ix, Step::FreeSpace(disk.free_bytes().unwrap_or(0))),
            Work::Read(request, job) => Done::Read(request, Box::new(job.run(segments, disk))),
            Work::List => Done::Listed(
                repair::partitions_with_files(disk).into_iter().map(|key| (self.volume, key)).collect(),
            ),
            Work::Remove(key) => {
                // After an error, the next start lists the files again.
                let _ = repair::remove_files(disk, &key);
                Done::Listed(Vec::new())
            }
        })
    }
}

//! The I/O of tiered storage. A job blocks, runs off the shard, and is one attempt.

use super::adopt::{AdoptJob, Found};
use super::collect::{CollectJob, CollectOutput};
use super::confirm::{ConfirmJob, Confirmed};
use super::epochs::EpochJob;
use super::read::{ReadJob, ReadOutput};
use super::retention::{RetentionJob, RetentionOutput};
use super::upload::{UploadJob, UploadOutput};
use crate::tiered::archive::Remote;
use crate::tiered::archive::owner::{Claim, ClaimState};
use crate::tiered::objects::StoreError;
use bytes::Bytes;
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::store::TailRead;
use ringlog_storage::transactions::AbortedLookup;
use std::io;
use std::ops::Range;
use uuid::Uuid;

/// The local logs, as an upload reads them. It holds the returned buffers until their object is stored.
pub trait LogReader {
    /// Reads whole batches, at least one, as `Segments::copy_records` does.
    fn read(&mut self, read: &ColdRead, offsets: Range<i64>, max_bytes: usize) -> io::Result<Bytes>;

    /// Copies batches into one buffer, so that the log can reuse their memory.
    fn copy(&mut self, tail: &TailRead) -> Bytes {
        tail.slices.iter().map(|slice| slice.as_bytes()).collect::<Vec<_>>().concat().into()
    }

    /// Calls [`AbortedLookup::load`] with the disk of its volume.
    fn load_aborted(&mut self, lookup: &mut AbortedLookup) -> io::Result<()>;
}

/// A job of one of the machines.
pub enum ArchiveJob {
    /// A step of an upload round.
    Upload(UploadJob),
    /// Finds the log start that retention allows.
    Retention(RetentionJob),
    /// Deletes garbage.
    Collect(CollectJob),
    /// Reads for a client.
    Read(ReadJob),
    /// Finds what the store has beyond a pointer.
    Adopt(AdoptJob),
    /// Checks that the store has some offsets.
    Confirm(ConfirmJob),
    /// Finds the end of a leader epoch.
    Epoch(EpochJob),
    /// Checks a claim to the store with this marker.
    Claim(Uuid, Claim),
}

/// The result of an [`ArchiveJob`].
pub struct ArchiveOutput(pub(super) Output);

pub(super) enum Output {
    Upload(UploadOutput),
    Retention(RetentionOutput),
    Collect(CollectOutput),
    Read(ReadOutput),
    Adopt(Result<Found, StoreError>),
    Confirm(Confirmed),
    Epoch(Result<(i32, i64), StoreError>),
    Claim(Result<(Claim, ClaimState), StoreError>),
}

impl ArchiveJob {
    /// Carries the job out.
    pub fn run(self, remote: &mut Remote<'_>, logs: &mut dyn LogReader) -> ArchiveOutput {
        ArchiveOutput(match self {
            ArchiveJob::Upload(job) => Output::Upload(job.run(remote, logs)),
            ArchiveJob::Retention(job) => Output::Retention(job.run(remote)),
            ArchiveJob::Collect(job) => Output::Collect(job.run(remote)),
            ArchiveJob::Read(job) => Output::Read(job.run(remote)),
            ArchiveJob::Adopt(job) => Output::Adopt(job.run(remote, logs)),
            ArchiveJob::Confirm(job) => Output::Confirm(job.run(remote)),
            ArchiveJob::Epoch(job) => Output::Epoch(job.run(remote)),
            ArchiveJob::Claim(marker, claim) => {
                Output::Claim(claim.check(remote, marker).map(|state| (claim, state)))
            }
        })
    }
}

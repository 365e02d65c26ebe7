//! One read of the scrub, or for the repair of another replica. It runs on a worker thread.

use ringlog_storage::batch::{InvalidBatches, find_invalid};
use ringlog_storage::compression::DecodeLimits;
use ringlog_storage::disk::Disk;
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::reader::{ColdRecords, Segments};
use ringlog_storage::store::{PartitionIx, Store, VolumeIx};
use ringlog_storage::transactions::AbortedLookup;
use ringlog_storage::wal::writer::CommitBuffer;
use std::io;

pub(in crate::data_plane::replica) const READ_BYTES: usize = 1 << 20;
/// What the scrub decompresses of one read. The window covers zstd up to level 19.
const DECODE_LIMITS: DecodeLimits = DecodeLimits::new(8 << 20, 256 << 20);

pub struct ScrubJob {
    pub(in crate::data_plane::replica) ix: PartitionIx,
    pub(in crate::data_plane::replica) offset: i64,
    read: ColdRead,
    limit: i64,
    max_bytes: usize,
    /// The first read of a segment also verifies the files with its aborted transactions.
    aborted: Option<AbortedLookup>,
    validates_records: bool,
    /// What that validation has found.
    pub(super) invalid: Option<InvalidBatches>,
}

pub struct ScrubOutput {
    pub(in crate::data_plane::replica) job: ScrubJob,
    /// The offset after the intact batches, or after the damage.
    pub(in crate::data_plane::replica) end: i64,
    pub(in crate::data_plane::replica) result: io::Result<ColdRecords>,
}

impl ScrubJob {
    /// `None` if no file has the offset yet.
    pub(in crate::data_plane::replica) fn plan<B: CommitBuffer>(
        store: &Store<B>,
        ix: PartitionIx,
        offset: i64,
    ) -> Option<ScrubJob> {
        let (read, limit) = store.plan_file_read(ix, offset)?;
        let is_first = offset == read.base.max(store.start_offset(ix));
        let aborted = is_first.then(|| store.aborted(ix, offset..limit));
        // The page cache could hide damage on the drive.
        Some(ScrubJob {
            ix,
            offset,
            read: ColdRead { direct: true, ..read },
            limit,
            max_bytes: READ_BYTES,
            aborted,
            validates_records: false,
            invalid: None,
        })
    }

    /// Also decompresses and validates the records of intact batches.
    pub(super) fn validating_records(self) -> ScrubJob {
        ScrubJob { validates_records: true, ..self }
    }

    /// Reads only batches: one, and further ones up to this size.
    pub(in crate::data_plane::replica) fn only_records(self, max_bytes: usize) -> ScrubJob {
        ScrubJob { max_bytes, aborted: None, ..self }
    }

    /// Whether the log still has the files that the job reads. Otherwise its output means nothing.
    pub(in crate::data_plane::replica) fn is_current<B: CommitBuffer>(&self, store: &Store<B>) -> bool {
        let is_needed =
            |file: &str| store.aborted(self.ix, self.offset..self.limit).files().any(|it| it == file);
        store.is_read_current(self.ix, &self.read)
            && self.offset >= store.start_offset(self.ix)
            && self.aborted.iter().flat_map(AbortedLookup::files).all(is_needed)
    }

    #[must_use]
    pub fn volume(&self) -> VolumeIx {
        self.read.location.volume()
    }

    pub fn run(mut self, segments: &Segments, disk: &dyn Disk) -> ScrubOutput {
        let (result, end) = match self.verify(segments, disk) {
            Ok((records, end)) => (Ok(records), end),
            Err(error) => (Err(error), segments.skip_damage(disk, &self.read, self.offset)),
        };
        ScrubOutput { job: self, end, result }
    }

    /// The reader verifies checksums, offsets and leader epochs.
    fn verify(&mut self, segments: &Segments, disk: &dyn Disk) -> io::Result<(ColdRecords, i64)> {
        self.aborted.iter_mut().try_for_each(|lookup| lookup.load(disk))?;
        let (records, end) =
            segments.read_records(disk, &self.read, self.offset, self.limit, self.max_bytes)?;
        if records.is_empty() {
            let message = format!("{}: a batch has a wrong last offset", self.read.location);
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        if self.validates_records {
            self.invalid = find_invalid(records.as_bytes(), DECODE_LIMITS);
        }
        Ok((records, end))
    }
}

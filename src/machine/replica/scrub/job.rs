//! One read of the scrub. It runs on a worker thread.

use ringlog_storage::batch::split;
use ringlog_storage::disk::Disk;
use ringlog_storage::epochs::Epochs;
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::reader::Segments;
use ringlog_storage::store::{PartitionIx, Store, VolumeIx};
use ringlog_storage::transactions::AbortedLookup;
use ringlog_storage::wal::writer::CommitBuffer;
use std::io;

const READ_BYTES: usize = 1 << 20;

pub struct ScrubJob {
    pub(super) ix: PartitionIx,
    pub(super) offset: i64,
    read: ColdRead,
    limit: i64,
    epochs: Epochs,
    /// The first read of a segment also verifies the files with its aborted transactions.
    aborted: Option<AbortedLookup>,
}

pub struct ScrubOutput {
    pub(super) job: ScrubJob,
    /// The end offset and the size of the intact batches.
    pub(super) end: i64,
    pub(super) bytes: u64,
    pub(super) error: Option<io::Error>,
}

impl ScrubJob {
    /// `None` if no file has the offset yet.
    pub(super) fn plan<B: CommitBuffer>(store: &Store<B>, ix: PartitionIx, offset: i64) -> Option<ScrubJob> {
        let (read, limit) = store.plan_file_read(ix, offset)?;
        let is_first = offset == read.base.max(store.start_offset(ix));
        let aborted = is_first.then(|| store.aborted(ix, offset..limit));
        // The page cache could hide damage on the drive.
        Some(ScrubJob {
            ix,
            offset,
            read: ColdRead { direct: true, ..read },
            limit,
            epochs: store.epochs(ix).clone(),
            aborted,
        })
    }

    /// Whether the log still has the files that the job reads. Otherwise its output means nothing.
    pub(super) fn is_current<B: CommitBuffer>(&self, store: &Store<B>) -> bool {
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

    pub fn run(self, segments: &Segments, disk: &dyn Disk) -> ScrubOutput {
        let mut output = ScrubOutput { end: self.offset, job: self, bytes: 0, error: None };
        output.error = output.verify(segments, disk).err();
        output
    }
}

impl ScrubOutput {
    /// The reader verifies checksums and offsets. A checksum does not cover the leader epoch.
    fn verify(&mut self, segments: &Segments, disk: &dyn Disk) -> io::Result<()> {
        let ScrubJob { offset, read, limit, epochs, aborted, .. } = &mut self.job;
        let invalid = |cause: &str| {
            Err(io::Error::new(io::ErrorKind::InvalidData, format!("{}: {cause}", read.location)))
        };
        aborted.iter_mut().try_for_each(|lookup| lookup.load(disk))?;
        let (records, _) = segments.read_records(disk, read, *offset, *limit, READ_BYTES)?;
        if records.is_empty() {
            return invalid("a batch has a wrong last offset");
        }
        for (info, _) in split(records.as_bytes()) {
            if epochs.epoch_at(self.end).is_some_and(|epoch| epoch != info.leader_epoch) {
                return invalid("a batch has a wrong leader epoch");
            }
            (self.end, self.bytes) = (info.last_offset() + 1, self.bytes + info.size as u64);
        }
        Ok(())
    }
}

//! Legacy: the released view of read plans and searches, in which a segment is two local paths.

use crate::chunk::ChunkSlice;
use crate::compression::DecodeLimits;
use crate::disk::Disk;
use crate::index::Place;
use crate::read_plan::{self, SegmentLocation};
use crate::reader::{ColdRecords, Found, Reading, Searcher, Segments};
use crate::store::{PartitionIx, SearchError, Store, TailRead, TimeSearch};
use crate::wal::writer::CommitBuffer;
use std::io;

/// How a read is served. Legacy: a frozen view of the broker's plan.
pub enum ReadPlan {
    /// The offset is below the log start or beyond the log end.
    OutOfRange,
    /// Nothing there yet.
    Empty,
    /// From memory.
    Tail(TailRead),
    /// From a file, off the shard's thread.
    Cold(ColdRead),
}

/// A read from a segment's file. Legacy: a frozen view of the broker's plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColdRead {
    /// The segment's records.
    pub log: String,
    /// The segment's index.
    pub idx: String,
    /// Base offset of the segment.
    pub base: i64,
    /// Offset after its last record.
    pub end: i64,
    /// Bytes of the file that may be read: all of a sealed segment, what is written of another one.
    pub bytes: u64,
    /// Whether the segment is sealed.
    pub sealed: bool,
    /// Bytes of an unsealed segment that its index in memory does not know: an earlier process wrote them.
    pub unindexed: u64,
    /// Where to begin, as the index in memory says.
    pub start: Option<Place>,
    /// Truncations of the partition before the read was planned. The file may be another one after the next.
    pub cuts: u64,
}

impl ColdRead {
    /// Bytes of memory that reading at most `max_bytes` of it takes, unless its first batch is larger.
    #[must_use]
    pub fn memory_for(&self, max_bytes: usize) -> usize {
        self.to_plan().memory_for(max_bytes)
    }

    fn to_plan(&self) -> read_plan::ColdRead {
        self.clone().into()
    }
}

impl From<ColdRead> for read_plan::ColdRead {
    fn from(read: ColdRead) -> Self {
        let ColdRead { log, idx, base, end, bytes, sealed, unindexed, start, cuts } = read;
        let location = SegmentLocation::local(crate::store::VolumeIx::FIRST, log, idx);
        Self {
            location,
            base,
            end,
            bytes,
            sealed,
            direct: false,
            unindexed,
            start,
            cuts,
            epochs: crate::epochs::Epochs::new(),
        }
    }
}

impl From<read_plan::ColdRead> for ColdRead {
    fn from(read: read_plan::ColdRead) -> Self {
        let read_plan::ColdRead { location, base, end, bytes, sealed, unindexed, start, cuts, .. } = read;
        let (log, idx) = (location.log_path().to_owned(), location.index_path().to_owned());
        Self { log, idx, base, end, bytes, sealed, unindexed, start, cuts }
    }
}

/// Why a search failed. Legacy: a frozen view of the broker's error.
#[derive(Debug)]
pub struct Unsearched {
    /// What the disk says; `InvalidData` where something is damaged, and `FileTooLarge` where a batch decompresses to more than
    /// it may.
    pub error: io::Error,
    /// The read that failed; none where it was of memory.
    pub read: Option<Box<ColdRead>>,
}

impl From<io::Error> for Unsearched {
    fn from(error: io::Error) -> Unsearched {
        Unsearched { error, read: None }
    }
}

/// Legacy methods.
impl<B: CommitBuffer> Store<B> {
    /// Plans a read of whole batches from the one that holds `offset`, below `limit`, at least one batch if
    /// there is any, in at most `max_bytes` unless the first is larger.
    #[must_use]
    pub fn read(&self, ix: PartitionIx, offset: i64, limit: i64, max_bytes: usize) -> ReadPlan {
        match self.plan_read(ix, offset, limit, max_bytes) {
            read_plan::ReadPlan::OutOfRange => ReadPlan::OutOfRange,
            read_plan::ReadPlan::Empty => ReadPlan::Empty,
            read_plan::ReadPlan::Tail(read) => ReadPlan::Tail(read),
            read_plan::ReadPlan::Cold(read) => ReadPlan::Cold(read.into()),
        }
    }

    /// Whether a planned read is still to be trusted: the log was not cut since. What was read otherwise may be of
    /// records that are no more, or no records at all, and an error may mean no damage.
    #[must_use]
    pub fn is_current(&self, ix: PartitionIx, read: &ColdRead) -> bool {
        self.is_read_current(ix, &read.to_plan())
    }

    /// The segments that may hold a record at or after `offset` with a timestamp of at least `timestamp`, as
    /// files. Records that are only in memory yet are in none of them.
    #[must_use]
    pub fn segments_since(&self, ix: PartitionIx, offset: i64, timestamp: i64) -> Vec<ColdRead> {
        self.plan_reads_since(ix, offset, timestamp).into_iter().map(ColdRead::from).collect()
    }

    /// The largest timestamp of all records that are durable; -1 where there is none.
    #[must_use]
    pub fn newest_durable(&self, ix: PartitionIx) -> i64 {
        let log = self.log(ix);
        let open = log.rolled.iter().chain([&log.active]).map(|s| s.durable_max_timestamp);
        log.sealed.iter().map(|s| s.max_timestamp).chain(open).max().unwrap_or(-1)
    }

    /// The largest timestamp of all records; -1 where there is none.
    #[must_use]
    pub fn newest(&self, ix: PartitionIx) -> i64 {
        self.segments(ix).iter().map(|s| s.max_timestamp).max().unwrap_or(-1)
    }
}

/// Legacy methods.
impl TimeSearch {
    /// Bytes of memory that the search may walk through.
    #[must_use]
    pub fn tail_bytes(&self) -> usize {
        self.tail.iter().map(ChunkSlice::len).sum()
    }

    /// Searches, decompressing at most `opened_max` bytes. Blocking.
    ///
    /// # Errors
    /// See [`Unsearched`].
    pub fn run(
        &self,
        segments: &Segments,
        disk: &dyn Disk,
        opened_max: usize,
    ) -> Result<Option<Found>, Unsearched> {
        self.run_within(segments, disk, DecodeLimits::new(opened_max, opened_max)).map_err(
            |SearchError { error, read }| Unsearched {
                error,
                read: read.map(|read| Box::new((*read).into())),
            },
        )
    }
}

/// Legacy methods.
impl Reading {
    /// Whole batches from the one that holds `offset`, below `limit`, at least one, in at most `max_bytes` unless the first
    /// is larger.
    #[must_use]
    pub fn new(read: ColdRead, offset: i64, limit: i64, max_bytes: usize) -> Reading {
        Reading::planned(read.into(), offset, limit, max_bytes)
    }
}

/// Legacy methods.
impl Segments {
    /// Reads whole batches from the one that holds `offset`, below `limit`, at least one, in at most
    /// `max_bytes` unless the first is larger. Returns them and the offset after them.
    ///
    /// # Errors
    /// What the disk says, and `InvalidData` where something is no batch.
    pub fn read(
        &self,
        disk: &dyn Disk,
        read: &ColdRead,
        offset: i64,
        limit: i64,
        max_bytes: usize,
    ) -> io::Result<(ColdRecords, i64)> {
        self.read_records(disk, &read.to_plan(), offset, limit, max_bytes)
    }

    /// As [`read`](Self::read), into memory that may be looked at.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    pub fn read_copy(
        &self,
        disk: &dyn Disk,
        read: &ColdRead,
        offset: i64,
        limit: i64,
        max_bytes: usize,
    ) -> io::Result<Vec<u8>> {
        self.copy_records(disk, &read.to_plan(), offset, limit, max_bytes)
    }

    /// The first record at or after `offset` and below `limit` whose timestamp is at least `timestamp`. At most
    /// `opened_max` bytes are decompressed.
    ///
    /// # Errors
    /// As for [`read`](Self::read), and for [`find_in_batch`].
    pub fn find_time(
        &self,
        disk: &dyn Disk,
        read: &ColdRead,
        timestamp: i64,
        offset: i64,
        limit: i64,
        opened_max: usize,
    ) -> io::Result<Option<Found>> {
        let mut searcher = Searcher::new(timestamp, timestamp, DecodeLimits::new(opened_max, opened_max));
        self.search(disk, &read.to_plan(), &(offset..limit), &mut searcher)?;
        Ok(searcher.found())
    }
}

/// The first record of a batch at or after `offset` and below `limit` whose timestamp is at least `timestamp`. Of a batch
/// that cannot be opened although it is what its producer sent, the first one is told: too early skips nothing.
/// Legacy: the broker uses [`TimeSearch`].
///
/// # Errors
/// `FileTooLarge` where the batch decompresses to more than `opened_max` bytes, and `InvalidData` where it is damaged.
pub fn find_in_batch(
    batch: &[u8],
    timestamp: i64,
    offset: i64,
    limit: i64,
    opened_max: usize,
) -> io::Result<Option<Found>> {
    let mut searcher = Searcher::new(timestamp, timestamp, DecodeLimits::new(opened_max, opened_max));
    searcher.search_batch(batch, &(offset..limit))?;
    Ok(searcher.found())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::faulty::FaultyDisk;
    use crate::store::LogSettings;
    use crate::store::life::Life;
    use crate::{PartitionKey, layout};

    #[test]
    fn a_cold_read_round_trips() {
        let read = ColdRead {
            log: "1.log".to_owned(),
            idx: "1.idx".to_owned(),
            base: 1,
            end: 9,
            bytes: 300,
            sealed: true,
            unindexed: 40,
            start: Some(Place { offset: 5, position: 60 }),
            cuts: 7,
        };
        assert_eq!(ColdRead::from(read.to_plan()), read);
    }

    #[test]
    fn the_released_methods_read_and_search_a_segment() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(directory.path());
        let key = PartitionKey { topic: uuid::Uuid::from_u128(1), partition: 0 };
        let mut life = Life::start(&disk);
        let ix = life.open(key, LogSettings::default());
        assert!(life.append(ix, 100));
        assert!(matches!(life.store.read(ix, 0, 1, 1), ReadPlan::Tail(_)));
        life.settle();

        let Life { mut store, segments, .. } = Life::start(&disk);
        let ix = store.open(key, LogSettings::default());
        assert!(matches!(store.read(ix, 1, 1, 1), ReadPlan::Empty));
        assert!(matches!(store.read(ix, 2, 9, 1), ReadPlan::OutOfRange));
        let ReadPlan::Cold(read) = store.read(ix, 0, 1, 1) else { panic!("the tail is empty") };
        assert_eq!((&read.log, &read.idx), (&layout::segment_file(&key, 0), &layout::index_file(&key, 0)));
        assert!(store.is_current(ix, &read) && !store.is_current(ix, &ColdRead { cuts: 1, ..read.clone() }));
        assert_eq!(store.segments_since(ix, 0, 0)[0], read);

        let batch = segments.read_copy(&disk, &read, 0, 1, 1).unwrap();
        assert_eq!(segments.read(&disk, &read, 0, 1, 1).unwrap().0.as_bytes(), batch);
        let mut reading = Reading::new(read.clone(), 0, 1, 1);
        assert_eq!(segments.read_on(&disk, &mut reading, 1 << 20).unwrap().unwrap().0.as_bytes(), batch);

        let found = Some(Found { offset: 0, timestamp: 1, leader_epoch: 0 });
        assert_eq!(find_in_batch(&batch, 1, 0, 1, 1 << 20).unwrap(), found);
        assert_eq!(segments.find_time(&disk, &read, 1, 0, 1, 1 << 20).unwrap(), found);
        disk.remove_file(&read.log).unwrap();
        let failed = store.search(ix, 1, 1).run(&Segments::new(1), &disk, 1 << 20).unwrap_err();
        assert_eq!(failed.read, Some(Box::new(read)));
    }
}

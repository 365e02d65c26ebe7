//! Reading segments' files, on helper threads: records by offset, offsets by timestamp.
//!
//! Records are copied into pooled buffers and verified there, or held in [pipes](PipedRecords) and verified in a mapping. So
//! a shard never touches a page of a file. They pass through the page cache, where readers share them, unless the plan is
//! [`ColdRead::direct`].
//!
//! Segments are written with direct I/O, and the kernel then drops the pages that it has cached. Nothing here relies on that:
//! a cached read that meets an invalid batch is repeated on the drive, and only that result counts.

mod ahead;
mod cache;
pub(crate) mod length;
mod pipes;
mod reading;
mod search;
mod segment;
mod window;

use crate::buffers::{Buffer, Buffers};
use crate::disk::{Disk, is_damage, mutant as disk_mutant};
use crate::index::Place;
use crate::mutant::{self, Mutant};
use crate::read_plan::ColdRead;
pub use ahead::ReadAhead;
use cache::Cache;
use hashbrown::HashMap;
use pipes::Pipes;
pub use pipes::{PipeLimits, PipedRecords};
pub use reading::Reading;
pub use search::Searcher;
use segment::Segment;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
pub use window::{ScanRead, ScanWindow, Scanned};

/// Records read from a file.
#[derive(Clone)]
pub struct ColdRecords {
    /// It returns to its pool when the last handle is dropped.
    buffer: Arc<Buffer>,
    range: Range<usize>,
}

impl AsRef<[u8]> for ColdRecords {
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl ColdRecords {
    /// A range of a buffer.
    #[must_use]
    pub fn new(buffer: Buffer, range: Range<usize>) -> ColdRecords {
        ColdRecords { buffer: Arc::new(buffer), range }
    }

    /// The bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.buffer[self.range.clone()]
    }

    /// Bytes of memory that they keep in use.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.buffer.memory()
    }

    /// A part of them, without a copy.
    #[must_use]
    pub fn part(&self, part: Range<usize>) -> ColdRecords {
        let range = self.range.start + part.start..self.range.start + part.end;
        ColdRecords { buffer: Arc::clone(&self.buffer), range }
    }

    /// Their number.
    #[must_use]
    pub fn len(&self) -> usize {
        self.range.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The batches that a [`Reading`] returns.
pub enum FileRecords {
    Copied(ColdRecords),
    /// Only if the read is [piped](Reading::piped).
    Piped(Box<PipedRecords>),
}

impl FileRecords {
    /// Their size.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            FileRecords::Copied(records) => records.len(),
            FileRecords::Piped(records) => records.bytes(),
        }
    }

    /// The result of a read that is not piped.
    #[must_use]
    pub fn into_copied(self) -> ColdRecords {
        match self {
            FileRecords::Copied(records) => records,
            FileRecords::Piped(_) => unreachable!("the read is not piped"),
        }
    }
}

/// A record found by its timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    /// Its offset.
    pub offset: i64,
    /// Its timestamp, ms since 1970.
    pub timestamp: i64,
    /// Leader epoch of its batch.
    pub leader_epoch: i32,
}

/// The unused buffers that a pool keeps at least. Shards share a pool rather than have smaller ones.
pub const POOL_BYTES: usize = 32 << 20;

/// A mapped segment is closed after at least this long without a read. Its pages count as the broker's resident memory.
pub const MAPPING_IDLE_MS: u64 = 10_000;

/// What reads of segments may hold.
#[derive(Clone, Copy, Debug)]
pub struct ReadLimits {
    /// Open segments.
    pub files: usize,
    /// Their indexes and page tables.
    pub index_bytes: usize,
    /// Unused buffers.
    pub buffer_bytes: usize,
    pub pipes: PipeLimits,
}

impl Default for ReadLimits {
    fn default() -> ReadLimits {
        ReadLimits {
            files: usize::MAX,
            index_bytes: usize::MAX,
            buffer_bytes: POOL_BYTES,
            pipes: PipeLimits::default(),
        }
    }
}

impl ReadLimits {
    /// One of so many equal parts.
    #[must_use]
    pub fn divided(self, parts: usize) -> ReadLimits {
        ReadLimits {
            files: (self.files / parts).max(1),
            index_bytes: self.index_bytes / parts,
            buffer_bytes: self.buffer_bytes / parts,
            pipes: PipeLimits { count: self.pipes.count / parts, ..self.pipes },
        }
    }
}

/// Open segments, at most a stated number. Files are used on helper threads only.
pub struct Segments {
    open: Mutex<Opened>,
    limits: ReadLimits,
    shards: usize,
    /// Each is for one shard, or for a few neighbours. The first also serves the reads without a shard.
    pools: Box<[Buffers]>,
    pipes: Pipes,
}

#[derive(Default)]
struct Opened {
    cache: Cache,
    /// How many segments have been opened.
    opens: u64,
    /// Truncations of the partitions whose logs were cut, by folder: see [`ColdRead::cuts`].
    cuts: HashMap<String, u64, foldhash::fast::RandomState>,
    /// How often files were let go of because they were cut or removed.
    purges: u64,
}

impl Opened {
    /// Refuses a read that was planned before its log was cut: the file may be another one now.
    fn check(&self, read: &ColdRead) -> io::Result<()> {
        match self.cuts.get(read.location.partition_dir()) {
            Some(cuts) if *cuts > read.cuts && !mutant::on(Mutant::StaleIndex) => {
                let text = format!("{}: the log was truncated during the read", read.location);
                Err(io::Error::new(io::ErrorKind::NotFound, text))
            }
            _ => Ok(()),
        }
    }
}

impl Segments {
    /// A cache of at most `limit` open segments.
    #[must_use]
    pub fn new(limit: usize) -> Segments {
        Segments::within(ReadLimits { files: limit, ..ReadLimits::default() }, 1)
    }

    /// The cache of one directory, which so many shards read.
    #[must_use]
    pub fn within(limits: ReadLimits, shards: usize) -> Segments {
        assert!(limits.files > 0);
        let count = (limits.buffer_bytes / POOL_BYTES).min(shards).max(1);
        let pools = (0..count).map(|_| Buffers::new(limits.buffer_bytes / count)).collect();
        Segments { open: Mutex::default(), limits, shards, pools, pipes: Pipes::new(limits.pipes) }
    }

    /// How many segments have been opened.
    pub fn opens(&self) -> u64 {
        self.lock().opens
    }

    /// Keeps `bytes` more of unused buffers. An upload returns those of a whole object at once.
    pub fn keep_extra_buffers(&self, bytes: usize) {
        self.pools[0].set_extra(bytes);
    }

    /// A pooled buffer of at least `len` bytes, with arbitrary contents.
    #[must_use]
    pub fn buffer(&self, len: usize) -> Buffer {
        self.pools[0].get(len)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Opened> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn pool(&self, shard: usize) -> &Buffers {
        // `Segments::new` does not know the number of shards.
        &self.pools[shard % self.shards * self.pools.len() / self.shards]
    }

    /// Closes the segments that `remove` returns.
    fn purge<T>(&self, remove: impl FnOnce(&mut Opened) -> T) {
        let mut opened = self.lock();
        opened.purges += 1;
        let _removed = remove(&mut opened);
        drop(opened);
    }

    /// Closes idle mapped segments. Call it again after [`MAPPING_IDLE_MS`] if it returns true.
    pub fn close_idle_mappings(&self, now_ms: u64) -> bool {
        let (_closed, has_more) = self.lock().cache.sweep(now_ms);
        has_more
    }

    /// Lets go of a removed segment's file, so that its space is free.
    pub fn forget(&self, path: &str) {
        let keys = [false, true].map(|is_direct| (path.to_owned(), is_direct));
        self.purge(|opened| keys.map(|key| opened.cache.remove(&key)));
    }

    /// Closes all files of a partition whose log has been truncated `cuts` times, and refuses the reads that were planned earlier.
    /// Call it before the job, so that no such read holds pages that the job changes. Call it again before
    /// [`job_done`](crate::store::Store::job_done), because the job may have replaced files.
    pub fn cut(&self, dir: &str, cuts: u64) {
        self.purge(|opened| {
            opened.cuts.insert(dir.to_owned(), cuts);
            (!mutant::on(Mutant::StaleIndex)).then(|| opened.cache.remove_below(dir))
        });
    }

    /// Lets go of all files of a removed folder.
    pub fn forget_below(&self, dir: &str) {
        self.purge(|opened| {
            opened.cuts.remove(dir);
            opened.cache.remove_below(dir)
        });
    }

    /// The segment for a scan. A scan trusts headers without a checksum, so it reads what the drive has.
    fn get(&self, disk: &dyn Disk, read: &ColdRead) -> io::Result<Arc<Segment>> {
        self.get_with(disk, &ColdRead { direct: true, ..read.clone() }, &self.pools[0])
    }

    fn get_with(&self, disk: &dyn Disk, read: &ColdRead, buffers: &Buffers) -> io::Result<Arc<Segment>> {
        let key = (read.location.log_path().to_owned(), read.direct);
        let mut opened = self.lock();
        opened.check(read)?;
        let (known, purges) = (opened.cache.get(&key), opened.purges);
        drop(opened);
        let segment = match known {
            Some(segment) if segment.serves(read) => return Ok(segment),
            _ => Arc::new(Segment::open(disk, read, buffers)?),
        };
        let mut opened = self.lock();
        opened.opens += 1;
        opened.check(read)?;
        if opened.purges != purges {
            // It may be a file that was cut or removed since it was opened: good for this read, not for later ones.
            return Ok(segment);
        }
        // Readers that opened it at the same time share one file, or each would load the same bytes.
        if let Some(first) = opened.cache.get(&key).filter(|first| first.serves(read)) {
            drop(opened);
            return Ok(first);
        }
        let _removed = opened.cache.insert(key, Arc::clone(&segment), &self.limits);
        drop(opened);
        Ok(segment)
    }

    /// Reads whole batches from the one that holds `offset`, below `limit`, at least one, in at most
    /// `max_bytes` unless the first is larger. Returns them and the offset after them.
    ///
    /// # Errors
    /// What the disk says, and `InvalidData` where something is no batch.
    pub fn read_records(
        &self,
        disk: &dyn Disk,
        read: &ColdRead,
        offset: i64,
        limit: i64,
        max_bytes: usize,
    ) -> io::Result<(ColdRecords, i64)> {
        let mut reading = Reading::planned(read.clone(), offset, limit, max_bytes);
        loop {
            if let Some((records, end_offset)) = self.read_on(disk, &mut reading, usize::MAX)? {
                return Ok((records.into_copied(), end_offset));
            }
        }
    }

    /// Goes on with a read by at most `piece_bytes`, which are whole blocks. Gives what [`Self::read_records`] does once all of
    /// that is there, also where the segment is removed meanwhile.
    ///
    /// # Errors
    /// As for [`Self::read_records`].
    pub fn read_on(
        &self,
        disk: &dyn Disk,
        reading: &mut Reading,
        piece_bytes: usize,
    ) -> io::Result<Option<(FileRecords, i64)>> {
        let buffers = self.pool(reading.shard);
        let segment = match reading.opened.take() {
            Some(segment) => {
                self.lock().check(reading.segment())?;
                segment
            }
            None => self.get_with(disk, reading.segment(), buffers)?,
        };
        let result = reading.go_on(&segment, (disk, &self.pipes), buffers, piece_bytes);
        let may_be_stale =
            !reading.segment().direct && !disk_mutant::on(disk_mutant::Mutant::StalePageIsDamage);
        if may_be_stale && result.as_ref().is_err_and(is_damage) {
            segment.file.drop_cache();
            reading.bypass_cache();
            return Ok(None);
        }
        if let Ok(Some((FileRecords::Piped(_), _))) = result {
            // A truncation protects only the pages that were held before it began.
            self.lock().check(reading.segment())?;
        }
        reading.opened = Some(segment);
        result
    }

    /// As [`read_records`](Self::read_records), into memory of the caller.
    ///
    /// # Errors
    /// As for [`Self::read_records`].
    pub fn copy_records(
        &self,
        disk: &dyn Disk,
        read: &ColdRead,
        offset: i64,
        limit: i64,
        max_bytes: usize,
    ) -> io::Result<Vec<u8>> {
        Ok(self.read_records(disk, read, offset, limit, max_bytes)?.0.as_bytes().to_vec())
    }

    /// A batch boundary at or shortly before `offset` that no damaged length can have moved.
    pub(crate) fn floor(&self, disk: &dyn Disk, read: &ColdRead, offset: i64) -> io::Result<Place> {
        Ok(self.get(disk, read)?.entry_floor(offset))
    }

    /// Where reading can continue after damage at `offset`: after its batch, at the next index entry, or in the next segment.
    pub fn skip_damage(&self, disk: &dyn Disk, read: &ColdRead, offset: i64) -> i64 {
        let batch = ScanRead { offsets: offset..offset + 1, since_ms: None, bytes: 0, batch_bytes_max: 0 };
        ScanWindow::default()
            .read((self, disk), read, &batch, &ScanWindow::default())
            .map_or(read.end, |(_, next)| next)
    }

    /// Continues a search with the records at `offsets` of one segment.
    pub(crate) fn search(
        &self,
        disk: &dyn Disk,
        read: &ColdRead,
        offsets: &Range<i64>,
        searcher: &mut Searcher,
    ) -> io::Result<()> {
        self.get(disk, read)?.search(read, offsets, searcher)
    }
}

#[cfg(test)]
mod tests;

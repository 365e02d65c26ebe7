//! Reads of segment files. They run on worker threads, a few at a time, and the device schedules those of records.

use super::Shard;
use super::archive::UploadLoad;
use super::storage_io::blocking_on;
use crate::device::with_class;
use crate::logging;
use crate::runtime::blocking::Lane;
use crate::runtime::perturb::{Step, pause};
use crate::runtime::semaphore::{Permit, Semaphore};
use crate::runtime::task::{begin_later, poll_remote};
use ringlog_machine::error::ErrorCode;
use ringlog_machine::io::Class;
use ringlog_machine::replica::{Consumer, PartitionRead, SegmentRead};
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::{Disk, is_damage};
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::reader::{ColdRecords, Reading, Segments};
use ringlog_storage::store::VolumeIx;
use ringlog_storage::transactions::AbortedLookup;
use std::cell::Cell;
use std::io;
use std::rc::Rc;

/// The most reads of segment files that a shard runs at a time in one directory for consumers. Followers have as many,
/// and so have lookups.
pub const COLD_READS_MAX: usize = 3;
/// The most searches by timestamp at a time. Each holds memory for decompression, or waits for it.
pub(super) const SEARCHES_MAX: usize = 3;

/// For whom a file is read. Followers have their own permits: a consumer reads many partitions at once, and followers would
/// wait behind all of them.
#[derive(Clone, Copy)]
pub(super) enum Reader {
    Consumer,
    Follower,
}

impl Reader {
    fn class(self) -> Class {
        match self {
            Reader::Consumer => Class::Read,
            Reader::Follower => Class::Copy,
        }
    }
}

pub(super) struct FileReads {
    volumes: Box<[VolumeReads]>,
    searches: Semaphore,
    pub uploads: UploadLoad,
}

/// Each directory has its own permits, so that a slow drive cannot hold them all.
struct VolumeReads {
    /// For lookups, which are not scheduled.
    threads: Semaphore,
    /// By [`Reader`].
    readers: [Semaphore; 2],
    /// Reads of records that run or wait for their turn, including reads ahead.
    in_progress: Cell<usize>,
}

impl FileReads {
    pub fn new(volumes: usize) -> FileReads {
        let volume = |_| VolumeReads {
            threads: Semaphore::new(COLD_READS_MAX),
            readers: [COLD_READS_MAX; 2].map(Semaphore::new),
            in_progress: Cell::new(0),
        };
        FileReads {
            volumes: (0..volumes).map(volume).collect(),
            searches: Semaphore::new(SEARCHES_MAX),
            uploads: UploadLoad::default(),
        }
    }

    fn of(&self, volume: VolumeIx) -> &VolumeReads {
        &self.volumes[volume.index()]
    }

    pub async fn thread_permit(&self, volume: VolumeIx) -> Permit<'_> {
        self.of(volume).threads.acquire().await
    }

    pub async fn search_permit(&self) -> Permit<'_> {
        self.searches.acquire().await
    }
}

/// Whether any shard is writing commits, or was a moment ago.
pub(super) fn is_disk_busy(shard: &Shard) -> bool {
    shard.storage.volumes().any(|volume| is_volume_busy(shard, volume))
}

/// The same for the device of one directory.
pub(super) fn is_volume_busy(shard: &Shard, volume: VolumeIx) -> bool {
    shard.storage[volume].commits_in_flight.get() > 0 || shard.shared.data_dirs[volume].device.is_busy()
}

/// The same for the device of one of this shard's partitions.
pub(super) fn is_partition_busy(shard: &Shard, key: &PartitionKey) -> bool {
    let volume = if shard.storage.has_one_volume() { Some(VolumeIx::FIRST) } else { volume_of(shard, key) };
    volume.is_some_and(|volume| is_volume_busy(shard, volume))
}

pub(super) fn volume_of(shard: &Shard, key: &PartitionKey) -> Option<VolumeIx> {
    shard.replicas().table().find(key).ok().map(|partition| shard.store().volume_of(partition.ix))
}

pub(super) async fn on_thread<T: Send + 'static>(
    shard: &Shard,
    volume: VolumeIx,
    lane: Lane,
    read: impl FnOnce(&Segments, &dyn Disk) -> T + Send + 'static,
) -> T {
    let dir = &shard.shared.data_dirs[volume];
    let (disk, segments) = (dir.disk.clone(), dir.segments.clone());
    let result = blocking_on(shard, volume, lane, move || read(&segments, &*disk)).await;
    pause(Step::Read).await;
    result
}

/// Runs a lookup or a coordinator's read, without waiting for the scheduler.
pub(super) async fn read_once<T: Send + 'static>(
    shard: &Shard,
    volume: VolumeIx,
    read: impl FnOnce(&Segments, &dyn Disk) -> T + Send + 'static,
) -> T {
    let _permit = shard.file_reads.thread_permit(volume).await;
    on_thread(shard, volume, Lane::General, read).await
}

/// Returns the records of a read and their end offset, from the read-ahead or else from the file. `None` if they are no
/// longer wanted.
pub(super) async fn read(
    shard: &Rc<Shard>,
    mut reading: Reading,
    reader: Reader,
    is_wanted: impl Fn() -> bool,
) -> Option<io::Result<(ColdRecords, i64)>> {
    let volume = reading.segment().location.volume();
    let ahead = poll_remote(|waker| {
        shard.shared.data_dirs[volume].segments.take_ahead(shard.id, &mut reading, waker)
    });
    let result = match ahead.await {
        Some(found) => Some(Ok(found)),
        None => read_file(shard, reading, reader, is_wanted, InProgress::new(shard, volume)).await,
    };
    start_read_ahead(shard, volume, reader);
    result
}

/// Reads the records of a consumer's planned read from their file.
pub(super) async fn fill(
    shard: &Rc<Shard>,
    file: SegmentRead,
    consumer: &Consumer,
    result: &mut PartitionRead,
    is_wanted: impl Fn() -> bool,
) {
    (result.bytes, result.memory) = (0, 0);
    match read(shard, file.reading(consumer), Reader::Consumer, is_wanted).await {
        None => {}
        Some(Ok((records, end_offset))) => result.fill(&file, records, end_offset),
        Some(Err(error)) => match report_error(shard, file.key, file.offset, file.segment, &error).await {
            Some(code) => *result = PartitionRead::error(result.index, code),
            None => result.resume_offset = Some(file.offset),
        },
    }
}

/// Reads the files of aborted ranges for a read from `offset`. Returns false if the log has moved to another directory, so
/// that the read must be planned again.
pub(super) async fn load_aborted(
    shard: &Rc<Shard>,
    key: PartitionKey,
    offset: i64,
    read: &mut PartitionRead,
) -> bool {
    let Some(mut lookup) = read.aborted.take_if(|lookup| lookup.files().len() > 0) else { return true };
    match read_once(shard, lookup.volume(), move |_, disk| (lookup.load(disk), lookup)).await {
        (Ok(()), lookup) => read.aborted = Some(lookup),
        (Err(error), lookup) => match report_aborted_error(shard, key, offset, *lookup, error).await {
            Some(code) => *read = PartitionRead::error(read.index, code),
            None => return false,
        },
    }
    true
}

/// Starts reads ahead for as long as this shard has room for them.
fn start_read_ahead(shard: &Rc<Shard>, volume: VolumeIx, reader: Reader) {
    let (segments, reads) = (&shard.shared.data_dirs[volume].segments, shard.file_reads.of(volume));
    let next = || segments.next_ahead(shard.id, reads.in_progress.get(), is_volume_busy(shard, volume));
    while let Some(reading) = next() {
        let (shard, in_progress) = (Rc::clone(shard), InProgress::new(shard, volume));
        begin_later(async move {
            // The stream has the records. An error is left to the demand read that meets it.
            drop(read_file(&shard, reading, reader, || true, in_progress).await);
            start_read_ahead(&shard, volume, reader);
        });
    }
}

/// Counts a read in [`VolumeReads::in_progress`] until it is dropped.
struct InProgress(Rc<Shard>, VolumeIx);

impl InProgress {
    fn new(shard: &Rc<Shard>, volume: VolumeIx) -> InProgress {
        shard.file_reads.of(volume).in_progress.update(|count| count + 1);
        InProgress(Rc::clone(shard), volume)
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        self.0.file_reads.of(self.1).in_progress.update(|count| count - 1);
    }
}

/// Runs a read to its end, and reports it to the read-ahead.
async fn read_file(
    shard: &Shard,
    mut reading: Reading,
    reader: Reader,
    is_wanted: impl Fn() -> bool,
    _in_progress: InProgress,
) -> Option<io::Result<(ColdRecords, i64)>> {
    let volume = reading.segment().location.volume();
    let _permit = shard.file_reads.of(volume).readers[reader as usize].acquire().await;
    while is_wanted() {
        let step = move |segments: &Segments, disk: &dyn Disk| {
            (with_class(reader.class(), || segments.read_on(disk, &mut reading, usize::MAX)), reading)
        };
        let result;
        (result, reading) = on_thread(shard, volume, Lane::Read, step).await;
        if let Some(result) = result.transpose() {
            let records = result.as_ref().ok().map(|(records, _)| records);
            shard.shared.data_dirs[volume].segments.finished(&reading, records);
            return Some(result);
        }
    }
    None
}

/// Reports a failed read to the partition's shard, and returns the error for the client. `None` if compaction or a move
/// has replaced the segment: the caller plans the read again.
pub(super) async fn report_error(
    shard: &Rc<Shard>,
    key: PartitionKey,
    offset: i64,
    segment: ColdRead,
    error: &io::Error,
) -> Option<ErrorCode> {
    let is_corrupt = is_damage(error);
    let report = move |owner: &Rc<Shard>| {
        let replicas = &mut owner.input().replicas;
        (!replicas.is_replaced(&key, &segment))
            .then(|| replicas.on_read_error(&key, offset, &segment, is_corrupt))
    };
    let owner = shard.replicas().shard_of(&key);
    let code = shard.compute(owner, report).await;
    if code == Some(ErrorCode::KAFKA_STORAGE_ERROR) {
        let image = shard.image();
        let topic = image.topic(key.topic).map(|topic| tracing::field::display(&topic.name));
        logging::error!(topic, partition = key.partition, offset, %error, "cannot read partition");
    }
    code
}

/// Reports a failed read of a file of aborted ranges to the partition's shard, and returns the error for the client.
/// `None` if the log has moved to another directory: the caller plans the read again.
async fn report_aborted_error(
    shard: &Rc<Shard>,
    key: PartitionKey,
    offset: i64,
    lookup: AbortedLookup,
    error: io::Error,
) -> Option<ErrorCode> {
    let owner = shard.replicas().shard_of(&key);
    let report = move |owner: &Rc<Shard>| {
        if volume_of(owner, &key).is_some_and(|volume| volume != lookup.volume()) {
            return None;
        }
        let file = lookup.files().last().expect("the file that has failed is still to be read");
        if owner.input().replicas.on_aborted_file_error(&key, offset, file, is_damage(&error)) {
            let image = owner.image();
            let topic = image.topic(key.topic).map(|topic| tracing::field::display(&topic.name));
            logging::error!(topic, partition = key.partition, file, %error, "cannot read aborted transactions");
        }
        Some(ErrorCode::KAFKA_STORAGE_ERROR)
    };
    shard.compute(owner, report).await
}

//! Reads of segment files. They run on worker threads, a few at a time, and the device schedules those of records.

use super::Shard;
use super::archive::UploadLoad;
use super::storage_io::blocking_on;
use crate::device::with_class;
use crate::host::{syscalls, workers};
use crate::logging;
use crate::runtime::blocking::Lane;
use crate::runtime::perturb::{Step, pause};
use crate::runtime::semaphore::{Permit, Semaphore};
use crate::runtime::task::begin_later;
use crate::transport::Piped;
use futures_lite::FutureExt;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::data_plane::replica::{Consumer, PartitionRead};
use ringlog_storage::PartitionKey;
use ringlog_storage::background::Class;
use ringlog_storage::disk::{Disk, is_damage};
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::reader::{FileRecords, MAPPING_IDLE_MS, PipedRecords, ReadAhead, Reading, Segments};
use ringlog_storage::store::VolumeIx;
use ringlog_storage::transactions::AbortedLookup;
use std::cell::Cell;
use std::io;
use std::ops::ControlFlow;
use std::os::fd::BorrowedFd;
use std::rc::Rc;

/// The most reads of segment files that a shard runs at a time in one directory for consumers. Followers have as many,
/// and so have lookups.
pub const COLD_READS_MAX: usize = 3;
/// A read that is no longer wanted stops within so many bytes.
const PIECE_BYTES_MAX: usize = 4 << 20;
/// The most reads ahead that a shard runs at a time in one directory.
const READS_AHEAD_MAX: usize = 2;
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

impl Piped for PipedRecords {
    fn remaining(&self) -> usize {
        self.unsent_bytes()
    }

    fn send_to(&mut self, socket: BorrowedFd<'_>, bytes_max: usize) -> io::Result<usize> {
        self.send(bytes_max, |pipe, len| pipe.send(socket, len))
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
    /// Reads of records that run or wait for a permit.
    in_progress: Cell<usize>,
    reads_ahead: Cell<usize>,
    /// Piped reads since [`close_idle_mappings`] last looked. It runs while there are any.
    piped_reads: Cell<u64>,
}

impl FileReads {
    pub fn new(volumes: usize) -> FileReads {
        let volume = |_| VolumeReads {
            threads: Semaphore::new(COLD_READS_MAX),
            readers: [COLD_READS_MAX; 2].map(Semaphore::new),
            in_progress: Cell::new(0),
            reads_ahead: Cell::new(0),
            piped_reads: Cell::new(0),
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
fn is_volume_busy(shard: &Shard, volume: VolumeIx) -> bool {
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

/// Waits for a client's read, unless the drive hangs. The client then gets an error, and holds no memory for that drive.
async fn unless_hung<T>(shard: &Shard, volume: VolumeIx, read: impl Future<Output = T>) -> Option<T> {
    let hang = async {
        shard.timers.until(|| shard.shared.data_dirs[volume].reads.is_hung()).await;
        None
    };
    hang.or(async { Some(read.await) }).await
}

/// Returns the records of a read and their end offset. `None` if they are no longer wanted.
pub(super) async fn read(
    shard: &Rc<Shard>,
    reading: Reading,
    reader: Reader,
    is_wanted: impl Fn() -> bool,
) -> Option<io::Result<(FileRecords, i64)>> {
    let (volume, mut reading) = (reading.segment().location.volume(), reading.on_shard(shard.id));
    if !syscalls::may_query_page_cache() {
        reading.bypass_cache();
    }
    let reads = shard.file_reads.of(volume);
    let in_progress = InProgress::new(&reads.in_progress);
    let _permit = reads.readers[reader as usize].acquire().await;
    while is_wanted() {
        let is_loaded = is_loaded(shard, volume);
        let step = move |segments: &Segments, disk: &dyn Disk| match with_class(reader.class(), || {
            workers::set_preemptible(is_loaded);
            segments.read_on(disk, &mut reading, PIECE_BYTES_MAX)
        })
        .transpose()
        {
            Some(result) => ControlFlow::Break((result, reading.read_ahead())),
            None => ControlFlow::Continue(reading),
        };
        match on_thread(shard, volume, Lane::Read, step).await {
            ControlFlow::Continue(unfinished) => reading = unfinished,
            ControlFlow::Break((result, ahead)) => {
                drop(in_progress);
                if let Ok((FileRecords::Piped(records), _)) = &result {
                    shard.counters().spliced_bytes.add(records.bytes() as u64);
                    if reads.piped_reads.replace(reads.piped_reads.get() + 1) == 0 {
                        begin_later(close_idle_mappings(Rc::clone(shard), volume));
                    }
                }
                ahead.into_iter().for_each(|ahead| read_ahead(shard, volume, reader, ahead));
                return Some(result);
            }
        }
    }
    // It may hold the last reference to a mapping, and a shard must not unmap.
    on_thread(shard, volume, Lane::Read, move |_, _| drop(reading)).await;
    None
}

/// Runs until the directory has no mapped segment.
async fn close_idle_mappings(shard: Rc<Shard>, volume: VolumeIx) {
    let piped_reads = &shard.file_reads.of(volume).piped_reads;
    while piped_reads.get() > 0 {
        shard.timers.sleep(MAPPING_IDLE_MS).await;
        let (seen, now_ms) = (piped_reads.get(), shard.timing.now_ms());
        if !on_thread(&shard, volume, Lane::General, move |segments, _| segments.close_idle_mappings(now_ms))
            .await
        {
            piped_reads.update(|count| count - seen);
        }
    }
}

/// Whether producers' latency comes before the readers' use of the cores.
fn is_loaded(shard: &Shard, volume: VolumeIx) -> bool {
    !shard.shared.data_dirs[volume].device.is_moderate(shard.timing.now_ns())
}

/// Reads ahead if the drive would otherwise be idle until the reader's next request.
fn read_ahead(shard: &Rc<Shard>, volume: VolumeIx, reader: Reader, ahead: ReadAhead) {
    let reads = shard.file_reads.of(volume);
    if reads.in_progress.get() > 0 || reads.reads_ahead.get() >= READS_AHEAD_MAX {
        return;
    }
    reads.reads_ahead.update(|count| count + 1);
    let shard = Rc::clone(shard);
    begin_later(async move {
        let is_loaded = is_loaded(&shard, volume);
        let run = move || {
            workers::set_preemptible(is_loaded);
            with_class(reader.class(), || ahead.run());
        };
        blocking_on(&shard, volume, Lane::Read, run).await;
        shard.file_reads.of(volume).reads_ahead.update(|count| count - 1);
    });
}

/// Counts a read until it is dropped.
struct InProgress<'a>(&'a Cell<usize>);

impl InProgress<'_> {
    fn new(count: &Cell<usize>) -> InProgress<'_> {
        count.update(|count| count + 1);
        InProgress(count)
    }
}

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        self.0.update(|count| count - 1);
    }
}

/// Reads the records of a consumer's planned read from their file, if it has one. If this is cancelled, or the records are no
/// longer wanted, the read keeps its file.
pub(super) async fn fill(
    shard: &Rc<Shard>,
    consumer: &Consumer,
    result: &mut PartitionRead,
    is_wanted: impl Fn() -> bool,
) {
    let Some(file) = &result.from_file else { return };
    let records = read(shard, file.reading(consumer), Reader::Consumer, is_wanted);
    let code = match unless_hung(shard, file.segment.location.volume(), records).await {
        None => Some(ErrorCode::KAFKA_STORAGE_ERROR),
        Some(None) => return,
        Some(Some(Ok((records, end_offset)))) => {
            let file = result.from_file.take().expect("the read has its file");
            return result.fill(&file, records, end_offset);
        }
        Some(Some(Err(error))) => {
            report_error(shard, file.key, file.offset, file.segment.clone(), &error).await
        }
    };
    match code {
        Some(code) => *result = PartitionRead::error(result.index, code),
        None => result.plan_again(),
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
    let volume = lookup.volume();
    let load = read_once(shard, volume, move |_, disk| (lookup.load(disk), lookup));
    match unless_hung(shard, volume, load).await {
        None => *read = PartitionRead::error(read.index, ErrorCode::KAFKA_STORAGE_ERROR),
        Some((Ok(()), lookup)) => read.aborted = Some(lookup),
        Some((Err(error), lookup)) => match report_aborted_error(shard, key, offset, *lookup, error).await {
            Some(code) => *read = PartitionRead::error(read.index, code),
            None => return false,
        },
    }
    true
}

/// Reports a failed read to the partition's shard, and returns the error for the client. `None` if the segment
/// has been replaced or truncated: the caller plans the read again.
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
        (!replicas.view().is_replaced(&key, &segment))
            .then(|| replicas.damage().on_read_error(&key, offset, &segment, is_corrupt))
    };
    let owner = shard.replicas().view().shard_of(&key);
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
    let owner = shard.replicas().view().shard_of(&key);
    let report = move |owner: &Rc<Shard>| {
        if volume_of(owner, &key).is_some_and(|volume| volume != lookup.volume()) {
            return None;
        }
        let file = lookup.files().last().expect("the file that has failed is still to be read");
        if owner.input().replicas.damage().on_aborted_file_error(&key, offset, file, is_damage(&error)) {
            let image = owner.image();
            let topic = image.topic(key.topic).map(|topic| tracing::field::display(&topic.name));
            logging::error!(topic, partition = key.partition, file, %error, "cannot read aborted transactions");
        }
        Some(ErrorCode::KAFKA_STORAGE_ERROR)
    };
    shard.compute(owner, report).await
}

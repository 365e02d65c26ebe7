//! Reads of segment files. They run on worker threads, a few at a time, and the device schedules those of records.

use super::Shard;
use crate::device::with_class;
use crate::runtime::blocking::{Lane, blocking_in};
use crate::runtime::perturb::{Step, pause};
use crate::runtime::semaphore::{Permit, Semaphore};
use crate::runtime::task::{begin_later, poll_remote};
use ringlog_machine::error::ErrorCode;
use ringlog_machine::io::Class;
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::{Disk, is_damage};
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::reader::{ColdRecords, Reading, Segments};
use ringlog_storage::transactions::AbortedLookup;
use std::cell::Cell;
use std::io;
use std::rc::Rc;

/// The most reads of segment files that a shard runs at a time for consumers. Followers have as many, and so have lookups.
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
    /// For lookups, which are not scheduled.
    threads: Semaphore,
    /// By [`Reader`].
    readers: [Semaphore; 2],
    searches: Semaphore,
    /// Reads of records that run or wait for their turn, including reads ahead.
    in_progress: Cell<usize>,
}

impl FileReads {
    pub fn new() -> FileReads {
        FileReads {
            threads: Semaphore::new(COLD_READS_MAX),
            readers: [COLD_READS_MAX; 2].map(Semaphore::new),
            searches: Semaphore::new(SEARCHES_MAX),
            in_progress: Cell::new(0),
        }
    }

    pub async fn thread_permit(&self) -> Permit<'_> {
        self.threads.acquire().await
    }

    pub async fn search_permit(&self) -> Permit<'_> {
        self.searches.acquire().await
    }
}

/// Whether any shard is writing commits, or was a moment ago.
pub(super) fn is_disk_busy(shard: &Shard) -> bool {
    shard.storage.commits_in_flight.get() > 0 || shard.shared.data_dir.device.is_busy()
}

async fn on_thread<T: Send + 'static>(
    shard: &Shard,
    lane: Lane,
    read: impl FnOnce(&Segments, &dyn Disk) -> T + Send + 'static,
) -> T {
    let (disk, segments) = (shard.shared.data_dir.disk.clone(), shard.shared.data_dir.segments.clone());
    let result = blocking_in(lane, move || read(&segments, &*disk)).await;
    pause(Step::Read).await;
    result
}

/// Runs a lookup or a coordinator's read, without waiting for the scheduler.
pub(super) async fn read_once<T: Send + 'static>(
    shard: &Shard,
    read: impl FnOnce(&Segments, &dyn Disk) -> T + Send + 'static,
) -> T {
    let _permit = shard.file_reads.thread_permit().await;
    on_thread(shard, Lane::General, read).await
}

/// Returns the records of a read and their end offset, from the read-ahead or else from the file. `None` if they are no
/// longer wanted.
pub(super) async fn read(
    shard: &Rc<Shard>,
    mut reading: Reading,
    reader: Reader,
    is_wanted: impl Fn() -> bool,
) -> Option<io::Result<(ColdRecords, i64)>> {
    let ahead = poll_remote(|waker| shard.shared.data_dir.segments.take_ahead(&mut reading, waker));
    let result = match ahead.await {
        Some(found) => Some(Ok(found)),
        None => read_file(shard, reading, reader, is_wanted, InProgress::new(shard)).await,
    };
    start_read_ahead(shard, reader);
    result
}

/// Starts reads ahead for as long as this shard has room for them.
fn start_read_ahead(shard: &Rc<Shard>, reader: Reader) {
    let next =
        || shard.shared.data_dir.segments.next_ahead(shard.file_reads.in_progress.get(), is_disk_busy(shard));
    while let Some(reading) = next() {
        let (shard, in_progress) = (Rc::clone(shard), InProgress::new(shard));
        begin_later(async move {
            // The stream has the records. An error is left to the demand read that meets it.
            drop(read_file(&shard, reading, reader, || true, in_progress).await);
            start_read_ahead(&shard, reader);
        });
    }
}

/// Counts a read in [`FileReads::in_progress`] until it is dropped.
struct InProgress(Rc<Shard>);

impl InProgress {
    fn new(shard: &Rc<Shard>) -> InProgress {
        shard.file_reads.in_progress.update(|count| count + 1);
        InProgress(Rc::clone(shard))
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        self.0.file_reads.in_progress.update(|count| count - 1);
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
    let _permit = shard.file_reads.readers[reader as usize].acquire().await;
    while is_wanted() {
        let step = move |segments: &Segments, disk: &dyn Disk| {
            (with_class(reader.class(), || segments.read_on(disk, &mut reading, usize::MAX)), reading)
        };
        let result;
        (result, reading) = on_thread(shard, Lane::Read, step).await;
        if let Some(result) = result.transpose() {
            let records = result.as_ref().ok().map(|(records, _)| records);
            shard.shared.data_dir.segments.finished(&reading, records);
            return Some(result);
        }
    }
    None
}

/// Reports a failed read to the partition's shard, and returns the error for the client. `None` if compaction has
/// replaced the segment: the caller plans the read again.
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
        tracing::error!(topic, partition = key.partition, offset, %error, "cannot read partition");
    }
    code
}

/// Reports a failed read of a file of aborted ranges to the partition's shard.
pub(super) fn report_aborted_error(
    shard: &Shard,
    key: PartitionKey,
    offset: i64,
    lookup: AbortedLookup,
    error: io::Error,
) {
    let owner = shard.replicas().shard_of(&key);
    shard.send(owner, move |owner| {
        let file = lookup.files().last().expect("the file that has failed is still to be read");
        if owner.input().replicas.on_aborted_file_error(&key, offset, file, is_damage(&error)) {
            let image = owner.image();
            let topic = image.topic(key.topic).map(|topic| tracing::field::display(&topic.name));
            tracing::error!(topic, partition = key.partition, file, %error, "cannot read aborted transactions");
        }
    });
}

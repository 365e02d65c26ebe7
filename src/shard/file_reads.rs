//! Reads of segment files. They run on helper threads, a few at a time, and in small pieces while the disk writes commits.

use super::Shard;
use crate::clock::monotonic_ms;
use crate::runtime::blocking::blocking;
use crate::runtime::perturb::{Step, pause};
use crate::runtime::semaphore::{Permit, Semaphore};
use crate::runtime::task::{begin_later, poll_remote};
use ringlog_machine::error::ErrorCode;
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::{Disk, is_damage};
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::reader::{ColdRecords, Reading, Segments};
use ringlog_storage::transactions::AbortedLookup;
use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::sync::atomic::Ordering;

/// The most reads of segment files that a shard runs at a time. The same threads also write.
pub const COLD_READS_MAX: usize = 3;
/// The most searches by timestamp at a time. Each holds memory for decompression, or waits for it.
pub(super) const SEARCHES_MAX: usize = 3;
/// The size of one read while commits are written: each commit waits for the read before it.
const PIECE_BYTES: usize = 256 << 10;
/// For this long after a commit, another one is expected.
pub(super) const COMMIT_GAP_MS: u64 = 50;

/// For whom a file is read. Followers have their own turns: a consumer reads many partitions at once, and followers would
/// wait behind all of them.
#[derive(Clone, Copy)]
pub(super) enum Reader {
    Consumer,
    Follower,
}

pub(super) struct FileReads {
    threads: Semaphore,
    /// By [`Reader`]: one piece at a time while commits are written.
    turns: [Semaphore; 2],
    searches: Semaphore,
    /// Reads of records that run or wait for their turn, including reads ahead.
    in_progress: Cell<usize>,
}

impl FileReads {
    pub fn new() -> FileReads {
        FileReads {
            threads: Semaphore::new(COLD_READS_MAX),
            turns: [Semaphore::new(1), Semaphore::new(1)],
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

/// Whether this shard is writing commits, or any shard was a moment ago: they share the disk.
pub(super) fn is_disk_busy(shard: &Shard) -> bool {
    let until_ms = shard.shared.data_dir.committed_ms.load(Ordering::Relaxed) + COMMIT_GAP_MS;
    shard.storage.commits_in_flight.get() > 0 || monotonic_ms() < until_ms
}

async fn on_thread<T: Send + 'static>(
    shard: &Shard,
    read: impl FnOnce(&Segments, &dyn Disk) -> T + Send + 'static,
) -> T {
    let (disk, segments) = (shard.shared.data_dir.disk.clone(), shard.shared.data_dir.segments.clone());
    let result = blocking(move || read(&segments, &*disk)).await;
    pause(Step::Read).await;
    result
}

/// Runs a small read in one piece.
pub(super) async fn read_once<T: Send + 'static>(
    shard: &Shard,
    read: impl FnOnce(&Segments, &dyn Disk) -> T + Send + 'static,
) -> T {
    let _permit = shard.file_reads.thread_permit().await;
    on_thread(shard, read).await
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
    loop {
        let (turn, piece) = match is_disk_busy(shard) {
            true => (Some(shard.file_reads.turns[reader as usize].acquire().await), PIECE_BYTES),
            false => (None, usize::MAX),
        };
        let permit = shard.file_reads.thread_permit().await;
        if !is_wanted() {
            return None;
        }
        let result;
        (result, reading) =
            on_thread(shard, move |segments, disk| (segments.read_on(disk, &mut reading, piece), reading))
                .await;
        if let Some(result) = result.transpose() {
            shard
                .shared
                .data_dir
                .segments
                .finished(&reading, result.as_ref().ok().map(|(records, _)| records));
            return Some(result);
        }
        drop((turn, permit));
        // The reader that was just woken goes first.
        futures_lite::future::yield_now().await;
    }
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

//! The store's writes: WAL commits and direct writes go through io_uring, and other jobs run on helper threads.

mod direct;
mod resubmit;
mod state;
pub(super) mod turns;

pub(super) use state::StorageIo;

use super::Shard;
use super::timing::{self, Doing};
use crate::clock::{monotonic_ms, monotonic_ns};
use crate::device::{Completion, with_class};
use crate::host::descriptors::OPEN_WAL_FILES_MAX;
use crate::logging;
use crate::node::DataDir;
use crate::runtime::blocking::{Lane, blocking_in_set};
use crate::runtime::file::{DirectFile, DmaBuffer, FileError, allocate_dma_buffer, is_cancelled};
use crate::runtime::perturb::{Step, pause};
use crate::runtime::signal::Signal;
use crate::runtime::task;
use resubmit::{is_written, resubmit};
use ringlog_machine::base::io::{DriveCheck, DriveTimeouts, WriteWatch};
use ringlog_machine::data_plane::replica::{TICK_INTERVAL_MS_MAX, hangs};
use ringlog_storage::background::{Class, Debt};
use ringlog_storage::job::{self, Job, JobId, Output};
use ringlog_storage::store::VolumeIx;
use ringlog_storage::wal::writer::{COMMIT_BYTES, CommitBuffer, Submission};
use std::rc::Rc;
use std::sync::atomic::Ordering;

/// The unused bytes that a shard's commits in flight may hold in several directories together: as many as in a single one.
const SLACK_BYTES_MAX: usize = 4 * COMMIT_BYTES;

/// A commit's memory: the executor's, so that the kernel may know it already.
pub struct DmaCommit {
    buffer: DmaBuffer,
    capacity: usize,
}

impl CommitBuffer for DmaCommit {
    fn with_capacity(bytes: usize) -> DmaCommit {
        DmaCommit { buffer: allocate_dma_buffer(bytes), capacity: bytes }
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        self.buffer.as_bytes_mut()
    }

    fn cut(&mut self, bytes: usize) {
        self.buffer.trim_to_size(bytes);
    }
}

impl DmaCommit {
    /// Returns the buffer and its unused bytes. If those exceed `slack_max`, the commit is copied to a buffer of its size.
    #[inline]
    fn shrink(self, slack_max: usize) -> (DmaBuffer, usize) {
        let slack = self.capacity - self.buffer.len();
        if slack <= slack_max {
            return (self.buffer, slack);
        }
        let mut exact = allocate_dma_buffer(self.buffer.len());
        exact.as_bytes_mut().copy_from_slice(self.buffer.as_bytes());
        (exact, 0)
    }
}

/// The set of helper threads for a directory. Each of several has its own, so that a slow drive delays no other work.
pub(super) fn thread_set(shard: &Shard, volume: VolumeIx) -> usize {
    if shard.storage.has_one_volume() { 0 } else { 1 + volume.index() }
}

/// Holds `shared`, which the shard's other drives need too, until `work` ends or its drive hangs. The work then continues
/// without it, limited by the worker threads.
pub(super) async fn hold_unless_hung<T>(
    shard: &Shard,
    volume: VolumeIx,
    shared: impl Sized,
    work: impl Future<Output = T>,
) -> T {
    if shard.storage.has_one_volume() {
        return work.await;
    }
    let release = async {
        shard.timers.until(|| shard.shared.data_dirs[volume].state().is_hung()).await;
        drop(shared);
        std::future::pending().await
    };
    futures_lite::future::or(work, release).await
}

/// Runs blocking work on the helper threads of a directory.
pub(super) fn blocking_on<T: Send + 'static>(
    shard: &Shard,
    volume: VolumeIx,
    lane: Lane,
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> {
    blocking_in_set(thread_set(shard, volume), lane, work)
}

/// Never returns once the directory has failed. The kernel reports an error only once, so a later sync proves nothing.
pub(super) async fn halt_if_failed(dir: &DataDir) {
    if dir.has_failed.load(Ordering::Relaxed) {
        std::future::pending::<()>().await;
    }
}

pub(super) fn set_debt(shard: &Shard, volume: VolumeIx, class: Class, debt: Debt) {
    shard.storage.set_debt(&shard.shared.data_dirs, volume, class, debt);
}

pub(super) fn start_commit(shard: &Rc<Shard>, volume: VolumeIx, commit: Submission<DmaCommit>) {
    shard.counters().wal_commits.increment();
    shard.timing.commit_begins(volume, commit.last_lsn);
    task::spawn(write_commit(Rc::clone(shard), volume, commit));
}

async fn write_commit(
    shard: Rc<Shard>,
    volume: VolumeIx,
    Submission { commit, file, position, buffer, .. }: Submission<DmaCommit>,
) {
    let (io, dir) = (&shard.storage[volume], &shard.shared.data_dirs[volume]);
    let path = || shard.store().volume(volume).wal_path(file);
    let slack_max = if shard.storage.has_one_volume() { usize::MAX } else { SLACK_BYTES_MAX };
    let (buffer, slack) = buffer.shrink(slack_max - shard.storage.slack_bytes.get());
    shard.storage.slack_bytes.update(|bytes| bytes + slack);
    // Before the open, which a stalled drive can hold up too.
    if io.commits_in_flight.replace(io.commits_in_flight.get() + 1) == 0 {
        io.watch.borrow_mut().on_progress(monotonic_ms());
    }
    let handle = match open_wal_file(&shard, volume, file).await {
        Ok(handle) => Some(handle),
        Err(error) if is_cancelled(&error) => None,
        Err(error) => {
            return shard.shared.fail_directory(volume, &format!("opening {} failed: {error}", path()));
        }
    };
    let (bytes, buffer) = (buffer.len() as u64, Rc::new(buffer));
    shard.counters().wal_bytes.add(bytes);
    dir.add_written(shard.id, bytes);
    wait_for_segments(&shard, volume).await;
    pause(Step::Commit).await;
    let (device, began_ns) = (&dir.device, monotonic_ns());
    device.begin_foreground(shard.id);
    let submitted = match handle {
        Some(handle) => is_written(handle.write_at(Rc::clone(&buffer), position).await, buffer.len()),
        None => Ok(false),
    };
    let written = match submitted {
        Ok(true) => Ok(()),
        // Boxed, like the open: rare branches must not enlarge the future that every commit spawns.
        Ok(false) => {
            io.resubmissions.update(|count| count + 1);
            publish_wal_debt(&shard, volume);
            let result = Box::pin(resubmit(&shard, volume, path(), position, buffer.as_bytes())).await;
            io.resubmissions.update(|count| count - 1);
            result
        }
        Err(error) => Err(error),
    };
    drop(buffer);
    shard.storage.slack_bytes.update(|bytes| bytes - slack);
    io.commits_in_flight.update(|count| count - 1);
    if let Err(error) = written {
        return shard.shared.fail_directory(volume, &format!("writing {} failed: {error}", path()));
    }
    halt_if_failed(dir).await;
    let now = shard.timing.read_time();
    device.end_foreground(shard.id, bytes, began_ns, now.monotonic_ns);
    device.meter.on_commit(shard.id, Completion { bytes, began_ns, ended_ns: now.monotonic_ns });
    count_stall(dir, &io.watch.borrow(), now.ms());
    io.watch.borrow_mut().on_progress(now.ms());
    shard.input().replicas.on_commit(now, volume, commit);
    shard.timing.commits_end(volume, shard.store().volume(volume).wal().durable());
    shard.timing.heard_from(shard.shared.node_id);
    shard.pump();
    timing::check_stall(&shard, Doing::Commit, now.monotonic_ns);
}

/// Publishes how urgent the next WAL file is. A resubmitted commit waits for the thread that prepares that file.
pub(super) fn publish_wal_debt(shard: &Shard, volume: VolumeIx) {
    let is_awaited = shard.storage[volume].resubmissions.get() > 0;
    let debt = if is_awaited { Debt::FULL } else { shard.store().volume(volume).wal().preparation_debt() };
    set_debt(shard, volume, Class::Preallocation, debt);
}

/// Holds a commit back while segment writes lag too far behind the WAL. To the store this is a slow disk.
async fn wait_for_segments(shard: &Shard, volume: VolumeIx) {
    while shard.store().volume(volume).segments_lag() {
        turns::give_up(shard, volume);
        let job_done = Rc::new(Signal::default());
        shard.storage.held_commits.borrow_mut().push(Rc::clone(&job_done));
        shard.storage[volume].held_commits.update(|count| count + 1);
        job_done.wait().await;
        shard.storage[volume].held_commits.update(|count| count - 1);
    }
}

async fn open_wal_file(shard: &Shard, volume: VolumeIx, file: u32) -> Result<DirectFile, FileError> {
    if let Some(handle) = shard.storage[volume].files.borrow().get(&file) {
        return Ok(handle.clone());
    }
    // With O_DSYNC a commit needs no separate sync. It is one command if the device supports FUA.
    let flags = if ringlog_storage::mutant::of_process() == Some("WalNotSynced") { 0 } else { libc::O_DSYNC };
    let path = shard.shared.data_dirs[volume].path.join(shard.store().volume(volume).wal_path(file));
    let opened = DirectFile::open(&path, flags, thread_set(shard, volume)).await?;
    let mut files = shard.storage[volume].files.borrow_mut();
    let is_at_limit = files.len() >= OPEN_WAL_FILES_MAX / shard.storage.volumes().len();
    if is_at_limit
        && !files.contains_key(&file)
        && let Some((evicted, handle)) = files.pop_last()
    {
        task::spawn(close(evicted, handle));
    }
    Ok(files.entry(file).or_insert(opened).clone())
}

/// Closes an idle WAL file before it is removed, so that its space is freed and a later file with its number gets a new handle.
async fn close_wal_file(shard: &Shard, volume: VolumeIx, file: u32) {
    let handle = shard.storage[volume].files.borrow_mut().remove(&file);
    if let Some(handle) = handle {
        close(file, handle).await;
    }
}

async fn close(file: u32, handle: DirectFile) {
    if let Err(error) = handle.close().await {
        logging::warn!(file, %error, "cannot close WAL file");
    }
}

pub(super) fn start_job(shard: &Rc<Shard>, id: JobId, job: Job) {
    if job.is_direct_write() {
        task::spawn(direct::write(Rc::clone(shard), id, job));
    } else {
        task::spawn(run_job(Rc::clone(shard), id, job));
    }
}

async fn run_job(shard: Rc<Shard>, id: JobId, job: Job) {
    let (name, volume) = (job.name(), VolumeIx::of_job(id));
    let dir = &shard.shared.data_dirs[volume];
    if let Some(file) = job.removes_wal() {
        close_wal_file(&shard, volume, file).await;
    }
    pause(Step::Job).await;
    let lane = if job.prepares_wal() {
        Lane::Wal
    } else if job.class().is_none() {
        // All threads of the store's lane may be waiting for their turns.
        Lane::General
    } else {
        Lane::Store
    };
    let (disk, files, segments) = (dir.disk.clone(), dir.files.clone(), dir.segments.clone());
    shard.storage.jobs_in_flight.update(|count| count + 1);
    let result = blocking_on(&shard, volume, lane, move || {
        let ((removed_files, removed_directory), truncated) = (job.removes(), job.cuts());
        let close_truncated =
            || truncated.iter().for_each(|(directory, truncations)| segments.cut(directory, *truncations));
        close_truncated();
        let output = match job.class() {
            Some(class) => with_class(class, || job::run(&*disk, &files, job)),
            None => job::run(&*disk, &files, job),
        };
        removed_files.iter().for_each(|path| segments.forget(path));
        removed_directory.iter().for_each(|directory| segments.forget_below(directory));
        close_truncated();
        output
    })
    .await;
    shard.storage.jobs_in_flight.update(|count| count - 1);
    pause(Step::Job).await;
    let output = match result {
        Ok(output) => output,
        Err(error) => return shard.shared.fail_directory(volume, &format!("{name} failed: {error}")),
    };
    halt_if_failed(dir).await;
    match &output {
        Output::Damaged(error) => logging::error!(job = name, %error, "corrupt or unreadable log data"),
        Output::Uncut(error) => logging::warn!(job = name, %error, "cannot truncate log"),
        _ => {}
    }
    shard.pulse().beat();
    shard.input().replicas.on_job(shard.timing.read_time(), id, output);
    if shard.storage[volume].held_commits.get() > 0 {
        // The disk makes progress, so their wait is no stall.
        shard.storage[volume].watch.borrow_mut().on_progress(shard.timing.now_ms());
    }
    shard.counters().segments_reused.set_total(shard.store().segments_reused());
    shard.storage.held_commits.take().iter().for_each(|commit| commit.set());
}

/// Publishes the state of each directory. `since_ms` is the time since the last call.
pub(super) fn check_disk(shard: &Shard, now_ms: u64, since_ms: u64) {
    let timeouts = DriveTimeouts {
        replica_lag_ms: shard.config().replica_lag_time_max_ms,
        failure_ms: shard.config().directory_timeout_ms,
    };
    for volume in shard.storage.volumes() {
        let (io, dir) = (&shard.storage[volume], &shard.shared.data_dirs[volume]);
        let check = DriveCheck {
            is_waiting: io.commits_in_flight.get() > 0 || shard.store().volume(volume).wal().is_held(),
            is_full: shard.store().volume(volume).is_full(),
            paused_ms: since_ms.saturating_sub(TICK_INTERVAL_MS_MAX),
        };
        let state = io.watch.borrow_mut().check(now_ms, check, timeouts);
        count_stall(dir, &io.watch.borrow(), now_ms);
        dir.publish(shard.id, state);
        let writes = hangs::next_state(shard.replicas().view(), volume, state.writes);
        shard.replicas().host().writes[volume.index()].set(writes);
    }
}

#[inline]
fn count_stall(dir: &DataDir, watch: &WriteWatch, now_ms: u64) {
    if let Some(stall) = watch.stall_ms(now_ms) {
        dir.stalls.add(stall.start, stall.end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_gives_up_its_unused_bytes_only_beyond_the_limit() {
        crate::runtime::executor::run(async {
            for (slack_max, expected) in [(8192, 8192), (8191, 0)] {
                let mut commit = DmaCommit::with_capacity(12_288);
                commit.bytes_mut().fill(7);
                commit.cut(4096);
                let (buffer, slack) = commit.shrink(slack_max);
                assert_eq!((buffer.as_bytes(), slack), (&[7; 4096][..], expected));
            }
        });
    }
}

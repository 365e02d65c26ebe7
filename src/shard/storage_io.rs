//! The store's writes: WAL commits and direct writes go through io_uring, and other jobs run on helper threads.

mod direct;
pub(super) mod format;
mod resubmit;

use super::Shard;
use super::timing::{self, Doing};
use crate::clock::{monotonic_ms, monotonic_ns};
use crate::device::with_class;
use crate::runtime::blocking::{Lane, blocking_in};
use crate::runtime::file::{DirectFile, DmaBuffer, FileError, allocate_dma_buffer, is_cancelled};
use crate::runtime::perturb::{Step, pause};
use crate::runtime::signal::Signal;
use crate::runtime::task;
use resubmit::{is_written, resubmit};
use ringlog_machine::io::{Class, Debt};
use ringlog_machine::replica::TICK_INTERVAL_MS_MAX;
use ringlog_storage::job::{self, Job, JobId, Output};
use ringlog_storage::wal::writer::{CommitBuffer, Submission};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// How long a store counts as full after it found no room. It retries several times within that.
const FULL_HOLD_MS: u64 = 1_000;

/// A commit's memory: the executor's, so that the kernel may know it already.
pub struct DmaCommit(DmaBuffer);

impl CommitBuffer for DmaCommit {
    fn with_capacity(bytes: usize) -> DmaCommit {
        DmaCommit(allocate_dma_buffer(bytes))
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        self.0.as_bytes_mut()
    }

    fn cut(&mut self, bytes: usize) {
        self.0.trim_to_size(bytes);
    }
}

#[derive(Default)]
pub(super) struct StorageIo {
    /// The WAL's files by number. A file stays open until it is removed.
    files: RefCell<BTreeMap<u32, DirectFile>>,
    /// Commits that wait for lagging segment writes. Every finished job wakes them.
    held_commits: RefCell<Vec<Rc<Signal>>>,
    pub commits_in_flight: Cell<usize>,
    /// Those among them that are being resubmitted.
    resubmissions: Cell<usize>,
    pub jobs_in_flight: Cell<usize>,
    /// When the disk last made progress with the commits in flight.
    pub progress_ms: Cell<u64>,
    last_full_ms: Cell<Option<u64>>,
    next_format_attempt_ms: Cell<u64>,
}

pub(super) fn start_commit(shard: &Rc<Shard>, commit: Submission<DmaCommit>) {
    format::raise_when_wanted(shard);
    shard.counters().wal_commits.increment();
    shard.timing.commit_begins(commit.last_lsn);
    task::spawn(write_commit(Rc::clone(shard), commit));
}

async fn write_commit(
    shard: Rc<Shard>,
    Submission { commit, file, position, buffer, .. }: Submission<DmaCommit>,
) {
    let io = &shard.storage;
    let path = || shard.store().wal_path(file);
    let handle = match open_wal_file(&shard, file).await {
        Ok(handle) => Some(handle),
        Err(error) if is_cancelled(&error) => None,
        Err(error) => return shard.shared.fatal(&format!("opening {} failed: {error}", path())),
    };
    let buffer = Rc::new(buffer.0);
    shard.counters().wal_bytes.add(buffer.len() as u64);
    if io.commits_in_flight.replace(io.commits_in_flight.get() + 1) == 0 {
        io.progress_ms.set(monotonic_ms());
    }
    wait_for_segments(&shard).await;
    pause(Step::Commit).await;
    let (device, began_ns) = (&shard.shared.data_dir.device, monotonic_ns());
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
            publish_wal_debt(&shard);
            let disk = Arc::clone(&shard.shared.data_dir.disk);
            let result = Box::pin(resubmit(disk, path(), position, buffer.as_bytes())).await;
            io.resubmissions.update(|count| count - 1);
            result
        }
        Err(error) => Err(error),
    };
    drop(buffer);
    io.commits_in_flight.update(|count| count - 1);
    if let Err(error) = written {
        return shard.shared.fatal(&format!("writing {} failed: {error}", path()));
    }
    let now = shard.timing.read_time();
    device.end_foreground(shard.id, began_ns, now.monotonic_ns);
    io.progress_ms.set(now.ms());
    shard.shared.data_dir.committed_ms.store(now.ms(), Ordering::Relaxed);
    shard.input().replicas.on_commit(now, commit);
    shard.timing.commits_end(shard.store().wal().durable());
    shard.timing.heard_from(shard.shared.node_id);
    shard.pump();
    timing::check_stall(&shard, Doing::Commit, now.monotonic_ns);
}

/// Publishes how urgent the next WAL file is. A resubmitted commit waits for the thread that prepares that file.
pub(super) fn publish_wal_debt(shard: &Shard) {
    let is_awaited = shard.storage.resubmissions.get() > 0;
    let debt = if is_awaited { Debt::FULL } else { shard.store().wal().preparation_debt() };
    shard.shared.data_dir.device.set_debt(Class::Preallocation, shard.id, debt);
}

/// Holds a commit back while segment writes lag too far behind the WAL. To the store this is a slow disk.
async fn wait_for_segments(shard: &Shard) {
    while shard.store().segments_lag() {
        let job_done = Rc::new(Signal::default());
        shard.storage.held_commits.borrow_mut().push(Rc::clone(&job_done));
        job_done.wait().await;
        // The disk makes progress, so the wait is no stall.
        shard.storage.progress_ms.set(monotonic_ms());
    }
}

async fn open_wal_file(shard: &Shard, file: u32) -> Result<DirectFile, FileError> {
    if let Some(handle) = shard.storage.files.borrow().get(&file) {
        return Ok(handle.clone());
    }
    // With O_DSYNC a commit needs no separate sync. It is one command if the device supports FUA.
    let flags = libc::O_DSYNC;
    #[cfg(feature = "mutants")]
    let flags = if ringlog_storage::mutant::of_process() == Some("WalNotSynced") { 0 } else { flags };
    let path = shard.shared.data_dir.path.join(shard.store().wal_path(file));
    let opened = DirectFile::open(&path, flags).await?;
    Ok(shard.storage.files.borrow_mut().entry(file).or_insert(opened).clone())
}

/// Closes an idle WAL file before it is removed, so that its space is freed and a later file with its number gets a new handle.
async fn close_wal_file(shard: &Shard, file: u32) {
    let handle = shard.storage.files.borrow_mut().remove(&file);
    if let Some(handle) = handle
        && let Err(error) = handle.close().await
    {
        tracing::warn!(file, %error, "cannot close WAL file");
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
    let name = job.name();
    if let Some(file) = job.removes_wal() {
        close_wal_file(&shard, file).await;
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
    let (disk, files, segments) = (
        shard.shared.data_dir.disk.clone(),
        shard.shared.data_dir.files.clone(),
        shard.shared.data_dir.segments.clone(),
    );
    shard.storage.jobs_in_flight.update(|count| count + 1);
    let result = blocking_in(lane, move || {
        let ((removed_files, removed_directory), truncated) = (job.removes(), job.cuts());
        let output = match job.class() {
            Some(class) => with_class(class, || job::run(&*disk, &files, job)),
            None => job::run(&*disk, &files, job),
        };
        removed_files.iter().for_each(|path| segments.forget(path));
        removed_directory.iter().for_each(|directory| segments.forget_below(directory));
        truncated.iter().for_each(|(directory, truncations)| segments.cut(directory, *truncations));
        output
    })
    .await;
    shard.storage.jobs_in_flight.update(|count| count - 1);
    pause(Step::Job).await;
    let output = match result {
        Ok(output) => output,
        Err(error) => return shard.shared.fatal(&format!("{name} failed: {error}")),
    };
    match &output {
        Output::Damaged(error) => tracing::error!(job = name, %error, "corrupt or unreadable log data"),
        Output::Uncut(error) => tracing::warn!(job = name, %error, "cannot truncate log"),
        _ => {}
    }
    shard.pulse().beat();
    shard.input().replicas.on_job(shard.timing.read_time(), id, output);
    shard.counters().segments_reused.set_total(shard.store().segments_reused());
    shard.storage.held_commits.take().iter().for_each(|commit| commit.set());
}

/// Publishes whether the disk is full, slow or stuck. `since_ms` is the time since the last call.
pub(super) fn check_disk(shard: &Shard, now_ms: u64, since_ms: u64) {
    let io = &shard.storage;
    if shard.store().is_full() {
        io.last_full_ms.set(Some(now_ms));
    }
    let is_full = io.last_full_ms.get().is_some_and(|at_ms| now_ms < at_ms + FULL_HOLD_MS);
    shard.shared.data_dir.stores_full[shard.id].store(is_full, Ordering::Relaxed);
    // A pause of the whole machine does not count against the disk.
    io.progress_ms.update(|at_ms| now_ms.min(at_ms + since_ms.saturating_sub(TICK_INTERVAL_MS_MAX)));
    let is_waiting = io.commits_in_flight.get() > 0 || shard.store().wal().is_held();
    if !is_waiting {
        io.progress_ms.set(now_ms);
    }
    let has_waited = |ms: u64| is_waiting && now_ms >= io.progress_ms.get() + ms;
    let lag_ms = shard.config().replica_lag_time_max_ms;
    shard.pulse().set_disk_slow(has_waited(lag_ms / 2));
    shard.shared.data_dir.stores_stalled[shard.id].store(has_waited(lag_ms), Ordering::Relaxed);
}

//! Carries the store's I/O: commits go to the WAL's files by io_uring, jobs to the blocking pool.

mod resubmit;

use crate::clock::monotonic_ms;
use crate::runtime::blocking::{Lane, blocking_in};
use crate::runtime::perturb::{Step, pause};
use crate::runtime::signal::Signal;
use crate::shard::Shard;
use crate::shard::timing::Doing;
use glommio::GlommioError;
use glommio::io::{DmaBuffer, DmaFile, OpenOptions};
use hashbrown::HashMap;
use resubmit::{is_cancelled, is_written, resubmit};
use ringlog_storage::job;
use ringlog_storage::wal::writer::{CommitBuffer, Submission};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A commit's memory: glommio's, so that the kernel may know it already.
pub struct DmaCommit(DmaBuffer);

impl CommitBuffer for DmaCommit {
    fn with_capacity(bytes: usize) -> DmaCommit {
        DmaCommit(glommio::allocate_dma_buffer(bytes))
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        self.0.as_bytes_mut()
    }

    fn cut(&mut self, bytes: usize) {
        self.0.trim_to_size(bytes);
    }
}

/// The WAL's files, and the commits that wait to be written to them.
#[derive(Default)]
pub struct WalFiles {
    /// By number. A file keeps its handle through all its uses, until it is removed.
    open: HashMap<u32, Rc<DmaFile>, foldhash::fast::RandomState>,
    /// Commits that wait for lagging segment writes. They are woken whenever a job is done.
    held_commits: Vec<Rc<Signal>>,
}

impl Shard {
    /// Moves the store's outputs on: commits, jobs, events. Called whenever something went in.
    pub fn pump(self: &Rc<Self>) {
        self.pulse.beat();
        self.move_on();
    }

    /// As [`pump`](Self::pump), but says nothing to the watchdog: looking whether there is work is none.
    pub(super) fn move_on(self: &Rc<Self>) {
        loop {
            self.carry_io();
            // Those who were told may have appended more. Followers are sent what is appended.
            if !(self.deliver_events() | self.carry_replication()) {
                break;
            }
        }
        self.note_durable();
    }

    /// Gives the disk what was appended in a turn of this thread as one commit, behind all that the turn appends. Requests of
    /// one record took 5.5 instead of 6.2 us of CPU so, those of 64 KiB 7 % less (medians of 5 and 7 in turn with one build).
    pub(super) async fn commit_each_turn(self: Rc<Self>) {
        loop {
            self.appended.wait().await;
            while self.submit_commit() {}
            if self.store.borrow().wal().is_stalled() {
                // There is no room: a file is asked for.
                self.move_on();
            }
        }
    }

    /// Returns whether there was a commit, and room for it.
    fn submit_commit(self: &Rc<Self>) -> bool {
        let Some(submission) = self.store.borrow_mut().next_commit() else { return false };
        self.counters.wal_commits.increment();
        self.commit_begins(submission.last_lsn);
        let shard = Rc::clone(self);
        glommio::spawn_local(async move { shard.write_commit(submission).await }).detach();
        true
    }

    /// Starts what the store wants to be done.
    fn carry_io(self: &Rc<Self>) {
        // A commit that is full waits for nothing, and none does where this turn has taken long already.
        let is_late = || glommio::executor().need_preempt();
        while (self.store.borrow().wal().is_stalled() || is_late()) && self.submit_commit() {}
        if self.store.borrow().wal().has_due() {
            self.appended.set();
        }
        loop {
            let Some((id, work)) = self.store.borrow_mut().next_job() else { break };
            let shard = Rc::clone(self);
            let (disk, files) = (self.node.disk.clone(), self.node.files.clone());
            let segments = self.node.segments.clone();
            glommio::spawn_local(async move {
                let name = work.name();
                if let Some(file) = work.removes_wal() {
                    shard.close_wal_file(file).await;
                }
                pause(Step::Job).await;
                let lane = if work.prepares_wal() { Lane::Wal } else { Lane::Store };
                let run = blocking_in(lane, move || {
                    let ((removed, folder), cut) = (work.removes(), work.cuts());
                    let output = job::run(&*disk, &files, work);
                    removed.iter().for_each(|path| segments.forget(path));
                    folder.iter().for_each(|dir| segments.forget_below(dir));
                    cut.iter().for_each(|(dir, cuts)| segments.cut(dir, *cuts));
                    output
                });
                shard.jobs_out.set(shard.jobs_out.get() + 1);
                let outcome = run.await;
                shard.jobs_out.set(shard.jobs_out.get() - 1);
                pause(Step::Job).await;
                match outcome {
                    Ok(output) => {
                        match &output {
                            job::Output::Damaged(error) => {
                                tracing::error!(job = name, %error, "corrupt or unreadable log data");
                            }
                            job::Output::Uncut(error) => {
                                tracing::warn!(job = name, %error, "cannot truncate log");
                            }
                            _ => {}
                        }
                        shard.store.borrow_mut().job_done(id, output);
                        let held = std::mem::take(&mut shard.wal_files.borrow_mut().held_commits);
                        held.iter().for_each(|commit| commit.set());
                        shard.pump();
                    }
                    Err(error) => shard.node.fatal(&format!("{name} failed: {error}")),
                }
            })
            .detach();
        }
    }

    /// Tells those who wait for the log itself.
    fn note_durable(&self) {
        let store = self.store.borrow();
        let durable = store.wal().durable();
        if !store.wal().is_idle() || store.wal().has_unstated() || store.is_checkpointing() {
            self.note_activity();
        }
        drop(store);
        if self.durable_seen.replace(durable) != durable {
            for signal in self.durability.take() {
                signal.set();
            }
        }
    }

    async fn write_commit(self: Rc<Self>, submission: Submission<DmaCommit>) {
        let Submission { commit, file, position, buffer, .. } = submission;
        let path = || self.store.borrow().wal_path(file);
        let handle = match self.wal_file(file).await {
            Ok(handle) => Some(handle),
            Err(error) if is_cancelled(&error) => None,
            Err(error) => return self.node.fatal(&format!("opening {} failed: {error}", path())),
        };
        let buffer = Rc::new(buffer.0);
        self.counters.wal_bytes.add(buffer.len() as u64);
        if self.commits_out.replace(self.commits_out.get() + 1) == 0 {
            self.commit_moved_ms.set(monotonic_ms());
        }
        self.wait_for_segments().await;
        pause(Step::Commit).await;
        let submitted = match handle {
            Some(handle) => is_written(handle.write_rc_at(Rc::clone(&buffer), position).await, buffer.len()),
            None => Ok(false),
        };
        let written = match submitted {
            Ok(true) => Ok(()),
            Ok(false) => resubmit(Arc::clone(&self.node.disk), path(), position, buffer.as_bytes()).await,
            Err(error) => Err(error),
        };
        drop(buffer);
        self.commits_out.set(self.commits_out.get() - 1);
        let now = monotonic_ms();
        self.commit_moved_ms.set(now);
        self.node.committed_ms.store(now, Ordering::Relaxed);
        match written {
            Ok(()) => {
                self.store.borrow_mut().commit_written(commit);
                let durable = self.store.borrow().wal().durable();
                self.commits_end(durable);
                self.heard_from(self.node.node_id);
                let began_ns = self.now_ns();
                self.pump();
                self.did(Doing::Commit, began_ns);
            }
            Err(error) => self.node.fatal(&format!("writing {} failed: {error}", path())),
        }
    }

    /// Holds a commit back while segment writes lag too far behind the WAL. To the store this is a slow disk.
    async fn wait_for_segments(&self) {
        while self.store.borrow().segments_lag() {
            let job_done = Rc::new(Signal::default());
            self.wal_files.borrow_mut().held_commits.push(Rc::clone(&job_done));
            job_done.wait().await;
            // The disk makes progress, so the wait is no stall.
            self.commit_moved_ms.set(monotonic_ms());
        }
    }

    /// Lets go of a WAL file that is to be removed, so that its space is free and a later file of its number is
    /// opened anew. Nothing is being written to it.
    async fn close_wal_file(&self, file: u32) {
        let handle = self.wal_files.borrow_mut().open.remove(&file);
        if let Some(handle) = handle
            && let Err(error) = handle.close_rc().await
        {
            tracing::warn!(file, %error, "cannot close WAL file");
        }
    }

    async fn wal_file(&self, file: u32) -> Result<Rc<DmaFile>, GlommioError<()>> {
        if let Some(handle) = self.wal_files.borrow().open.get(&file) {
            return Ok(Rc::clone(handle));
        }
        // One command where the device can force unit access: a commit needs no sync of its own.
        let mut options = OpenOptions::new();
        options.read(true).write(true).custom_flags(libc::O_DSYNC);
        let path = self.node.data_dir.join(self.store.borrow().wal_path(file));
        let opened = options.dma_open(&path).await?;
        let handle =
            Rc::clone(self.wal_files.borrow_mut().open.entry(file).or_insert_with(|| Rc::new(opened)));
        Ok(handle)
    }
}

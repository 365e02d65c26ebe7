//! The Raft log's writes: one batch of them is on its way to the disk at a time, on a helper thread, and those that
//! come meanwhile are the next batch. The control loop never waits for the disk.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use super::signal::Inbox;
use crate::runtime::blocking::blocking;
use crate::runtime::task;
use crate::runtime::timer;
use ringlog_machine::control_plane::consensus::Persist;
use ringlog_machine::control_plane::files::raft_log::RaftLog;

/// How long nothing is written until the disk is told that the last write is durable.
const IDLE: Duration = Duration::from_millis(5);
/// A write that found no room is tried again after this time.
const FULL_RETRY: Duration = Duration::from_millis(100);
/// Between two looks at whether the last write is done, at the end.
const FINISH_LOOK: Duration = Duration::from_millis(1);
/// Writes that go to the disk together.
const BATCH_MAX: usize = 64;

/// What became of writes.
#[derive(Debug)]
pub enum Written {
    /// This write and all before it are durable.
    Durable(u64),
    /// The disk is full: writes wait.
    Full,
    /// There is room again.
    Room,
    /// The state on disk is unknowable.
    Failed(io::Error),
}

/// See the module's documentation.
pub struct Writer {
    log: RefCell<Option<RaftLog>>,
    waiting: RefCell<VecDeque<Persist>>,
    is_full: Cell<bool>,
    has_failed: Cell<bool>,
    bytes: Cell<u64>,
    has_reserve: Cell<bool>,
    done: Rc<Inbox<Written>>,
}

impl Writer {
    /// Over a log that was opened. What becomes of writes goes to `done`.
    pub fn new(log: RaftLog, done: Rc<Inbox<Written>>) -> Rc<Writer> {
        let (bytes, has_reserve) = (Cell::new(log.bytes()), Cell::new(log.has_reserve()));
        let log = RefCell::new(Some(log));
        let (is_full, has_failed) = (Cell::new(false), Cell::new(false));
        Rc::new(Writer { log, waiting: RefCell::default(), is_full, has_failed, bytes, has_reserve, done })
    }

    /// Bytes of the log file as of the last write: when to take a snapshot.
    pub fn bytes(&self) -> u64 {
        self.bytes.get()
    }

    /// Whether the log has room in advance, as of the last write.
    pub fn has_reserve(&self) -> bool {
        self.has_reserve.get()
    }

    fn look_at(&self, log: &RaftLog) {
        self.bytes.set(log.bytes());
        self.has_reserve.set(log.has_reserve());
    }

    /// Whether writes wait for room.
    pub fn is_full(&self) -> bool {
        self.is_full.get()
    }

    /// Writes this after all that was asked for before.
    pub fn write(self: &Rc<Self>, persist: Persist) {
        self.waiting.borrow_mut().push_back(persist);
        self.begin();
    }

    fn begin(self: &Rc<Self>) {
        let Some(log) = self.log.take() else { return };
        task::spawn(Rc::clone(self).run(log));
    }

    /// Writes until nothing is left to write and the disk was told so.
    async fn run(self: Rc<Self>, mut log: RaftLog) {
        loop {
            let batch: Vec<Persist> = {
                let mut waiting = self.waiting.borrow_mut();
                let count = waiting.len().min(BATCH_MAX);
                waiting.drain(..count).collect()
            };
            let Some(last) = batch.last().map(|write| write.number) else {
                self.log.replace(Some(log));
                self.state_when_idle();
                return;
            };
            let (back, batch, outcome) = blocking(move || {
                let outcome = log.persist(&batch);
                (log, batch, outcome)
            })
            .await;
            log = back;
            self.look_at(&log);
            match outcome {
                Ok(done) => {
                    let is_full = done < batch.len();
                    if done > 0 {
                        let number = if is_full { batch[done - 1].number } else { last };
                        self.done.push(Written::Durable(number));
                    }
                    if self.is_full.replace(is_full) != is_full {
                        self.done.push(if is_full { Written::Full } else { Written::Room });
                    }
                    self.put_back(batch.into_iter().skip(done));
                    if is_full {
                        timer::sleep(FULL_RETRY).await;
                    }
                }
                // The loop ends the process: the log stays away, so that nothing is written after it.
                Err(error) => return self.fail(error),
            }
        }
    }

    /// What found no room is the first to be written when there is some.
    fn put_back(&self, writes: impl DoubleEndedIterator<Item = Persist>) {
        let mut waiting = self.waiting.borrow_mut();
        writes.rev().for_each(|write| waiting.push_front(write));
    }

    fn fail(&self, error: io::Error) {
        self.has_failed.set(true);
        self.done.push(Written::Failed(error));
    }

    /// At the end: waits for the write that is on its way, and tells the disk what is durable. A full disk is not
    /// waited for.
    pub async fn finish(self: &Rc<Self>) {
        while self.log.borrow().is_none() && !self.is_full.get() && !self.has_failed.get() {
            timer::sleep(FINISH_LOOK).await;
        }
        self.state_durable().await;
    }

    /// Tells the disk what is durable, unless more is written soon.
    fn state_when_idle(self: &Rc<Self>) {
        let writer = Rc::clone(self);
        task::spawn(async move {
            timer::sleep(IDLE).await;
            writer.state_durable().await;
        });
    }

    /// Tells the disk what is durable. Where it has no room for that, the next write tells it.
    async fn state_durable(self: &Rc<Self>) {
        let Some(mut log) = self.log.take() else { return };
        let (log, outcome) = blocking(move || {
            let outcome = log.state_durable();
            (log, outcome)
        })
        .await;
        if let Err(error) = outcome {
            return self.fail(error);
        }
        self.look_at(&log);
        self.log.replace(Some(log));
        if !self.waiting.borrow().is_empty() {
            self.begin();
        }
    }
}

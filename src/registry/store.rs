//! The shell around the follower and the write protocol. Requests call it from many threads.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock, RwLockReadGuard};
use std::thread::sleep;
use std::time::Duration;

use serde_json::Value;
use uuid::Uuid;

use crate::command::Command;
use crate::error::{Code, Error, Result};
use crate::follower::{Fault, Follower};
use crate::inherited;
use crate::topic::{Reader, Writer};
use crate::write::{Call, Write, backoff_ms};
use ringlog_client::kafka::Client;
use ringlog_machine::base::backoff::Backoff;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::logging;

const UNPOISONED: &str = "a panic ends the process";
/// The pause between the attempts of the first load.
const LOAD_PAUSE: Duration = Duration::from_millis(200);
/// The most problems of an inherited topic that the log describes.
const PROBLEMS_MAX: usize = 100;

/// Ringlog's version and commit.
pub(crate) fn version() -> (&'static str, &'static str) {
    let text = ringlog_platform::version::get();
    text.trim_end_matches(')').split_once(" (").unwrap_or((text, "unknown"))
}

/// The schemas of one topic.
pub struct Store {
    follower: RwLock<Arc<Follower>>,
    reads: Mutex<Reads>,
    /// The number of reads that have begun.
    read_count: AtomicU64,
    /// Whether the last read has found no broker that serves the topic.
    was_down: AtomicBool,
    writer: Mutex<Writer>,
    /// The time from the last transaction's begin to its commit.
    write_ms: AtomicU64,
    timeout_ms: u64,
}

struct Reads {
    reader: Reader,
    last_result: std::result::Result<(), Fault>,
}

impl Store {
    /// Loads the topic, if it exists. Waits while it has no leader or is being restored, until `is_stopped`.
    pub fn open(client: Client, topic: &str, is_stopped: &dyn Fn() -> bool) -> Result<Option<Store>> {
        let store = Store {
            follower: RwLock::default(),
            timeout_ms: client.timeout_ms(),
            writer: Mutex::new(Writer::new(client.fork(), topic)),
            reads: Mutex::new(Reads { reader: Reader::new(client, topic), last_result: Ok(()) }),
            write_ms: AtomicU64::new(0),
            read_count: AtomicU64::new(0),
            was_down: AtomicBool::new(false),
        };
        while let Err(fault) = store.read() {
            match fault {
                Fault::Fatal(error) => return Err(error),
                Fault::Transient(_) if is_stopped() => return Ok(None),
                Fault::Transient(_) => sleep(LOAD_PAUSE),
            }
        }
        if let Err(Fault::Fatal(error)) = store.writer.lock().expect(UNPOISONED).check_policy() {
            return Err(error);
        }
        if let Err(error) = store.follower().state().check_complete() {
            logging::warn!(topic, reason = error.message, "the registry refuses changes");
        }
        Ok(Some(store))
    }

    /// Logs what another registry has written that this one cannot serve. It parses every schema, and holds no lock.
    pub fn report_inherited(&self) {
        if !self.reads.lock().expect(UNPOISONED).reader.has_foreign_records {
            return;
        }
        let problems = inherited::problems(self.snapshot().state());
        for problem in problems.iter().take(PROBLEMS_MAX) {
            logging::warn!(problem, "the topic has content that the registry cannot serve");
        }
        logging::info!(problems = problems.len(), "checked the records of another registry");
    }

    pub(crate) fn cluster_id(&self) -> Result<String> {
        Ok(self.reads.lock().expect(UNPOISONED).reader.cluster_id()?)
    }

    /// Afterwards the state has every write that any instance had acknowledged before.
    pub fn refresh(&self) -> Result<()> {
        Ok(self.read()?)
    }

    /// Whether no broker serves the topic on the registry's own connections. It does not wait during a known outage.
    pub fn is_down(&self) -> bool {
        self.was_down() || matches!(self.read(), Err(Fault::Transient(_)))
    }

    /// The same as of the last read.
    pub fn was_down(&self) -> bool {
        self.was_down.load(Ordering::Relaxed)
    }

    pub(crate) fn follower(&self) -> RwLockReadGuard<'_, Arc<Follower>> {
        self.follower.read().expect(UNPOISONED)
    }

    /// For work that parses schemas. It holds no lock: a record that arrives meanwhile is applied to a copy of the indexes.
    pub(crate) fn snapshot(&self) -> Arc<Follower> {
        Arc::clone(&self.follower())
    }

    /// Callers share a read that began after they arrived.
    fn read(&self) -> std::result::Result<(), Fault> {
        let arrived = self.read_count.load(Ordering::SeqCst);
        let mut reads = self.reads.lock().expect(UNPOISONED);
        if self.read_count.load(Ordering::SeqCst) == arrived {
            self.read_count.fetch_add(1, Ordering::SeqCst);
            let result = self.catch_up(&mut reads.reader);
            match (&reads.last_result, result.clone().map_err(Error::from)) {
                (Ok(()), Err(error)) => {
                    logging::warn!(reason = error.message, "cannot read the registry's topic")
                }
                (Err(_), Ok(())) => logging::info!("the registry's topic is readable again"),
                _ => {}
            }
            self.was_down.store(matches!(result, Err(Fault::Transient(_))), Ordering::Relaxed);
            reads.last_result = result;
        }
        reads.last_result.clone()
    }

    fn catch_up(&self, reader: &mut Reader) -> std::result::Result<(), Fault> {
        let end = reader.end()?;
        if self.follower().is_at(end)? {
            return Ok(());
        }
        let follower = || self.follower.write().expect(UNPOISONED);
        loop {
            let Some(offset) = Arc::make_mut(&mut follower()).next_fetch(end)? else { return Ok(()) };
            let fetched =
                reader.fetch(offset).inspect_err(|_| Arc::make_mut(&mut follower()).interrupted())?;
            Arc::make_mut(&mut follower()).fetched(&fetched);
        }
    }

    /// Returns the reply, and whether the topic was written to.
    pub(crate) fn write(&self, command: Command) -> Result<(Value, bool)> {
        let deadline_ms = monotonic_ms().saturating_add(self.timeout_ms);
        let pause = |ms: u64, reason: &str| match monotonic_ms() + ms < deadline_ms {
            true => {
                sleep(Duration::from_millis(ms));
                Ok(())
            }
            false => {
                Err(Code::Timeout.error(format!("The change has timed out, and may yet apply: {reason}")))
            }
        };
        let (mut wait, mut failures, mut began_ms) = (Backoff::<2, 200>::default(), 0, 0);
        let random = || Uuid::new_v4().as_u64_pair().1;
        // Most registrations find their schema, and do not wait for the writer.
        let (mut write, mut call, mut writer) = (Write::new(command), Call::Read, None);
        let mut has_written = false;
        loop {
            let result = match (call, &mut writer) {
                (Call::Respond(reply), _) => return Ok((reply?, has_written)),
                (Call::Read, _) => self.read().map(|()| 0),
                (Call::BackOff(reason), _) => {
                    failures += 1;
                    pause(backoff_ms(self.write_ms.load(Ordering::Relaxed), failures, random()), &reason)?;
                    Ok(0)
                }
                (Call::Wait, _) => Ok(pause(wait.next(random()), "its commit is not visible").map(|()| 0)?),
                (Call::Begin, writer) => {
                    let writer = writer.get_or_insert_with(|| self.writer.lock().expect(UNPOISONED));
                    pause(0, "other changes were ahead of it")?;
                    began_ms = monotonic_ms();
                    self.begin(writer).map(|()| 0)
                }
                (Call::Append(records), Some(writer)) => writer.append(&records),
                (Call::Commit, Some(writer)) => {
                    has_written = true;
                    self.write_ms.store(monotonic_ms() - began_ms, Ordering::Relaxed);
                    writer.commit().map(|()| 0)
                }
                (Call::Append(_) | Call::Commit, None) => unreachable!("a transaction begins first"),
            };
            call = write.advance(&self.snapshot(), result);
        }
    }

    fn begin(&self, writer: &mut Writer) -> std::result::Result<(), Fault> {
        if self.follower().position() == 0 {
            writer.create_if_missing()?;
        }
        writer.check_policy()?;
        if self.reads.lock().expect(UNPOISONED).reader.has_foreign_records {
            writer.check_no_other_registry()?;
        }
        writer.fence()
    }
}

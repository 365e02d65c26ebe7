//! A broker's recent latencies and metrics, for clients that connect after an incident, and its clients' usage. No shard
//! takes its locks.

use super::history::{History, Past};
use super::metrics::Metrics;
use super::readings::{PastReadings, Reading, Readings};
use super::sample::Sample;
use super::usage::{Ledger, Store};
use crate::clock::{monotonic_ms, wall_ms};
use crate::host::workers::Pool;
use ringlog_machine::base::latency::Query;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender, TrySendError};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError, Weak};

/// The APIs whose latencies are recorded. A busy one costs about 2 MB.
const APIS: [&str; 2] = ["Produce", "Fetch"];
/// The key of this broker in its own histories.
const OWN: i32 = 0;
/// The full ledgers that may wait for the recorder, beside one from each shard.
const FULL_LEDGERS_MAX: usize = 4;

/// What wakes the recorder's thread.
pub(crate) enum Input {
    Ledger(Ledger),
    Stop,
}

pub(crate) struct Recorder {
    /// Weak, because the metrics refer to the state that holds the recorder.
    pub metrics: OnceLock<Weak<Metrics>>,
    /// Runs scrapes, which wait for shards and other brokers.
    pub pool: Pool,
    /// The shards that missed the last scrape.
    pub late_shards: AtomicUsize,
    /// The pairs of group and topic that the last scrape has visited.
    pub commits: AtomicUsize,
    latencies: [Mutex<History>; APIS.len()],
    /// The latest reading for a client, and the periodic ones.
    readings: Mutex<(Option<Reading>, PastReadings)>,
    usage: Mutex<Store>,
    pub sender: SyncSender<Input>,
    /// Locked by the recorder's thread.
    pub inputs: Mutex<Receiver<Input>>,
}

impl Recorder {
    pub fn new(shards: usize) -> Recorder {
        let (sender, inputs) = mpsc::sync_channel(shards + FULL_LEDGERS_MAX);
        Recorder {
            usage: Mutex::default(),
            sender,
            inputs: Mutex::new(inputs),
            metrics: OnceLock::new(),
            pool: Pool::limited("scrape", 1),
            late_shards: AtomicUsize::new(0),
            commits: AtomicUsize::new(0),
            latencies: Default::default(),
            readings: Mutex::default(),
        }
    }

    /// Takes a shard's ledger and leaves an empty one, unless too many are waiting. It does not block.
    #[cold]
    pub fn offer_ledger(&self, ledger: &mut Ledger) -> bool {
        let result = self.sender.try_send(Input::Ledger(std::mem::take(ledger)));
        if let Err(TrySendError::Full(Input::Ledger(refused))) = result {
            *ledger = refused;
            return false;
        }
        true
    }

    pub fn usage(&self) -> MutexGuard<'_, Store> {
        lock(&self.usage)
    }

    /// Adds a second to each history.
    pub fn record_latencies(&self, sample: impl Fn(&Query) -> Sample) {
        for (api, history) in APIS.into_iter().zip(&self.latencies) {
            let mut history = lock(history);
            let since_ms = Some(history.cursor_ms(OWN));
            let query = Query { api: Some(api.to_owned()), since_ms, ..Query::default() };
            history.record(OWN, wall_ms(), Ok(sample(&query)));
        }
    }

    /// `None` unless the query selects all shards of a recorded API.
    pub fn past(&self, query: &Query) -> Option<Past> {
        let selects_all = query.shard.is_none() && !query.is_filtered();
        let index = APIS.iter().position(|api| selects_all && query.api.as_deref() == Some(api))?;
        lock(&self.latencies[index]).past(OWN)
    }

    /// Adds a periodic reading. It blocks.
    pub fn record_metrics(&self) {
        let (latest, past) = &mut *lock(&self.readings);
        if let Some(reading) = self.scrape() {
            *latest = None;
            past.push(reading);
        }
    }

    /// The readings, of which the first was taken at `oldest_ms` or later. It blocks.
    pub fn readings(&self, oldest_ms: u64) -> Option<Readings> {
        let (latest, past) = &mut *lock(&self.readings);
        *latest = latest.take().filter(|reading| reading.uptime_ms >= oldest_ms).or_else(|| self.scrape());
        Some(Readings {
            late_shards: self.late_shards.load(Ordering::Relaxed),
            ..past.with_current(latest.as_ref()?)
        })
    }

    fn scrape(&self) -> Option<Reading> {
        Some(Reading::parse(monotonic_ms(), &self.metrics.get()?.upgrade()?.encode()))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

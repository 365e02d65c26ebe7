//! The shell of the I/O [`Scheduler`]: one for each device.
//!
//! Background I/O runs on worker threads, which block here until it is their turn. Shards never block: they publish
//! their foreground writes and debts in atomics.
//!
//! | File | Contents |
//! |---|---|
//! | `disk` | the [`Disk`](ringlog_storage::disk::Disk) that splits a classed thread's I/O into turns |
//! | `meter` | the drive's limits, the pace of its writers, and their turns |
//! | `trash` | removed files, and the thread that frees them |
//! | `watch` | whether the reads of a directory hang |

mod disk;
mod meter;
mod trash;
mod watch;

pub(crate) use disk::{ScheduledDisk, with_class};
pub(crate) use meter::{Completion, Meter};
pub(crate) use trash::Trash;
pub(crate) use watch::ReadWatch;

use crate::clock::monotonic_ns;
use ringlog_machine::base::io::{Grant, IDLE_AFTER_NS, Load, Operation, Pressure, Request, Scheduler};
use ringlog_storage::background::{Class, ClassSet, Debt};
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{self, Thread};
use std::time::Duration;

const NEVER: u64 = u64::MAX;

/// A number on cache lines of its own.
#[derive(Default)]
#[repr(align(128))]
pub(crate) struct Padded(pub AtomicU64);

pub struct Device {
    scheduler: Mutex<Scheduler<Arc<Waiter>>>,
    /// [`Scheduler::next_poll_ns`], or [`NEVER`]. Every commit reads it.
    next_poll_ns: Padded,
    shards: Vec<ShardLoad>,
    classes: [ClassCounters; Class::ALL.len()],
    pub(crate) meter: Meter,
}

/// One shard's part of the [`Load`], on cache lines of its own.
#[derive(Default)]
#[repr(align(128))]
struct ShardLoad {
    writes: AtomicU32,
    /// 0 before the first write.
    completed_ns: AtomicU64,
    took_ns: AtomicU64,
    pressure: [AtomicU64; 2],
    /// When a producer's records last became durable.
    produced_ms: AtomicU64,
    debts: [AtomicU8; Class::ALL.len()],
}

impl ShardLoad {
    fn pressure(&self) -> Pressure {
        Pressure(self.pressure.each_ref().map(|bucket| bucket.load(Relaxed)))
    }
}

#[derive(Default)]
struct ClassCounters {
    bytes: AtomicU64,
    wait_ns: AtomicU64,
    busy_ns: AtomicU64,
    in_flight: AtomicU32,
    finished_ns: AtomicU64,
}

/// A class's totals since the start, and its current debt.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClassStats {
    pub bytes: u64,
    pub wait_ns: u64,
    pub busy_ns: u64,
    pub debt: Debt,
}

struct Waiter {
    thread: Thread,
    grant: OnceLock<Grant>,
}

/// One piece of background I/O is at the device until this is dropped.
pub struct Turn<'a> {
    device: &'a Device,
    class: Class,
    operation: Operation,
    grant: Grant,
    started_ns: u64,
}

impl Device {
    pub fn new(shards: usize) -> Device {
        Device {
            scheduler: Mutex::default(),
            next_poll_ns: Padded(NEVER.into()),
            shards: (0..shards).map(|_| ShardLoad::default()).collect(),
            classes: Default::default(),
            meter: Meter::new(shards),
        }
    }

    /// [`Meter::observe`], with the scheduler's model of the drive.
    pub(crate) fn observe(&self, now_ns: u64, commits_in_flight: usize) -> u64 {
        self.meter.observe(&self.scheduler, now_ns, commits_in_flight)
    }

    /// A shard submits a commit or a direct write.
    pub fn begin_foreground(&self, shard: usize) {
        self.shards[shard].writes.fetch_add(1, Relaxed);
    }

    pub fn end_foreground(&self, shard: usize, bytes: u64, began_ns: u64, now_ns: u64) {
        let (load, took_ns) = (&self.shards[shard], now_ns.saturating_sub(began_ns));
        let pressure = load.pressure().with_write(now_ns, bytes, took_ns);
        load.pressure.iter().zip(pressure.0).for_each(|(bucket, empty_ns)| bucket.store(empty_ns, Relaxed));
        load.took_ns.store(took_ns, Relaxed);
        load.completed_ns.store(now_ns, Relaxed);
        load.writes.fetch_sub(1, SeqCst);
        if now_ns >= self.next_poll_ns.0.load(SeqCst) {
            self.poll();
        }
    }

    /// A producer's records have become durable, on a leader or a follower.
    pub fn on_produced(&self, shard: usize, now_ms: u64) {
        self.shards[shard].produced_ms.store(now_ms, Relaxed);
    }

    /// Of the shards' debts for a class, the highest counts.
    pub fn set_debt(&self, class: Class, shard: usize, debt: Debt) {
        let published = &self.shards[shard].debts[class as usize];
        if published.load(Relaxed) != debt.0 && published.swap(debt.0, SeqCst) < debt.0 {
            self.poll();
        }
    }

    /// Counts background bytes that a commit has just written, without a turn of their own.
    pub fn record(&self, class: Class, bytes: u64, now_ns: u64) {
        let counters = &self.classes[class as usize];
        counters.bytes.fetch_add(bytes, Relaxed);
        counters.finished_ns.fetch_max(now_ns, Relaxed);
    }

    /// Whether foreground I/O is active.
    pub fn is_busy(&self) -> bool {
        let since_ns = monotonic_ns().saturating_sub(IDLE_AFTER_NS);
        self.shards
            .iter()
            .any(|load| load.writes.load(Relaxed) > 0 || load.completed_ns.load(Relaxed) > since_ns)
    }

    /// Whether no shard has more than a moderate load.
    pub(crate) fn is_moderate(&self, now_ns: u64) -> bool {
        self.shards.iter().all(|load| load.pressure().is_moderate(now_ns))
    }

    /// The classes that have been at the device at any time since then.
    pub fn classes_since(&self, since_ns: u64) -> ClassSet {
        let was_active = |class: &Class| {
            let counters = &self.classes[*class as usize];
            counters.in_flight.load(SeqCst) > 0 || counters.finished_ns.load(Relaxed) > since_ns
        };
        Class::ALL.into_iter().filter(was_active).collect()
    }

    pub fn stats(&self, class: Class) -> ClassStats {
        let counters = &self.classes[class as usize];
        ClassStats {
            bytes: counters.bytes.load(Relaxed),
            wait_ns: counters.wait_ns.load(Relaxed),
            busy_ns: counters.busy_ns.load(Relaxed),
            debt: self.load(monotonic_ns()).debts[class as usize],
        }
    }

    /// Blocks until a piece of up to `bytes` may start.
    pub fn turn(&self, class: Class, operation: Operation, bytes: u64) -> Turn<'_> {
        let requested_ns = monotonic_ns();
        let waiter = Arc::new(Waiter { thread: thread::current(), grant: OnceLock::new() });
        let request = Request { class, operation, bytes };
        let mut patience =
            self.step(self.lock(), |scheduler| scheduler.request(request, Arc::clone(&waiter)));
        let grant = loop {
            if let Some(grant) = waiter.grant.get() {
                break *grant;
            }
            thread::park_timeout(patience);
            if waiter.grant.get().is_none() {
                patience = self.step(self.lock(), |_| {});
            }
        };
        let (counters, started_ns) = (&self.classes[class as usize], monotonic_ns());
        counters.wait_ns.fetch_add(started_ns - requested_ns, Relaxed);
        counters.in_flight.fetch_add(1, Relaxed);
        Turn { device: self, class, operation, grant, started_ns }
    }

    fn lock(&self) -> MutexGuard<'_, Scheduler<Arc<Waiter>>> {
        self.scheduler.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the requests that a change of the load allows, without blocking. If a worker holds the lock and misses
    /// the change, they start at the next completion or at their timeout.
    fn poll(&self) {
        if self.next_poll_ns.0.load(SeqCst) != NEVER
            && let Ok(scheduler) = self.scheduler.try_lock()
        {
            self.step(scheduler, |_| {});
        }
    }

    /// Gives the scheduler an input, and wakes the threads whose turn it is. Returns when to step again at the latest.
    fn step(
        &self,
        mut scheduler: MutexGuard<'_, Scheduler<Arc<Waiter>>>,
        input: impl FnOnce(&mut Scheduler<Arc<Waiter>>),
    ) -> Duration {
        let now_ns = monotonic_ns();
        scheduler.observe(now_ns, self.load(now_ns));
        input(&mut scheduler);
        let granted: Vec<_> = std::iter::from_fn(|| scheduler.next_grant()).collect();
        self.next_poll_ns.0.store(scheduler.next_poll_ns().unwrap_or(NEVER), SeqCst);
        let patience = Duration::from_nanos(scheduler.patience_ns());
        drop(scheduler);
        for (waiter, grant) in granted {
            waiter.grant.set(grant).expect("a request is granted once");
            waiter.thread.unpark();
        }
        patience
    }

    fn load(&self, now_ns: u64) -> Load {
        let mut load =
            Load { is_light: true, is_moderate: true, shards: self.shards.len(), ..Load::default() };
        let mut produced_ms = 0;
        for shard in &self.shards {
            produced_ms = produced_ms.max(shard.produced_ms.load(Relaxed));
            load.is_writing |= shard.writes.load(SeqCst) > 0;
            let pressure = shard.pressure();
            load.is_light &= pressure.is_light(now_ns);
            load.is_moderate &= pressure.is_moderate(now_ns);
            let completed_ns = shard.completed_ns.load(Relaxed);
            if completed_ns > load.completed_ns.unwrap_or(0) {
                (load.completed_ns, load.took_ns) = (Some(completed_ns), shard.took_ns.load(Relaxed));
            }
            for (highest, debt) in load.debts.iter_mut().zip(&shard.debts) {
                *highest = Debt(debt.load(Relaxed)).max(*highest);
            }
        }
        let expiry_ns = produced_ms * 1_000_000 + IDLE_AFTER_NS;
        load.is_only_coordinators = load.completed_ns >= Some(expiry_ns);
        load
    }
}

impl Turn<'_> {
    /// All of the bytes that were requested, or fewer in whole blocks.
    pub fn bytes(&self) -> u64 {
        self.grant.bytes
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let (counters, now_ns) = (&self.device.classes[self.class as usize], monotonic_ns());
        let took_ns = now_ns - self.started_ns;
        counters.bytes.fetch_add(self.grant.bytes, Relaxed);
        counters.busy_ns.fetch_add(took_ns, Relaxed);
        counters.finished_ns.fetch_max(now_ns, Relaxed);
        counters.in_flight.fetch_sub(1, SeqCst);
        if matches!(self.operation, Operation::Read | Operation::Write) {
            // The governor counts these two by the records that cause them.
            let has_debt = !matches!(self.class, Class::Flush | Class::Preallocation)
                && self.device.shards.iter().any(|load| load.debts[self.class as usize].load(Relaxed) > 0);
            let piece = Completion { bytes: self.grant.bytes, began_ns: self.started_ns, ended_ns: now_ns };
            self.device.meter.on_background(piece, self.operation == Operation::Write, has_debt);
            if has_debt
                && self.operation == Operation::Read
                && matches!(self.class, Class::Read | Class::Copy)
            {
                self.device.meter.on_awaited(piece.bytes);
            }
        }
        self.device.step(self.device.lock(), |scheduler| scheduler.finish(self.grant, took_ns));
    }
}

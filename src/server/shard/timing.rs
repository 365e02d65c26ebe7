//! The shard's clock, the latencies of its requests, and its stalls.
//!
//! Reading the clock costs as much as some small requests, so the reading is cached. It is refreshed when input arrives,
//! and after enough work: many small requests share one reading, and a large one gets its own.

use super::thread_usage::{HAS_STEAL, ThreadCounters};
use crate::clock::{monotonic_ms, monotonic_ns, wall_ms};
use crate::device::Device;
use crate::runtime::rings::Rings;
use crate::shard::Shard;
use crate::shard::connection::Conn;
use crate::telemetry::counters::ShardCounters;
use crate::telemetry::io::SLOW_REQUEST_MS;
use crate::telemetry::report::{SlowRequest, Stall, ticks_us};
use crate::telemetry::requests::Recent;
use ringlog_api::table::{FAILOVER_SLOT, REPLICA_SLOT, slot_name};
use ringlog_machine::base::latency::{
    Appended, Commits, Done, IntervalSlowest, KEPT_MINUTES, Slowest, Stage, StallMeter, TICK_NS, Trace,
};
use ringlog_machine::base::time::Time;
use ringlog_machine::data_plane::replica::{AppendTiming, TIMEOUT_RESOLUTION_MS, Until};
use ringlog_storage::background::ClassSet;
use ringlog_storage::store::VolumeIx;
use ringlog_storage::wal::Lsn;
use ringlog_wire::TopicRef;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;
use uuid::Uuid;

/// The clock is read again after this many bytes of requests or responses.
const READ_CLOCK_AFTER_BYTES: usize = 16 << 10;
/// The most stalls that are kept.
const STALLS_KEPT: usize = 128;
/// The characters of a client id that are kept with a slow request. The protocol allows 32 KiB.
const CLIENT_ID_KEPT: usize = 255;
const SLOW_REQUEST_TICKS: u32 = (SLOW_REQUEST_MS * 1_000_000 / TICK_NS) as u32;
const _: () = assert!(FAILOVER_SLOT <= u8::MAX as usize, "`Traced::slot` needs a wider type");

/// The work that a stall is attributed to.
#[derive(Clone, Copy, Debug)]
pub enum Doing {
    /// Handling the requests of one connection.
    Requests,
    /// Sending the responses of one connection.
    Answers,
    /// Completing a WAL commit.
    Commit,
    /// Handling messages from other executors.
    Messages,
    /// Handling input from a leader or a follower.
    Replicas,
    /// Housekeeping.
    Upkeep,
    /// A timer fired late, because of a long run of tasks, the kernel, or another thread on the core.
    Late,
}

impl Doing {
    fn name(self) -> &'static str {
        match self {
            Doing::Requests => "handling requests",
            Doing::Answers => "sending responses",
            Doing::Commit => "completing a WAL commit",
            Doing::Messages => "handling messages from other shards",
            Doing::Replicas => "replication",
            Doing::Upkeep => "housekeeping",
            Doing::Late => "late wake-up (busy or preempted)",
        }
    }
}

/// The shard's cached clock, and what it has recorded about slow requests and stalls.
pub struct Timing {
    now_ns: Cell<u64>,
    /// The wall clock, if it was read after `now_ns`.
    wall_ms: Cell<Option<i64>>,
    /// Bytes handled since the clock was read.
    handled: Cell<usize>,
    /// When the next tick is due. A shard that is later than this has not been watching its sockets either.
    tick_due_ns: Cell<u64>,
    /// By volume.
    wals: Box<[WalTimes]>,
    /// The broker that made progress last.
    heard_from: Cell<i32>,
    slowest: RefCell<Slowest<(SlowRequest, ClassSet)>>,
    /// Since the last publication.
    slowest_of_second: RefCell<IntervalSlowest<(SlowRequest, ClassSet)>>,
    stalls: RefCell<VecDeque<Stall>>,
    unpublished_stalls: Cell<usize>,
    /// Whether `slowest` or `stalls` has changed since it was published.
    is_new: Cell<bool>,
    thread: ThreadCounters,
    stall_meter: RefCell<StallMeter>,
    rings: Option<Rings>,
    counters: Arc<ShardCounters>,
    devices: Vec<Arc<Device>>,
}

#[derive(Default)]
struct WalTimes {
    commits: RefCell<Commits>,
    /// Appends as follower that are not durable yet.
    followed: RefCell<VecDeque<Appended>>,
    /// The next LSN before the latest records from a leader.
    lsn_before: Cell<Lsn>,
}

/// The latency trace of a request. It travels with the request until the response is sent.
#[derive(Debug)]
pub struct Traced {
    /// The index of its API in the table.
    pub slot: u8,
    /// The time spent in each stage.
    pub trace: Trace,
    /// The size of the request.
    pub bytes: u32,
    /// The last replica to make its records durable, or 0.
    pub last_replica: i32,
    /// Its first partition, if the request is slow.
    pub partition: Option<Box<str>>,
    /// The topic that it is counted for, or nil.
    pub topic: Uuid,
    /// Whether its response has an error.
    pub has_error: bool,
}

/// The times of a producer's append.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AppendTimes {
    pub done: Done,
    /// Whether its drive is short of time, so that commits wait for turns.
    pub has_turns: bool,
}

impl Traced {
    pub(super) fn new(slot: u8, trace: Trace, bytes: u32) -> Traced {
        Traced { slot, trace, bytes, last_replica: 0, partition: None, topic: Uuid::nil(), has_error: false }
    }

    /// Whether two requests can be counted at once. Small ones that arrive together and share a commit have the same times.
    #[inline]
    pub(super) fn is_like(&self, other: &Traced) -> bool {
        (self.slot, self.has_error, &self.trace, &self.topic)
            == (other.slot, other.has_error, &other.trace, &other.topic)
    }

    pub(super) fn append_done(&mut self, times: &AppendTimes) {
        if times.has_turns {
            self.trace.mark_done_in_turn(&times.done);
        }
        self.part_done(&times.done);
    }

    /// Attributes the time since the last mark to a stage.
    pub fn mark(&mut self, stage: Stage, now_ns: u64) {
        self.trace.mark(stage, now_ns);
    }

    /// Adds the times of an append that the request has waited for.
    pub fn part_done(&mut self, done: &Done) {
        self.trace.mark_done(done);
        if done.replicated_ns > 0 {
            self.last_replica = done.last_replica;
        }
    }
}

impl Timing {
    /// Must be called on the shard's executor.
    pub(crate) fn new(counters: Arc<ShardCounters>, devices: Vec<Arc<Device>>, volumes: usize) -> Timing {
        let thread = ThreadCounters::open();
        Timing {
            now_ns: Cell::default(),
            wall_ms: Cell::default(),
            handled: Cell::default(),
            tick_due_ns: Cell::default(),
            wals: (0..volumes).map(|_| WalTimes::default()).collect(),
            heard_from: Cell::default(),
            slowest: RefCell::default(),
            slowest_of_second: RefCell::default(),
            stalls: RefCell::default(),
            unpublished_stalls: Cell::default(),
            is_new: Cell::default(),
            stall_meter: RefCell::new(StallMeter::new(thread.read(), *HAS_STEAL)),
            thread,
            rings: Rings::find(),
            counters,
            devices,
        }
    }

    /// Both clocks for the machine, as they were last read.
    pub fn time(&self) -> Time {
        let wall_ms = self.wall_ms.get().unwrap_or_else(wall_ms);
        self.wall_ms.set(Some(wall_ms));
        Time { monotonic_ns: self.now_ns(), wall_ms }
    }

    /// Reads both clocks.
    pub fn read_time(&self) -> Time {
        self.read_clock();
        self.time()
    }

    /// Reads the monotonic clock, in ns.
    pub fn read_clock(&self) -> u64 {
        let now_ns = monotonic_ns();
        self.now_ns.set(now_ns);
        self.wall_ms.set(None);
        self.handled.set(0);
        now_ns
    }

    /// The cached reading, in ns.
    pub fn now_ns(&self) -> u64 {
        self.now_ns.get()
    }

    /// The cached reading, in ms.
    pub fn now_ms(&self) -> u64 {
        self.now_ns() / 1_000_000
    }

    /// Counts bytes of work, and returns the time in ns. The clock is read again after enough of them.
    pub fn handled(&self, bytes: usize) -> u64 {
        let all = self.handled.get() + bytes;
        self.handled.set(all);
        if all >= READ_CLOCK_AFTER_BYTES { self.read_clock() } else { self.now_ns() }
    }

    /// Housekeeping goes to sleep until `due_ns`. A stall until then is measured from here.
    pub(super) fn set_tick_due(&self, due_ns: u64) {
        self.tick_due_ns.set(due_ns);
        let usage = self.thread.read();
        self.stall_meter.borrow_mut().on_tick(usage);
        self.counters.major_faults.set_total(usage.major_faults);
    }

    /// Whether the next tick comes too late for a deadline.
    pub(super) fn ticks_after(&self, deadline_ms: u64) -> bool {
        self.tick_due_ns.get() / 1_000_000
            > deadline_ms.max(self.now_ms()).saturating_add(TIMEOUT_RESOLUTION_MS)
    }

    /// The latest time at which the shard was responsive, as far as its ticks show.
    pub(super) fn responsive_until_ns(&self) -> u64 {
        self.tick_due_ns.get().min(monotonic_ns())
    }

    /// A commit was submitted.
    #[inline]
    pub fn commit_begins(&self, volume: VolumeIx, last_lsn: Lsn) {
        self.wals[volume.index()].commits.borrow_mut().begins(last_lsn, self.read_clock());
    }

    /// The WAL is durable up to this frame.
    pub fn commits_end(&self, volume: VolumeIx, durable: Lsn) {
        let wal = &self.wals[volume.index()];
        wal.commits.borrow_mut().end(durable, self.read_clock());
        loop {
            let first = wal.followed.borrow_mut().pop_front_if(|first| first.lsn <= durable);
            let Some(appended) = first else { return };
            let done = wal.commits.borrow().done(appended, None);
            let mut trace = Trace::new(done.taken_ns);
            trace.mark_done(&done);
            self.counters.times.record(REPLICA_SLOT, &trace);
        }
    }

    /// Records from a leader were appended, up to the frame `lsn`.
    #[inline]
    pub fn followed(&self, volume: VolumeIx, lsn: Lsn, taken_ns: u64, bytes: usize) {
        let appended = Appended { lsn, taken_ns, appended_ns: self.handled(bytes) };
        self.wals[volume.index()].followed.borrow_mut().push_back(appended);
    }

    /// The times of an append that is acknowledged now.
    pub fn done(&self, AppendTiming { appended, waited_for, volume }: AppendTiming) -> Done {
        let replicated = match waited_for {
            None => {
                return Done {
                    taken_ns: appended.taken_ns,
                    appended_ns: appended.appended_ns,
                    ..Done::default()
                };
            }
            Some(Until::HighWatermark) => Some((self.now_ns(), self.heard_from.get())),
            Some(Until::Durable | Until::LowWatermark) => None,
        };
        self.wals[volume.index()].commits.borrow().done(appended, replicated)
    }

    /// Records which broker has just made progress: a follower, or this one's disk. The acknowledgements that follow name
    /// it as their last replica.
    pub fn heard_from(&self, node: i32) {
        self.heard_from.set(node);
    }

    /// Records the latency of `count` finished requests that are [alike](Traced::is_like).
    pub fn note_answered(&self, conn: &Conn, traced: &Traced, count: u64) {
        self.counters.times.record_many(traced.slot.into(), &traced.trace, count);
        if traced.trace.total() >= SLOW_REQUEST_TICKS {
            self.count_slow(&traced.trace, count);
        }
        if self.is_slow(traced) {
            self.keep_slow(conn, traced);
        }
    }

    /// The classes at any device during a request that ends now. Counting back from the end leaves out a long poll's wait.
    fn classes_during(&self, trace: &Trace) -> ClassSet {
        let since_ns = self.now_ns().saturating_sub(u64::from(trace.total()) * TICK_NS);
        self.devices.iter().flat_map(|device| device.classes_since(since_ns).iter()).collect()
    }

    #[cold]
    fn count_slow(&self, trace: &Trace, count: u64) {
        self.counters.times.slow.record(self.classes_during(trace), count);
    }

    #[cold]
    fn keep_slow(&self, conn: &Conn, traced: &Traced) {
        let Traced { slot, trace, bytes, last_replica, ref partition, .. } = *traced;
        let stages = Stage::all().filter(|stage| trace.spent(*stage) > 0);
        let slow = SlowRequest {
            at_ms: wall_ms(),
            api: slot_name(slot.into()).to_owned(),
            client: format!("{:.CLIENT_ID_KEPT$} {}", conn.account.client_id.borrow(), conn.peer),
            user: Some(conn.session.principal().name.to_string()),
            partition: partition.as_deref().map(String::from),
            bytes,
            last_replica: Some(last_replica).filter(|node| *node > 0),
            total_us: ticks_us(trace.total().into()),
            stages_us: stages
                .map(|stage| (stage.name().to_owned(), ticks_us(trace.spent(stage).into())))
                .collect(),
        };
        let (ticks, slow) = (trace.total(), (slow, self.classes_during(&trace)));
        if self.slowest.borrow().takes(self.now_ms(), ticks) {
            self.slowest.borrow_mut().add(self.now_ms(), ticks, slow.clone());
            self.is_new.set(true);
        }
        self.slowest_of_second.borrow_mut().add(slot, ticks, slow);
    }

    /// Whether a request is among the slowest of this minute, or of its API in this second.
    fn is_slow(&self, traced: &Traced) -> bool {
        let ticks = traced.trace.total();
        self.slowest.borrow().takes(self.now_ms(), ticks)
            || self.slowest_of_second.borrow().accepts(traced.slot, ticks)
    }

    #[cfg(test)]
    pub(super) fn stalls(&self) -> Vec<Stall> {
        self.stalls.borrow().iter().cloned().collect()
    }

    /// Publishes the slowest requests and the stalls: those of this second, and those of the last minutes if they have changed.
    pub(super) fn publish(&self) {
        let oldest_ms = wall_ms() - KEPT_MINUTES as i64 * 60_000;
        let mut stalls = self.stalls.borrow_mut();
        self.counters.times.publish_second(Recent {
            slowest: self.slowest_of_second.borrow_mut().finish(),
            stalls: stalls.iter().rev().take(self.unpublished_stalls.take()).cloned().collect(),
        });
        while stalls.pop_front_if(|stall| stall.at_ms < oldest_ms).is_some() {
            self.is_new.set(true);
        }
        if self.is_new.take() {
            let mut slowest = self.slowest.borrow_mut();
            slowest.forget(monotonic_ms());
            self.counters.times.publish_recent(Recent {
                slowest: slowest.iter().cloned().collect(),
                stalls: stalls.iter().cloned().collect(),
            });
        }
    }
}

/// Runs `append`, which takes `bytes` of records from a leader, and times them in the WAL that they went to.
pub(super) fn follow(shard: &Shard, bytes: usize, append: impl FnOnce(Time)) {
    let (timing, now) = (&shard.timing, shard.timing.time());
    let next_lsn = |volume| shard.store().volume(volume).wal().next_lsn();
    let wals = || shard.storage.volumes().zip(&timing.wals);
    wals().for_each(|(volume, wal)| wal.lsn_before.set(next_lsn(volume)));
    append(now);
    // Gathered batches have no frame yet, and are not timed.
    if let Some((volume, _)) = wals().find(|(volume, wal)| next_lsn(*volume) > wal.lsn_before.get()) {
        timing.followed(volume, next_lsn(volume) - 1, now.monotonic_ns, bytes);
    }
}

/// Adds a request's first partition to its trace, if the request is slow so far.
pub(super) fn name_if_slow(shard: &Shard, traced: &mut Traced, topic: &TopicRef<'_>, index: i32) {
    if !shard.timing.is_slow(traced) {
        return;
    }
    let name = match (shard.topic(topic), topic) {
        (Some(view), _) => view.name.to_string(),
        (None, TopicRef::Name(name)) => (*name).to_owned(),
        (None, TopicRef::Id(id)) => id.to_string(),
    };
    traced.partition = Some(format!("{name}/{index}").into());
}

/// Records a stall if the shard has served nothing else for too long since `began_ns`.
pub(super) fn check_stall(shard: &Shard, doing: Doing, began_ns: u64) {
    let us = shard.timing.read_clock().saturating_sub(began_ns) / 1_000;
    let longest_us = shard.config().stall_ms * 1_000;
    if us < longest_us {
        return;
    }
    shard.counters().stalls.increment();
    shard.counters().stalled_us.add(us);
    let times = shard.timing.stall_meter.borrow_mut().on_stall(shard.timing.thread.read(), us * 1_000);
    let stall = Stall {
        at_ms: wall_ms(),
        us,
        doing: doing.name().to_owned(),
        causes_us: times.causes_ns.iter().map(|(cause, ns)| (cause.name().to_owned(), ns / 1_000)).collect(),
        major_faults: times.major_faults,
        preemptions: times.preemptions,
        commits_out: shard.storage.commits_in_flight(),
        jobs_out: shard.storage.jobs_in_flight.get(),
        rings: shard.timing.rings.as_ref().map(Rings::depths),
    };
    let mut stalls = shard.timing.stalls.borrow_mut();
    if stalls.len() == STALLS_KEPT {
        stalls.pop_front();
    }
    stalls.push_back(stall);
    shard.timing.unpublished_stalls.update(|count| count + 1);
    shard.timing.is_new.set(true);
}

/// Records a stall if a timer fired late, unless a stall recorded since `stalls_then` already explains that.
pub(super) fn check_wake_up(shard: &Shard, due_ns: u64, stalls_then: u64) {
    if shard.counters().stalls.get() == stalls_then {
        check_stall(shard, Doing::Late, due_ns);
    }
}

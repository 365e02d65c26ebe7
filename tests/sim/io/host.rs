//! Drives the scheduler as `src/server/device` does, for shards that commit and for workers that always have work.

use super::device::{Device, Model};
use super::mutants::{Bug, has};
use crate::rng::Rng;
use crate::trace::Trace;
use ringlog_machine::base::io::trash::TrashQueue;
use ringlog_machine::base::io::{Grant, IDLE_AFTER_NS, Load, Operation, Pressure, Request, Scheduler};
use ringlog_storage::background::{Class, Debt};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The size of the WAL, and of the part of the disk that deletion can free.
pub const CAPACITY_BYTES: u64 = 64 << 20;
const CLASSES: usize = Class::ALL.len();

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Commit { shard: usize },
    CommitDone { shard: usize, began_ns: u64, ahead_ns: u64, needs_flush: bool },
    Request { worker: usize },
    PieceDone { worker: usize, needs_flush: bool },
    Timeout,
}

struct Worker {
    /// What is left of its job.
    request: Request,
    /// The job that it repeats, instead of random ones.
    job: Option<Request>,
    /// Its piece, and when that started.
    piece: Option<(Grant, u64)>,
}

/// The foreground load.
#[derive(Clone, Copy, Debug)]
pub struct Commits {
    pub shards: usize,
    pub bytes: u64,
    /// The mean time from a shard's completion to its next commit. `None` stops the shards.
    pub pause_ns: Option<u64>,
}

pub struct Host {
    pub now_ns: u64,
    pub device: Device,
    pub commits: Commits,
    pub load: Load,
    /// Bytes that commits add and a class removes: the WAL for flushes, and the disk for deletion. They set its debt.
    pub fills: Vec<(Class, u64)>,
    /// The background time that commits have waited for, if they began at `measured_from_ns` or later.
    pub ahead_ns: Vec<u64>,
    pub measured_from_ns: u64,
    pub idle_pieces: u64,
    pub finished_bytes: u64,
    pub trace: Trace,
    scheduler: Scheduler<usize>,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    workers: Vec<Worker>,
    commits_in_flight: usize,
    /// By shard.
    pressures: Vec<Pressure>,
    /// By class: the waiting requests, and since when none has started.
    waiting: [(usize, u64); CLASSES],
    patience_ns_max: u64,
    rng: Rng,
}

impl Host {
    pub fn new(model: Model, commits: Commits, classes: &[Class], mut rng: Rng) -> Host {
        let mut workers = Vec::new();
        for &class in classes {
            let request = Request { class, operation: Operation::Metadata, bytes: 0 };
            workers.extend((0..rng.between(1, 3)).map(|_| Worker { request, job: None, piece: None }));
        }
        let first = (0..workers.len()).map(|worker| Event::Request { worker }).chain([Event::Timeout]);
        Host {
            now_ns: 0,
            device: Device::new(model, rng.fork()),
            commits,
            load: Load { shards: commits.shards, ..Load::default() },
            fills: Vec::new(),
            ahead_ns: Vec::new(),
            measured_from_ns: 0,
            idle_pieces: 0,
            finished_bytes: 0,
            trace: Trace::default(),
            scheduler: Scheduler::default(),
            events: first.map(|event| Reverse((0, event))).collect(),
            workers,
            commits_in_flight: 0,
            pressures: vec![Pressure::default(); commits.shards],
            waiting: Default::default(),
            patience_ns_max: 0,
            rng,
        }
    }

    pub fn add_workers(&mut self, job: Request, count: usize) {
        for _ in 0..count {
            self.at(self.now_ns, Event::Request { worker: self.workers.len() });
            self.workers.push(Worker { request: job, job: Some(job), piece: None });
        }
    }

    pub fn start_shards(&mut self) {
        (0..self.commits.shards).for_each(|shard| self.plan_commit(shard));
    }

    /// Handles the next event, and checks that no class starves and that nothing waits for an idle device.
    pub fn step(&mut self) {
        let Reverse((now_ns, event)) = self.events.pop().expect("the timeout is always pending");
        self.now_ns = now_ns;
        match event {
            Event::Commit { shard } => self.commit(shard),
            Event::CommitDone { shard, began_ns, ahead_ns, needs_flush: true } => {
                let flush = self.device.flush(now_ns, false);
                let ahead_ns = ahead_ns + flush.background_ns;
                self.at(flush.end_ns, Event::CommitDone { shard, began_ns, ahead_ns, needs_flush: false });
            }
            Event::CommitDone { shard, began_ns, ahead_ns, needs_flush: false } => {
                self.commits_in_flight -= 1;
                (self.load.completed_ns, self.load.took_ns) = (Some(now_ns), now_ns - began_ns);
                self.ahead_ns.extend((began_ns >= self.measured_from_ns).then_some(ahead_ns));
                self.pressures[shard] =
                    self.pressures[shard].with_write(now_ns, self.commits.bytes, self.load.took_ns);
                self.plan_commit(shard);
                if self.scheduler.next_poll_ns().is_some_and(|ns| ns <= now_ns) {
                    self.poll();
                }
            }
            Event::Request { worker } => self.request(worker),
            Event::PieceDone { worker, needs_flush: true } => {
                let flush = self.device.flush(now_ns, true);
                self.at(flush.end_ns, Event::PieceDone { worker, needs_flush: false });
            }
            Event::PieceDone { worker, needs_flush: false } => self.finish(worker),
            Event::Timeout => {
                if !has(Bug::NoTimeout) {
                    self.poll();
                }
                self.at(now_ns + self.scheduler.patience_ns(), Event::Timeout);
            }
        }
        self.scheduler.check();
        // A class can become overdue just after a timeout.
        self.patience_ns_max = self.patience_ns_max.max(self.scheduler.patience_ns());
        for (class, (requests, since_ns)) in Class::ALL.iter().zip(self.waiting) {
            assert!(requests == 0 || now_ns - since_ns <= 2 * self.patience_ns_max, "{class:?} starves");
        }
    }

    fn at(&mut self, time_ns: u64, event: Event) {
        self.events.push(Reverse((time_ns, event)));
    }

    fn plan_commit(&mut self, shard: usize) {
        if let Some(mean_ns) = self.commits.pause_ns {
            let pause_ns = self.rng.between(mean_ns / 2, mean_ns * 3 / 2);
            self.at(self.now_ns + pause_ns, Event::Commit { shard });
        }
    }

    fn commit(&mut self, shard: usize) {
        let bytes = self.commits.bytes;
        if self.fills.iter().any(|(_, used)| used + bytes > CAPACITY_BYTES) {
            return self.plan_commit(shard);
        }
        self.fills.iter_mut().for_each(|(_, used)| *used += bytes);
        self.commits_in_flight += 1;
        let (began_ns, needs_flush) = (self.now_ns, self.device.model.has_cache);
        let write = self.device.submit(began_ns, Operation::Write, bytes, false);
        self.at(
            write.end_ns,
            Event::CommitDone { shard, began_ns, ahead_ns: write.background_ns, needs_flush },
        );
    }

    fn request(&mut self, worker: usize) {
        self.observe();
        let Worker { request, job, .. } = &mut self.workers[worker];
        if request.bytes == 0 {
            *request = job.unwrap_or_else(|| random_job(request.class, &mut self.rng));
        }
        let (requests, since_ns) = &mut self.waiting[request.class as usize];
        if *requests == 0 {
            *since_ns = self.now_ns;
        }
        *requests += 1;
        self.scheduler.request(*request, worker);
        self.start_pieces();
    }

    fn finish(&mut self, worker: usize) {
        let Worker { request, piece, .. } = &mut self.workers[worker];
        let (grant, started_ns) = piece.take().expect("the worker has a piece");
        request.bytes -= grant.bytes;
        self.finished_bytes += grant.bytes;
        for (_, used) in self.fills.iter_mut().filter(|(class, _)| *class == request.class) {
            *used = used.saturating_sub(grant.bytes);
        }
        self.observe();
        self.scheduler.finish(grant, self.now_ns - started_ns);
        self.start_pieces();
        let pause_ns = self.rng.between(1_000, 50_000);
        self.at(self.now_ns + pause_ns, Event::Request { worker });
    }

    fn poll(&mut self) {
        if self.scheduler.has_waiting() {
            self.observe();
            self.start_pieces();
        }
    }

    fn observe(&mut self) {
        for &(class, used) in self.fills.iter().filter(|_| !has(Bug::DebtUnpublished)) {
            self.load.debts[class as usize] = debt(class, used);
        }
        self.load.is_light = self.pressures.iter().all(|pressure| pressure.is_light(self.now_ns));
        self.load.is_moderate = self.pressures.iter().all(|pressure| pressure.is_moderate(self.now_ns));
        self.load.is_writing = self.commits_in_flight > 0 || has(Bug::CommitNeverEnds);
        self.scheduler
            .observe(self.now_ns, if has(Bug::CommitsUnpublished) { Load::default() } else { self.load });
    }

    fn start_pieces(&mut self) {
        let now_ns = self.now_ns;
        let is_idle = self.commits_in_flight == 0
            && self.load.completed_ns.is_none_or(|ns| now_ns >= ns + IDLE_AFTER_NS);
        while let Some((worker, grant)) = self.scheduler.next_grant() {
            let Request { class, operation, bytes } = self.workers[worker].request;
            if is_idle {
                let is_largest = grant.bytes == bytes.min(operation.piece_bytes().1);
                assert!(is_largest, "an idle device is slowed down by {grant:?}");
                self.idle_pieces += 1;
            }
            self.waiting[class as usize] = (self.waiting[class as usize].0 - 1, now_ns);
            self.workers[worker].piece = Some((grant, now_ns));
            let end_ns = self.device.submit(now_ns, operation, grant.bytes, true).end_ns;
            self.trace.note("", "", end_ns);
            self.at(
                end_ns,
                Event::PieceDone { worker, needs_flush: grant.flushes && self.device.model.has_cache },
            );
        }
        assert!(!is_idle || !self.scheduler.has_waiting(), "an idle device is slowed down: a request waits");
    }
}

fn debt(class: Class, used_bytes: u64) -> Debt {
    if class == Class::Deletion {
        let mut trash = TrashQueue::default();
        trash.add(0, 0, String::new(), used_bytes);
        return trash.debt(0, CAPACITY_BYTES);
    }
    // Like the store's: from a late checkpoint to the WAL's last file.
    Debt::between(used_bytes, CAPACITY_BYTES / 8 * 3, CAPACITY_BYTES / 8 * 7)
}

fn random_job(class: Class, rng: &mut Rng) -> Request {
    use Operation::{Free, Metadata, Read, Write};
    let operation = rng.pick(match class {
        Class::Flush | Class::Preallocation => &[Write, Write, Write, Metadata],
        Class::Read | Class::Search | Class::Upload | Class::Scrub => &[Read; 4],
        Class::Copy | Class::Compaction => &[Read, Read, Write, Write],
        Class::Deletion => &[Free, Free, Free, Metadata],
    });
    let bytes = match operation {
        Read | Write => rng.pick(&[16 << 10, 1 << 20, 4 << 20, 8 << 20]),
        Free => rng.pick(&[1 << 20, 128 << 20]),
        Metadata => 0,
    };
    Request { class, operation, bytes }
}

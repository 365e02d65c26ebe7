//! Fetches on one shard: the real fetch machine, memory budget and replica manager, over a disk with a page cache.
//!
//! Each consumer reads the one log at several offsets, as if those were partitions. Links, the quota, the archive and the
//! time of a read are modelled.

use crate::counts::Counts;
use crate::rng::Rng;
use crate::search::broker::{Broker, KEY};
use crate::seeds::{self, Simulated, must_be_caught};
use crate::trace::Trace;
use ringlog_machine::budget::{Budget, Class, Grant, Limits, Reservation};
use ringlog_machine::fetch::mutant::{self, Mutant};
use ringlog_machine::fetch::{Fetch, READ_DEADLINE_MS, RESPONSE_BYTES_MIN, Request, Status, Step};
use ringlog_machine::fetch_session::FetchParams;
use ringlog_machine::replica::{
    Consumer, FetchBudget, PartitionFetch, PartitionRead, RecordHandle, ResumedReads, Tier,
};
use ringlog_machine::search::index::Tuning;
use ringlog_storage::batch::{BatchBuilder, split};
use ringlog_storage::compression::Codec;
use ringlog_storage::disk::mutant as disk_mutant;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

const VALUE_BYTES_MAX: u64 = 2_500;
const BATCH_BYTES_MAX: usize = VALUE_BYTES_MAX as usize + 100;
const ARCHIVE_WAIT_MS: u64 = 2_000;
/// Faults end at this time.
const CALM_FROM_MS: u64 = 15_000;
const REQUESTS_MAX: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Request(usize),
    Woken(usize),
    FilesRead(usize),
    Sent(usize),
    Append,
    Move,
}

/// One of a consumer's positions.
#[derive(Clone, Copy)]
struct Lane {
    offset: i64,
    is_on_hung_drive: bool,
    /// Until then its records are being loaded from the archive.
    loaded_ms: u64,
}

struct Client {
    lanes: Vec<Lane>,
    request: Request,
    partition_max_bytes: i32,
    link_bytes_per_ms: usize,
    requests: usize,
    /// Its request, and the step that it waits in.
    fetch: Option<(Fetch, Step)>,
    held: Option<Reservation>,
}

struct World<'a> {
    rng: Rng,
    counts: &'a mut Counts,
    broker: Broker,
    /// The value at each offset.
    values: Vec<Vec<u8>>,
    budget: Budget<usize>,
    grants: Vec<Grant<usize>>,
    /// What is left of the quota that all clients share. It is refilled whenever it runs out.
    quota_bytes: Option<usize>,
    clients: Vec<Client>,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    now_ms: u64,
    trace: Trace,
}

impl Simulated for World<'_> {
    const SEEDS: u64 = 100;
    const EXPECTED: &'static [&'static str] = &[
        "records from files",
        "responses that shrank",
        "waits for memory",
        "waits for records",
        "waits for the archive",
        "reads that missed the deadline",
        "files that were replaced",
        "truncations",
    ];
    const REPEAT: &'static str = "cargo test --workspace --test sim fetch::seeds";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        let mut world = World::new(Rng::new(seed), counts);
        world.run_clients();
        if world.rng.percent(30) {
            world.replace_cached_records();
        }
        world.trace.value()
    }
}

impl World<'_> {
    fn new(mut rng: Rng, counts: &mut Counts) -> World<'_> {
        let tuning =
            Tuning { block_bytes: 1_500, entries_max: 1_000, hash_mask: u32::MAX, extension_bytes: 1_000 };
        let responses = rng.pick(&[128 << 10, 512 << 10, 4 << 20]);
        let mut world = World {
            broker: Broker::new(&mut rng, tuning),
            values: Vec::new(),
            budget: Budget::new(Limits { produce: 0, responses, requests: 0, opened: 0 }),
            grants: Vec::new(),
            quota_bytes: rng.percent(30).then_some(0),
            clients: Vec::new(),
            events: BinaryHeap::new(),
            now_ms: 0,
            trace: Trace::default(),
            rng,
            counts,
        };
        (0..100).for_each(|_| world.append());
        world.broker.wait(2_000);
        let has_hung_drive = world.rng.percent(30);
        for id in 0..world.rng.between(1, 8) as usize {
            let client = world.client(has_hung_drive);
            world.clients.push(client);
            world.after(50, Event::Request(id));
        }
        (0..5).for_each(|_| world.after(3_000, Event::Append));
        world.after(300, Event::Move);
        world
    }

    fn run_clients(&mut self) {
        while let Some(Reverse((now_ms, event))) = self.events.pop() {
            self.now_ms = now_ms;
            self.handle(event);
            while let Some(Grant { waiter, reservation }) = self.grants.pop() {
                self.clients[waiter].held = Some(reservation);
                self.resume(waiter, Fetch::on_reserved);
            }
            self.budget.check();
        }
        assert!(self.clients.iter().all(|client| client.requests == REQUESTS_MAX), "a fetch never ends");
        assert_eq!(self.budget.held(Class::Responses), 0, "all memory is released");
    }

    /// The last record is read from its file, as after an eviction. Another one then takes its offset, in the same epoch.
    fn replace_cached_records(&mut self) {
        let last = self.values.len() - 1;
        (0..4).for_each(|_| self.broker.wait(500));
        let (ix, directory) = (self.broker.ix(), self.broker.directory());
        let (file, end) =
            self.broker.replicas.store().plan_file_read(ix, last as i64).expect("it is written");
        directory.segments.read_records(&directory.disk, &file, last as i64, end, 1).expect("it is readable");
        if !self.broker.replicas.store_mut().truncate(ix, last as i64) {
            return;
        }
        self.broker.run_until(|replicas| !replicas.store().is_truncating(ix));
        self.values.truncate(last);
        // More than the tail holds.
        (0..80).for_each(|_| self.append());
        self.broker.wait(2_000);
        self.read_from(last);
        self.counts.note("truncations");
    }

    fn read_from(&mut self, offset: usize) {
        let lanes = vec![Lane { offset: offset as i64, is_on_hung_drive: false, loaded_ms: 0 }];
        self.clients = vec![Client { lanes, ..self.client(false) }];
        self.after(0, Event::Request(0));
        self.run_clients();
    }

    fn client(&mut self, has_hung_drive: bool) -> Client {
        let (rng, end) = (&mut self.rng, self.values.len() as u64);
        let (lanes, first) = (rng.pick(&[1, 5, 40]), rng.pick(&[0, 0, end]));
        let lane = |_| Lane {
            offset: rng.between(first, end) as i64,
            is_on_hung_drive: has_hung_drive && rng.percent(10),
            loaded_ms: if rng.percent(10) { rng.below(3_000) } else { 0 },
        };
        Client {
            lanes: (0..lanes).map(lane).collect(),
            request: Request {
                max_wait_ms: rng.pick(&[0, 500]),
                min_bytes: rng.pick(&[0, 1, 10_000]),
                max_bytes: rng.pick(&[1, 100_000, 50 << 20]),
                archive_wait_ms: ARCHIVE_WAIT_MS,
            },
            partition_max_bytes: rng.pick(&[1_000, 1 << 20]),
            link_bytes_per_ms: rng.pick(&[100, 1 << 20]),
            requests: 0,
            fetch: None,
            held: None,
        }
    }

    fn append(&mut self) {
        let value = vec![self.rng.next() as u8; self.rng.between(1, VALUE_BYTES_MAX) as usize];
        let mut batch = BatchBuilder::new(Codec::None);
        batch.push(self.broker.now.wall_ms, None, Some(&value), &[]);
        self.broker.append(&batch.build(0, 0));
        self.values.push(value);
    }

    fn after(&mut self, ms_max: u64, event: Event) {
        self.events.push(Reverse((self.now_ms + self.rng.between(0, ms_max), event)));
    }

    fn status(&self) -> Status {
        Status {
            now_ms: self.now_ms,
            is_closed: false,
            must_respond: false,
            quota_bytes: self.quota_bytes.unwrap_or(usize::MAX),
            free_bytes: self.budget.free_for_responses(),
        }
    }

    fn handle(&mut self, event: Event) {
        let step_of = |client: &Client| client.fetch.as_ref().map(|(_, step)| *step);
        match event {
            Event::Request(id) => {
                self.quota_bytes = self.quota_bytes.map(|left| if left < 10_000 { 150_000 } else { left });
                let (fetch, step) =
                    Fetch::start(self.clients[id].request, Some(ResumedReads::default()), self.status());
                self.run_steps(id, fetch, step);
            }
            // A wake-up without a change is allowed.
            Event::Woken(id) if matches!(step_of(&self.clients[id]), Some(Step::Wait { .. })) => {
                self.resume(id, Fetch::on_woken);
            }
            Event::Woken(_) => {}
            Event::FilesRead(id) => {
                let (mut fetch, step) = self.clients[id].fetch.take().expect("it waits for its files");
                self.read_files(id, fetch.reads_mut());
                self.clients[id].fetch = Some((fetch, step));
                self.resume(id, Fetch::on_files_read);
            }
            Event::Sent(id) => {
                self.keep_memory(id, 0);
                self.clients[id].requests += 1;
                if self.clients[id].requests < REQUESTS_MAX {
                    self.after(20, Event::Request(id));
                }
            }
            Event::Append => {
                self.append();
                self.broker.wait(100);
                (0..self.clients.len()).for_each(|id| self.after(0, Event::Woken(id)));
            }
            Event::Move => {
                self.broker.move_log();
                (0..4).for_each(|_| self.broker.wait(500));
            }
        }
    }

    fn resume(&mut self, id: usize, input: fn(&mut Fetch, Status) -> Step) {
        let (mut fetch, _) = self.clients[id].fetch.take().expect("it has a request");
        let step = input(&mut fetch, self.status());
        self.run_steps(id, fetch, step);
    }

    fn keep_memory(&mut self, id: usize, bytes: usize) {
        let held = &mut self.clients[id].held;
        match held.take_if(|_| bytes == 0) {
            Some(all) => self.budget.release(all, &mut self.grants),
            None => held.iter_mut().for_each(|held| self.budget.shrink(held, bytes, &mut self.grants)),
        }
    }

    /// Carries out steps until one has to wait.
    fn run_steps(&mut self, id: usize, mut fetch: Fetch, mut step: Step) {
        for _ in 0..1_000 {
            fetch.check(step);
            self.keep_memory(id, fetch.memory());
            step = match step {
                Step::Plan { max_bytes, .. } => {
                    let reads = self.plan(id, &fetch, max_bytes);
                    fetch.on_planned(self.status(), reads)
                }
                Step::Reserve { bytes } => {
                    self.clients[id].held = self.budget.try_reserve(Class::Responses, id, bytes);
                    if self.clients[id].held.is_none() {
                        let size: usize = fetch.reads_mut().iter().map(|read| read.bytes).sum();
                        assert!(size <= RESPONSE_BYTES_MIN, "a response of {size} bytes waits for memory");
                        self.counts.note("waits for memory");
                        fetch.on_queued();
                        fetch.check(step);
                        return self.clients[id].fetch = Some((fetch, step));
                    }
                    fetch.on_reserved(self.status())
                }
                Step::Wait { deadline_ms, .. } => {
                    let wait_ms = deadline_ms - self.now_ms;
                    assert!(wait_ms <= ARCHIVE_WAIT_MS, "a fetch waits for too long");
                    let is_extended = wait_ms > self.clients[id].request.max_wait_ms;
                    self.counts.note(if is_extended { "waits for the archive" } else { "waits for records" });
                    self.events.push(Reverse((deadline_ms, Event::Woken(id))));
                    return self.clients[id].fetch = Some((fetch, step));
                }
                Step::ReadFiles { deadline_ms } => {
                    assert!(deadline_ms <= self.now_ms + READ_DEADLINE_MS);
                    let mut files = fetch.reads_mut().iter().filter(|read| read.from_file.is_some());
                    if files.any(|read| self.hangs(id, read)) {
                        self.events.push(Reverse((deadline_ms, Event::FilesRead(id))));
                    } else {
                        self.after(100, Event::FilesRead(id));
                    }
                    return self.clients[id].fetch = Some((fetch, step));
                }
                Step::Confirm | Step::LoadAborted => {
                    unreachable!("the log has one replica, and no transactions")
                }
                Step::Respond => return self.respond(id, fetch.into_reads()),
            };
        }
        panic!("a fetch plans for ever");
    }

    fn hangs(&self, id: usize, read: &PartitionRead) -> bool {
        self.clients[id].lanes[read.index].is_on_hung_drive && self.now_ms < CALM_FROM_MS
    }

    fn plan(&mut self, id: usize, fetch: &Fetch, max_bytes: usize) -> Vec<PartitionRead> {
        let (client, mut budget) = (&self.clients[id], FetchBudget::new(max_bytes));
        let is_shrunk = max_bytes < client.request.max_bytes && self.quota_bytes.is_none();
        self.counts.add("responses that shrank", is_shrunk.into());
        let plan = |(index, lane): (usize, &Lane)| {
            let params = FetchParams {
                fetch_offset: lane.offset,
                max_bytes: client.partition_max_bytes,
                current_leader_epoch: -1,
                last_fetched_epoch: -1,
            };
            let part = fetch.adjust(PartitionFetch { index, key: KEY, params });
            let mut read = self.broker.replicas.read(&part, &Consumer::default(), budget);
            if self.now_ms < lane.loaded_ms {
                read = PartitionRead { tier: Tier::Loading, ..PartitionRead::error(index, read.error) };
            }
            budget = budget.after(&read);
            read
        };
        client.lanes.iter().enumerate().map(plan).collect()
    }

    fn read_files(&mut self, id: usize, reads: &mut [PartitionRead]) {
        for read in reads {
            let Some(file) = &read.from_file else { continue };
            if self.hangs(id, read) {
                self.counts.note("reads that missed the deadline");
                continue;
            }
            let directory = &self.broker.directories[file.segment.location.volume().index()];
            let mut reading = file.reading(&Consumer::default());
            let pieces = || directory.segments.read_on(&directory.disk, &mut reading, usize::MAX).transpose();
            match std::iter::repeat_with(pieces).flatten().next().expect("a read ends") {
                Ok((records, end_offset)) => {
                    let file = read.from_file.take().expect("it has a file");
                    read.fill(&file, records, end_offset);
                    self.counts.note("records from files");
                }
                Err(error) => {
                    assert!(self.broker.replicas.is_replaced(&KEY, &file.segment), "a read fails: {error}");
                    self.counts.note("files that were replaced");
                    read.plan_again();
                }
            }
        }
    }

    fn respond(&mut self, id: usize, reads: Vec<PartitionRead>) {
        let (client, mut size) = (&mut self.clients[id], 0);
        for (lane, read) in client.lanes.iter_mut().zip(reads) {
            assert!(!read.error.is_error(), "{:?}", read.error);
            let bytes = read.records.iter().map(RecordHandle::as_bytes).collect::<Vec<_>>().concat();
            assert_eq!(split(&bytes).map(|(info, _)| info.size).sum::<usize>(), read.bytes, "whole batches");
            for (info, batch) in split(&bytes) {
                assert_eq!(info.base_offset, lane.offset, "a consumer gets every record once");
                let value = &self.values[lane.offset as usize];
                assert!(batch[..batch.len() - 1].ends_with(value), "other bytes at offset {}", lane.offset);
                lane.offset += 1;
            }
            size += read.bytes;
        }
        assert!(size <= client.request.max_bytes.max(BATCH_BYTES_MAX), "a response exceeds its limit");
        if let Some(left) = &mut self.quota_bytes {
            assert!(size <= (*left * 8 / 7 + 8).max(BATCH_BYTES_MAX), "a response exceeds its quota");
            *left = left.saturating_sub(size);
        }
        client.lanes.rotate_left(1);
        self.trace.note("", "", self.now_ms ^ (size as u64) << 32);
        self.events.push(Reverse((self.now_ms + (size / client.link_bytes_per_ms) as u64, Event::Sent(id))));
    }
}

#[test]
fn seeds() {
    seeds::run_all::<World<'_>>();
}

#[test]
fn each_check_catches_its_bug() {
    for (bug, check) in [
        (Mutant::NeverShrinks, "waits for memory"),
        (Mutant::WaitsWithRecords, "a fetch that waits holds no records"),
        (Mutant::IgnoresQuota, "a response exceeds its quota"),
    ] {
        must_be_caught::<World<'_>, _>(bug, mutant::set, check, 1);
    }
}

#[test]
fn catches_a_stale_page_after_a_truncation() {
    let bug = disk_mutant::Mutant::CacheKeptAfterTruncation;
    must_be_caught::<World<'_>, _>(bug, disk_mutant::set, "other bytes at offset", 1);
}

//! Fetches on one shard: the real fetch machine, sessions, quota, memory budget and replica manager, over a disk with a
//! page cache. Sockets hold spliced pages until the end of a run, and those must not change.
//!
//! Each consumer reads the one log at several offsets, as if those were partitions. Links and the time of a read are
//! modelled, also of one from the archive. The cluster simulator runs the same machine with the real archive.

mod changes;
mod session;

use self::changes::Change;
use self::session::{Session, Wanted};
use crate::counts::Counts;
use crate::disk::Held;
use crate::rng::Rng;
use crate::search::broker::{Broker, KEY};
use crate::seeds::{self, Simulated, must_be_caught};
use crate::trace::Trace;
use ringlog_machine::base::budget::{Budget, Class, Grant, Limits, Reservation};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::security::quota::QuotaKey;
use ringlog_machine::cluster::security::throttle::{Bucket, Rate, Window, Windows};
use ringlog_machine::data_plane::fetch::mutant::{self, Mutant};
use ringlog_machine::data_plane::fetch::{
    Fetch, READ_DEADLINE_MS, RESPONSE_BYTES_MIN, Request, Status, Step,
};
use ringlog_machine::data_plane::fetch_session::{FetchParams, FetchSessions, NO_SESSION, Plan};
use ringlog_machine::data_plane::key_index::Tuning;
use ringlog_machine::data_plane::replica::{
    Consumer, FetchBudget, PartitionFetch, PartitionRead, RecordHandle, ResumedReads, Tier,
};
use ringlog_storage::batch::{BatchBuilder, crc_is_right, split};
use ringlog_storage::compression::Codec;
use ringlog_storage::disk::mutant as disk_mutant;
use ringlog_storage::repair::mutant as repair_mutant;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

const VALUE_BYTES_MAX: u64 = 2_500;
const BATCH_BYTES_MAX: usize = VALUE_BYTES_MAX as usize + 100;
const ARCHIVE_WAIT_MS: u64 = 2_000;
/// Faults end at this time.
const CALM_FROM_MS: u64 = 15_000;
const REQUESTS_MAX: usize = 6;
const QUOTA_BYTES_PER_S: f64 = 75_000.0;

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
    is_paused: bool,
    /// Until then its records are being loaded from the archive.
    loaded_ms: u64,
}

struct Client {
    lanes: Vec<Lane>,
    request: Request,
    partition_max_bytes: i32,
    link_bytes_per_ms: usize,
    takes_pipes: bool,
    requests: usize,
    session: Session,
    /// The lanes of its request, as partitions.
    plan: Option<Plan<()>>,
    /// Its request, and the step that it waits in.
    fetch: Option<(Fetch, Step)>,
    held: Option<Reservation>,
}

impl Client {
    fn planned(&self) -> &[Wanted] {
        &self.plan.as_ref().expect("it has a request").partitions
    }
}

struct World<'a> {
    rng: Rng,
    counts: &'a mut Counts,
    broker: Broker,
    /// The value at each offset, unless compaction has removed it.
    values: Vec<Option<Vec<u8>>>,
    /// A segment has a flipped bit.
    is_damaged: bool,
    sessions: FetchSessions<()>,
    budget: Budget<usize>,
    grants: Vec<Grant<usize>>,
    /// All clients share it.
    quota: Option<(Rate, Bucket)>,
    clients: Vec<Client>,
    /// The pages that sockets hold, with the bytes that they had when they were sent.
    sockets: Vec<(Held, Vec<u8>)>,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    now_ms: u64,
    trace: Trace,
}

impl Simulated for World<'_> {
    const SEEDS: u64 = 100;
    const EXPECTED: &'static [&'static str] = &[
        "records from files",
        "records from pipes",
        "appends beside held pages",
        "truncations of held pages",
        "deletions of held pages",
        "overwrites of held pages",
        "responses that shrank",
        "waits for memory",
        "waits for records",
        "waits for the archive",
        "reads that missed the deadline",
        "files that were replaced",
        "incremental fetches",
        "sessions that were lost",
        "throttled responses",
        "truncations",
        "records that compaction removed",
        "reads of damage",
        "repairs",
        "wrong lengths",
    ];
    const REPEAT: &'static str = "cargo test --profile sim -p ringlog-sim fetch::seeds";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        let mut rng = Rng::new(seed);
        let change = rng.pick(&Change::ALL);
        let mut world = World::new(rng, counts, change == Change::Compaction);
        world.run_clients();
        world.change_log(change);
        assert!(
            world.sockets.iter().all(|(held, sent)| held.bytes() == *sent),
            "a socket's pages have changed"
        );
        world.trace.value()
    }
}

impl World<'_> {
    fn new(mut rng: Rng, counts: &mut Counts, has_backlog_cache: bool) -> World<'_> {
        let tuning =
            Tuning { block_bytes: 1_500, entries_max: 1_000, hash_mask: u32::MAX, extension_bytes: 1_000 };
        let responses = rng.pick(&[128 << 10, 512 << 10, 4 << 20]);
        let windows = Windows { clients: Window::new(2, 1), mutations: Window::new(2, 1) };
        let rate = Rate::new(QuotaKey::ConsumerByteRate, QUOTA_BYTES_PER_S, windows);
        let mut world = World {
            broker: Broker::new(&mut rng, tuning),
            values: Vec::new(),
            is_damaged: false,
            sessions: FetchSessions::new(rng.pick(&[0, 2, 100])),
            budget: Budget::new(Limits { produce: 0, responses, requests: 0, opened: 0 }),
            grants: Vec::new(),
            quota: rng.percent(30).then_some((rate, Bucket::default())),
            clients: Vec::new(),
            sockets: Vec::new(),
            events: BinaryHeap::new(),
            now_ms: 0,
            trace: Trace::default(),
            rng,
            counts,
        };
        if has_backlog_cache {
            world.broker.replicas.store_mut().backlog_cache_mut().set_limit(1 << 20);
        }
        (0..100).for_each(|_| world.append());
        world.broker.wait(2_000);
        let has_hung_drive = world.rng.percent(30);
        for id in 0..world.rng.between(1, 8) as usize {
            let client = world.client(has_hung_drive);
            world.clients.push(client);
            world.after(50, Event::Request(id));
        }
        (0..5).for_each(|_| world.after(3_000, Event::Append));
        // A move makes all cached chunks unreachable.
        if !has_backlog_cache {
            world.after(300, Event::Move);
        }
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
            self.sessions.check();
        }
        assert!(self.clients.iter().all(|client| client.requests == REQUESTS_MAX), "a fetch never ends");
        assert_eq!(self.budget.held(Class::Responses), 0, "all memory is released");
    }

    fn read_from(&mut self, offset: usize) {
        let lanes =
            vec![Lane { offset: offset as i64, is_on_hung_drive: false, is_paused: false, loaded_ms: 0 }];
        self.clients = vec![Client { lanes, ..self.client(false) }];
        self.after(0, Event::Request(0));
        self.run_clients();
        let has_advanced = self.clients[0].lanes[0].offset > offset as i64;
        assert_eq!(has_advanced, !self.is_damaged, "a consumer advances unless its record is damaged");
    }

    fn client(&mut self, has_hung_drive: bool) -> Client {
        let (rng, end) = (&mut self.rng, self.values.len() as u64);
        let (lanes, first) = (rng.pick(&[1, 5, 40]), rng.pick(&[0, 0, end]));
        let lane = |_| Lane {
            offset: rng.between(first, end) as i64,
            is_on_hung_drive: has_hung_drive && rng.percent(10),
            is_paused: false,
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
            takes_pipes: rng.percent(70),
            requests: 0,
            session: Session::new(rng.percent(70)),
            plan: None,
            fetch: None,
            held: None,
        }
    }

    fn append(&mut self) {
        let value = vec![self.rng.next() as u8; self.rng.between(1, VALUE_BYTES_MAX) as usize];
        let mut batch = BatchBuilder::new(Codec::None);
        batch.push(self.broker.now.wall_ms, Some(&[value[0] % 64]), Some(&value), &[]);
        self.broker.append(&batch.build(0, 0));
        self.values.push(Some(value));
        self.broker.settle();
        let cache = self.broker.replicas.store_mut().backlog_cache_mut();
        if cache.wants_memory() {
            cache.grow(32 << 10);
        }
    }

    fn after(&mut self, ms_max: u64, event: Event) {
        self.events.push(Reverse((self.now_ms + self.rng.between(0, ms_max), event)));
    }

    fn status(&self) -> Status {
        Status {
            now_ms: self.now_ms,
            is_closed: false,
            must_respond: false,
            quota_bytes: self.quota.as_ref().map_or(usize::MAX, |(rate, bucket)| {
                rate.fetch_bytes_max(bucket, self.now_ms * 1_000_000) as usize
            }),
            free_bytes: self.budget.free_for_responses(),
            equal_bytes: self.budget.equal_response_share(),
        }
    }

    fn handle(&mut self, event: Event) {
        let step_of = |client: &Client| client.fetch.as_ref().map(|(_, step)| *step);
        match event {
            Event::Request(id) => {
                if !self.begin_request(id) {
                    return self.after(0, Event::Request(id));
                }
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
                    let debt_ns =
                        |(rate, bucket): &(Rate, Bucket)| rate.debt_ns(bucket, self.now_ms * 1_000_000);
                    let throttle_ms = self.quota.as_ref().map_or(0, debt_ns) / 1_000_000;
                    self.counts.add("throttled responses", (throttle_ms > 0).into());
                    self.events
                        .push(Reverse((self.now_ms + throttle_ms + self.rng.below(20), Event::Request(id))));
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

    /// Passes a client's next request to the sessions. Returns false if they have lost its session.
    fn begin_request(&mut self, id: usize) -> bool {
        let client = &mut self.clients[id];
        client.lanes.iter_mut().skip(1).for_each(|lane| lane.is_paused = self.rng.percent(10));
        if self.rng.percent(5) {
            self.sessions.close(client.session.id());
        }
        let wanted = |(partition, lane): (i32, &Lane)| {
            let params = FetchParams {
                fetch_offset: lane.offset,
                max_bytes: client.partition_max_bytes,
                current_leader_epoch: -1,
                last_fetched_epoch: -1,
            };
            (!lane.is_paused).then_some(Wanted { topic: (), partition, params })
        };
        let mut wanted: Vec<Wanted> = (0..).zip(&client.lanes).filter_map(wanted).collect();
        let first = client.requests % wanted.len();
        wanted.rotate_left(first);
        client.plan = self.sessions.begin(self.now_ms, client.session.request(wanted.clone())).ok();
        let Some(plan) = &client.plan else {
            client.session.on_response(NO_SESSION);
            self.counts.note("sessions that were lost");
            return false;
        };
        assert!(
            plan.partitions.len() == wanted.len() && wanted.iter().all(|it| plan.partitions.contains(it)),
            "a session reads what its client wants"
        );
        self.counts.add("incremental fetches", plan.incremental().into());
        true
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
        let client = &self.clients[id];
        client.lanes[client.planned()[read.index].partition as usize].is_on_hung_drive
            && self.now_ms < CALM_FROM_MS
    }

    fn plan(&mut self, id: usize, fetch: &Fetch, max_bytes: usize) -> Vec<PartitionRead> {
        let (client, mut budget) = (&self.clients[id], FetchBudget::new(max_bytes));
        let is_shrunk = max_bytes < client.request.max_bytes && self.quota.is_none();
        self.counts.add("responses that shrank", is_shrunk.into());
        let plan = |(index, wanted): (usize, &Wanted)| {
            let part = fetch.adjust(PartitionFetch { index, key: KEY, params: wanted.params });
            let mut read = self.broker.replicas.view().read(&part, &Consumer::default(), budget);
            if self.now_ms < client.lanes[wanted.partition as usize].loaded_ms {
                read = PartitionRead { tier: Tier::Loading, ..PartitionRead::error(index, read.error) };
            }
            budget = budget.after(&read);
            read
        };
        client.planned().iter().enumerate().map(plan).collect()
    }

    fn read_files(&mut self, id: usize, reads: &mut [PartitionRead]) {
        for read in reads {
            let Some(file) = &read.from_file else { continue };
            if self.hangs(id, read) {
                self.counts.note("reads that missed the deadline");
                continue;
            }
            let directory = &self.broker.directories[file.segment.location.volume().index()];
            let mut reading =
                file.reading(&Consumer { takes_pipes: self.clients[id].takes_pipes, ..Consumer::default() });
            let pieces = || directory.segments.read_on(&directory.disk, &mut reading, usize::MAX).transpose();
            match std::iter::repeat_with(pieces).flatten().next().expect("a read ends") {
                Ok((records, end_offset)) => {
                    let file = read.from_file.take().expect("it has a file");
                    read.fill(&file, records, end_offset);
                    self.counts.note("records from files");
                }
                Err(_) if self.is_damaged => {
                    self.counts.note("reads of damage");
                    *read = PartitionRead::error(read.index, ErrorCode::KAFKA_STORAGE_ERROR);
                }
                Err(error) => {
                    assert!(
                        self.broker.replicas.view().is_replaced(&KEY, &file.segment),
                        "a read fails: {error}"
                    );
                    self.counts.note("files that were replaced");
                    read.plan_again();
                }
            }
        }
    }

    fn respond(&mut self, id: usize, reads: Vec<PartitionRead>) {
        let quota_bytes = self.status().quota_bytes;
        let (client, mut size) = (&mut self.clients[id], 0);
        let lanes: Vec<usize> = client.planned().iter().map(|wanted| wanted.partition as usize).collect();
        let results: Vec<_> = reads.iter().map(PartitionRead::for_session).collect();
        let (plan, session_id) =
            (client.plan.take().expect("it has a request"), self.rng.between(1, 1 << 30) as i32);
        let finish = self.sessions.finish(self.now_ms, plan, &results, &[session_id]);
        client.session.on_response(finish.session_id);
        for ((lane, mut read), is_included) in lanes.into_iter().zip(reads).zip(finish.include) {
            assert_eq!(read.error.is_error(), self.is_damaged, "{:?}", read.error);
            assert!(is_included || (read.bytes == 0 && !read.error.is_error()), "a session hides a result");
            let mut bytes = Vec::new();
            for records in &mut read.records {
                let RecordHandle::Piped(records) = records else {
                    bytes.extend(records.as_bytes());
                    continue;
                };
                let held = Held::send(records, self.rng.pick(&[100, usize::MAX]));
                let sent = held.bytes();
                bytes.extend(&sent);
                self.sockets.push((held, sent));
                self.counts.note("records from pipes");
            }
            assert!(stored_batches(&bytes) == read.bytes, "a response has other bytes than were verified");
            consume(&mut client.lanes[lane], &bytes, &self.values);
            size += read.bytes;
        }
        assert!(size <= client.request.max_bytes.max(BATCH_BYTES_MAX), "a response exceeds its limit");
        if let Some((rate, bucket)) = &mut self.quota {
            // The first batch from a file can be larger than planned.
            assert!(size <= quota_bytes * 8 / 7 + BATCH_BYTES_MAX, "a response exceeds its quota");
            rate.charge(bucket, self.now_ms * 1_000_000, size as u64);
        }
        self.trace.note("", "", self.now_ms ^ (size as u64) << 32);
        self.events.push(Reverse((self.now_ms + (size / client.link_bytes_per_ms) as u64, Event::Sent(id))));
    }
}

/// The size of the leading whole batches whose checksums are right.
fn stored_batches(bytes: &[u8]) -> usize {
    split(bytes).take_while(|(_, batch)| crc_is_right(batch)).map(|(info, _)| info.size).sum()
}

/// Compares the records of a response with the log's values, and advances the lane.
fn consume(lane: &mut Lane, bytes: &[u8], values: &[Option<Vec<u8>>]) {
    for (info, batch) in split(bytes) {
        let (last, has_record) = (info.last_offset() as usize, info.record_count > 0);
        assert!(info.last_offset() >= lane.offset, "a consumer gets every record once");
        let skipped = &values[lane.offset as usize..last + usize::from(!has_record)];
        assert!(skipped.iter().all(Option::is_none), "a consumer gets every record once");
        if has_record {
            let value = values[last].as_ref().expect("a consumer gets a record that compaction has removed");
            assert!(batch[..batch.len() - 1].ends_with(value), "other bytes at offset {last}");
        }
        lane.offset = info.last_offset() + 1;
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
fn catches_an_unchecked_length() {
    for (check, seed) in [("a wrong length enlarges a read", 126), ("a wrong length moves a truncation", 154)]
    {
        must_be_caught::<World<'_>, _>(
            repair_mutant::Mutant::LengthUnchecked,
            repair_mutant::set,
            check,
            seed,
        );
    }
}

#[test]
fn catches_each_change_of_pages_in_transit() {
    const CHANGED: &str = "a socket's pages have changed";
    for (bug, check) in [
        (disk_mutant::Mutant::TruncatesInsideFolio, CHANGED),
        (disk_mutant::Mutant::TruncatesHeldFolio, CHANGED),
        (disk_mutant::Mutant::PipesWrittenFolio, "no pipe holds a mapped page"),
        (disk_mutant::Mutant::UsedPipePooled, "a pipe has its last owner's bytes"),
    ] {
        must_be_caught::<World<'_>, _>(bug, disk_mutant::set, check, 1);
    }
}

#[test]
fn catches_each_stale_cache() {
    for (bug, check) in [
        (disk_mutant::Mutant::CacheKeptAfterTruncation, "other bytes at offset"),
        (disk_mutant::Mutant::CacheKeptAfterCompaction, "a record that compaction has removed"),
        (disk_mutant::Mutant::FileKeptAfterPatch, "a read fails"),
    ] {
        must_be_caught::<World<'_>, _>(bug, disk_mutant::set, check, 1);
    }
}

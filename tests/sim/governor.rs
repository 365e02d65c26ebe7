//! Producers on a drive with limits on bytes and operations, in simulated time: the real stores, governor and window. The
//! drive keeps no data, and background writes reach it unscheduled.

use crate::rng::Rng;
use crate::traffic::checked;
use ringlog_machine::base::io::{
    Governor, Model, PERIOD_NS, Totals, Turns, Window, operations, queued_ns, shows_latency,
};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{BatchBuilder, Checked};
use ringlog_storage::compression::Codec;
use ringlog_storage::job::{JobId, Output};
use ringlog_storage::store::{
    DELTAS_MAX, Event, LogSettings, PartitionIx, Store, StoreSettings, StoreState, VolumeIx,
};
use ringlog_storage::wal::format::FileUse;
use ringlog_storage::wal::writer::WalSettings;
use ringlog_test_support::meter::{Limits, Meter};
use std::collections::{BTreeMap, VecDeque};

const SECOND_NS: u64 = 1_000_000_000;
/// The cloud profile at a third of its size.
const SLOW: Limits = Limits { bytes_per_s: 40_000_000, operations_per_s: 1_000, ..Limits::CLOUD };
const WAL: WalSettings = WalSettings { file_bytes: 4 << 20, max_bytes: 512 << 20, commits_in_flight: 4 };
const STEP_NS: u64 = 500_000;

/// A write at the drive.
enum Write {
    Commit(u64),
    /// One of a job's writes. The last one ends the job.
    Job(Option<JobId>),
}

struct Shard {
    store: Store<Vec<u8>>,
    /// The end offset and the time of each append that is not durable.
    waiting: BTreeMap<PartitionIx, VecDeque<(i64, u64)>>,
    turns: Turns,
}

struct Host {
    now_ns: u64,
    shards: Vec<Shard>,
    partitions: Vec<(usize, PartitionIx)>,
    meter: Meter,
    /// In the order of their completion: its time, the shard, and the write's start and size.
    writes: VecDeque<(u64, usize, Write, u64, u64)>,
    model: Model,
    governor: Governor,
    window: Window<usize>,
    totals: Totals,
    last_completion_ns: u64,
    fastest_commit_ns: Option<u64>,
    /// How often gathering has begun or ended.
    changes: usize,
    /// By partition.
    latencies_ns: Vec<Vec<u64>>,
    next_partition: usize,
}

fn batch(bytes: usize) -> Checked<'static> {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(1, None, Some(&vec![7; bytes]), &[]);
    checked(&builder.build(0, -1)).into_owned()
}

fn quantile(mut values: Vec<u64>, percent: usize) -> u64 {
    values.sort_unstable();
    values[values.len() * percent / 100]
}

impl Host {
    fn new(limits: Limits, shards: usize, partitions: usize) -> Host {
        let settings = StoreSettings {
            wal: WAL,
            memory_bytes: 64 << 20,
            write_bytes: 256 << 10,
            checkpoint_bytes: 128 << 20,
            checkpoint_ms: 30_000,
            deltas_max: DELTAS_MAX,
        };
        let shard = |shard| {
            let first_file =
                FileUse { generation: 1, use_id: 1, sequence: 1, file_bytes: 4 << 20, first_lsn: 1, shard };
            let state = StoreState { shard, first_file, partitions: Vec::new(), next_checkpoint: 1 };
            let store = Store::new(settings, state, 7);
            Shard { store, waiting: BTreeMap::new(), turns: Turns::default() }
        };
        let mut all: Vec<Shard> = (0..shards as u32).map(shard).collect();
        let open = |index: usize| {
            let key = PartitionKey { topic: uuid::Uuid::from_u128(1), partition: index as i32 };
            (index % shards, all[index % shards].store.open(key, LogSettings::default()))
        };
        Host {
            now_ns: SECOND_NS,
            latencies_ns: vec![Vec::new(); partitions],
            partitions: (0..partitions).map(open).collect(),
            shards: all,
            meter: Meter::new(limits),
            writes: VecDeque::new(),
            model: Model::default(),
            governor: Governor::new(shards, WAL.commits_in_flight),
            window: Window::default(),
            totals: Totals::default(),
            last_completion_ns: 0,
            fastest_commit_ns: None,
            changes: 0,
            next_partition: 0,
        }
    }

    fn append(&mut self, partition: usize, batch: &Checked<'_>) {
        let (at, ix) = self.partitions[partition];
        let shard = &mut self.shards[at];
        if !shard.store.must_wait(ix) {
            let end = shard.store.append_or_gather(ix, batch, 0, 1).last_offset + 1;
            shard.waiting.entry(ix).or_default().push_back((end, self.now_ns));
        }
    }

    fn backlog_bytes(&self) -> u64 {
        self.shards.iter().map(|shard| shard.store.wal().backlog_bytes()).sum()
    }

    /// Appends to the first `partitions` in turn at `bytes_per_s`, with 2 MiB in flight at most. `also` runs at every step.
    /// Returns the appended bytes per second.
    fn produce(
        &mut self,
        (partitions, batch_bytes): (usize, usize),
        bytes_per_s: f64,
        seconds: u64,
        mut also: impl FnMut(&mut Host),
    ) -> f64 {
        let (batch, mut due, mut sent) = (batch(batch_bytes), 0.0, 0);
        self.latencies_ns.iter_mut().for_each(Vec::clear);
        for _ in 0..seconds * SECOND_NS / STEP_NS {
            due += bytes_per_s * STEP_NS as f64 / 1e9;
            while due >= batch_bytes as f64 && self.backlog_bytes() < 2 << 20 {
                self.next_partition = (self.next_partition + 1) % partitions;
                self.append(self.next_partition, &batch);
                (due, sent) = (due - batch_bytes as f64, sent + batch_bytes);
            }
            also(self);
            self.advance(self.now_ns + STEP_NS);
        }
        sent as f64 / seconds as f64
    }

    fn advance(&mut self, until_ns: u64) {
        self.submit();
        while let Some((done_ns, at, write, began_ns, bytes)) =
            self.writes.pop_front_if(|write| write.0 <= until_ns)
        {
            self.now_ns = done_ns;
            let previous_ns = std::mem::replace(&mut self.last_completion_ns, done_ns);
            self.totals.queued_ns += queued_ns(began_ns, done_ns, previous_ns, self.model.latency_ns());
            self.totals.bytes += bytes;
            self.totals.written_bytes += bytes;
            self.totals.operations += operations(bytes);
            match write {
                Write::Commit(commit) => {
                    self.totals.commits += 1;
                    self.totals.commit_ns += done_ns - began_ns;
                    let took_ns =
                        shows_latency(bytes, began_ns, done_ns, previous_ns, self.model.latency_ns())
                            .then_some(done_ns - began_ns);
                    self.fastest_commit_ns = self.fastest_commit_ns.into_iter().chain(took_ns).min();
                    self.shards[at].store.commit_written(commit);
                }
                Write::Job(job) => {
                    job.into_iter().for_each(|id| self.shards[at].store.job_done(id, Output::Done))
                }
            }
            self.acknowledge(at);
            self.submit();
        }
        self.now_ns = until_ns;
        self.shards.iter_mut().for_each(|shard| shard.store.tick(until_ns / 1_000_000));
        if until_ns.is_multiple_of(PERIOD_NS) {
            self.end_period();
        }
    }

    fn acknowledge(&mut self, at: usize) {
        let shard = &mut self.shards[at];
        while let Some(event) = shard.store.next_event() {
            let Event::Durable(ix) = event else { continue };
            let partition = self.partitions.iter().position(|it| *it == (at, ix)).expect("it is open");
            let (durable, waiting) = (shard.store.durable_offset(ix), shard.waiting.entry(ix).or_default());
            while let Some((_, since_ns)) = waiting.pop_front_if(|(end, _)| *end <= durable) {
                self.latencies_ns[partition].push(self.now_ns - since_ns);
            }
        }
    }

    fn end_period(&mut self) {
        let all = || self.shards.iter().map(|shard| shard.store.volume(VolumeIx::FIRST).append_totals());
        self.totals.appends.appended = all().map(|it| it.appended).sum();
        self.totals.appends.logged = all().map(|it| it.logged).sum();
        self.totals.appends.passed = all().map(|it| it.passed).sum();
        let was_gathering = self.governor.headroom().is_gathering;
        self.governor.observe(&mut self.model, self.now_ns, self.totals, self.fastest_commit_ns.take());
        self.changes += usize::from(self.governor.headroom().is_gathering != was_gathering);
        let policy = self.governor.policy();
        self.window.resize(policy.window);
        self.shards
            .iter_mut()
            .for_each(|shard| shard.store.volume_mut(VolumeIx::FIRST).set_pace(policy.pace));
    }

    fn submit(&mut self) {
        loop {
            for (at, shard) in self.shards.iter_mut().enumerate() {
                let volume = shard.store.volume(VolumeIx::FIRST);
                if volume.segments_lag() || volume.wal().is_out_of_room() {
                    self.window.release(shard.turns.give_up().released);
                }
                let exchange = shard.turns.settle(volume.turns_in_flight(), volume.wants_turn());
                self.window.release(exchange.released);
                if exchange.requests {
                    self.window.request(self.now_ns, at);
                }
            }
            let Some(at) = self.window.next_grant(self.now_ns) else { break };
            let shard = &mut self.shards[at];
            shard.turns.on_grant();
            assert!(shard.turns.take());
            shard.store.volume_mut(VolumeIx::FIRST).take_turn();
            self.start_writes(at);
        }
        (0..self.shards.len()).for_each(|at| self.start_writes(at));
    }

    fn start_writes(&mut self, at: usize) {
        while let Some((id, job)) = self.shards[at].store.next_job() {
            let mut sizes = job.write_sizes();
            let Some(last) = sizes.pop() else {
                self.shards[at].store.job_done(id, Output::Done);
                continue;
            };
            sizes.into_iter().for_each(|bytes| self.write(at, Write::Job(None), bytes));
            self.write(at, Write::Job(Some(id)), last);
        }
        while !self.shards[at].store.volume(VolumeIx::FIRST).segments_lag()
            && let Some(submission) = self.shards[at].store.next_commit()
        {
            self.write(at, Write::Commit(submission.commit), submission.buffer.len() as u64);
        }
    }

    fn write(&mut self, at: usize, write: Write, bytes: u64) {
        self.writes.push_back((self.meter.charge(self.now_ns, bytes), at, write, self.now_ns, bytes));
    }

    fn latency_ns(&self, partitions: std::ops::Range<usize>, percent: usize) -> u64 {
        quantile(self.latencies_ns[partitions].concat(), percent)
    }
}

const RATE: f64 = SLOW.bytes_per_s as f64;

#[test]
fn saturating_producers_get_the_drive_whichever_limit_is_nearer() {
    for (operations_per_s, shards, batch_bytes) in [(1_000, 1, 16_000), (1_000, 2, 2_000), (5_000, 1, 16_000)]
    {
        let mut host = Host::new(Limits { operations_per_s, ..SLOW }, shards, 32);
        host.produce((32, batch_bytes), 2.0 * RATE, 8, |_| {});
        let share = host.produce((32, batch_bytes), 2.0 * RATE, 5, |_| {}) / RATE;
        assert!(
            share > 0.85,
            "{share} with {operations_per_s} IOPS, {shards} shards and batches of {batch_bytes}"
        );
        assert_eq!(host.changes, 1);
    }
}

#[test]
fn a_load_that_begins_with_large_commits_is_seen_to_saturate_the_drive() {
    let mut host = Host::new(SLOW, 1, 32);
    host.produce((32, 16_000), 0.0, 1, |_| {});
    host.advance(host.now_ns + PERIOD_NS * 3 / 4);
    let large = batch(16_000);
    (0..60).for_each(|index| host.append(index % 32, &large));
    host.produce((32, 16_000), 2.0 * RATE, 2, |_| {});
    assert!(host.governor.headroom().is_gathering && host.model.latency_ns() <= 1_000_000);
}

#[test]
fn a_small_commit_behind_a_large_one_does_not_pass_for_the_latency() {
    let mut host = Host::new(SLOW, 1, 32);
    host.produce((32, 16_000), 0.0, 1, |_| {});
    host.advance(host.now_ns + PERIOD_NS * 3 / 4);
    let large = batch(16_000);
    (0..60).for_each(|index| host.append(index % 32, &large));
    host.advance(host.now_ns + STEP_NS);
    host.append(0, &batch(100));
    host.advance(host.now_ns + STEP_NS);
    assert_eq!(host.model.latency_ns(), 0);
    host.produce((32, 16_000), 2.0 * RATE, 2, |_| {});
    assert!(host.governor.headroom().is_gathering && host.model.latency_ns() <= 1_000_000);
}

/// Each partition has only one batch in flight, so no run grows.
#[test]
fn runs_too_small_for_the_operations_share_the_drive_with_logged_ones() {
    let mut host = Host::new(SLOW, 1, 200);
    host.produce((200, 16_000), 2.0 * RATE, 10, |_| {});
    let share = host.produce((200, 16_000), 2.0 * RATE, 5, |_| {}) / RATE;
    assert!(share > 0.55, "{share}, where logging all gets 0.5 and logging nothing 0.4");
}

#[test]
fn steps_and_waves_of_load_soon_stop_changing_the_pace() {
    let mut host = Host::new(SLOW, 1, 32);
    let mut produce = |shares: &[f64], seconds| {
        shares.iter().for_each(|share| _ = host.produce((32, 16_000), share * RATE, seconds, |_| {}));
        host.changes
    };
    assert_eq!(produce(&[0.1, 0.2, 0.3], 2), 0);
    assert_eq!(produce(&[0.38, 0.42, 0.5, 0.6], 3), 1);
    assert_eq!(produce(&[0.2, 0.6, 0.2, 0.6], 3), 5, "the hold time doubles until it outlasts a dip");
    assert_eq!(produce(&[0.2, 0.6, 0.2, 0.6, 0.3, 0.45, 0.3, 0.45], 3), 5);
    assert_eq!(produce(&[0.37], 12), 5, "between the two thresholds");
    assert_eq!(produce(&[0.15], 12), 6);
}

#[test]
fn a_drive_that_was_slow_for_a_while_is_not_taken_for_a_slow_one() {
    let fast = Limits { bytes_per_s: 400_000_000, operations_per_s: 10_000, ..SLOW };
    for (slow_seconds, changes) in [(1, 0), (4, 2)] {
        let mut host = Host::new(fast, 1, 32);
        for (limits, seconds) in [(fast, 3), (SLOW, slow_seconds), (fast, 25)] {
            while !host.writes.is_empty() {
                host.advance(host.now_ns + STEP_NS);
            }
            host.meter = Meter::new(limits);
            host.produce((32, 16_000), 0.7 * RATE, seconds, |_| {});
        }
        assert_eq!(host.changes, changes, "slow for {slow_seconds} s");
    }
}

#[test]
fn a_drive_that_stays_slow_keeps_gathering() {
    for (partitions, share) in [(32, 0.6), (4, 0.55)] {
        let mut host = Host::new(SLOW, 1, partitions);
        host.produce((partitions, 16_000), share * RATE, 55, |_| {});
        assert!(host.governor.headroom().is_gathering && host.changes <= 3, "{} changes", host.changes);
    }
}

#[test]
fn gathering_ends_soon_after_a_burst() {
    let mut host = Host::new(SLOW, 1, 32);
    host.produce((32, 16_000), 1.2 * RATE, 5, |_| {});
    host.produce((32, 16_000), 0.2 * RATE, 3, |_| {});
    assert_eq!(host.changes, 2);
}

#[test]
fn a_quiet_partition_does_not_wait_for_the_busy_ones_and_the_estimate_holds() {
    let (mut host, small) = (Host::new(SLOW, 1, 33), batch(100));
    assert_eq!(host.governor.headroom().produce_bytes_per_second_max, None);
    let quiet = |host: &mut Host| {
        if host.now_ns.is_multiple_of(20_000_000) {
            host.append(32, &small);
        }
    };
    host.produce((32, 16_000), 0.55 * RATE, 8, quiet);
    let estimate =
        host.governor.headroom().produce_bytes_per_second_max.expect("the drive was saturated") as f64;
    host.produce((32, 16_000), 2.0 * RATE, 2, quiet);
    let saturated = host.produce((32, 16_000), 2.0 * RATE, 6, quiet);
    assert!((0.75..1.25).contains(&(estimate / saturated)), "{estimate} against {saturated}");
    let (quiet_ns, busy_ns) = (host.latency_ns(32..33, 99), host.latency_ns(0..32, 99));
    assert!(2 * quiet_ns <= busy_ns, "{quiet_ns} against {busy_ns}");
}

#[test]
fn many_shards_do_not_fill_the_queue_of_the_drive_with_commits() {
    let [one, many] = [1, 16].map(|shards| {
        let (mut host, mut rng, small) = (Host::new(Limits::CLOUD, shards, 64), Rng::new(1), batch(100));
        let mut request = |host: &mut Host| {
            if host.now_ns.is_multiple_of(2_500_000) {
                (0..16).for_each(|_| host.append(rng.index(64), &small));
            }
        };
        host.produce((64, 1), 0.0, 2, &mut request);
        host.produce((64, 1), 0.0, 2, &mut request);
        // A request ends with the slowest of its 16 batches.
        host.latency_ns(0..64, 95)
    });
    let round_ns = 16 * SECOND_NS / Limits::CLOUD.operations_per_s;
    assert!(many <= one + 3 * round_ns / 2, "{many}, where one commit of each shard takes {round_ns}");
}

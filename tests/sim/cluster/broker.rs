//! A broker process: its shards, each with a real [`ShardMachine`], and read-only views for the checkers.

use super::history::Batch;
use super::originals::{Originals, Record, records};
use super::world::{Proposer, Request};
use crate::disk::SimDisk;
use ringlog_machine::base::awaited::Awaited;
use ringlog_machine::base::latency::Commits;
use ringlog_machine::base::time::Time;
use ringlog_machine::cluster::metadata::sharding::Holders;
use ringlog_machine::control_plane::control::Isolation;
use ringlog_machine::control_plane::control::Token;
use ringlog_machine::control_plane::files::directories::{Counters, Plan};
use ringlog_machine::coordinators::coordinator::SnapshotPolicy;
use ringlog_machine::data_plane::partition::{Leader, Leadership, Quotas, Settings};
use ringlog_machine::data_plane::replica::archive::{ArchiveOptions, ArchiveRates};
use ringlog_machine::data_plane::replica::scrub::{ScrubJob, Scrubber};
use ringlog_machine::data_plane::replica::{
    CleanerLimits, Consumer, Host, Partition, PartitionRead, ReplicaManager, SegmentRead,
};
use ringlog_machine::shard::ShardMachine;
use ringlog_machine::tiered::archive::pointer::Pointer;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::split;
use ringlog_storage::job::Files;
use ringlog_storage::read_plan::{ColdRead, ReadPlan};
use ringlog_storage::reader::Segments;
use ringlog_storage::store::{LogSettings, PartitionIx, Store, StoreSettings, StoreState, VolumeIx};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use uuid::Uuid;

/// The sizes that a seed chooses for all brokers.
#[derive(Clone, Copy)]
pub struct Sizes {
    pub store: StoreSettings,
    pub checkpoint_step: usize,
    pub log: LogSettings,
    pub replication: Settings,
    pub archive: ArchiveOptions,
    pub snapshots: SnapshotPolicy,
}

/// What the shards of one process share.
#[derive(Clone)]
pub struct SimHost {
    sizes: Sizes,
    awaited: Rc<RefCell<Awaited>>,
    pub holders: Rc<RefCell<Holders>>,
    quotas: Rc<RefCell<Quotas>>,
    cleaner_limits: Rc<RefCell<CleanerLimits>>,
    archive_rates: Rc<RefCell<ArchiveRates>>,
    /// By volume.
    is_disk_low: Vec<Rc<Cell<bool>>>,
    /// Shared by the shards of a process.
    pub isolation: Rc<Cell<Isolation>>,
}

impl SimHost {
    pub fn new(sizes: Sizes, is_disk_low: Vec<Rc<Cell<bool>>>) -> SimHost {
        SimHost {
            sizes,
            awaited: Rc::default(),
            holders: Rc::default(),
            quotas: Rc::default(),
            cleaner_limits: Rc::default(),
            archive_rates: Rc::default(),
            is_disk_low,
            isolation: Rc::default(),
        }
    }
}

impl Host for SimHost {
    type Buffer = Vec<u8>;
    type AppendToken = u64;
    type WaitToken = u64;
    type RequestToken = u64;

    // A disk may also fill up without this warning, and the store finds out.
    fn lacks_controller(&self) -> bool {
        self.isolation.get().may_be_deposed()
    }

    fn is_disk_low(&self, volume: VolumeIx) -> bool {
        self.is_disk_low[volume.index()].get()
    }

    /// In about half of the runs, a full disk still has space for the coordinators.
    fn is_disk_exhausted(&self, volume: VolumeIx) -> bool {
        self.is_disk_low(volume) && self.sizes.replication.marks_at_once
    }

    fn disk_headroom(&self, _: VolumeIx) -> u64 {
        u64::MAX
    }

    fn take_disk_headroom(&self, _: VolumeIx, _: u64) {}

    fn with_holders<T>(&self, access: impl FnOnce(&mut Holders) -> T) -> T {
        access(&mut self.holders.borrow_mut())
    }

    fn with_awaited<T>(&self, access: impl FnOnce(&mut Awaited) -> T) -> T {
        access(&mut self.awaited.borrow_mut())
    }

    fn with_quotas(&self, access: impl FnOnce(&mut Quotas)) {
        access(&mut self.quotas.borrow_mut());
    }

    fn with_cleaner_limits<T>(&self, access: impl FnOnce(&mut CleanerLimits) -> T) -> Option<T> {
        Some(access(&mut self.cleaner_limits.borrow_mut()))
    }

    fn archive_options(&self) -> ArchiveOptions {
        self.sizes.archive
    }

    fn with_archive_rates<T>(&self, access: impl FnOnce(&mut ArchiveRates) -> T) -> Option<T> {
        Some(access(&mut self.archive_rates.borrow_mut()))
    }

    fn is_disk_busy(&self, now: Time) -> bool {
        now.ms() % 1_000 < 300
    }

    fn updates_per_step(&self) -> usize {
        1
    }

    fn producer_epoch_max(&self) -> i16 {
        4
    }

    /// So low that batches are validated both on the shard and by workers.
    fn inline_validation_bytes(&self) -> usize {
        1_024
    }

    fn tune_replication(&self, _: Settings) -> Settings {
        self.sizes.replication
    }

    fn tune_log(&self, _: LogSettings) -> LogSettings {
        self.sizes.log
    }
}

/// The state of a running broker, except for its control node.
#[derive(Default)]
pub struct Process {
    pub incarnation: Uuid,
    /// The drive of each volume, from recovery on.
    pub drives: Vec<usize>,
    /// The result of recovery by volume and shard, until the shards start.
    pub recovered: Vec<Vec<StoreState>>,
    /// In a world with several directories: the plan of this start, until the shards start.
    pub plan: Option<Plan>,
    /// In such a world: the directories' counters, from then on.
    pub counters: Option<Counters>,
    /// Empty until the broker is registered.
    pub shards: Vec<Shard>,
    /// The commands that the control node has not completed.
    pub proposals: BTreeMap<Token, Proposer>,
    /// When the control node ticks next.
    pub tick_us: Option<u64>,
    /// Set during a controlled shutdown: how long the broker stays down afterwards.
    pub downtime_us: Option<u64>,
}

/// A shard's access to one data directory.
pub struct Volume {
    pub directory: Uuid,
    pub disk: SimDisk,
    pub files: Rc<Files>,
    pub segments: Rc<Segments>,
    pub commits: Commits,
}

impl Volume {
    /// For another shard. It shares the caches, as in a broker.
    pub fn share(&self) -> Volume {
        Volume {
            files: Rc::clone(&self.files),
            segments: Rc::clone(&self.segments),
            ..Volume::new(self.directory, self.disk.clone())
        }
    }

    pub fn new(directory: Uuid, disk: SimDisk) -> Volume {
        Volume {
            directory,
            disk,
            files: Rc::new(Files::new(4)),
            segments: Rc::new(Segments::new(4)),
            commits: Commits::default(),
        }
    }
}

/// A shard's machine, and the state that a real shard keeps around it.
pub struct Shard {
    pub machine: ShardMachine<SimHost>,
    pub volumes: Vec<Volume>,
    pub tick_us: Option<u64>,
    /// The open connections to leaders.
    pub links: BTreeMap<Leader, u64>,
    /// The requests that have no result yet, by token.
    pub requests: BTreeMap<u64, Request>,
    /// Each partition as it was after the previous input.
    pub observed: BTreeMap<PartitionKey, Observed>,
    /// The segments in which corruption was injected.
    pub corrupt: BTreeMap<PartitionKey, ColdRead>,
    originals: Rc<RefCell<Originals>>,
    scrub_job: Option<ScrubJob>,
}

/// What the checkers remember of a replica, to notice when it changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    pub led_epoch: Option<i32>,
    pub start: i64,
    pub end: i64,
    pub durable: i64,
    pub is_truncating: bool,
    pub is_replicated: bool,
    /// Records in memory have counted. They go on counting until they are durable, whatever the topic's setting is.
    pub was_async: bool,
}

impl Shard {
    pub fn new(
        machine: ShardMachine<SimHost>,
        volumes: Vec<Volume>,
        originals: Rc<RefCell<Originals>>,
    ) -> Shard {
        Shard {
            machine,
            volumes,
            tick_us: None,
            links: BTreeMap::new(),
            requests: BTreeMap::new(),
            observed: BTreeMap::new(),
            corrupt: BTreeMap::new(),
            scrub_job: None,
            originals,
        }
    }

    /// The volume that a file read goes to.
    pub fn volume_for(&self, read: &ColdRead) -> &Volume {
        &self.volumes[read.location.volume().index()]
    }

    /// Runs the job of the previous call, so that the log can change in between. A finding on an intact disk is a bug.
    /// Returns whether there was a job.
    pub fn scrub(&mut self, now: Time) -> bool {
        let ShardMachine { scrubber, replicas, .. } = &mut self.machine;
        let Some(job) = self.scrub_job.take() else {
            if now.ms().is_multiple_of(16) {
                scrubber.request(now, replicas.view());
                self.scrub_job = scrubber.next_job(now, replicas.view());
            }
            return false;
        };
        let Volume { segments, disk, .. } = &self.volumes[job.volume().index()];
        let finding = scrubber.on_job(replicas.damage(), job.run(segments, disk));
        assert!(
            finding.is_none() || !self.corrupt.is_empty() || disk.has_rotted(),
            "the scrub reports an intact replica: {finding:?}"
        );
        true
    }

    /// Scrubs all replicas at once, and returns the number of findings.
    pub fn scrub_all(&mut self, now: Time) -> usize {
        let (mut scrubber, replicas, mut findings) =
            (Scrubber::default(), &mut self.machine.replicas, Vec::new());
        scrubber.request(now, replicas.view());
        while let Some(job) = scrubber.next_job(now, replicas.view()) {
            let Volume { segments, disk, .. } = &self.volumes[job.volume().index()];
            findings.extend(scrubber.on_job(replicas.damage(), job.run(segments, disk)));
        }
        findings.len()
    }

    /// Completes a consumer's read from an intact file.
    pub fn read_file(&self, read: &mut PartitionRead, file: &SegmentRead, consumer: &Consumer) {
        assert!(self.try_read_file(read, file, consumer), "the file is intact");
    }

    /// Returns false if the read meets damage.
    pub fn try_read_file(&self, read: &mut PartitionRead, file: &SegmentRead, consumer: &Consumer) -> bool {
        let (mut reading, Volume { segments, disk, .. }) =
            (file.reading(consumer), self.volume_for(&file.segment));
        let pieces = || segments.read_on(disk, &mut reading, usize::MAX).transpose();
        let result = std::iter::repeat_with(pieces).flatten().next().expect("a read ends");
        let result = result.inspect_err(|error| assert!(disk.has_rotted(), "the disk works: {error}"));
        result.map(|(records, end)| read.fill(file, records, end)).is_ok()
    }

    pub fn manager(&self) -> &ReplicaManager<SimHost> {
        &self.machine.replicas
    }

    pub fn replica(&self, key: &PartitionKey) -> Option<Replica<'_>> {
        Some(self.view(self.manager().table().find(key).ok()?))
    }

    pub fn replicas(&self) -> impl Iterator<Item = Replica<'_>> {
        self.manager().table().partitions().map(|partition| self.view(partition))
    }

    fn view<'a>(&'a self, partition: &'a Partition) -> Replica<'a> {
        Replica { shard: self, partition, store: self.manager().store(), ix: partition.ix }
    }

    /// The partition that a file read was planned for, unless it was truncated or deleted since.
    pub fn current_key(&self, ix: PartitionIx, read: &ColdRead, offset: i64) -> Option<PartitionKey> {
        let (key, store) = (self.manager().table().get(ix)?.key, self.manager().store());
        (store.is_read_current(ix, read) && offset >= store.start_offset(ix)).then_some(key)
    }
}

/// One broker's copy of a partition.
#[derive(Clone, Copy)]
pub struct Replica<'a> {
    pub shard: &'a Shard,
    pub partition: &'a Partition,
    pub store: &'a Store<Vec<u8>>,
    pub ix: PartitionIx,
}

impl<'a> Replica<'a> {
    pub fn volume(self) -> &'a Volume {
        &self.shard.volumes[self.store.volume_of(self.ix).index()]
    }

    /// The pointer in this shard's image.
    pub fn pointer(self) -> Option<Pointer> {
        self.shard.manager().image().archives().pointer(&self.partition.key).copied()
    }

    /// The log start that clients see.
    pub fn log_start(self) -> i64 {
        self.shard.manager().view().log_start(self.partition)
    }

    /// The first local offset.
    pub fn start(self) -> i64 {
        self.store.start_offset(self.ix)
    }

    pub fn end(self) -> i64 {
        self.store.end_offset(self.ix)
    }

    pub fn durable(self) -> i64 {
        self.store.durable_offset(self.ix)
    }

    pub fn high_watermark(self) -> i64 {
        self.shard.manager().view().high_watermark(self.partition)
    }

    pub fn low_watermark(self) -> i64 {
        self.leadership().map_or_else(|| self.log_start(), Leadership::low_watermark)
    }

    fn was_async(self) -> bool {
        let observed = self.shard.observed.get(&self.partition.key);
        self.partition.is_async()
            || self.partition.is_quorum()
            || observed.is_some_and(|observed| observed.was_async)
    }

    /// The end of the records that count towards an acknowledgement.
    pub fn counted_end(self) -> i64 {
        if self.was_async() { self.end() } else { self.durable() }
    }

    /// The epoch in which the broker believes that it leads.
    pub fn led_epoch(self) -> Option<i32> {
        self.partition.is_leader.then_some(self.partition.leader_epoch)
    }

    pub fn leadership(self) -> Option<&'a Leadership> {
        self.shard.manager().replication().leadership(self.ix)
    }

    /// Whether the broker knows that it cannot read some of the records.
    pub fn is_corrupt(self) -> bool {
        self.shard.manager().replication().is_corrupt(self.ix)
    }

    pub fn observe(self) -> Observed {
        Observed {
            led_epoch: self.led_epoch(),
            start: self.start(),
            end: self.end(),
            durable: self.durable(),
            is_truncating: self.store.is_truncating(self.ix),
            is_replicated: self.partition.is_replicated,
            was_async: self.was_async(),
        }
    }

    /// All batches of the log.
    pub fn log(self) -> Vec<Batch> {
        self.log_from(self.start())
    }

    pub fn log_from(self, mut offset: i64) -> Vec<Batch> {
        let mut all = Vec::new();
        while offset < self.end() {
            let found = self.read(offset, 1 << 20);
            offset = found.last().expect("there are records below the end").end;
            all.extend(found);
        }
        all
    }

    /// Batches from an offset on, committed or not, as they were before compaction.
    pub fn read(self, offset: i64, max_bytes: usize) -> Vec<Batch> {
        let mut found = self
            .shard
            .originals
            .borrow_mut()
            .expand(self.partition.key, &self.read_bytes(offset, max_bytes).0);
        found.retain(|batch| batch.end > offset);
        found
    }

    /// All records that the log holds now.
    pub fn records(self) -> Vec<Record> {
        records(&self.bytes_from(self.start()))
    }

    /// The stored batches from an offset to the log end.
    pub fn bytes_from(self, mut offset: i64) -> Vec<u8> {
        let mut all = Vec::new();
        while offset < self.end() {
            let bytes;
            (bytes, offset) = self.read_bytes(offset, 1 << 20);
            all.extend_from_slice(&bytes);
        }
        all
    }

    /// Stored batches from an offset on, and the offset after them.
    pub fn read_bytes(self, offset: i64, max_bytes: usize) -> (Vec<u8>, i64) {
        match self.store.plan_read(self.ix, offset, self.end(), max_bytes) {
            ReadPlan::Tail(read) => (
                read.slices.iter().map(|slice| slice.as_bytes()).collect::<Vec<_>>().concat(),
                read.end_offset,
            ),
            ReadPlan::Cold(read) => {
                let Volume { segments, disk, .. } = self.shard.volume_for(&read);
                if disk.has_rotted()
                    && let Some(intact) = disk.without_rot(&read.location.to_string())
                {
                    let (info, batch) = split(&intact)
                        .find(|(info, _)| info.contains(offset))
                        .expect("the segment has the offset");
                    return (batch.to_vec(), info.last_offset() + 1);
                }
                let read = segments.read_records(disk, &read, offset, self.end(), max_bytes);
                let (records, end) = read.unwrap_or_else(|error| panic!("a segment is unreadable: {error}"));
                (records.as_bytes().to_vec(), end)
            }
            ReadPlan::Empty | ReadPlan::OutOfRange => (Vec::new(), offset),
        }
    }
}

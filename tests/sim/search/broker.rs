//! One broker with two data directories and one partition. It is its own controller, and completes all I/O at once.

use crate::disk::{FOLIO_BYTES, SimDisk, Survives};
use crate::rng::Rng;
use ringlog_machine::base::awaited::Awaited;
use ringlog_machine::base::capacity::Capacity;
use ringlog_machine::base::levels::{LEVEL_MAX, METADATA_LEVEL};
use ringlog_machine::base::time::Time;
use ringlog_machine::cluster::config::Settings;
use ringlog_machine::cluster::metadata::directories::{DirectoryChange, DirectoryReport, DirectoryState};
use ringlog_machine::cluster::metadata::sharding::{Holders, Sharding};
use ringlog_machine::cluster::metadata::{
    Batch, Command, ConfigResource, Context, Endpoint, GivenSettings, Image, NewTopic, Record, Registration,
    Reply, Reports, decide, supported_features,
};
use ringlog_machine::data_plane::key_index::{Tuning, list};
use ringlog_machine::data_plane::partition::Quotas;
use ringlog_machine::data_plane::replica::{CleanerLimits, Effect, Host, ReplicaManager, ShardIdentity};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::stored;
use ringlog_storage::compression::DecodeLimits;
use ringlog_storage::job::{Files, run};
use ringlog_storage::reader::{PipeLimits, ReadLimits, Segments};
use ringlog_storage::recovery::{Plan, recover};
use ringlog_storage::store::{DELTAS_MAX, LogSettings, PartitionIx, Store, StoreSettings, VolumeIx};
use ringlog_storage::wal::writer::WalSettings;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use uuid::Uuid;

pub const KEY: PartitionKey = PartitionKey { topic: Uuid::from_u128(500), partition: 0 };
const TOPIC: &str = "t";
const DIRECTORIES: [Uuid; 2] = [Uuid::from_u128(1001), Uuid::from_u128(7001)];
const WAL_FILE_BYTES: u64 = 128 << 10;
const STORE: StoreSettings = StoreSettings {
    wal: WalSettings { file_bytes: WAL_FILE_BYTES, max_bytes: 8 * WAL_FILE_BYTES, commits_in_flight: 4 },
    memory_bytes: 64 << 10,
    write_bytes: 8 << 10,
    checkpoint_bytes: WAL_FILE_BYTES,
    checkpoint_ms: 1_000,
    deltas_max: DELTAS_MAX,
};

#[derive(Default)]
pub struct SimHost {
    pub is_disk_low: Cell<bool>,
    pub has_large_segments: Cell<bool>,
    quotas: RefCell<Quotas>,
}

impl Host for SimHost {
    type Buffer = Vec<u8>;
    type AppendToken = ();
    type WaitToken = ();
    type RequestToken = ();

    fn is_disk_low(&self, _: VolumeIx) -> bool {
        self.is_disk_low.get()
    }
    fn disk_headroom(&self, _: VolumeIx) -> u64 {
        1 << 30
    }
    fn take_disk_headroom(&self, _: VolumeIx, _: u64) {}
    fn with_holders<T>(&self, access: impl FnOnce(&mut Holders) -> T) -> T {
        access(&mut Holders::default())
    }
    fn with_awaited<T>(&self, access: impl FnOnce(&mut Awaited) -> T) -> T {
        access(&mut Awaited::default())
    }
    fn with_quotas(&self, access: impl FnOnce(&mut Quotas)) {
        access(&mut self.quotas.borrow_mut());
    }
    fn with_cleaner_limits<T>(&self, access: impl FnOnce(&mut CleanerLimits) -> T) -> Option<T> {
        Some(access(&mut CleanerLimits::default()))
    }
    fn is_disk_busy(&self, _: Time) -> bool {
        false
    }
    fn tune_log(&self, settings: LogSettings) -> LogSettings {
        let segment_bytes = if self.has_large_segments.get() { 1 << 20 } else { 6 << 10 };
        LogSettings { segment_bytes, index_interval_bytes: 512, ..settings }
    }
}

pub struct Directory {
    pub disk: SimDisk,
    pub segments: Segments,
    files: Files,
}

impl Directory {
    fn new(disk: SimDisk) -> Directory {
        let pipes = PipeLimits {
            count: 24,
            bytes: 4 << 10,
            records_bytes_min: 1_000,
            folio_bytes_max: FOLIO_BYTES as u64,
        };
        let segments = Segments::within(ReadLimits { files: 8, pipes, ..ReadLimits::default() }, 1);
        Directory { disk, segments, files: Files::new(8) }
    }
}

fn apply(image: &mut Image, records: Vec<Record>) {
    let base = image.offset();
    if !records.is_empty() {
        image.replay(&Batch { offset: base.map_or(0, |base| base + 1), base, timestamp_ms: 0, records });
    }
}

fn execute(image: &mut Image, command: &Command) -> Reply {
    let (settings, reports, voters) = (&Settings::new(), &Reports::default(), &BTreeSet::new());
    let mut context = Context { node_id: 1, settings, reports, voters, new_id: &mut || KEY.topic };
    let decision = decide(image, &mut context, command);
    apply(image, decision.records);
    decision.reply
}

/// Returns the new incarnation.
fn register(image: &mut Image, start: u64, directories: &[Uuid]) -> Uuid {
    if let Some(epoch) = image.broker(1).map(|broker| broker.epoch) {
        execute(image, &Command::FenceBroker { id: 1, epoch });
    }
    let (incarnation, state) = (Uuid::from_u64_pair(1, start), DirectoryState::Online);
    let report = |&id| DirectoryReport {
        id,
        path: format!("/{id}"),
        state,
        start,
        total_bytes: 0,
        misplaced: Vec::new(),
    };
    let registration = Registration {
        id: 1,
        cluster_id: None,
        directory: DIRECTORIES[0],
        incarnation,
        start,
        endpoints: vec![Endpoint { listener: "PLAINTEXT".into(), host: "127.0.0.1".into(), port: 9092 }],
        rack: None,
        features: supported_features().into(),
        capacity: Capacity::default(),
        lost: Vec::new(),
        unsynced: Vec::new(),
        unverified: Vec::new(),
        clean: true,
        unfenced: true,
        directories: directories.iter().map(report).collect(),
    };
    let reply = execute(image, &Command::RegisterBroker(registration));
    assert!(matches!(reply, Reply::Registered(Ok(_))), "{reply:?}");
    incarnation
}

fn start(
    image: &mut Image,
    directories: &[Directory; 2],
    now: Time,
    tuning: Tuning,
) -> ReplicaManager<SimHost> {
    let start = image.offset().expect("the cluster is formed") as u64 + 1;
    let [(first, first_list), (second, second_list)] =
        directories.each_ref().map(|Directory { disk, .. }| {
            let mut plan = Plan {
                shards: 1,
                shard_of: &|_| 0,
                knows: &|_| true,
                expects_data: false,
                random: &mut || start,
                first_file_bytes: WAL_FILE_BYTES,
                wall_ms: now.wall_ms,
            };
            let mut recovered = recover(disk, &mut plan).expect("recovery");
            (recovered.shards.remove(0), list::load(disk, recovered.generation).expect("a list"))
        });
    let mut store = Store::new(STORE, first, start);
    store.add_volume(STORE, second);
    store.set_aborted_ranges_per_file(2);
    let identity = ShardIdentity {
        node_id: 1,
        incarnation: register(image, start, &DIRECTORIES),
        shard: 0,
        shards: 1,
        sharding: Sharding::new(1),
        static_settings: [("log.cleaner.backoff.ms".to_owned(), "100".to_owned())].into(),
        directories: DIRECTORIES.into(),
    };
    let config = image.resolve_broker_config(1, &identity.static_settings);
    let mut replicas = ReplicaManager::new(now, SimHost::default(), identity, config, store);
    replicas.apply_image(now, &Arc::new(image.clone()));
    replicas.key_index().tune(tuning);
    replicas.key_index().restore(VolumeIx(0), &first_list);
    replicas.key_index().restore(VolumeIx(1), &second_list);
    replicas
}

pub struct Broker {
    pub replicas: ReplicaManager<SimHost>,
    pub directories: [Directory; 2],
    pub now: Time,
    pub tuning: Tuning,
    image: Image,
}

impl Broker {
    pub fn new(rng: &mut Rng, tuning: Tuning) -> Broker {
        let directories = [(); 2].map(|()| Directory::new(SimDisk::new(rng.fork())));
        let (mut image, now) = (Image::default(), Time { monotonic_ns: 0, wall_ms: 1_000_000 });
        register(&mut image, 0, &[]);
        apply(&mut image, vec![Record::Feature { name: METADATA_LEVEL.into(), level: LEVEL_MAX }]);
        let replicas = start(&mut image, &directories, now, tuning);
        let topic =
            NewTopic { name: TOPIC.into(), partitions: 1, replication_factor: 1, ..NewTopic::default() };
        execute(&mut image, &Command::CreateTopics { topics: vec![topic], validate_only: false });
        let mut broker = Broker { replicas, directories, now, tuning, image };
        broker.settle();
        broker
    }

    pub fn ix(&self) -> PartitionIx {
        self.replicas.table().find(&KEY).expect("the partition is open").ix
    }

    pub fn offsets(&self) -> Range<i64> {
        self.replicas.store().start_offset(self.ix())..self.replicas.store().end_offset(self.ix())
    }

    pub fn volume(&self) -> VolumeIx {
        self.replicas.store().volume_of(self.ix())
    }

    /// The directory that holds the log.
    pub fn directory(&self) -> &Directory {
        &self.directories[self.volume().index()]
    }

    /// Replaces the topic's settings.
    pub fn configure(&mut self, settings: &[(&str, &str)]) {
        let settings: GivenSettings =
            settings.iter().map(|&(name, value)| (name.into(), Some(value.into()))).collect();
        let topic = ConfigResource::Topic(TOPIC.into());
        let command =
            Command::AlterConfigs { resources: vec![(topic.clone(), settings)], validate_only: false };
        assert_eq!(execute(&mut self.image, &command), Reply::Altered(vec![(topic, Ok(()))]));
        self.settle();
    }

    /// Appends as replication does, so a transaction needs no coordinator. The batch is not durable yet.
    pub fn append(&mut self, batch: &[u8]) {
        let (ix, batch) = (self.ix(), stored(batch).expect("a batch"));
        self.run_until(|replicas| !replicas.store_mut().must_wait(ix));
        let epoch = self.replicas.table().leader(ix).expect("the broker leads").leader_epoch;
        self.replicas.store_mut().append(ix, &batch, epoch, self.now.wall_ms);
    }

    pub fn move_log(&mut self) {
        let (ix, from) = (self.ix(), self.volume());
        let change = DirectoryChange::Move {
            node: 1,
            topic: KEY.topic,
            index: 0,
            target: DIRECTORIES[1 - from.index()],
        };
        execute(&mut self.image, &Command::AlterDirectories(vec![change]));
        self.run_until(|replicas| replicas.store().volume_of(ix) != from);
    }

    /// Power may also be lost after a clean stop.
    pub fn restart(&mut self, is_clean: bool, survives: Survives) {
        if is_clean {
            self.replicas.stop();
            self.settle();
            self.run_until(|replicas| replicas.store_mut().write_out());
        }
        for (volume, directory) in (0..).map(VolumeIx).zip(&mut self.directories) {
            if is_clean {
                let generation = self.replicas.store().volume(volume).wal().generation();
                list::save(&directory.disk, generation, &self.replicas.key_index().list(volume))
                    .expect("a write");
            }
            *directory = Directory::new(directory.disk.clone());
            directory.disk.power_on(survives);
        }
        self.replicas = start(&mut self.image, &self.directories, self.now, self.tuning);
        self.settle();
    }

    pub fn wait(&mut self, ms: u64) {
        self.now.monotonic_ns += ms * 1_000_000;
        self.now.wall_ms += ms as i64;
        self.replicas.tick(self.now);
        self.settle();
    }

    #[track_caller]
    pub fn run_until(&mut self, mut is_reached: impl FnMut(&mut ReplicaManager<SimHost>) -> bool) {
        for _ in 0..5_000 {
            if is_reached(&mut self.replicas) {
                return;
            }
            self.wait(50);
        }
        panic!("the state is never reached");
    }

    /// Does everything that needs no time.
    pub fn settle(&mut self) {
        loop {
            self.publish();
            if let Some(effect) = self.replicas.poll(self.now) {
                self.carry_out(effect);
            } else if !self.replicas.store().volumes().any(|volume| self.commit(volume)) {
                return self.replicas.check();
            }
        }
    }

    fn publish(&mut self) {
        if self.replicas.image().offset() != self.image.offset() {
            self.replicas.apply_image(self.now, &Arc::new(self.image.clone()));
        }
    }

    fn commit(&mut self, volume: VolumeIx) -> bool {
        let Some(submission) = self.replicas.next_commit(volume) else { return false };
        let path = self.replicas.store().volume(volume).wal_path(submission.file);
        let disk = &self.directories[volume.index()].disk;
        disk.submit(&path, submission.position, &submission.buffer)
            .and_then(|id| disk.complete(id))
            .expect("a commit");
        self.replicas.on_commit(self.now, volume, submission.commit);
        true
    }

    fn carry_out(&mut self, effect: Effect<SimHost>) {
        match effect {
            Effect::Job(id, job) => {
                let Directory { disk, segments, files } = &self.directories[VolumeIx::of_job(id).index()];
                let ((removed, removed_directory), cuts) = (job.removes(), job.cuts());
                let output = run(disk, files, job).expect("a job");
                removed.iter().for_each(|path| segments.forget(path));
                removed_directory.iter().for_each(|directory| segments.forget_below(directory));
                cuts.iter().for_each(|(directory, cuts)| segments.cut(directory, *cuts));
                self.replicas.on_job(self.now, id, output);
            }
            Effect::Clean(mut pass, budget) => {
                pass.run(&self.directories[pass.volume().index()].disk, budget, DecodeLimits::MAX);
                self.replicas.on_cleaner_step(self.now, pass);
            }
            Effect::Propose { id, command, .. } => {
                let reply = execute(&mut self.image, &command);
                self.publish();
                self.replicas.on_proposal(self.now, id, Ok(reply));
            }
            _ => {}
        }
    }
}

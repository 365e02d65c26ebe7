//! For tests: broker 1 with one shard and two data directories, in a cluster whose controller the test drives.

mod disk;
mod tiered;

use super::*;
use crate::base::awaited::Awaited;
use crate::base::error::ErrorCode;
use crate::base::io::Writes;
use crate::base::levels::{LEVEL_MAX, METADATA_LEVEL};
use crate::cluster::config::Settings;
use crate::cluster::metadata::directories::{DirectoryChange, DirectoryReport, DirectoryState};
use crate::cluster::metadata::features::supported_features;
use crate::cluster::metadata::fixture::{Cluster, registration};
use crate::cluster::metadata::sharding::{Holders, Sharding};
use crate::cluster::metadata::{BrokerFeatures, Command, Record, Registration, Reply};
use crate::data_plane::partition::{Ask, Leader, Quotas, fixture};
pub use disk::MemoryDisk;
use ringlog_storage::PartitionKey;
use ringlog_storage::compression::DecodeLimits;
use ringlog_storage::disk::{Disk, Open};
use ringlog_storage::job::{Files, run};
use ringlog_storage::recovery::{Plan, Recovered, recover};
use std::cell::{Cell, RefCell};
pub use tiered::tiered_topic;
use uuid::Uuid;

/// The ids of the directories.
pub const A: Uuid = Uuid::from_u128(1001);
pub const B: Uuid = Uuid::from_u128(7001);

#[derive(Default)]
pub struct TestHost {
    pub full: Cell<Option<VolumeIx>>,
    pub used_percent: Cell<u64>,
    /// Of the first volume, which completes no commit unless this is healthy.
    pub writes: Cell<Writes>,
    quotas: RefCell<Quotas>,
    rates: RefCell<archive::ArchiveRates>,
}

impl Host for TestHost {
    type Buffer = Vec<u8>;
    type AppendToken = ();
    type WaitToken = ();
    type RequestToken = ();

    fn is_disk_low(&self, volume: VolumeIx) -> bool {
        self.full.get() == Some(volume)
    }
    fn disk_used_percent(&self, _: VolumeIx) -> u64 {
        self.used_percent.get()
    }
    fn writes(&self, volume: VolumeIx) -> Writes {
        if volume == VolumeIx::FIRST { self.writes.get() } else { Writes::Healthy }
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
    fn archive_options(&self) -> archive::ArchiveOptions {
        tiered::options()
    }
    fn with_archive_rates<T>(&self, access: impl FnOnce(&mut archive::ArchiveRates) -> T) -> Option<T> {
        Some(access(&mut self.rates.borrow_mut()))
    }
    fn is_disk_busy(&self, _: Time) -> bool {
        false
    }
}

/// Which proposals reach the controller. The others time out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    All,
    Barriers,
    Nothing,
}

pub struct Broker {
    pub cluster: Cluster,
    pub manager: ReplicaManager<TestHost>,
    pub now: Time,
    pub reach: Reach,
    /// The results of appends and deletions.
    pub results: Vec<Result<i64, ErrorCode>>,
    pub events: Vec<MoveEvent>,
    pub sent: Vec<(Leader, Ask)>,
    pub timed_out: Vec<Command>,
    pub remote: tiered::TestRemote,
    disks: Vec<(MemoryDisk, Files)>,
    /// The disks of `A` and `B`, whether they are online or not.
    pub drives: [MemoryDisk; 2],
}

pub fn recovered(disk: MemoryDisk, random: u64) -> Recovered {
    let mut plan = Plan {
        shards: 1,
        shard_of: &|_| 0,
        knows: &|_| true,
        expects_data: false,
        random: &mut || random,
        first_file_bytes: 1 << 20,
        wall_ms: 0,
    };
    recover(&disk, &mut plan).expect("recovery")
}

/// Recovers the directories, and registers a new process with them.
fn start(
    cluster: &mut Cluster,
    drives: [MemoryDisk; 2],
    online: &[Uuid],
    now: Time,
) -> (ReplicaManager<TestHost>, Vec<(MemoryDisk, Files)>) {
    let start = cluster.log.len() as u64;
    let (mut disks, mut states, mut directories) = (Vec::new(), Vec::new(), Vec::new());
    for &id in online {
        let disk = drives[usize::from(id == B)];
        states.push(recovered(disk, start).shards.remove(0));
        disks.push((disk, Files::new(8)));
        directories.push(DirectoryReport {
            id,
            path: format!("/{id}"),
            state: DirectoryState::Online,
            start,
            total_bytes: 0,
            misplaced: Vec::new(),
        });
    }
    let mut store = Store::new(fixture::store_settings(), states.remove(0), start);
    states.into_iter().for_each(|state| _ = store.add_volume(fixture::store_settings(), state));

    let incarnation = Uuid::from_u64_pair(1, start);
    let features = BrokerFeatures { has_remote_store: true, ..supported_features().into() };
    cluster.fence(1);
    let reply = cluster.run(&Command::RegisterBroker(Registration {
        incarnation,
        start,
        directories,
        features,
        ..registration(1)
    }));
    assert!(matches!(reply, Reply::Registered(Ok(_))), "{reply:?}");
    let static_settings = Settings::from([("ringlog.remote.delete.delay.ms".into(), "0".into())]);
    let config = cluster.image.resolve_broker_config(1, &static_settings);
    let identity = ShardIdentity {
        node_id: 1,
        incarnation,
        shard: 0,
        shards: 1,
        sharding: Sharding::new(1),
        static_settings,
        directories: online.into(),
    };
    (ReplicaManager::new(now, TestHost::default(), identity, config, store), disks)
}

impl Broker {
    pub fn new() -> Broker {
        let drives = [MemoryDisk::empty(), MemoryDisk::empty()];
        let (mut cluster, now) = (Cluster::of(2), Time { monotonic_ns: 0, wall_ms: 1 });
        cluster
            .record(|_, _| Ok(vec![Record::Feature { name: METADATA_LEVEL.into(), level: LEVEL_MAX }]))
            .expect("a record");
        let (manager, disks) = start(&mut cluster, drives, &[A, B], now);
        let (results, events, sent, timed_out, remote) = Default::default();
        Broker {
            cluster,
            manager,
            now,
            reach: Reach::All,
            results,
            events,
            sent,
            timed_out,
            remote,
            disks,
            drives,
        }
    }

    /// Crashes and starts with these directories. The new manager has no image yet.
    pub fn restart(&mut self, online: &[Uuid]) {
        (self.manager, self.disks) = start(&mut self.cluster, self.drives, online, self.now);
        // Renewals would mix with the requests and jobs that tests count, and tests let minutes pass at once.
        self.manager.archive.ownership.stop_renewals(self.cluster.image.archives().claim());
    }

    /// Creates a topic of one partition. The first goes to `A`, and the second to `B`.
    pub fn create(&mut self, name: &str, replicas: &[i32]) -> PartitionKey {
        let topic = self.cluster.on(name, replicas);
        self.settle();
        PartitionKey { topic, partition: 0 }
    }

    pub fn ix(&self, key: PartitionKey) -> PartitionIx {
        self.manager.table.find(&key).expect("it is open").ix
    }

    /// The offsets of a log.
    pub fn offsets(&self, key: PartitionKey) -> std::ops::Range<i64> {
        self.manager.store().start_offset(self.ix(key))..self.manager.store().end_offset(self.ix(key))
    }

    /// The online directories that have a copy.
    pub fn copies(&self, key: PartitionKey) -> Vec<Uuid> {
        let store = self.manager.store();
        let holding = store.volumes().filter(|volume| store.volume(*volume).holds(&key));
        holding.map(|volume| self.manager.metadata.identity.directories[volume.index()]).collect()
    }

    pub fn produce(&mut self, key: PartitionKey, batch: &[u8]) {
        let options = AppendOptions { acks: Acks::Leader, timeout_ms: 1_000, zstd_allowed: true };
        self.manager.append(
            self.now,
            &key,
            Records { bytes: batch, frame: None },
            Origin::Client(()),
            options,
        );
        self.settle();
    }

    pub fn alter(&mut self, change: DirectoryChange) {
        assert_eq!(
            self.cluster.run(&Command::AlterDirectories(vec![change])),
            Reply::DirectoriesAltered(vec![Ok(())])
        );
    }

    pub fn request_move(&mut self, key: PartitionKey, target: Uuid) {
        self.alter(DirectoryChange::Move { node: 1, topic: key.topic, index: 0, target });
    }

    /// Runs a move to `B` until its `EndMove` has timed out, and returns that command.
    pub fn pause(&mut self, key: PartitionKey) -> Command {
        self.reach = Reach::Barriers;
        self.timed_out.clear();
        self.request_move(key, B);
        self.run_until(|broker| !broker.timed_out.is_empty());
        assert!(self.manager.store().is_paused(self.ix(key)));
        self.timed_out.remove(0)
    }

    pub fn run_for(&mut self, ms: u64) {
        let end_ms = self.now.ms() + ms;
        self.run_until(|broker| broker.now.ms() >= end_ms);
    }

    #[track_caller]
    pub fn run_until(&mut self, is_reached: impl Fn(&Broker) -> bool) {
        for _ in 0..5_000 {
            self.settle();
            if is_reached(self) {
                return;
            }
            self.now =
                Time { monotonic_ns: self.now.monotonic_ns + 20_000_000, wall_ms: self.now.wall_ms + 20 };
            self.manager.tick(self.now);
        }
        panic!("the state is never reached: {:?}", self.events);
    }

    /// Does everything that needs no time.
    pub fn settle(&mut self) {
        loop {
            self.publish();
            if let Some(effect) = self.manager.poll(self.now) {
                self.carry_out(effect);
            } else if !self.manager.store().volumes().any(|volume| self.commit(volume)) {
                return self.manager.check();
            }
        }
    }

    fn publish(&mut self) {
        if self.manager.image().offset() != self.cluster.image.offset() {
            self.manager.apply_image(self.now, &Arc::new(self.cluster.image.clone()));
        }
    }

    fn commit(&mut self, volume: VolumeIx) -> bool {
        if self.manager.host.writes(volume) != Writes::Healthy {
            return false;
        }
        let Some(submission) = self.manager.next_commit(volume) else { return false };
        let path = self.manager.store().volume(volume).wal_path(submission.file);
        let file = self.disks[volume.index()].0.open(&path, Open::Direct).expect("a WAL file");
        file.write_at(submission.position, &submission.buffer).expect("a write");
        self.manager.on_commit(self.now, volume, submission.commit);
        true
    }

    fn carry_out(&mut self, effect: Effect<TestHost>) {
        match effect {
            Effect::Appended((), result) => {
                self.results.push(result.map(|ack| ack.base_offset).map_err(|error| error.code))
            }
            Effect::Completed((), result) => self.results.push(result),
            Effect::Imported((), result) => {
                self.results.push(result.map(|imported| imported.end_offset).map_err(|error| error.code))
            }
            Effect::ResumeImports => self.manager.resume_imports(self.now),
            Effect::Job(id, job) => {
                let (disk, files) = &self.disks[VolumeIx::of_job(id).index()];
                self.manager.on_job(self.now, id, run(disk, files, job).expect("a job"));
            }
            Effect::Validate(super::Validation { ix, id, records, rules }) => {
                let result = ringlog_storage::batch::check(&records, &rules, self.now.wall_ms);
                self.manager.on_validated(self.now, ix, id, result.map(|batch| batch.into_shared(&records)));
            }
            Effect::Clean(mut pass, budget) => {
                pass.run(&self.disks[pass.volume().index()].0, budget, DecodeLimits::MAX);
                self.manager.on_cleaner_step(self.now, pass);
            }
            Effect::Propose { id, command, .. } => {
                let is_barrier = matches!(command, Command::CreateTopics { .. });
                let result = if self.reach == Reach::All || (self.reach == Reach::Barriers && is_barrier) {
                    Ok(self.cluster.run(&command))
                } else {
                    self.timed_out.push(command);
                    Err(ErrorCode::REQUEST_TIMED_OUT)
                };
                self.publish();
                self.manager.on_proposal(self.now, id, result);
            }
            Effect::Peer(PeerEffect::Connect(leader)) => {
                self.manager.peers().on_leader_connection(leader, true)
            }
            Effect::Peer(PeerEffect::SendToLeader(leader, message)) => self.sent.push((leader, message)),
            Effect::Log(LogEvent::Move(log)) => self.events.push(log.event),
            Effect::Archive(id, job) => match &mut self.remote.held {
                Some(held) => held.push((id, *job)),
                None => self.run_archive_job(id, *job),
            },
            Effect::Log(LogEvent::Archive { message, .. }) => self.remote.warnings.push(message),
            _ => {}
        }
    }
}

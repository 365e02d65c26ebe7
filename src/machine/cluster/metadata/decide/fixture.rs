//! A small cluster to decide on, for tests.

use super::*;
use crate::base::capacity::Capacity;
use crate::base::levels::{LEVEL_FLOOR, LEVEL_MAX, METADATA_LEVEL};
use crate::cluster::metadata::directories::{DirectoryReport, DirectoryState};
use crate::cluster::metadata::{
    Asked, Batch, ConfigResource, Endpoint, IsrChange, Registration, supported_features,
};
use ringlog_storage::PartitionKey;

pub(crate) struct Cluster {
    pub(crate) image: Image,
    pub(crate) settings: Settings,
    pub(crate) log: Vec<Batch>,
    pub(crate) reports: Reports,
    pub(crate) voters: BTreeSet<i32>,
    ids: u128,
}

impl Cluster {
    pub(crate) fn unformed() -> Cluster {
        Cluster {
            image: Image::default(),
            settings: Settings::new(),
            log: Vec::new(),
            reports: Reports::default(),
            voters: BTreeSet::new(),
            ids: 100,
        }
    }

    /// Brokers 1 to `brokers`, all in service, at the lowest metadata level that serves.
    pub(crate) fn of(brokers: i32) -> Cluster {
        let mut cluster = Cluster::unformed();
        let level = Record::Feature { name: METADATA_LEVEL.into(), level: LEVEL_FLOOR };
        assert_eq!(cluster.record(|_, _| Ok(vec![level])), Ok(()));
        for id in 1..=brokers {
            assert!(matches!(
                cluster.run(&Command::RegisterBroker(registration(id))),
                Reply::Registered(Ok(_))
            ));
        }
        cluster
    }

    pub(crate) fn set(mut self, name: &str, value: &str) -> Cluster {
        self.settings.insert(name.into(), value.into());
        self
    }

    pub(crate) fn decide(&mut self, command: &Command) -> Decision {
        self.with_context(|image, context| decide(image, context, command))
    }

    fn with_context<T>(&mut self, run: impl FnOnce(&Image, &mut Context<'_>) -> T) -> T {
        let ids = &mut self.ids;
        let mut new_id = || {
            *ids += 1;
            Uuid::from_u128(*ids)
        };
        let mut context = Context {
            node_id: 1,
            settings: &self.settings,
            reports: &self.reports,
            voters: &self.voters,
            new_id: &mut new_id,
        };
        run(&self.image, &mut context)
    }

    /// Decides, applies, checks.
    pub(crate) fn run(&mut self, command: &Command) -> Reply {
        let Decision { records, reply, .. } = self.decide(command);
        if !records.is_empty() {
            let (offset, base) = (self.log.len() as i64, self.image.offset());
            self.append(Batch { offset, base, timestamp_ms: 10 * offset, records });
        }
        reply
    }

    /// Applies records that no command has made, and checks.
    pub(crate) fn record(
        &mut self,
        decide: impl FnOnce(&Image, &Context<'_>) -> Result<Vec<Record>, ApiError>,
    ) -> Result<(), ApiError> {
        let records = self.with_context(|image, context| decide(image, context))?;
        let (offset, base) = (self.log.len() as i64, self.image.offset());
        self.append(Batch { offset, base, timestamp_ms: 10 * offset, records });
        Ok(())
    }

    fn append(&mut self, batch: Batch) {
        self.image.replay(&batch);
        self.image.check();
        self.log.push(batch);
    }

    /// Decides what several nodes asked, in one batch, applies, checks.
    pub(crate) fn ask(&mut self, asked: &[Asked]) -> Vec<Reply> {
        let timestamp_ms = 10 * self.log.len() as i64;
        let decided = self.with_context(|image, context| decide_all(image, context, timestamp_ms, asked));
        decided.batch.into_iter().for_each(|batch| self.append(batch));
        decided.replies
    }

    /// Creates a topic that must be fine.
    pub(crate) fn topic(&mut self, name: &str, partitions: i32, replication_factor: i16) -> Uuid {
        let topic = topic(name, partitions, replication_factor);
        let command = Command::CreateTopics { topics: vec![topic], validate_only: false };
        let Reply::Created(results) = self.run(&command) else { panic!() };
        results[0].1.as_ref().unwrap().id
    }
}

pub(crate) fn topic(
    name: &str,
    partitions: i32,
    replication_factor: i16,
) -> crate::cluster::metadata::NewTopic {
    crate::cluster::metadata::NewTopic {
        name: name.into(),
        partitions,
        replication_factor,
        ..Default::default()
    }
}

pub(crate) fn registration(id: i32) -> Registration {
    Registration {
        id,
        cluster_id: None,
        directory: Uuid::from_u128(1000 + id as u128),
        incarnation: Uuid::from_u128(2000 + id as u128),
        start: 0,
        endpoints: vec![Endpoint { listener: "PLAINTEXT".into(), host: "127.0.0.1".into(), port: 9092 }],
        rack: None,
        features: supported_features().into(),
        capacity: Capacity::default(),
        lost: Vec::new(),
        unsynced: Vec::new(),
        clean: true,
        unfenced: true,
        directories: Vec::new(),
        unverified: Vec::new(),
    }
}

/// Fixtures of brokers' lives.
impl Cluster {
    pub(crate) fn epoch(&self, id: i32) -> i64 {
        self.image.broker(id).expect("it is registered").epoch
    }

    pub(crate) fn fence(&mut self, id: i32) {
        let epoch = self.epoch(id);
        assert_eq!(self.run(&Command::FenceBroker { id, epoch }), Reply::Fenced(Ok(())));
    }

    pub(crate) fn unfence(&mut self, id: i32) {
        let epoch = self.epoch(id);
        assert_eq!(self.run(&Command::UnfenceBroker { id, epoch }), Reply::Unfenced(Ok(())));
    }

    /// Keeps new replicas off a broker.
    pub(crate) fn cordon(&mut self, id: i32) {
        let settings = vec![("cordoned.log.dirs".to_owned(), Some("*".to_owned()))];
        let resources = vec![(ConfigResource::Broker(id), settings)];
        let reply = self.run(&Command::AlterConfigs { resources, validate_only: false });
        assert_eq!(reply, Reply::Altered(vec![(ConfigResource::Broker(id), Ok(()))]));
    }

    /// How many partitions it still leads.
    pub(crate) fn stop(&mut self, id: i32) -> u64 {
        self.leave(id, false)
    }

    /// The same, of a broker that comes back.
    pub(crate) fn rest(&mut self, id: i32) -> u64 {
        self.leave(id, true)
    }

    fn leave(&mut self, id: i32, comes_back: bool) -> u64 {
        let command = Command::StopBroker { id, epoch: self.epoch(id), comes_back };
        let Reply::Stopping(result) = self.run(&command) else { panic!() };
        result.expect("the epoch is right")
    }

    /// A partition on these brokers, all in service.
    pub(crate) fn on(&mut self, name: &str, replicas: &[i32]) -> Uuid {
        let assignments = vec![(0, replicas.to_vec())];
        let topic = crate::cluster::metadata::NewTopic { assignments, ..topic(name, -1, -1) };
        let Reply::Created(results) =
            self.run(&Command::CreateTopics { topics: vec![topic], validate_only: false })
        else {
            panic!()
        };
        results[0].1.as_ref().unwrap().id
    }

    /// Leader, ISR and ELR of a topic's first partition.
    pub(crate) fn led(&self, topic: Uuid) -> (Option<i32>, Vec<i32>, Vec<i32>) {
        let partition = self.image.partition(topic, 0).expect("it is there");
        (partition.leader, partition.isr.clone(), partition.elr.clone())
    }

    /// Puts a replica into the ISR, as its leader does when it has caught up.
    pub(crate) fn caught_up(&mut self, topic: Uuid, id: i32) {
        let mut partition = (**self.image.partition(topic, 0).expect("it is there")).clone();
        partition.isr.push(id);
        partition.elr.retain(|other| *other != id);
        partition.partition_epoch += 1;
        let (offset, base) = (self.log.len() as i64, self.image.offset());
        let records = vec![Record::Partition { topic, index: 0, partition }];
        self.append(Batch { offset, base, timestamp_ms: 0, records });
    }
}

/// The id of a node's directory. Number 0 has the id of the node's identity.
pub(crate) fn dir(node: i32, number: u64) -> Uuid {
    Uuid::from_u64_pair(number, 1000 + node as u64)
}

/// Fixtures of data directories, which are named by their numbers.
impl Cluster {
    /// Brokers 1 to `brokers` at the highest metadata level, each with these directories.
    pub(crate) fn with_directories(brokers: i32, online: &[u64]) -> Cluster {
        let mut cluster = Cluster::unformed();
        (1..=brokers).for_each(|node| cluster.restart(node, online));
        let level = Record::Feature { name: METADATA_LEVEL.into(), level: LEVEL_MAX };
        assert_eq!(cluster.record(|_, _| Ok(vec![level])), Ok(()));
        cluster
    }

    /// The registration of a node's next process.
    pub(crate) fn next_process(&self, node: i32, online: &[u64]) -> Registration {
        let start = self.log.len() as u64 + 1;
        let report = |number: &u64| DirectoryReport {
            id: dir(node, *number),
            path: format!("/d{number}"),
            state: DirectoryState::Online,
            start,
            total_bytes: 1 << 40,
            misplaced: Vec::new(),
        };
        Registration {
            incarnation: Uuid::from_u64_pair(start, 0),
            directories: online.iter().map(report).collect(),
            ..registration(node)
        }
    }

    pub(crate) fn register(&mut self, registration: Registration) -> Result<i64, ApiError> {
        let Reply::Registered(result) = self.run(&Command::RegisterBroker(registration)) else { panic!() };
        result
    }

    pub(crate) fn restart(&mut self, node: i32, online: &[u64]) {
        self.register(self.next_process(node, online)).expect("the directories are valid");
    }

    pub(crate) fn alter(&mut self, change: DirectoryChange) -> Result<(), ApiError> {
        let Reply::DirectoriesAltered(mut results) = self.run(&Command::AlterDirectories(vec![change]))
        else {
            panic!()
        };
        results.remove(0)
    }

    /// The leader's request to add a replica to the ISR, if there is a leader and the replica is out of sync.
    pub(crate) fn expand_isr(&self, key: PartitionKey, node: i32) -> Option<Command> {
        let partition =
            self.image.partition(key.topic, key.partition).filter(|it| !it.isr.contains(&node))?;
        let broker = partition.leader?;
        let change = IsrChange {
            topic: key.topic,
            index: key.partition,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: partition.isr.iter().chain([&node]).map(|id| (*id, self.epoch(*id))).collect(),
        };
        Some(Command::ChangeIsr { broker, epoch: self.epoch(broker), changes: vec![change] })
    }
}

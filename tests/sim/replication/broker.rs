//! A process: its storage, its replication, and who waits for what. `world` carries its I/O.

use super::history::{Batch, batches};
use super::world::Host;
use crate::disk::SimDisk;
use crate::rng::Rng;
use ringlog::machine::config::{self, Durability, TopicConfig};
use ringlog::machine::group::AppendId;
use ringlog::machine::latency::{Appended, Commits};
use ringlog::machine::metadata::{Image, Topic};
use ringlog::machine::partition::{
    Actions, Leader, Leadership, Quotas, Replication, Role, Settings, ThrottleRates,
};
use ringlog_storage::PartitionKey;
use ringlog_storage::job::{Files, Job, JobId};
use ringlog_storage::reader::Segments;
use ringlog_storage::recovery::{Plan, recover};
use ringlog_storage::store::{ColdRead, LogSettings, PartitionIx, ReadPlan, Store, StoreSettings};
use ringlog_storage::wal::Lsn;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// Who is told that a batch is safe.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tells {
    Nobody,
    Producer,
    /// The coordinator whose records they are.
    Coordinator(AppendId),
    /// The coordinator whose live state it is: the log before this offset may go then.
    State(i64),
}

/// A batch that is not safe yet.
pub struct Waiter {
    pub batch: Batch,
    pub tells: Tells,
    /// When it was appended; none of one that was there already.
    pub appended: Option<Appended>,
}

/// See the file's documentation.
pub struct Process {
    pub id: i32,
    pub incarnation: Uuid,
    pub disk: SimDisk,
    pub store: Store<Vec<u8>>,
    pub files: Files,
    pub segments: Segments,
    pub jobs: BTreeMap<JobId, Job>,
    /// When commits were written.
    pub commits: Commits,
    pub replication: Replication,
    pub quotas: Quotas,
    /// Partitions that have, or had, several replicas: `replication` knows of no others.
    replicated: BTreeSet<PartitionIx>,
    /// Of the others those that it leads, with the epoch.
    led_alone: BTreeMap<PartitionIx, i32>,
    pub parts: BTreeMap<PartitionKey, PartitionIx>,
    pub keys: BTreeMap<PartitionIx, PartitionKey>,
    pub image: Arc<Image>,
    /// Where records in memory have counted: they do until they are on the disk.
    pub in_memory: BTreeSet<PartitionKey>,
    /// Of what recovery found, where records had counted in memory.
    pub unsynced: Vec<(Uuid, i32)>,
    /// How many images it has taken over.
    pub taken: usize,
    pub epoch: Option<i64>,
    pub waiters: BTreeMap<PartitionIx, Vec<Waiter>>,
    /// Where the administrator waits for the deletion of records below an offset, with the frame that says so.
    pub deleting: BTreeMap<PartitionIx, (Lsn, i64)>,
    /// Of the partitions of groups that it leads.
    pub coordinators: BTreeMap<PartitionIx, Host>,
    /// Connections to leaders that stand.
    pub links: BTreeMap<Leader, u64>,
    pub out: Actions,
    /// Of partitions that have lost records, a segment as it was then.
    pub lost: BTreeMap<PartitionKey, ColdRead>,
}

/// What a seed decides for all brokers.
#[derive(Clone, Copy)]
pub struct Sizes {
    pub store: StoreSettings,
    pub log: LogSettings,
    pub replication: Settings,
    pub throttles: ThrottleRates,
}

impl Process {
    /// Recovers what the disk holds.
    pub fn start(id: i32, disk: &SimDisk, sizes: &Sizes, rng: &mut Rng) -> Process {
        let mut draws = rng.fork();
        let mut plan = Plan {
            shards: 1,
            shard_of: &|_| 0,
            knows: &|_| true,
            expects_data: false,
            random: &mut || draws.next(),
            first_file_bytes: 64 << 10,
            wall_ms: 0,
        };
        let mut recovered = recover(disk, &mut plan).unwrap_or_else(|e| panic!("recovery: {e}"));
        disk.take_segment_writes();
        let unsynced = recovered.may_lack().map(|key| (key.topic, key.partition)).collect();
        let mut replication = Replication::new(id, sizes.replication);
        replication.set_throttle_rates(sizes.throttles);
        Process {
            id,
            incarnation: Uuid::from_u64_pair(rng.next(), rng.next()),
            disk: disk.clone(),
            store: Store::new(sizes.store, recovered.shards.remove(0), rng.next()),
            files: Files::new(4),
            segments: Segments::new(4),
            jobs: BTreeMap::new(),
            commits: Commits::default(),
            replication,
            quotas: Quotas::default(),
            replicated: BTreeSet::new(),
            led_alone: BTreeMap::new(),
            parts: BTreeMap::new(),
            keys: BTreeMap::new(),
            image: Arc::default(),
            in_memory: BTreeSet::new(),
            unsynced,
            taken: 0,
            epoch: None,
            waiters: BTreeMap::new(),
            deleting: BTreeMap::new(),
            coordinators: BTreeMap::new(),
            links: BTreeMap::new(),
            lost: BTreeMap::new(),
            out: Vec::new(),
        }
    }

    fn is_registered(&self) -> bool {
        self.image.broker(self.id).is_some_and(|broker| broker.incarnation == self.incarnation)
    }

    /// Takes over a newer image. Returns the partitions that it leads now and did not before. One that does not know of this
    /// process changes nothing, as the shards of a broker start with one that does: on an older one they would go on
    /// following whoever led when the process before this one still did.
    pub fn take_image(&mut self, image: Arc<Image>, log: LogSettings) -> Vec<(PartitionKey, i32)> {
        self.image = image;
        if !self.is_registered() {
            return Vec::new();
        }
        let image = Arc::clone(&self.image);
        let gone: Vec<PartitionKey> =
            self.parts.keys().copied().filter(|key| image.topic(key.topic).is_none()).collect();
        for key in gone {
            let ix = self.parts.remove(&key).expect("looked at above");
            self.keys.remove(&ix);
            self.waiters.remove(&ix);
            self.replicated.remove(&ix);
            self.led_alone.remove(&ix);
            self.replication.close(ix, &mut self.out);
            self.store.delete(ix);
        }
        let mut led = Vec::new();
        for topic in image.topics_by_name() {
            for (partition, record) in (0..).zip(&topic.partitions) {
                let key = PartitionKey { topic: topic.id, partition };
                // One that it held and is no replica of any more, too, also where it was away then.
                if record.replicas.contains(&self.id) || self.store.holds(&key) {
                    led.extend(self.assign(key, topic, log).map(|epoch| (key, epoch)));
                }
            }
        }
        led
    }

    fn config(&self, topic: &Topic) -> TopicConfig {
        self.image.topic_config(topic, self.id, &config::Settings::new())
    }

    /// How many replicas `acks=all` needs, as this process knows it.
    pub fn min_isr(&self, topic: &Topic, partition: i32) -> usize {
        self.image.min_insync(topic, &topic.partitions[partition as usize])
    }

    /// Where the records end that count.
    pub fn end(&self, key: &PartitionKey) -> Option<i64> {
        let ix = *self.parts.get(key)?;
        Some(if self.in_memory.contains(key) {
            self.store.end_offset(ix)
        } else {
            self.store.durable_offset(ix)
        })
    }

    fn is_async(&self, topic: &Topic) -> bool {
        self.config(topic).durability == Durability::Async
    }

    /// The epoch in which it leads a partition, if it does.
    pub fn leads(&self, ix: PartitionIx) -> Option<i32> {
        let alone = || self.led_alone.get(&ix).copied();
        self.replication.leadership(ix).map(Leadership::epoch).or_else(alone)
    }

    /// Whether it leads a partition that no other broker has, or had since it runs.
    pub fn leads_alone(&self, key: &PartitionKey) -> bool {
        self.parts.get(key).is_some_and(|ix| self.led_alone.contains_key(ix))
    }

    /// Whether a partition that it leads has no other replica, or this is true of the leadership.
    pub fn is_alone_or(&self, ix: PartitionIx, is_so: impl Fn(&Leadership) -> bool) -> bool {
        self.replication.leadership(ix).is_none_or(is_so)
    }

    /// Offset below which consumers may read.
    pub fn high_watermark(&self, ix: PartitionIx) -> i64 {
        if self.replicated.contains(&ix) {
            self.replication.high_watermark(ix, &self.store)
        } else {
            self.store.durable_offset(ix)
        }
    }

    /// Offset below which nobody who may lead a led partition next shows a record.
    pub fn low_watermark(&self, ix: PartitionIx) -> i64 {
        let leads = self.replication.leadership(ix);
        leads.map_or_else(|| self.store.start_offset(ix), Leadership::low_watermark)
    }

    /// Takes over what this process is to a partition. Returns the epoch where it begins to lead.
    pub fn assign(&mut self, key: PartitionKey, topic: &Topic, log: LogSettings) -> Option<i32> {
        let record = &*topic.partitions[key.partition as usize];
        let ix = *self.parts.entry(key).or_insert_with(|| {
            let ix = self.store.open(key, log);
            self.keys.insert(ix, key);
            ix
        });
        let before = self.leads(ix);
        let mut leads = record.leader == Some(self.id);
        if record.replicas != [self.id] || self.replicated.contains(&ix) {
            leads = self.take_role(ix, key, topic);
        } else if leads {
            self.led_alone.insert(ix, record.leader_epoch);
        } else {
            self.led_alone.remove(&ix);
        }
        let now = self.leads(ix);
        if before != now {
            self.coordinators.remove(&ix);
            self.deleting.remove(&ix);
            let mut waiters = self.waiters.remove(&ix).unwrap_or_default();
            // Between two epochs that follow each other nobody else has led: producers go on waiting.
            waiters.retain(|waiter| waiter.tells == Tells::Producer);
            if before.zip(now).is_some_and(|(before, now)| now == before + 1) {
                self.waiters.insert(ix, waiters);
            }
        }
        now.filter(|_| leads && before != now)
    }

    /// Takes over what this process is to a partition with several replicas. Returns whether it leads now.
    fn take_role(&mut self, ix: PartitionIx, key: PartitionKey, topic: &Topic) -> bool {
        let (record, min_isr) =
            (&*topic.partitions[key.partition as usize], self.min_isr(topic, key.partition));
        let role = match record.leader {
            Some(leader) if leader == self.id => Role::Leader { record, min_isr },
            _ if !record.replicas.contains(&self.id) => Role::Removed,
            Some(leader) => Role::follower(record, self.id, (leader, 0)),
            None => Role::Idle,
        };
        if self.replicated.insert(ix) {
            let was_alone = self.led_alone.remove(&ix).is_some();
            self.replication.open(ix, key, was_alone, &mut self.store);
            // Of four partitions, one is throttled on neither side, one on each, and one on both.
            self.replication.set_throttled(ix, key.partition & 1 != 0, key.partition & 2 != 0);
        }
        let is_async = self.is_async(topic);
        if is_async {
            self.in_memory.insert(key);
        }
        self.replication.set_in_memory(ix, is_async, &mut self.store, &mut self.out);
        self.replication.assign(ix, role, &mut self.store, &mut self.out)
    }

    /// All batches of a log.
    pub fn log(&self, key: &PartitionKey) -> Vec<Batch> {
        let ix = self.parts[key];
        let (mut offset, end) = (self.store.start_offset(ix), self.store.end_offset(ix));
        let mut all = Vec::new();
        while offset < end {
            let bytes = self.read(ix, offset, end, 1 << 20);
            let found = batches(&bytes);
            offset = found.last().expect("there are records below the end").end;
            all.extend(found);
        }
        all
    }

    /// Records from an offset on, wherever they are.
    pub fn read(&self, ix: PartitionIx, offset: i64, limit: i64, max_bytes: usize) -> Vec<u8> {
        match self.store.read(ix, offset, limit, max_bytes) {
            ReadPlan::Tail(read) => {
                read.slices.iter().map(|slice| slice.as_bytes()).collect::<Vec<_>>().concat()
            }
            ReadPlan::Cold(read) => {
                let read = self.segments.read(&self.disk, &read, offset, limit, max_bytes);
                read.expect("the disk works").0.as_bytes().to_vec()
            }
            ReadPlan::Empty | ReadPlan::OutOfRange => Vec::new(),
        }
    }

    /// Whether what was read of a file is of the log as it is.
    pub fn is_current(&self, ix: PartitionIx, read: &ColdRead, offset: i64) -> bool {
        let is_there = self.keys.contains_key(&ix);
        is_there && self.store.is_current(ix, read) && offset >= self.store.start_offset(ix)
    }

    pub fn check(&self) {
        self.store.check();
        self.replication.check();
    }
}

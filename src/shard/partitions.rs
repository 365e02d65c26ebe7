//! The shard's partitions, kept in step with the metadata image, and what waits on each of them.
//!
//! A shard opens those of its partitions that have a replica on this broker. Clients write and read one only while this
//! broker leads it; what waits on it when that ends is told at once, so that clients go to the new leader.

use crate::machine::config::{Compression, Durability, TimestampType, TopicConfig};
use crate::machine::error::ErrorCode;
use crate::machine::metadata::{Delta, Image, Partition as PartitionRecord, PartitionDelta, Topic};
use crate::machine::unsynced::Unsynced;
use crate::shard::Shard;
use crate::shard::news::News;
use crate::shard::produce::{PendingAppend, Waiters};
use crate::shard::watch::Watcher;
use crate::telemetry::topics::TopicCounters;
use hashbrown::HashMap;
use ringlog_net::TopicRef;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{self, Rules};
use ringlog_storage::compression::{Codec, DecodeLimits};
use ringlog_storage::store::{Event, LogSettings, PartitionIx};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use uuid::Uuid;

/// A partition of this shard.
pub struct Partition {
    /// Topic id and index.
    pub key: PartitionKey,
    /// The topic's name.
    pub topic: Rc<str>,
    /// Its place in the store.
    pub ix: PartitionIx,
    /// Its topic's options.
    pub config: RefCell<Rc<TopicConfig>>,
    /// What batches must comply with.
    pub rules: RefCell<Rules>,
    /// The epoch of its present leader, whoever that is.
    pub leader_epoch: Cell<i32>,
    /// Whether this broker leads it in that epoch.
    pub is_led: Cell<bool>,
    /// Whether it has, or had, several replicas: then `replication` says what consumers may read.
    pub is_replicated: Cell<bool>,
    /// Appends that wait for something off the shard, and those behind them.
    pub queue: RefCell<VecDeque<PendingAppend>>,
    /// Produce requests that wait until their records are durable, by the offset after their last one.
    pub waiters: Waiters,
    /// Those with `acks=all` that wait until followers have their records, too.
    pub uncommitted: Waiters,
    /// What was answered from memory and is not durable yet, where `flush.ms` bounds it.
    pub unsynced: RefCell<Unsynced>,
    /// Fetch requests that wait for records.
    pub watchers: RefCell<Vec<Watcher>>,
    /// The offset with which a consumer was last sent to a nearer replica, or -1, and by which request.
    pub sent_away: Cell<(i64, (usize, u64))>,
    /// Deleted with its topic.
    pub deleted: Cell<bool>,
    /// Its topic's traffic on this shard.
    pub(super) counters: Rc<TopicCounters>,
}

/// A topic as requests see it: where each of its partitions is.
pub struct TopicView {
    /// Id.
    pub id: Uuid,
    /// Name.
    pub name: Rc<str>,
    /// By index: this shard's own, or the number of the shard.
    pub partitions: Vec<Place>,
    /// Its traffic on this shard.
    pub(super) counters: Rc<TopicCounters>,
}

/// Where a partition is.
#[derive(Clone)]
pub enum Place {
    /// Here.
    Here(Rc<Partition>),
    /// On that shard.
    Shard(usize),
    /// Only on other brokers.
    Elsewhere,
}

/// See the module's documentation.
#[derive(Default)]
pub struct Partitions {
    by_name: HashMap<Rc<str>, Rc<TopicView>, foldhash::fast::RandomState>,
    by_id: HashMap<Uuid, Rc<TopicView>, foldhash::fast::RandomState>,
    by_ix: HashMap<PartitionIx, Rc<Partition>, foldhash::fast::RandomState>,
}

impl Partitions {
    /// The topic that a request names.
    pub fn topic(&self, topic: &TopicRef<'_>) -> Option<&Rc<TopicView>> {
        match topic {
            TopicRef::Name(name) => self.by_name.get(*name),
            TopicRef::Id(id) => self.by_id.get(id),
        }
    }

    /// All topics.
    pub(super) fn topics(&self) -> Vec<Rc<TopicView>> {
        self.by_id.values().cloned().collect()
    }

    /// Where a partition is; `None` where there is none.
    pub fn place(&self, key: &PartitionKey) -> Option<Place> {
        let topic = self.by_id.get(&key.topic)?;
        topic.partitions.get(usize::try_from(key.partition).ok()?).cloned()
    }

    /// This shard's partition with this key.
    pub fn here(&self, key: &PartitionKey) -> Option<Rc<Partition>> {
        match self.place(key)? {
            Place::Here(partition) => Some(partition),
            Place::Shard(_) | Place::Elsewhere => None,
        }
    }

    /// The same, or why it is not here.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER where other brokers have it, else UNKNOWN_TOPIC_OR_PARTITION.
    pub fn find(&self, key: &PartitionKey) -> Result<Rc<Partition>, ErrorCode> {
        match self.place(key) {
            Some(Place::Here(partition)) => Ok(partition),
            Some(Place::Elsewhere) => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            Some(Place::Shard(_)) | None => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        }
    }

    /// This shard's partition at this place of the store.
    pub fn at(&self, ix: PartitionIx) -> Option<Rc<Partition>> {
        self.by_ix.get(&ix).cloned()
    }

    /// How many partitions this shard has.
    pub fn count(&self) -> usize {
        self.by_ix.len()
    }

    /// Those of which appends wait for followers.
    pub fn uncommitted(&self) -> Vec<Rc<Partition>> {
        let waits = |partition: &&Rc<Partition>| !partition.uncommitted.borrow().is_empty();
        self.by_ix.values().filter(waits).cloned().collect()
    }

    /// All of this shard's partitions.
    pub fn all(&self) -> Vec<Rc<Partition>> {
        self.by_ix.values().cloned().collect()
    }
}

impl Partition {
    /// Whether consumers see records before they are durable.
    pub fn is_async(&self) -> bool {
        self.config.borrow().durability == Durability::Async
    }

    /// Whether time and size delete from its log, as in Kafka also where it is to be compacted besides.
    pub fn deletes(&self) -> bool {
        self.config.borrow().cleanup_policy.delete
    }

    /// Whether clients may write and read it here.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION where it was deleted, NOT_LEADER_OR_FOLLOWER where this broker does not lead it.
    pub fn check_led(&self) -> Result<(), ErrorCode> {
        if self.deleted.get() {
            return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        }
        if self.is_led.get() { Ok(()) } else { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) }
    }

    fn configure(&self, config: &Rc<TopicConfig>) {
        *self.rules.borrow_mut() = rules(config);
        *self.config.borrow_mut() = Rc::clone(config);
    }
}

/// What a topic's options say to the check of batches.
pub fn rules(config: &TopicConfig) -> Rules {
    let compression = match config.compression {
        Compression::Producer => batch::Compression::Producer,
        Compression::Uncompressed => batch::Compression::Codec(Codec::None, 0),
        Compression::Gzip(level) => {
            let level = level.and_then(|l| i32::try_from(l).ok());
            batch::Compression::Codec(Codec::Gzip, level.unwrap_or(Codec::Gzip.default_level()))
        }
        Compression::Snappy => batch::Compression::Codec(Codec::Snappy, Codec::Snappy.default_level()),
        Compression::Lz4(level) => batch::Compression::Codec(Codec::Lz4, level),
        Compression::Zstd(level) => batch::Compression::Codec(Codec::Zstd, level),
    };
    Rules {
        max_message_bytes: config.max_message_bytes as usize,
        timestamp_type: match config.timestamp_type {
            TimestampType::CreateTime => batch::TimestampType::CreateTime,
            TimestampType::LogAppendTime => batch::TimestampType::LogAppendTime,
        },
        before_max_ms: config.timestamp_before_max_ms,
        after_max_ms: config.timestamp_after_max_ms,
        compression,
        keys_required: config.cleanup_policy.compact,
        decompressed_max_bytes: DecodeLimits::MAX.output_bytes,
        zstd_allowed: true,
        from_coordinator: false,
    }
}

fn log_settings(config: &TopicConfig) -> LogSettings {
    LogSettings {
        segment_bytes: u64::from(config.segment_bytes),
        segment_ms: i64::try_from(config.segment_ms).unwrap_or(i64::MAX),
        segment_jitter_ms: i64::try_from(config.segment_jitter_ms).unwrap_or(i64::MAX),
        segment_index_bytes: config.segment_index_bytes,
        index_interval_bytes: config.index_interval_bytes,
    }
}

impl Shard {
    /// Takes over a newer image: opens, closes and configures partitions.
    pub fn apply_image(self: &Rc<Self>, image: &Arc<Image>) {
        let before = self.image.replace(Arc::clone(image));
        let delta = Delta::between(&before, image);
        let node = &self.node;
        if delta.cluster_settings || delta.broker_settings.contains(&node.node_id) {
            *self.config.borrow_mut() = Rc::new(image.broker_config(node.node_id, &node.file));
            self.configure_replicas();
        }
        for topic in &delta.deleted {
            self.close_topic(topic);
        }
        for topic in &delta.created {
            self.open_topic(image, topic);
            (0..)
                .zip(&topic.partitions)
                .for_each(|(index, record)| self.take_leader(image, topic.id, index, record));
        }
        let mut news = News::new(node.node_id);
        for change in &delta.changed {
            let moved = |p: &PartitionDelta| p.before.as_ref().is_none_or(|b| b.replicas != p.after.replicas);
            if change.partitions.iter().any(moved) {
                self.open_topic(image, &change.topic);
            }
            for partition in &change.partitions {
                self.take_leader(image, change.topic.id, partition.index, &partition.after);
                self.note_news(&mut news, &change.topic, partition);
            }
            if change.settings {
                self.configure_topic(image, &change.topic);
            }
        }
        self.say_news(&news);
        let epoch = |image: &Image| image.broker(node.node_id).map(|broker| broker.epoch);
        if epoch(&before) != epoch(image) {
            self.follow_anew();
        }
        if self.is_registered(&before) != self.is_registered(image) {
            self.take_leaders(image);
        }
        if delta.cluster_settings || delta.broker_settings.contains(&node.node_id) {
            image.topics().for_each(|topic| self.configure_topic(image, topic));
        }
        self.topics_deleted(&delta.deleted);
    }

    /// Opens the partitions of a topic that came to this broker, and those that left it while it was away. One that was
    /// opened stays open until its topic is deleted.
    fn open_topic(self: &Rc<Self>, image: &Image, topic: &Arc<Topic>) {
        let config = Rc::new(image.topic_config(topic, self.node.node_id, &self.node.file));
        let before = self.partitions.borrow().by_id.get(&topic.id).cloned();
        let name: Rc<str> =
            before.as_ref().map_or_else(|| Rc::from(&*topic.name), |view| Rc::clone(&view.name));
        let counters = before.as_ref().map_or_else(Rc::default, |view| Rc::clone(&view.counters));
        let known = |index: usize| before.as_ref()?.partitions.get(index);
        let place = |(index, record): (usize, &Arc<PartitionRecord>)| {
            if let Some(here @ Place::Here(_)) = known(index) {
                return here.clone();
            }
            let partition = i32::try_from(index).expect("partitions of a topic are bounded");
            let key = PartitionKey { topic: topic.id, partition };
            let shard = self.node.shard_of(&key);
            let is_replica = record.replicas.contains(&self.node.node_id);
            match shard == self.id {
                true if is_replica || self.store.borrow().holds(&key) => {
                    Place::Here(self.open(key, &name, &config, &counters))
                }
                false if is_replica => Place::Shard(shard),
                _ => Place::Elsewhere,
            }
        };
        let places = topic.partitions.iter().enumerate().map(place).collect();
        let view = Rc::new(TopicView { id: topic.id, name: Rc::clone(&name), partitions: places, counters });
        let mut partitions = self.partitions.borrow_mut();
        partitions.by_name.insert(name, Rc::clone(&view));
        partitions.by_id.insert(topic.id, view);
    }

    /// Opens a partition. Nobody leads it yet.
    fn open(
        &self,
        key: PartitionKey,
        topic: &Rc<str>,
        config: &Rc<TopicConfig>,
        counters: &Rc<TopicCounters>,
    ) -> Rc<Partition> {
        let ix = self.store.borrow_mut().open(key, log_settings(config));
        let partition = Rc::new(Partition {
            key,
            topic: Rc::clone(topic),
            ix,
            rules: RefCell::new(rules(config)),
            config: RefCell::new(Rc::clone(config)),
            leader_epoch: Cell::new(-1),
            is_led: Cell::new(false),
            is_replicated: Cell::new(false),
            queue: RefCell::default(),
            waiters: RefCell::default(),
            uncommitted: RefCell::default(),
            unsynced: RefCell::default(),
            watchers: RefCell::default(),
            sent_away: Cell::new((-1, (0, 0))),
            deleted: Cell::new(false),
            counters: Rc::clone(counters),
        });
        self.partitions.borrow_mut().by_ix.insert(ix, Rc::clone(&partition));
        self.node.partitions.fetch_add(1, Ordering::Relaxed);
        partition
    }

    fn close_topic(self: &Rc<Self>, topic: &Topic) {
        let Some(view) = self.partitions.borrow_mut().by_id.remove(&topic.id) else { return };
        // A topic of the same name may have been created in the same step.
        let mut partitions = self.partitions.borrow_mut();
        if partitions.by_name.get(&view.name).is_some_and(|named| named.id == topic.id) {
            partitions.by_name.remove(&view.name);
        }
        drop(partitions);
        for place in &view.partitions {
            let Place::Here(partition) = place else { continue };
            partition.deleted.set(true);
            self.partitions.borrow_mut().by_ix.remove(&partition.ix);
            self.close_replica(partition);
            self.node.partitions.fetch_sub(1, Ordering::Relaxed);
            self.store.borrow_mut().delete(partition.ix);
            self.fail_waiting(partition, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
            self.wake_watchers(partition);
        }
    }

    /// Whether the broker that this image knows by this one's id is this process. What it gives to another process is
    /// not this one's to lead.
    pub(super) fn is_registered(&self, image: &Image) -> bool {
        image.broker(self.node.node_id).is_some_and(|broker| broker.incarnation == self.node.incarnation)
    }

    fn take_leaders(self: &Rc<Self>, image: &Image) {
        for partition in self.partitions.borrow().all() {
            let PartitionKey { topic, partition: index } = partition.key;
            if let Some(record) = image.partition(topic, index) {
                self.take_leader(image, topic, index, record);
            }
        }
    }

    /// Takes over what the metadata say of a partition's leader, whoever that is, and tells those who wait on a leadership that
    /// has ended. With several replicas [`take_role`](Self::take_role) says whether this broker leads already.
    fn take_leader(self: &Rc<Self>, image: &Image, topic: Uuid, index: i32, record: &PartitionRecord) {
        let key = PartitionKey { topic, partition: index };
        let Some(partition) = self.partitions.borrow().here(&key) else { return };
        let me = self.node.node_id;
        let mut leads = record.leader == Some(me) && self.is_registered(image);
        if record.replicas != [me] || partition.is_replicated.get() {
            leads = self.take_role(image, &partition, record, leads);
        }
        let led = partition.is_led.replace(leads);
        let epoch = partition.leader_epoch.replace(record.leader_epoch);
        if led && !(leads && epoch == record.leader_epoch) {
            self.resign_groups(&partition);
            // In the next epoch the leadership goes on; in a later one somebody else may have had it between. A coordinator's
            // appends end with it: the next one would not know of them.
            if !leads || record.leader_epoch > epoch + 1 || self.is_group_state(&partition.key) {
                self.fail_waiting(&partition, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
        }
        if (led, epoch) != (leads, record.leader_epoch) {
            self.wake_watchers(&partition);
        }
        if leads && !self.has_enough_replicas(&partition) {
            self.fail_uncommitted(&partition, ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND);
            self.release_groups(&partition);
        }
    }

    /// A log was cut: it may be led now.
    fn lead_if_cut(self: &Rc<Self>, partition: &Partition) {
        let PartitionKey { topic, partition: index } = partition.key;
        let image = self.image();
        if let Some(record) = image.partition(topic, index) {
            self.take_leader(&image, topic, index, record);
            self.load_groups();
        }
    }

    fn configure_topic(self: &Rc<Self>, image: &Image, topic: &Topic) {
        let config = Rc::new(image.topic_config(topic, self.node.node_id, &self.node.file));
        let view = self.partitions.borrow().by_id.get(&topic.id).cloned();
        for place in view.iter().flat_map(|view| &view.partitions) {
            if let Place::Here(partition) = place {
                partition.configure(&config);
                self.store.borrow_mut().configure(partition.ix, log_settings(&config));
                let PartitionKey { topic, partition: index } = partition.key;
                if let Some(record) = image.partition(topic, index).filter(|_| partition.is_replicated.get())
                {
                    self.take_leader(image, topic, index, record);
                }
            }
        }
    }

    /// Tells those who wait on partitions what happened in the store. Returns whether anything did.
    pub fn deliver_events(self: &Rc<Self>) -> bool {
        let mut any = false;
        loop {
            let Some(event) = self.store.borrow_mut().next_event() else { return any };
            any = true;
            let (Event::Durable(ix)
            | Event::BlockLoaded(ix)
            | Event::Offline(ix)
            | Event::Truncated(ix)
            | Event::TruncationFailed(ix)) = event;
            let Some(partition) = self.partitions.borrow().at(ix) else { continue };
            if partition.is_replicated.get() {
                self.note_replica_event(event);
            }
            match event {
                Event::Durable(_) => {
                    self.acknowledge(&partition);
                    if !partition.is_async() && !partition.is_replicated.get() {
                        self.wake_watchers(&partition);
                    }
                }
                Event::Truncated(_) | Event::TruncationFailed(_) if partition.is_replicated.get() => {
                    self.lead_if_cut(&partition);
                    self.resume_queue(&partition);
                }
                Event::BlockLoaded(_)
                | Event::Offline(_)
                | Event::Truncated(_)
                | Event::TruncationFailed(_) => self.resume_queue(&partition),
            }
        }
    }

    /// Offset below which consumers may read: the high watermark.
    pub fn high_watermark(&self, partition: &Partition) -> i64 {
        if partition.is_replicated.get() {
            return self.replicated_watermark(partition.ix);
        }
        let store = self.store.borrow();
        if partition.is_async() { store.end_offset(partition.ix) } else { store.durable_offset(partition.ix) }
    }
}

//! The group coordinators of this shard: one for each partition of `__consumer_offsets` of it that this broker leads. Their
//! records go to that partition's log, their answers leave once those are durable.

mod compact;
mod load;

use crate::clock::{monotonic_ms, wall_ms};
use crate::machine::config::BrokerConfig;
use crate::machine::error::ErrorCode;
use crate::machine::group::{
    Action, AppendId, CommittedOffset, Coordinator, GroupSettings, NO_TOPIC_ID, Now, Reply, Request,
    StateRecord,
};
use crate::machine::latency::Done;
use crate::machine::metadata::{Image, OFFSETS_TOPIC, Topic};
use crate::runtime::perturb::{Step, pause};
use crate::shard::Shard;
use crate::shard::partitions::{Partition, Place};
use crate::shard::produce::{Tell, Waiter};
use compact::Old;
use futures_channel::oneshot;
use hashbrown::HashMap;
use ringlog_net::TopicRef;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use std::rc::Rc;
use std::sync::Arc;
use uuid::Uuid;

/// All shards know what the metadata say after so long, and more, ms.
const NEWS_MS: i64 = 60_000;
/// Requests that are held back at most until the live state is written. Beyond it what is in flight does not seem to end:
/// all of them go on, and a state that is not on its way to the log yet is written another time.
const HELD_MAX: usize = 10_000;

/// A coordinator's answer, and what became of the records that it waited for, if any.
pub type Answer = (Reply, Done);

/// See the module's documentation.
#[derive(Default)]
pub struct Groups {
    hosts: HashMap<i32, Host, foldhash::fast::RandomState>,
}

impl Groups {
    /// The partitions of `__consumer_offsets` that have a coordinator here.
    pub(super) fn partitions(&self) -> Vec<i32> {
        self.hosts.keys().copied().collect()
    }

    pub(super) fn coordinator(&self, partition: i32) -> Option<&Coordinator> {
        self.hosts.get(&partition).map(|host| &host.coordinator)
    }

    /// The coordinator of just this leadership: not of one that began after that had ended.
    fn host_of(&mut self, led: &Led) -> Option<&mut Host> {
        self.hosts.get_mut(&led.index()).filter(|host| host.led == *led)
    }
}

/// A partition while this broker leads it.
#[derive(Clone)]
struct Led {
    partition: Rc<Partition>,
    epoch: i32,
}

impl Led {
    fn index(&self) -> i32 {
        self.partition.key.partition
    }
}

impl PartialEq for Led {
    fn eq(&self, other: &Led) -> bool {
        Rc::ptr_eq(&self.partition, &other.partition) && self.epoch == other.epoch
    }
}

struct Host {
    coordinator: Coordinator,
    led: Led,
    asked: HashMap<u64, oneshot::Sender<Answer>, foldhash::fast::RandomState>,
    /// The live state is being written: requests wait, for what they change would be lost. Heartbeats change nothing.
    held: Option<Vec<(u64, Request)>>,
    /// Until when at most, ms of the monotone clock.
    held_until_ms: u64,
    /// It is on its way to the log.
    writing: bool,
    /// Its records are being appended. Where that is refused at once, `carry_out` is called again from within.
    appending: bool,
    /// Bytes that the partition has grown by since its live state was written; none while it is loading and after that failed,
    /// for then there is no state to write.
    grown: Option<u64>,
    old: Option<Old>,
}

impl Host {
    /// Requests that were held back are handled now.
    fn let_go(&mut self) {
        for (token, request) in self.held.take().into_iter().flatten() {
            self.coordinator.handle(now(), token, request);
        }
    }

    /// When the coordinator is to be ticked next. Not while requests are held back: they may be what it waits for.
    fn deadline_ms(&self) -> Option<u64> {
        self.coordinator.next_deadline_ms().filter(|_| self.held.is_none())
    }
}

/// Whether an offset is of a topic that is gone, or was made again since.
fn is_gone(image: &Image, topic: &str, offset: &CommittedOffset) -> bool {
    let is_it = |id: Uuid| offset.topic_id == NO_TOPIC_ID || offset.topic_id == id.into_bytes();
    !image.topic_id(topic).is_some_and(is_it)
}

/// An answer that did not wait for records.
fn unwritten(reply: Reply) -> Answer {
    (reply, Done::default())
}

fn now() -> Now {
    Now { monotonic_ms: monotonic_ms(), wall_ms: wall_ms() }
}

fn settings(config: &BrokerConfig) -> GroupSettings {
    let int = |ms: u64| i32::try_from(ms).unwrap_or(i32::MAX);
    GroupSettings {
        min_session_timeout_ms: int(config.group_min_session_timeout_ms),
        max_session_timeout_ms: int(config.group_max_session_timeout_ms),
        max_size: config.group_max_size as usize,
        offsets_commit_timeout_ms: config.offsets_commit_timeout_ms,
        initial_rebalance_delay_ms: config.group_initial_rebalance_delay_ms,
        offset_metadata_max: config.offset_metadata_max_bytes as usize,
        offsets_retention_ms: i64::try_from(config.offsets_retention_ms).unwrap_or(i64::MAX),
        offsets_retention_check_interval_ms: config.offsets_retention_check_interval_ms,
        ..GroupSettings::default()
    }
}

impl Shard {
    /// Sends a request to a coordinator, here or on its shard, and waits for the answer. What is written to the log is
    /// not waited for without end; it may take effect all the same.
    pub async fn group(self: &Rc<Self>, offsets_partition: i32, request: Request) -> Answer {
        let topic = self.partitions.borrow().topic(&TopicRef::Name(OFFSETS_TOPIC)).cloned();
        let place = topic.and_then(|t| t.partitions.get(usize::try_from(offsets_partition).ok()?).cloned());
        let shard = match place {
            None => return unwritten(request.refuse(ErrorCode::COORDINATOR_NOT_AVAILABLE)),
            Some(Place::Here(_)) => self.id,
            Some(Place::Shard(shard)) => shard,
            Some(Place::Elsewhere) => return unwritten(request.refuse(ErrorCode::NOT_COORDINATOR)),
        };
        let (tell, told) = oneshot::channel();
        let refused = request.refuse(ErrorCode::NOT_COORDINATOR);
        let late = request.late();
        if shard == self.id {
            self.ask_group(offsets_partition, request, tell);
        } else {
            self.counters.requests_forwarded.increment();
            self.run_on(shard, move |shard| {
                shard.ask_group(offsets_partition, request, tell);
                shard.pump();
            });
        }
        let answer = match late {
            None => told.await,
            Some(late) => self.within(self.write_timeout_ms(), told).await.unwrap_or(Ok(unwritten(late))),
        };
        pause(Step::Answer).await;
        answer.unwrap_or(unwritten(refused))
    }

    /// How long a request waits for its records to be durable (`offsets.commit.timeout.ms`).
    fn write_timeout_ms(&self) -> i32 {
        i32::try_from(self.config.borrow().offsets_commit_timeout_ms).unwrap_or(i32::MAX)
    }

    fn ask_group(self: &Rc<Self>, partition: i32, mut request: Request, tell: oneshot::Sender<Answer>) {
        let token = self.next_number();
        let mut groups = self.groups.borrow_mut();
        let Some(host) = groups.hosts.get_mut(&partition) else {
            let _ = tell.send(unwritten(request.refuse(ErrorCode::NOT_COORDINATOR)));
            return;
        };
        if let Request::Fetch(fetch) = &mut request
            && !self.has_enough_replicas(&host.led.partition)
        {
            // What is in flight stays so until replicas are back. What was committed before is told without it.
            fetch.require_stable = false;
        }
        host.asked.insert(token, tell);
        match &mut host.held {
            // A heartbeat writes nothing, and without an answer its member takes itself for lost.
            Some(held) if !matches!(request, Request::Heartbeat(_)) => {
                held.push((token, request));
                if held.len() >= HELD_MAX {
                    host.let_go();
                }
            }
            _ => host.coordinator.handle(now(), token, request),
        }
        drop(groups);
        self.carry_out(partition);
    }

    /// Does what a coordinator says.
    fn carry_out(self: &Rc<Self>, partition: i32) {
        self.carry_out_after(partition, &Done::default());
    }

    /// Does what a coordinator says after records of it were written. Where an append is being made, whoever makes it does the
    /// rest: thousands that are refused at once would else stand on one another's stack.
    fn carry_out_after(self: &Rc<Self>, partition: i32, written: &Done) {
        loop {
            let mut groups = self.groups.borrow_mut();
            let host = groups.hosts.get_mut(&partition).filter(|host| !host.appending);
            let Some(host) = host else { return };
            let Some(action) = host.coordinator.next_action() else { return };
            match action {
                Action::Reply { token, reply } => {
                    if let Some(tell) = host.asked.remove(&token) {
                        let _ = tell.send((reply, *written));
                    }
                }
                Action::Append { id, records } => {
                    host.appending = true;
                    let log = host.led.clone();
                    drop(groups);
                    let bytes = self.append_action(&log, &records, id);
                    if let Some(host) = self.groups.borrow_mut().host_of(&log) {
                        host.appending = false;
                        host.grown = host.grown.map(|grown| grown + bytes);
                    }
                }
            }
        }
    }

    /// Appends a coordinator's records as one batch and reports what became of it. Gives the batch's size.
    fn append_action(self: &Rc<Self>, log: &Led, records: &[StateRecord], id: AppendId) -> u64 {
        let led = log.clone();
        self.append_state(
            &log.partition,
            records,
            Box::new(move |shard, result, written| {
                if let Some(host) = shard.groups.borrow_mut().host_of(&led) {
                    host.coordinator.appended(now(), id, result.map(|_| ()));
                }
                shard.carry_out_after(led.index(), written);
                shard.compact_when_quiet(led.index());
            }),
        )
    }

    /// Appends group records as one batch and tells when it is durable, or that it never will be. Gives the batch's size.
    fn append_state(self: &Rc<Self>, log: &Rc<Partition>, records: &[StateRecord], tell: Tell) -> u64 {
        if self.is_read_only() {
            tell(self, Err(ErrorCode::KAFKA_STORAGE_ERROR), &Done::default());
            return 0;
        }
        let mut batch = BatchBuilder::new(Codec::None);
        for record in records {
            batch.push(record.timestamp_ms, Some(&record.key), record.value.as_deref(), &[]);
        }
        let bytes = batch.build(0, 0);
        self.submit(log, &bytes, None, true, -1, Waiter::Internal(tell));
        bytes.len() as u64
    }

    /// Starts the coordinators of partitions whose leadership came with the image.
    pub fn load_groups(self: &Rc<Self>) {
        let Some(topic) = self.partitions.borrow().topic(&TopicRef::Name(OFFSETS_TOPIC)).cloned() else {
            return;
        };
        for place in &topic.partitions {
            let Place::Here(partition) = place else { continue };
            let index = partition.key.partition;
            if !partition.is_led.get() || self.groups.borrow().hosts.contains_key(&index) {
                continue;
            }
            let led = Led { partition: Rc::clone(partition), epoch: partition.leader_epoch.get() };
            let host = Host {
                coordinator: Coordinator::new(settings(&self.config.borrow())),
                led: led.clone(),
                asked: HashMap::default(),
                held: None,
                held_until_ms: 0,
                writing: false,
                appending: false,
                grown: None,
                old: None,
            };
            self.groups.borrow_mut().hosts.insert(index, host);
            let shard = Rc::clone(self);
            glommio::spawn_local(async move {
                shard.load_led(&led).await;
                shard.pump();
            })
            .detach();
        }
    }

    /// This broker leads the partition no longer, or not as before: its coordinator, if it has one, answers all who wait
    /// and is dropped with what it knows.
    pub fn resign_groups(self: &Rc<Self>, partition: &Rc<Partition>) {
        let index = partition.key.partition;
        {
            let mut groups = self.groups.borrow_mut();
            let host = groups.hosts.get_mut(&index);
            let Some(host) = host.filter(|host| Rc::ptr_eq(&host.led.partition, partition)) else { return };
            host.coordinator.resign(ErrorCode::NOT_COORDINATOR);
        }
        self.carry_out(index);
        // Who was held back is refused by this.
        self.groups.borrow_mut().hosts.remove(&index);
    }

    /// Topics are gone: their offsets go too.
    pub fn topics_deleted(self: &Rc<Self>, topics: &[Arc<Topic>]) {
        if topics.is_empty() {
            return;
        }
        let ids: HashMap<&str, [u8; 16]> = topics.iter().map(|t| (&*t.name, t.id.into_bytes())).collect();
        let were_deleted = |topic: &str, offset: &CommittedOffset| {
            ids.get(topic).is_some_and(|id| [NO_TOPIC_ID, *id].contains(&offset.topic_id))
        };
        let hosts: Vec<Led> = self.groups.borrow().hosts.values().map(|host| host.led.clone()).collect();
        for led in hosts {
            if led.partition.deleted.get() {
                self.resign_groups(&led.partition);
                continue;
            }
            if let Some(host) = self.groups.borrow_mut().host_of(&led) {
                host.coordinator.topics_deleted(now(), &were_deleted);
            }
            self.carry_out(led.index());
        }
    }

    /// When a coordinator wants to be ticked next, ms of the monotone clock.
    pub fn groups_deadline(&self) -> Option<u64> {
        self.groups.borrow().hosts.values().filter_map(Host::deadline_ms).min()
    }

    /// Time passed.
    pub fn tick_groups(self: &Rc<Self>) {
        let (time, image) = (now(), self.image());
        // Other shards may have heard of a new topic a moment earlier, and sent offsets of it.
        let is_gone = |topic: &str, offset: &CommittedOffset| {
            offset.commit_ms < time.wall_ms - NEWS_MS && is_gone(&image, topic, offset)
        };
        let due: Vec<i32> = {
            let groups = self.groups.borrow();
            let due = |host: &Host| host.deadline_ms().is_some_and(|at| at <= time.monotonic_ms);
            groups.hosts.iter().filter(|(_, host)| due(host)).map(|(index, _)| *index).collect()
        };
        for partition in due {
            if let Some(host) = self.groups.borrow_mut().hosts.get_mut(&partition) {
                host.coordinator.tick(time, &is_gone);
            }
            self.carry_out(partition);
        }
    }

    /// Whether a partition holds group state: time and size never delete it.
    pub fn is_group_state(&self, key: &PartitionKey) -> bool {
        let topic = self.partitions.borrow().topic(&TopicRef::Name(OFFSETS_TOPIC)).cloned();
        topic.is_some_and(|topic| topic.id == key.topic)
    }
}

#[cfg(test)]
mod tests;

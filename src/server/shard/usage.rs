//! Counts the work of this shard's connections in its [`Ledger`], and hands that over to the recorder.

use super::connection::Conn;
use super::timing::Traced;
use super::{Message, NodeState, Shard};
use crate::telemetry::usage::{Client, Direction, Ledger, PRODUCE_SLOT, Subject, Traffic};
use ringlog_api::table::ApiId;
use ringlog_machine::data_plane::replica::{RecordHandle, TopicView};
use ringlog_storage::{PartitionKey, batch};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use uuid::Uuid;

const _: () = assert!(PRODUCE_SLOT == ApiId::Produce as u8);

/// What a connection's work is counted under.
#[derive(Default)]
pub(super) struct Account {
    /// That of the latest request.
    pub client_id: RefCell<Box<str>>,
    /// Made when it is first needed after a change of its names.
    client: RefCell<Option<Arc<Client>>>,
    /// The same for the audit log.
    pub audited_as: RefCell<Option<Rc<crate::security::audit::Client>>>,
    software: RefCell<Box<str>>,
    /// That of the latest request. Time and throttles are counted for it.
    subject: Cell<Subject>,
    turns: Cell<u32>,
}

impl Account {
    /// Records the names in an ApiVersions request. Old versions have none.
    pub fn set_software(&self, name: &str, version: &str) {
        self.software.replace(format!("{name:.64} {version:.64}").trim().into());
        self.client.take();
    }

    /// A request keeps the topic of the previous one of its API, until it has its own.
    #[inline]
    pub fn on_request(&self, slot: u8, client_id: &str) {
        if **self.client_id.borrow() != *client_id {
            self.client_id.replace(client_id.into());
            self.client.take();
            self.audited_as.take();
        }
        if self.subject.get().slot != slot {
            self.subject.set(Subject { topic: Uuid::nil(), slot });
        }
    }

    /// Which of a request's topics or partitions its latency is counted for. They take turns.
    #[inline]
    pub fn turn(&self, count: usize) -> usize {
        if count <= 1 {
            return 0;
        }
        self.turns.update(|turns| turns.wrapping_add(1));
        self.turns.get() as usize % count
    }

    /// Makes a topic that of a request.
    #[inline]
    pub fn set_topic(&self, traced: &mut Traced, topic: Uuid) {
        traced.topic = topic;
        self.subject.set(Subject { topic, slot: traced.slot });
    }
}

#[inline]
fn count(shard: &Shard, conn: &Conn, add: impl FnOnce(&mut Ledger, &Arc<Client>)) {
    let mut client = conn.account.client.borrow_mut();
    let client = client.get_or_insert_with(|| {
        let (user, software) = (&conn.session.principal().name, conn.account.software.borrow());
        Arc::new(Client::new(user, &conn.account.client_id.borrow(), conn.peer, &software))
    });
    let mut ledger = shard.requests.usage.borrow_mut();
    if ledger.is_full() {
        // Folding would stall the shard, so it does that only if the recorder is behind.
        shard.shared.recorder.offer_ledger(&mut ledger);
    }
    add(&mut ledger, client);
    shard.counters().has_usage.store(true, Relaxed);
}

/// A batch of a Produce request. It is counted only once it is accepted, because its header may be false.
pub(super) struct SentBatch {
    /// Its index in the request.
    pub index: usize,
    pub is_audited: bool,
    topic: Uuid,
    /// Its partition, and the number of its topic's partitions.
    partition: (usize, usize),
    codec_id: u8,
    traffic: Traffic,
}

impl SentBatch {
    #[inline]
    pub fn new(
        index: usize,
        is_audited: bool,
        (topic, partition): (&TopicView, i32),
        bytes: &[u8],
    ) -> Option<SentBatch> {
        let info = batch::peek(bytes).ok()?;
        let records = u64::try_from(info.record_count).ok()?;
        Some(SentBatch {
            index,
            is_audited,
            topic: topic.id,
            partition: (usize::try_from(partition).ok()?, topic.places.len()),
            codec_id: info.attributes.codec_id(),
            traffic: Traffic { requests: 1, records, bytes: bytes.len() as u64 },
        })
    }

    pub fn key(&self) -> PartitionKey {
        PartitionKey { topic: self.topic, partition: self.partition.0 as i32 }
    }

    /// Its first and last offset, once it has been appended at `base_offset`.
    pub fn offsets(&self, base_offset: i64) -> (i64, i64) {
        (base_offset, base_offset.saturating_add_unsigned(self.traffic.records.saturating_sub(1)))
    }
}

#[inline]
pub(super) fn on_accepted<'a>(
    shard: &Shard,
    conn: &Conn,
    batches: impl Iterator<Item = &'a SentBatch>,
    acks: i16,
) {
    count(shard, conn, |ledger, client| {
        for SentBatch { topic, partition, codec_id, traffic, .. } in batches {
            let subject = Subject { topic: *topic, slot: PRODUCE_SLOT };
            ledger.count_traffic(
                client,
                subject,
                *partition,
                (Direction::In { acks, codec_id: *codec_id }, *traffic),
            );
        }
    });
}

/// Counts the records of one partition in a response of the API in `slot`.
pub(super) fn on_fetched(
    shard: &Shard,
    conn: &Conn,
    (slot, key): (u8, PartitionKey),
    records: &[RecordHandle],
    crosses_racks: bool,
) {
    let mut traffic = Traffic { requests: 1, records: RecordHandle::record_count(records), bytes: 0 };
    let mut file_bytes = 0;
    for handle in records {
        traffic.bytes += handle.bytes() as u64;
        file_bytes += if handle.is_from_file() { handle.bytes() as u64 } else { 0 };
    }
    if traffic.bytes == 0 {
        return;
    }
    shard.counters().fetch_bytes.add(traffic.bytes);
    let Some(topic) = shard.replicas().table().topic(key.topic).cloned() else { return };
    topic.traffic.fetched_bytes.update(|total| total + traffic.bytes);
    let (subject, partition) =
        (Subject { topic: key.topic, slot }, (key.partition as usize, topic.places.len()));
    let traffic = (Direction::Out { file_bytes, crosses_racks }, traffic);
    count(shard, conn, |ledger, client| ledger.count_traffic(client, subject, partition, traffic));
    conn.account.subject.set(subject);
}

#[inline]
pub(super) fn on_answered(shard: &Shard, conn: &Conn, traced: &Traced, requests: u64) {
    let subject = Subject { topic: traced.topic, slot: traced.slot };
    count(shard, conn, |ledger, client| {
        ledger.count_requests(client, subject, (&traced.trace, traced.has_error), requests)
    });
}

pub(super) fn on_throttle(shard: &Shard, conn: &Conn, ms: u64) {
    count(shard, conn, |ledger, client| ledger.count_throttle(client, conn.account.subject.get(), ms));
}

/// Counts time that a shard has spent on a connection.
#[inline]
pub(super) fn on_shard_time(shard: &Shard, conn: &Conn, ns: u64) {
    count(shard, conn, |ledger, client| ledger.count_shard_time(client, conn.account.subject.get(), ns));
}

/// Counts the time from `began_ns` to the latest reading of the clock.
#[inline]
pub(super) fn on_busy_since(shard: &Shard, conn: &Conn, began_ns: u64) {
    on_shard_time(shard, conn, shard.timing.now_ns().saturating_sub(began_ns));
}

/// Runs the task of a request, and counts the time of its steps. Unless the task `is_resumed`, its first step is part of the
/// read that has spawned it.
pub(super) fn time_steps<'a, F: Future>(
    shard: &'a Shard,
    conn: &'a Weak<Conn>,
    mut is_resumed: bool,
    mut task: Pin<&'a mut F>,
) -> impl Future<Output = F::Output> {
    poll_fn(move |cx| {
        let began_ns = std::mem::replace(&mut is_resumed, true).then(|| shard.timing.read_clock());
        let result = task.as_mut().poll(cx);
        if let Some((began_ns, conn)) = began_ns.zip(conn.upgrade()) {
            on_shard_time(shard, &conn, shard.timing.read_clock() - began_ns);
        }
        result
    })
}

/// Makes the shards that have counted something hand over their ledgers, and returns their number. Any thread may call this.
pub(crate) fn request_ledgers(node: &NodeState) -> usize {
    let hand_over = |shard: &Rc<Shard>| {
        let is_taken = shard.shared.recorder.offer_ledger(&mut shard.requests.usage.borrow_mut());
        shard.counters().has_usage.store(!is_taken, Relaxed);
    };
    let active = (0..node.shards).filter(|shard| node.counters[*shard].has_usage.swap(false, Relaxed));
    active.map(|shard| node.mailboxes[shard].send(Message::Run(Box::new(hand_over)))).count()
}

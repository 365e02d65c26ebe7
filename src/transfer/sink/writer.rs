//! Pipelines records to the leaders of importing topics.
//!
//! A partition keeps each action until it is acknowledged. After an error it looks up its leader, and sends all of them again.

use super::{InvalidWarnings, error_of, is_retriable};
use crate::contract::{Call, CallId, CallResult, Calls, Reply, Request, RetryTimer};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::time::Time;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::data_plane::import::request::{
    Action, Append, ImportPartition, ImportRequest, Imported, PARTITIONS_MAX, Run, TOPICS_MAX,
};
use ringlog_storage::{PartitionKey, batch};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use uuid::Uuid;

/// How long a leader waits for its followers before the request is repeated.
const REPLICATION_TIMEOUT_MS: u32 = 10_000;

/// The shape of the pipeline.
#[derive(Clone, Copy, Debug)]
pub struct WriterOptions {
    /// The records of one request, unless a single batch is larger.
    pub request_bytes: usize,
    /// The connections to each broker.
    pub lanes: u8,
    /// The requests in flight on each connection.
    pub depth: usize,
}

impl Default for WriterOptions {
    fn default() -> WriterOptions {
        WriterOptions { request_bytes: 2 << 20, lanes: 2, depth: 5 }
    }
}

/// An output of a [`Writer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The log ends at this offset: push from there. This repeats if an unclean election has truncated the log, and the
    /// earlier pushes are then dropped.
    Ready(PartitionKey, i64),
    /// The pushes up to this offset are committed.
    Acknowledged(PartitionKey, i64),
    /// The error is permanent, or has outlasted the retry timeout. The partition's whole topic is removed.
    Failed(PartitionKey, ApiError),
}

/// A broker, and one of the connections to it.
type LaneId = (i32, u8);

#[derive(Debug, Default)]
struct Lane {
    /// Partitions that may have unsent actions.
    ready: VecDeque<PartitionKey>,
    in_flight: usize,
}

#[derive(Debug)]
struct Queued {
    action: Action,
    /// The end of an append.
    end: i64,
    /// Identifies the attempt in flight, so that the results of abandoned attempts are ignored.
    attempt: Option<u64>,
}

impl Queued {
    fn bytes(&self) -> usize {
        if let Action::Append(append) = &self.action { append.records.len() } else { 0 }
    }
}

#[derive(Debug)]
struct Partition {
    topic: Arc<str>,
    run: u32,
    /// `None` while the leader is unknown.
    lane: Option<LaneId>,
    queue: VecDeque<Queued>,
    /// How many of `queue` are in flight.
    sent: usize,
    /// Where the next push begins. `None` during a probe.
    next: Option<i64>,
    backoff: RetryTimer,
}

#[derive(Debug)]
struct Sent {
    key: PartitionKey,
    attempt: u64,
    /// Whether all earlier actions were acknowledged when this one was sent.
    is_first: bool,
}

/// Writes to importing topics. After each input, the owner drains `poll` and calls `flush`.
#[derive(Debug, Default)]
pub struct Writer {
    options: WriterOptions,
    partitions: BTreeMap<PartitionKey, Partition>,
    lanes: BTreeMap<LaneId, Lane>,
    requests: BTreeMap<CallId, (LaneId, Vec<Sent>)>,
    /// The partitions for the next Metadata request, and when it is due.
    unrouted: Option<(u64, Vec<PartitionKey>)>,
    lookup: Option<(CallId, Vec<PartitionKey>)>,
    events: VecDeque<Event>,
    invalid: InvalidWarnings,
    attempts: u64,
    queued: usize,
    bytes: usize,
}

impl Writer {
    /// A writer without partitions.
    #[must_use]
    pub fn new(options: WriterOptions) -> Writer {
        Writer { options, ..Writer::default() }
    }

    /// Adds partitions, or starts them over. Each reports [`Event::Ready`].
    pub fn add(&mut self, topic: &str, run: Run, partitions: Range<i32>) {
        self.add_with(topic, run, partitions, &Action::Probe);
    }

    /// Like `add`, with another action in place of the probe.
    pub(super) fn add_with(&mut self, topic: &str, run: Run, partitions: Range<i32>, action: &Action) {
        let topic: Arc<str> = topic.into();
        for partition in partitions {
            let key = PartitionKey { topic: run.topic, partition };
            self.remove_partition(key);
            let queue = [Queued { action: action.clone(), end: 0, attempt: None }].into();
            let (topic, backoff) = (Arc::clone(&topic), RetryTimer::default());
            self.partitions.insert(
                key,
                Partition { topic, run: run.run, lane: None, queue, sent: 0, next: None, backoff },
            );
            self.queued += 1;
            self.route_at(0, key);
        }
    }

    /// Drops a topic with its unacknowledged records.
    pub fn remove(&mut self, topic: Uuid) {
        let key = |partition| PartitionKey { topic, partition };
        while let Some((&found, _)) = self.partitions.range(key(0)..=key(i32::MAX)).next() {
            self.remove_partition(found);
        }
    }

    /// Queues records of any size, and returns their end, which is the next `expected_end`.
    ///
    /// Returns `None` and drops the records if they do not continue the partition: it was removed, or has started over.
    pub fn push(&mut self, key: PartitionKey, mut append: Append) -> Option<i64> {
        let partition = self.partitions.get_mut(&key).filter(|it| it.next == Some(append.expected_end))?;
        if let Some(lane) = partition.lane.filter(|_| partition.sent == partition.queue.len()) {
            self.lanes.entry(lane).or_default().ready.push_back(key);
        }
        self.bytes += append.records.len();
        loop {
            let (size, records_end) = prefix(&append.records, self.options.request_bytes);
            let records = append.records.split_to(size);
            let is_last = append.records.is_empty();
            let end_offset = if is_last { append.end_offset } else { 0 };
            let end = append.expected_end.max(records_end).max(end_offset);
            let action = Action::Append(Append { records, end_offset, ..append });
            partition.queue.push_back(Queued { action, end, attempt: None });
            self.queued += 1;
            append.expected_end = end;
            if is_last {
                partition.next = Some(end);
                return Some(end);
            }
        }
    }

    /// The size of the unacknowledged records. The owner counts it against its memory budget.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.bytes
    }

    /// Whether everything is acknowledged.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.queued == 0
    }

    /// The next event.
    pub fn poll(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Sends as much as the pipeline allows.
    pub fn flush(&mut self, calls: &mut Calls) {
        self.invalid.flush(calls);
        if let Some((due_ms, keys)) = self.unrouted.take_if(|_| self.lookup.is_none()) {
            let names: BTreeSet<&str> =
                keys.iter().filter_map(|key| Some(&*self.partitions.get(key)?.topic)).collect();
            let topics = (names.len() <= TOPICS_MAX).then(|| names.into_iter().map(str::to_owned).collect());
            self.lookup =
                Some((calls.send_at(due_ms, Call::destination(Request::Metadata { topics })), keys));
        }
        let mut lanes = std::mem::take(&mut self.lanes);
        for (&id, lane) in &mut lanes {
            while lane.in_flight < self.options.depth && self.send(id, &mut lane.ready, calls) {
                lane.in_flight += 1;
            }
        }
        self.lanes = lanes;
    }

    /// Whether the call's result belongs here.
    #[must_use]
    pub fn owns(&self, id: CallId) -> bool {
        self.requests.contains_key(&id) || self.lookup.as_ref().is_some_and(|(call, _)| *call == id)
    }

    /// Handles the result of a call.
    pub fn reply(&mut self, now: Time, id: CallId, result: CallResult, calls: &Calls) {
        if let Some((_, keys)) = self.lookup.take_if(|(call, _)| *call == id) {
            return self.on_metadata(now, keys, result, calls);
        }
        let Some((lane, sent)) = self.requests.remove(&id) else { return };
        self.lanes.entry(lane).or_default().in_flight -= 1;
        let results = match result {
            Ok(Reply::Import(response, invalid)) if response.0.len() == sent.len() => {
                for (key, found) in invalid {
                    if let Some(partition) = self.partitions.get(&key) {
                        self.invalid.add(&partition.topic, key.partition, &found);
                    }
                }
                response.0
            }
            result => vec![Err(error_of(result)); sent.len()],
        };
        for (sent, result) in sent.iter().zip(results) {
            self.on_result(now, sent, result, calls);
        }
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        let actions = || self.partitions.values().flat_map(|partition| &partition.queue);
        assert_eq!(self.queued, actions().count(), "every action is counted");
        assert_eq!(self.bytes, actions().map(Queued::bytes).sum::<usize>(), "the budget counts all records");
        for (id, lane) in &self.lanes {
            assert_eq!(lane.in_flight, self.requests.values().filter(|(lane, _)| lane == id).count());
            assert!(lane.in_flight <= self.options.depth, "a connection has too many requests");
        }
        for (key, partition) in &self.partitions {
            assert!(partition.sent <= partition.queue.len());
            assert!(partition.sent == 0 || partition.lane.is_some(), "{key} sends without a leader");
            let Some(mut next) = partition.next else { continue };
            for queued in partition.queue.iter().rev() {
                let Action::Append(append) = &queued.action else { panic!("{key} probes a known end") };
                assert_eq!(queued.end, next, "the appends to {key} are contiguous");
                next = append.expected_end;
            }
        }
    }

    /// Sends one request, in which the partitions take turns. Returns false if there is nothing to send.
    fn send(&mut self, lane: LaneId, ready: &mut VecDeque<PartitionKey>, calls: &mut Calls) -> bool {
        let (mut partitions, mut sent, mut bytes) = (Vec::new(), Vec::new(), 0);
        while sent.len() < PARTITIONS_MAX
            && let Some(key) = ready.pop_front()
        {
            let Some(partition) = self.partitions.get_mut(&key).filter(|it| it.lane == Some(lane)) else {
                continue;
            };
            let Some(queued) = partition.queue.get_mut(partition.sent) else { continue };
            bytes += queued.bytes();
            if bytes > self.options.request_bytes && !sent.is_empty() {
                ready.push_front(key);
                break;
            }
            self.attempts += 1;
            queued.attempt = Some(self.attempts);
            partitions.push(ImportPartition { key, run: partition.run, action: queued.action.clone() });
            sent.push(Sent { key, attempt: self.attempts, is_first: partition.sent == 0 });
            partition.sent += 1;
            if partition.sent < partition.queue.len() {
                ready.push_back(key);
            }
        }
        if sent.is_empty() {
            return false;
        }
        let request = ImportRequest { timeout_ms: REPLICATION_TIMEOUT_MS, partitions };
        let id = calls.send(Call::destination(Request::Import { node: lane.0, lane: lane.1, request }));
        self.requests.insert(id, (lane, sent));
        true
    }

    fn on_result(&mut self, now: Time, sent: &Sent, result: Result<Imported, ApiError>, calls: &Calls) {
        let key = sent.key;
        let Some(partition) = self.partitions.get_mut(&key) else { return };
        let mut in_flight = partition.queue.iter().take(partition.sent);
        let Some(index) = in_flight.position(|queued| queued.attempt == Some(sent.attempt)) else { return };
        match result {
            Ok(Imported { end_offset }) => {
                self.events.push_back(match partition.next {
                    Some(_) => Event::Acknowledged(key, partition.queue[index].end),
                    None => Event::Ready(key, end_offset),
                });
                partition.next.get_or_insert(end_offset);
                // The whole log is committed, so the earlier appends are too.
                self.bytes -= partition.queue.drain(..=index).map(|queued| queued.bytes()).sum::<usize>();
                self.queued -= index + 1;
                partition.sent -= index + 1;
                partition.backoff.reset();
                if partition.queue.is_empty() {
                    partition.queue.shrink_to_fit();
                }
            }
            Err(error) if error.code == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER && sent.is_first => {
                let (topic, run) =
                    (Arc::clone(&partition.topic), Run { topic: key.topic, run: partition.run });
                self.add(&topic, run, key.partition..key.partition + 1);
            }
            Err(error) => self.retry(now, key, error, calls),
        }
    }

    fn on_metadata(&mut self, now: Time, keys: Vec<PartitionKey>, result: CallResult, calls: &Calls) {
        let topics: Result<BTreeMap<_, _>, _> = match result {
            Ok(Reply::Metadata(metadata)) => {
                Ok(metadata.topics.into_iter().map(|it| (it.id, it.partitions)).collect())
            }
            result => Err(error_of(result)),
        };
        for key in keys {
            let Some(partition) = self.partitions.get_mut(&key).filter(|it| it.lane.is_none()) else {
                continue;
            };
            let leader = topics.as_ref().map_err(ApiError::clone).and_then(|topics| {
                let found =
                    topics.get(&key.topic).and_then(|partitions| partitions.get(key.partition as usize));
                let found = found
                    .ok_or_else(|| ApiError::new(ErrorCode::UNKNOWN_TOPIC_ID, "the topic was deleted"))?;
                found
                    .leader
                    .ok_or_else(|| ApiError::new(ErrorCode::LEADER_NOT_AVAILABLE, "the partition is offline"))
            });
            match leader {
                Ok(node) => {
                    let lanes = (0..self.options.lanes).map(|lane| (node, lane));
                    let shortest =
                        lanes.min_by_key(|id| self.lanes.get(id).map_or(0, |lane| lane.ready.len()));
                    let lane = *partition.lane.insert(shortest.expect("a broker has at least one lane"));
                    self.lanes.entry(lane).or_default().ready.push_back(key);
                }
                Err(error) => self.retry(now, key, error, calls),
            }
        }
    }

    fn retry(&mut self, now: Time, key: PartitionKey, error: ApiError, calls: &Calls) {
        let Some(partition) = self.partitions.get_mut(&key) else { return };
        // An append is out of order if an earlier one has failed, whose result may arrive later.
        let may_succeed = is_retriable(error.code) || error.code == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
        if may_succeed && let Some(due_ms) = partition.backoff.fail(now, calls.retry_timeout_ms()) {
            (partition.lane, partition.sent) = (None, 0);
            self.route_at(due_ms, key);
        } else {
            self.remove(key.topic);
            self.events.push_back(Event::Failed(key, error));
        }
    }

    fn route_at(&mut self, due_ms: u64, key: PartitionKey) {
        let (earliest_ms, keys) = self.unrouted.get_or_insert((due_ms, Vec::new()));
        *earliest_ms = due_ms.min(*earliest_ms);
        keys.push(key);
    }

    fn remove_partition(&mut self, key: PartitionKey) {
        if let Some(partition) = self.partitions.remove(&key) {
            self.queued -= partition.queue.len();
            self.bytes -= partition.queue.iter().map(Queued::bytes).sum::<usize>();
        }
    }
}

/// The size and the end offset of the first batches within `bytes_max`, and at least of one.
fn prefix(records: &[u8], bytes_max: usize) -> (usize, i64) {
    let (mut size, mut end) = (0, 0);
    while size < records.len() {
        let Some(info) = batch::peek(&records[size..]).ok().filter(|it| it.size <= records.len() - size)
        else {
            // The leader refuses the malformed batch, and names the cause.
            return (records.len(), end);
        };
        if size > 0 && size + info.size > bytes_max {
            break;
        }
        (size, end) = (size + info.size, info.last_offset().saturating_add(1));
    }
    (size, end)
}

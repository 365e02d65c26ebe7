//! Produce: a request's records go to their partitions' shards, and it is answered once all parts are.

mod append;
mod sequences;

use crate::api::leaders::Leaders;
use crate::machine::budget::Reservation;
use crate::machine::connection::{CloseReason, RequestId};
use crate::machine::error::ErrorCode;
use crate::machine::latency::Done;
use crate::machine::metadata::{Image, is_internal};
use crate::runtime::perturb::{Rule, undone};
use crate::shard::Shard;
use crate::shard::connection::{Conn, Response};
use crate::shard::partitions::Place;
use crate::shard::timing::Traced;
pub(super) use append::awaits_followers;
pub use append::{PendingAppend, Waiters};
use bytes::{Bytes, BytesMut};
use ringlog_net::frame::RequestHead;
use ringlog_net::produce::{PartitionResult, ProduceRequest, ProduceResponseWriter};
use ringlog_net::{TopicRef, guard};
use ringlog_storage::PartitionKey;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use uuid::Uuid;

/// Versions from this one on may hold zstd batches (KIP-110).
const ZSTD_SINCE: i16 = 7;

/// A topic as the response names it.
enum Label {
    Name(Rc<str>),
    Id(Uuid),
}

impl Label {
    fn as_ref(&self) -> TopicRef<'_> {
        match self {
            Label::Name(name) => TopicRef::Name(name),
            Label::Id(id) => TopicRef::Id(*id),
        }
    }
}

/// A produce request under way, on the shard of its connection.
pub struct Produce {
    /// Gone with its client, whatever the disk does.
    conn: Weak<Conn>,
    id: RequestId,
    version: i16,
    correlation_id: i32,
    acks: i16,
    timeout_ms: i32,
    topics: Vec<(Label, usize)>,
    /// By place; a part that is not done has a placeholder with its partition index.
    results: RefCell<Vec<PartitionResult>>,
    /// Parts that are not done, and one more until all have begun: a request without partitions is answered, too.
    missing: Cell<usize>,
    reservation: Cell<Option<Reservation>>,
    /// None once it is answered.
    traced: Cell<Option<Traced>>,
}

/// Parts of a produce request that another shard sent here.
pub struct RemoteProduce {
    shard: usize,
    number: u64,
    silent: bool,
    timeout_ms: i32,
    results: RefCell<Vec<(usize, PartitionResult)>>,
    missing: Cell<usize>,
}

/// One partition's records on their way to another shard.
struct Part {
    place: usize,
    key: PartitionKey,
    records: Bytes,
}

/// Tells the broker itself what became of an append, and when.
pub type Tell = Box<dyn FnOnce(&Rc<Shard>, Result<i64, ErrorCode>, &Done)>;

/// Who is told what became of an append.
pub enum Waiter {
    /// A request of this shard: the place of the partition in its response.
    Here(Rc<Produce>, usize),
    /// A request of another shard.
    There(Rc<RemoteProduce>, usize),
    /// The broker itself: the outcome is the base offset.
    Internal(Tell),
}

impl Shard {
    /// Takes a produce request. It has taken effect, or stands in its partitions' queues, when this returns.
    pub fn produce(
        self: &Rc<Self>,
        conn: &Rc<Conn>,
        (id, traced): (RequestId, Traced),
        head: &RequestHead<'_>,
        request: &ProduceRequest<'_>,
        shared: Option<&Bytes>,
        reservation: Reservation,
    ) {
        self.counters.produce_requests.increment();
        let parts = request.partition_count as usize;
        let produce = Rc::new(Produce {
            conn: Rc::downgrade(conn),
            id,
            version: head.api_version,
            correlation_id: head.correlation_id,
            acks: request.acks,
            timeout_ms: request.timeout_ms,
            topics: self.labels(request),
            results: RefCell::new(Vec::with_capacity(parts)),
            missing: Cell::new(parts + 1),
            reservation: Cell::new(Some(reservation)),
            traced: Cell::new(Some(traced)),
        });
        let refused = refusal_of_request(request);
        let mut forward: Vec<Vec<Part>> = Vec::new();
        let mut place = 0;
        for topic in request.topics() {
            let view = self.partitions.borrow().topic(&topic.topic).cloned();
            let internal = view.as_ref().is_some_and(|view| is_internal(&view.name));
            for partition in topic.partitions {
                produce.results.borrow_mut().push(PartitionResult::error(
                    partition.index,
                    ErrorCode::REQUEST_TIMED_OUT.0,
                    None,
                ));
                let at = usize::try_from(partition.index).ok();
                let found =
                    view.as_ref().zip(at).and_then(|(view, at)| Some((view.id, view.partitions.get(at)?)));
                let waiter = Waiter::Here(Rc::clone(&produce), place);
                match (&refused, found, partition.records) {
                    (Some((code, text)), _, _) => self.refuse(waiter, *code, Some((*text).into())),
                    (None, None, records) => {
                        self.note_refused(&text_of(&topic.topic), partition.index, records);
                        self.refuse(waiter, unknown_topic(&topic.topic), None);
                    }
                    // What stands there is the state of groups: it would be believed at the next load.
                    (None, Some(_), _) if internal => {
                        let text = "Clients cannot append to an internal topic.".to_owned();
                        self.refuse(waiter, ErrorCode::INVALID_TOPIC_EXCEPTION, Some(text));
                    }
                    (None, Some((_, Place::Elsewhere)), records) => {
                        self.note_refused(&text_of(&topic.topic), partition.index, records);
                        self.refuse(waiter, ErrorCode::NOT_LEADER_OR_FOLLOWER, None);
                    }
                    (None, Some(_), None) => {
                        let text = "The request has no records.".to_owned();
                        self.refuse(waiter, ErrorCode::INVALID_RECORD, Some(text));
                    }
                    (None, Some((_, Place::Here(here))), Some(records)) => {
                        let zstd_allowed = head.api_version >= ZSTD_SINCE;
                        self.submit(here, records, shared, zstd_allowed, request.acks, waiter);
                    }
                    (None, Some((topic, Place::Shard(shard))), Some(records)) => {
                        forward.resize_with(forward.len().max(shard + 1), Vec::new);
                        let key = PartitionKey { topic, partition: partition.index };
                        forward[*shard].push(Part { place, key, records: share(records, shared) });
                    }
                }
                place += 1;
            }
        }
        for (shard, parts) in forward.into_iter().enumerate().filter(|(_, parts)| !parts.is_empty()) {
            self.forward_produce(shard, parts, &produce, head.api_version);
        }
        self.part_done(&produce);
    }

    fn labels(&self, request: &ProduceRequest<'_>) -> Vec<(Label, usize)> {
        let partitions = self.partitions.borrow();
        let label = |topic: &TopicRef<'_>| match topic {
            TopicRef::Id(id) => Label::Id(*id),
            TopicRef::Name(name) => Label::Name(
                partitions.topic(topic).map_or_else(|| Rc::from(*name), |view| Rc::clone(&view.name)),
            ),
        };
        request.topics().map(|topic| (label(&topic.topic), topic.partitions.len())).collect()
    }

    fn forward_produce(self: &Rc<Self>, to: usize, parts: Vec<Part>, produce: &Rc<Produce>, version: i16) {
        self.counters.requests_forwarded.increment();
        let number = self.next_number();
        self.produces.borrow_mut().insert(number, Rc::clone(produce));
        let (from, acks, timeout_ms) = (self.id, produce.acks, produce.timeout_ms);
        self.run_on(to, move |shard| {
            let remote = Rc::new(RemoteProduce {
                shard: from,
                number,
                silent: acks == 0,
                timeout_ms,
                results: RefCell::default(),
                missing: Cell::new(parts.len()),
            });
            for part in parts {
                let waiter = Waiter::There(Rc::clone(&remote), part.place);
                let partition = shard.partitions.borrow().find(&part.key);
                match partition {
                    Ok(partition) => {
                        let zstd_allowed = version >= ZSTD_SINCE;
                        shard.submit(
                            &partition,
                            &part.records,
                            Some(&part.records),
                            zstd_allowed,
                            acks,
                            waiter,
                        );
                    }
                    Err(error) => {
                        let PartitionKey { topic, partition } = part.key;
                        shard.note_refused(&topic.to_string(), partition, Some(&part.records));
                        shard.refuse(waiter, error, None);
                    }
                }
            }
            shard.pump();
        });
    }

    /// Parts of a request that were done on another shard.
    fn produce_answered(self: &Rc<Self>, number: u64, results: Vec<(usize, PartitionResult)>, done: &Done) {
        let produce = self.produces.borrow_mut().remove(&number).expect("answered once");
        produce.note_done(done);
        for (place, result) in results {
            produce.take(place, result);
            self.part_done(&produce);
        }
    }

    /// Records of a request need so much of its memory no more, though their part is not done.
    fn ease(&self, waiter: &Waiter, bytes: usize) {
        match waiter {
            Waiter::Here(produce, _) => self.give_back(produce, bytes),
            Waiter::There(remote, _) => {
                let number = remote.number;
                self.run_on(remote.shard, move |shard| {
                    let produce = shard.produces.borrow().get(&number).cloned();
                    shard.give_back(&produce.expect("it waits for its parts"), bytes);
                });
            }
            Waiter::Internal(_) => {}
        }
    }

    fn give_back(&self, produce: &Produce, bytes: usize) {
        let Some(mut reservation) = produce.reservation.take() else { return };
        // What is stored may be larger than what came.
        let left = reservation.bytes().saturating_sub(bytes);
        self.shrink(&mut reservation, left);
        produce.reservation.set(Some(reservation));
    }

    /// Answers with an error.
    pub fn refuse(self: &Rc<Self>, waiter: Waiter, code: ErrorCode, text: Option<String>) {
        self.answer(waiter, PartitionResult::error(0, code.0, text), &Done::default());
    }

    fn answer(self: &Rc<Self>, waiter: Waiter, result: PartitionResult, done: &Done) {
        match waiter {
            Waiter::Here(produce, place) => {
                produce.note_done(done);
                produce.take(place, result);
                self.part_done(&produce);
            }
            Waiter::There(remote, place) => {
                remote.results.borrow_mut().push((place, result));
                remote.missing.set(remote.missing.get() - 1);
                if remote.missing.get() == 0 {
                    let (number, results, done) = (remote.number, remote.results.take(), *done);
                    self.run_on(remote.shard, move |shard| shard.produce_answered(number, results, &done));
                }
            }
            Waiter::Internal(tell) => {
                let code = ErrorCode(result.error_code);
                tell(self, if code.is_error() { Err(code) } else { Ok(result.base_offset) }, done);
            }
        }
    }

    /// One more partition of a request is done; after the last one it is answered.
    fn part_done(&self, produce: &Produce) {
        produce.missing.set(produce.missing.get() - 1);
        if produce.missing.get() > 0 {
            return;
        }
        if let Some(reservation) = produce.reservation.take() {
            self.release(reservation);
        }
        let Some(traced) = produce.traced.take() else { return };
        for result in produce.results.borrow().iter() {
            self.errors.count(guard::PRODUCE, ErrorCode(result.error_code));
        }
        if produce.acks != 0 {
            return self.answer_produce(produce, traced);
        }
        let Some(conn) = produce.conn.upgrade() else { return };
        self.note_answered(&conn, &traced, &mut self.counters.times.tally());
        let failed = produce.results.borrow().iter().find(|r| r.error_code != 0).map(|r| r.error_code);
        match failed {
            None => conn.complete_silent(produce.id),
            Some(_) if undone(Rule::SilentFailureCloses) => conn.complete_silent(produce.id),
            Some(code) => {
                let (client, error) = (conn.peer, ErrorCode(code));
                let reason = "produce request with acks=0 failed";
                tracing::info!(%client, reason, %error, "closing client connection");
                conn.close(CloseReason::SilentRequestFailed);
            }
        }
    }

    fn answer_produce(&self, produce: &Produce, mut traced: Traced) {
        let Some(conn) = produce.conn.upgrade() else { return };
        if let Some((label, _)) = produce.topics.first() {
            let index = produce.results.borrow().first().map_or(-1, |result| result.index);
            self.name_if_slow(&mut traced, &label.as_ref(), index);
        }
        let response = Response::Bytes(produce.encode(&self.image.borrow()));
        conn.complete(produce.id, response, traced);
    }

    /// Responds now, with REQUEST_TIMED_OUT for the parts that are not done, although their records may still be written.
    /// The broker does not call this: it times out single appends. It remains because it is released API.
    pub fn time_out(&self, produce: &Produce) {
        let traced = produce.traced.take().expect("the request has no response yet");
        self.answer_produce(produce, traced);
    }
}

impl Waiter {
    /// Whether nobody is answered: `acks=0`.
    fn is_silent(&self) -> bool {
        match self {
            Waiter::Here(produce, _) => produce.acks == 0,
            Waiter::There(remote, _) => remote.silent,
            Waiter::Internal(_) => false,
        }
    }

    /// How long the append may wait for followers, in ms. The broker's own appends have no limit.
    fn timeout_ms(&self) -> Option<u64> {
        let timeout_ms = match self {
            Waiter::Here(produce, _) => produce.timeout_ms,
            Waiter::There(remote, _) => remote.timeout_ms,
            Waiter::Internal(_) => return None,
        };
        Some(u64::try_from(timeout_ms).unwrap_or(0))
    }
}

impl Produce {
    /// A part of it is done.
    fn note_done(&self, done: &Done) {
        if let Some(mut traced) = self.traced.take() {
            traced.part_done(done);
            self.traced.set(Some(traced));
        }
    }

    fn take(&self, place: usize, result: PartitionResult) {
        let slot = &mut self.results.borrow_mut()[place];
        *slot = PartitionResult { index: slot.index, ..result };
    }

    fn encode(&self, image: &Image) -> Bytes {
        let mut leaders = Leaders::new(image);
        let mut results = self.results.borrow_mut();
        let mut buffer = BytesMut::with_capacity(64 + self.topics.len() * 40 + results.len() * 40);
        let mut writer =
            ProduceResponseWriter::new(&mut buffer, self.version, self.correlation_id, self.topics.len());
        let mut rest = results.iter_mut();
        for (label, partitions) in &self.topics {
            let topic = label.as_ref();
            writer.topic(topic, *partitions);
            for result in rest.by_ref().take(*partitions) {
                result.current_leader = leaders.of(&topic, result.index, ErrorCode(result.error_code));
                writer.partition(result);
            }
        }
        writer.finish(0, leaders.endpoints());
        buffer.freeze()
    }
}

/// The bytes as a handle that can be kept: without a copy where they stand in a shared buffer.
fn share(records: &[u8], shared: Option<&Bytes>) -> Bytes {
    shared.map_or_else(|| Bytes::copy_from_slice(records), |all| all.slice_ref(records))
}

/// Also for names that no topic can have: Metadata says that they are illegal, Produce does not look.
fn unknown_topic(topic: &TopicRef<'_>) -> ErrorCode {
    match topic {
        TopicRef::Id(_) => ErrorCode::UNKNOWN_TOPIC_ID,
        TopicRef::Name(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    }
}

/// A topic as the client says it.
fn text_of(topic: &TopicRef<'_>) -> String {
    match topic {
        TopicRef::Id(id) => id.to_string(),
        TopicRef::Name(name) => (*name).to_owned(),
    }
}

/// Why a request is refused as a whole, with each of its partitions.
fn refusal_of_request(request: &ProduceRequest<'_>) -> Option<(ErrorCode, &'static str)> {
    if request.transactional_id.is_some() {
        return Some((ErrorCode::INVALID_TXN_STATE, "Transactions are not supported yet."));
    }
    if !matches!(request.acks, -1..=1) {
        return Some((ErrorCode::INVALID_REQUIRED_ACKS, "acks must be -1, 0 or 1."));
    }
    None
}

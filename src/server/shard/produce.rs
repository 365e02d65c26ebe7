//! Produce: sends each batch of a request to its partition's shard, and responds once every partition has a result.
//!
//! When a batch is acknowledged is decided in `machine::replica::append`.

pub(super) mod forward;

use super::access::{self, TopicGate};
use super::connection::{Conn, Response};
use super::timing::{self, AppendTimes, Traced};
use super::usage::{self, SentBatch};
use super::{Shard, quotas, transactions, uses};
use crate::logging;
use crate::runtime::perturb::{Rule, Step, pause, undone};
use crate::runtime::task::begin_later;
use crate::security::audit;
use bytes::{Bytes, BytesMut};
use forward::SharedProduce;
use ringlog_api::context::RequestContext;
use ringlog_api::leaders::Leaders;
use ringlog_api::table::ApiId;
use ringlog_api::transactions::mark_abortable;
use ringlog_machine::base::budget::Reservation;
use ringlog_machine::base::connection::{CloseReason, RequestId};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::io::Received;
use ringlog_machine::base::time::Time;
use ringlog_machine::base::topics::is_internal;
use ringlog_machine::data_plane::replica::{
    Ack, Acks, AppendError, AppendOptions, InTransaction, Origin, Place, Records, TopicView,
};
use ringlog_net::guard;
use ringlog_net::produce::{PartitionResult, ProduceRequest, ProduceResponseWriter};
use ringlog_storage::{PartitionKey, prefetch};
use ringlog_wire::TopicRef;
use smallvec::SmallVec;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use uuid::Uuid;

/// The state of this many partitions fits into the first-level cache, beside their batches.
const PREFETCHED_TOGETHER: usize = 8;
/// The first version that may hold zstd batches (KIP-110).
const ZSTD_SINCE: i16 = 7;
/// The version that reports a partition that was not added as TRANSACTION_ABORTABLE.
const ABORTABLE_VERSION: i16 = 11;
/// The first version that adds its partitions to the transaction (KIP-890).
const ADDS_PARTITIONS_SINCE: i16 = 12;

/// A topic as the response names it.
enum Label {
    Name(Rc<str>),
    Id(Uuid),
}

impl Label {
    fn new(named: &TopicRef<'_>, topic: Option<&TopicView>) -> Label {
        match named {
            TopicRef::Id(id) => Label::Id(*id),
            TopicRef::Name(name) => {
                Label::Name(topic.map_or_else(|| Rc::from(*name), |topic| Rc::clone(&topic.name)))
            }
        }
    }

    fn as_ref(&self) -> TopicRef<'_> {
        match self {
            Label::Name(name) => TopicRef::Name(name),
            Label::Id(id) => TopicRef::Id(*id),
        }
    }
}

/// A request in flight, on the shard of its connection.
pub struct Produce {
    /// Weak, so that a slow disk does not keep the connection alive.
    conn: Weak<Conn>,
    id: RequestId,
    version: i16,
    correlation_id: i32,
    acks: i16,
    transaction: Option<InTransaction>,
    /// Each topic, with its number of partitions.
    topics: RefCell<SmallVec<[(Label, usize); 1]>>,
    /// In the order of the request. A partition without a result has a placeholder.
    results: RefCell<Vec<PartitionResult>>,
    batches: RefCell<SmallVec<[SentBatch; 1]>>,
    /// Set if a topic is audited.
    audited_as: OnceCell<Rc<audit::Client>>,
    /// The partitions without a result that were not forwarded.
    missing: Cell<usize>,
    /// When the last of them had been copied into its log. The machine knows only when the copy began.
    appended_ns: Cell<u64>,
    /// Set if a partition was forwarded to another shard.
    shared: OnceCell<Arc<SharedProduce>>,
    reservation: Cell<Option<Reservation>>,
    /// `None` once the response is complete.
    traced: RefCell<Option<Traced>>,
}

/// One partition of a request, by its index there. It is the machine's token for the append.
#[derive(Clone)]
pub enum ProducePart {
    Local(Rc<Produce>, usize),
    Remote(Arc<SharedProduce>, usize),
}

impl ProducePart {
    fn transaction(&self) -> Option<&InTransaction> {
        match self {
            ProducePart::Local(produce, _) => produce.transaction.as_ref(),
            ProducePart::Remote(shared, _) => shared.transaction.as_ref(),
        }
    }

    fn appended_ns(&self) -> u64 {
        match self {
            ProducePart::Local(produce, _) => produce.appended_ns.get(),
            ProducePart::Remote(shared, index) => shared.appended_ns(*index),
        }
    }

    fn set_appended(&self, began_ns: u64, now_ns: u64) {
        match self {
            ProducePart::Local(produce, _) => produce.appended_ns.set(now_ns),
            ProducePart::Remote(shared, index) => shared.set_appended(*index, began_ns, now_ns),
        }
    }
}

pub(super) fn acks(value: i16) -> Acks {
    match value {
        0 => Acks::None,
        1 => Acks::Leader,
        _ => Acks::All,
    }
}

/// Starts a request. When this returns, its place in the order of each partition is fixed.
pub(super) fn start(
    shard: &Rc<Shard>,
    conn: &Rc<Conn>,
    (id, traced): (RequestId, Traced),
    context: &RequestContext<'_>,
    request: &ProduceRequest<'_>,
    frame: Option<&Bytes>,
    reservation: Reservation,
) {
    shard.counters().produce_requests.increment();
    let (bytes, is_full) = (reservation.bytes() as u64, conn.machine.borrow_mut().on_produce());
    shard.requests.received.update(|total| Received {
        bytes: total.bytes + bytes,
        with_full_window: total.with_full_window + if is_full { bytes } else { 0 },
    });
    let (partitions, adds) = (request.partition_count as usize, context.version >= ADDS_PARTITIONS_SINCE);
    let produce = Rc::new(Produce {
        conn: Rc::downgrade(conn),
        id,
        version: context.version,
        correlation_id: context.correlation_id,
        acks: request.acks,
        transaction: request.transactional_id.map(|id| InTransaction { id: id.into(), adds }),
        topics: RefCell::new(SmallVec::with_capacity(request.topics().len())),
        results: RefCell::new(Vec::with_capacity(partitions)),
        batches: RefCell::new(SmallVec::with_capacity(partitions)),
        audited_as: OnceCell::new(),
        // One more until all have begun, so that a request without partitions gets a response too.
        missing: Cell::new(partitions + 1),
        appended_ns: Cell::new(0),
        shared: OnceCell::new(),
        reservation: Cell::new(Some(reservation)),
        traced: RefCell::new(Some(traced)),
    });
    let options = AppendOptions {
        acks: acks(request.acks),
        timeout_ms: u64::try_from(request.timeout_ms).unwrap_or(0),
        zstd_allowed: context.version >= ZSTD_SINCE,
    };
    let mut now = shard.timing.time();
    let gate = (!access::is_off(shard)).then(|| TopicGate { shard, conn, context });
    let gate = gate.map(|gate| (gate.check_transaction(request), gate));
    let counted = conn.account.turn(request.topics().len());
    for (topic_index, topic) in request.topics().enumerate() {
        let view = shard.topic(&topic.topic);
        let authorized = gate.as_ref().map_or(Ok(()), |(transaction, gate)| {
            transaction.and_then(|()| gate.check(&topic.topic, view.as_deref()))
        });
        if topic_index == counted
            && let Some(traced) = &mut *produce.traced.borrow_mut()
        {
            // A client must not learn from its own usage that a denied topic exists.
            conn.account.set_topic(
                traced,
                view.as_ref().filter(|_| authorized.is_ok()).map_or(Uuid::nil(), |it| it.id),
            );
        }
        let is_audited = view.as_ref().is_some_and(|view| uses::is_audited(shard, &view.name));
        if is_audited {
            produce.audited_as.get_or_init(|| uses::client(conn));
        }
        produce.topics.borrow_mut().push((Label::new(&topic.topic, view.as_deref()), topic.partitions.len()));
        let mut upcoming =
            view.as_deref().filter(|_| shard.store().wants_prefetch()).map(|view| (view, topic.partitions));
        for (at, partition) in topic.partitions.enumerate() {
            if let Some((view, upcoming)) = &mut upcoming
                && at.is_multiple_of(PREFETCHED_TOGETHER)
            {
                let indexes = upcoming.by_ref().take(PREFETCHED_TOGETHER).map(|next| next.index);
                prefetch_partitions(shard, view, indexes);
            }
            let index = produce.add_partition(partition.index);
            let part = || ProducePart::Local(Rc::clone(&produce), index);
            let routed = check(request, authorized).and_then(|()| {
                route(shard, now, (&topic.topic, view.as_deref()), partition.index, partition.records)
            });
            if let (Ok((.., bytes)), Some(view)) = (&routed, &view) {
                produce.batches.borrow_mut().extend(SentBatch::new(
                    index,
                    is_audited,
                    (view, partition.index),
                    bytes,
                ));
            }
            match routed {
                Err(error) => complete(shard, part(), Err(error)),
                Ok((owner, key, bytes)) if owner != shard.id => {
                    let shared = produce
                        .shared
                        .get_or_init(|| SharedProduce::new(shard, &produce, partitions, options));
                    shared.forward(shard, owner, (index, key), Records { bytes, frame });
                    produce.missing.update(|missing| missing - 1);
                }
                Ok((_, key, bytes)) => {
                    append(shard, &mut now, &key, Records { bytes, frame }, part(), options)
                }
            }
        }
    }
    produce.finish_one(shard);
}

/// Loads the state of partitions into the CPU's caches, so that their misses overlap.
fn prefetch_partitions(shard: &Shard, topic: &TopicView, indexes: impl Iterator<Item = i32>) {
    let replicas = shard.replicas();
    for place in indexes.filter_map(|index| topic.place(index)) {
        if let Place::Local(ix) = place {
            replicas.store().prefetch_log(ix);
            replicas.table().get(ix).into_iter().for_each(prefetch::value);
        }
    }
}

/// Checks what concerns all partitions of a topic. A denial comes first, so that it reveals nothing else.
fn check(request: &ProduceRequest<'_>, authorized: Result<(), ErrorCode>) -> Result<(), AppendError> {
    authorized?;
    if !matches!(request.acks, -1..=1) {
        return Err(AppendError::new(ErrorCode::INVALID_REQUIRED_ACKS, "acks must be -1, 0 or 1."));
    }
    Ok(())
}

/// Finds the shard and the key of a batch's partition.
fn route<'a>(
    shard: &Shard,
    now: Time,
    (named, topic): (&TopicRef<'_>, Option<&TopicView>),
    partition: i32,
    records: Option<&'a [u8]>,
) -> Result<(usize, PartitionKey, &'a [u8]), AppendError> {
    let retriable = |code: ErrorCode| {
        let name = match named {
            TopicRef::Id(id) => id.to_string(),
            TopicRef::Name(name) => (*name).to_owned(),
        };
        shard.replicas().view().expect_retry(now, &name, partition, records.unwrap_or_default());
        AppendError::from(code)
    };
    let Some((topic, place)) = topic.and_then(|topic| Some((topic, topic.place(partition)?))) else {
        return Err(retriable(match named {
            TopicRef::Id(_) => ErrorCode::UNKNOWN_TOPIC_ID,
            // Also for an illegal name: only Metadata reports that.
            TopicRef::Name(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        }));
    };
    let owner = match place {
        // A coordinator would replay the records as its own state.
        _ if is_internal(&topic.name) => {
            let message = "Clients cannot append to an internal topic.";
            return Err(AppendError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message));
        }
        Place::OtherBrokers | Place::Arriving => return Err(retriable(ErrorCode::NOT_LEADER_OR_FOLLOWER)),
        Place::Offline => return Err(retriable(ErrorCode::KAFKA_STORAGE_ERROR)),
        Place::Local(_) => shard.id,
        Place::Shard(owner) => owner,
    };
    let records =
        records.ok_or_else(|| AppendError::new(ErrorCode::INVALID_RECORD, "The request has no records."))?;
    Ok((owner, PartitionKey { topic: topic.id, partition }, records))
}

/// Appends a batch on this shard, and advances `now` if that took long.
fn append(
    shard: &Rc<Shard>,
    now: &mut Time,
    key: &PartitionKey,
    records: Records<'_>,
    part: ProducePart,
    options: AppendOptions,
) {
    if undone(Rule::AppendsQueue) && records.bytes.len().is_multiple_of(2) {
        return append_late(Rc::clone(shard), *key, records.to_bytes(), part, options);
    }
    let token = part.clone();
    match part.transaction() {
        None => shard.input().replicas.append(*now, key, records, Origin::Client(token), options),
        Some(named) => {
            shard.input().replicas.append_in_transaction(*now, (key, named), records, token, options)
        }
    }
    let began_ns = std::mem::replace(&mut now.monotonic_ns, shard.timing.handled(records.bytes.len()));
    part.set_appended(began_ns, now.monotonic_ns);
}

/// A deliberate bug for the ordering tests: later appends overtake this one.
fn append_late(shard: Rc<Shard>, key: PartitionKey, batch: Bytes, part: ProducePart, options: AppendOptions) {
    begin_later(async move {
        pause(Step::Check).await;
        let records = Records { bytes: &batch, frame: None };
        shard.input().replicas.append(shard.timing.time(), &key, records, Origin::Client(part), options);
    });
}

/// A partition has its result.
pub(super) fn complete(shard: &Shard, part: ProducePart, result: Result<Ack, AppendError>) {
    let (result, times) = match result {
        Ok(Ack { base_offset, log_append_time_ms, log_start_offset, mut timing }) => {
            timing.appended.appended_ns = timing.appended.appended_ns.max(part.appended_ns());
            let none = PartitionResult::error(0, 0, None);
            let has_turns = shard.store().volume(timing.volume).pace().has_turns();
            let times = AppendTimes { done: shard.timing.done(timing), has_turns };
            (PartitionResult { base_offset, log_append_time_ms, log_start_offset, ..none }, times)
        }
        Err(AppendError { code, message, record_errors }) => {
            if let (ErrorCode::POLICY_VIOLATION, Some(transaction)) = (code, part.transaction()) {
                transactions::log_limit(&transaction.id, message.as_deref().unwrap_or_default());
            }
            let record_errors =
                record_errors.into_iter().map(|(index, message)| (index, Some(message))).collect();
            (
                PartitionResult { record_errors, ..PartitionResult::error(0, code.0, message) },
                AppendTimes::default(),
            )
        }
    };
    match part {
        ProducePart::Local(produce, index) => {
            produce.add_times(&times);
            produce.set_result(index, result);
            produce.finish_one(shard);
        }
        ProducePart::Remote(shared, index) => shared.set_result(shard, index, result, times),
    }
}

/// A partition without a result no longer needs this much of its request's memory.
pub(super) fn release_memory(shard: &Shard, part: &ProducePart, bytes: usize) {
    match part {
        ProducePart::Local(produce, _) => produce.shrink(shard, bytes),
        ProducePart::Remote(shared, _) => shared.release_memory(shard, bytes),
    }
}

impl Produce {
    /// Returns the partition's index in the request.
    fn add_partition(&self, partition: i32) -> usize {
        let mut results = self.results.borrow_mut();
        results.push(PartitionResult::error(partition, ErrorCode::REQUEST_TIMED_OUT.0, None));
        results.len() - 1
    }

    fn set_result(&self, index: usize, result: PartitionResult) {
        let placeholder = &mut self.results.borrow_mut()[index];
        *placeholder = PartitionResult { index: placeholder.index, ..result };
    }

    fn add_times(&self, times: &AppendTimes) {
        if let Some(traced) = &mut *self.traced.borrow_mut() {
            traced.append_done(times);
        }
    }

    fn shrink(&self, shard: &Shard, by_bytes: usize) {
        let Some(mut reservation) = self.reservation.take() else { return };
        // A recompressed batch may be larger than its request.
        let left = reservation.bytes().saturating_sub(by_bytes);
        shard.memory.shrink(&mut reservation, left);
        self.reservation.set(Some(reservation));
    }

    /// Counts a result of this shard.
    fn finish_one(&self, shard: &Shard) {
        self.missing.update(|missing| missing - 1);
        if self.missing.get() == 0 && self.shared.get().is_none_or(|shared| shared.finish_at_home(shard)) {
            self.finish(shard);
        }
    }

    /// Every partition has its result.
    fn finish(&self, shard: &Shard) {
        self.reservation.take().into_iter().for_each(|reservation| shard.memory.release(reservation));
        self.respond(shard);
    }

    /// Responds with the results so far, unless that has been done.
    pub(super) fn respond(&self, shard: &Shard) {
        let Some(mut traced) = self.traced.take() else { return };
        if let Some(shared) = self.shared.get() {
            shared.results().for_each(|(index, result)| self.set_result(index, result.clone()));
        }
        if self.transaction.is_some() && self.version == ABORTABLE_VERSION {
            mark_abortable(&mut self.results.borrow_mut());
        }
        let mut error = None;
        for result in self.results.borrow().iter() {
            shard.requests.errors.count(guard::PRODUCE, ErrorCode(result.error_code));
            error = error.or(Some(ErrorCode(result.error_code)).filter(|code| code.is_error()));
        }
        self.audit(shard);
        let Some(conn) = self.conn.upgrade() else { return };
        traced.has_error = error.is_some();
        self.count_usage(shard, &conn);
        if error == Some(ErrorCode::NOT_LEADER_OR_FOLLOWER)
            && shard.shared.control_plane.links.isolation().may_be_deposed()
        {
            // This broker's metadata may still name it as the leader, so the client must request that elsewhere.
            conn.drain();
        }
        if self.acks != 0 {
            if let Some((label, _)) = self.topics.borrow().first() {
                let partition = self.results.borrow().first().map_or(-1, |result| result.index);
                timing::name_if_slow(shard, &mut traced, &label.as_ref(), partition);
            }
            let response = self.encode(shard, &conn);
            return conn.complete(self.id, Response::Bytes(response), traced);
        }
        shard.timing.note_answered(&conn, &traced, 1);
        usage::on_answered(shard, &conn, &traced, 1);
        match error.filter(|_| !undone(Rule::SilentFailureCloses)) {
            None => conn.complete_silent(self.id),
            Some(_) if conn.is_closed() => {}
            Some(error) => {
                let reason = "produce request with acks=0 failed";
                logging::info!(client = %conn.peer, reason, %error, "closing client connection");
                conn.close(CloseReason::SilentRequestFailed);
            }
        }
    }

    /// A batch with an error may have been written too, at an offset that is not known here.
    #[inline]
    fn audit(&self, shard: &Shard) {
        let Some(client) = self.audited_as.get() else { return };
        for batch in self.batches.borrow().iter().filter(|batch| batch.is_audited) {
            let result = &self.results.borrow()[batch.index];
            let offsets =
                (!ErrorCode(result.error_code).is_error()).then(|| batch.offsets(result.base_offset));
            uses::record(shard, client, (ApiId::Produce, batch.key()), offsets);
        }
    }

    fn count_usage(&self, shard: &Shard, conn: &Conn) {
        let (batches, results) = (self.batches.borrow(), self.results.borrow());
        let accepted = batches.iter().filter(|batch| !ErrorCode(results[batch.index].error_code).is_error());
        usage::on_accepted(shard, conn, accepted, self.acks);
        if let Some(ns @ 1..) = self.shared.get().map(|shared| shared.busy_ns()) {
            usage::on_shard_time(shard, conn, ns);
        }
    }

    fn encode(&self, shard: &Shard, conn: &Conn) -> Bytes {
        let throttle_ms = quotas::throttle_ms(shard, conn);
        let replicas = shard.replicas();
        let mut leaders = Leaders::new(replicas.image(), &conn.session.listener);
        let (topics, mut results) = (self.topics.borrow(), self.results.borrow_mut());
        let mut buffer = BytesMut::with_capacity(64 + topics.len() * 40 + results.len() * 40);
        let mut writer =
            ProduceResponseWriter::new(&mut buffer, self.version, self.correlation_id, topics.len());
        let mut rest = results.iter_mut();
        for (label, partitions) in topics.iter() {
            let topic = label.as_ref();
            writer.topic(topic, *partitions);
            for result in rest.by_ref().take(*partitions) {
                result.current_leader = leaders.of(&topic, result.index, ErrorCode(result.error_code));
                writer.partition(result);
            }
        }
        writer.finish(throttle_ms, leaders.endpoints());
        buffer.freeze()
    }
}

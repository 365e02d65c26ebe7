//! How a batch is appended and acknowledged.
//!
//! ```text
//! append -> [queue] -> validate -> admit -> write to the log -> wait (see `acknowledged_at`) -> Effect::Appended
//! ```
//!
//! A batch is copied once, from the request frame into the log. Only a queued batch keeps a handle to its frame.

use super::logs::Logs;
use super::metadata::Metadata;
use super::producer_budget::Context;
use super::queue::{Queued, Validity};
use super::sequences::Sequences;
use super::waits::{PendingAck, Waiter};
use super::{
    Ack, AppendError, AppendTiming, Effect, Host, Partition, PendingRequests, ReplicaManager, ReplicaView,
    Until, Validation, hangs, import,
};
use crate::base::budget::large_batch::{Capacity, SMALL_BYTES_MAX};
use crate::base::error::ErrorCode;
use crate::base::latency::Appended;
use crate::base::limits::{MESSAGE_BYTES_MAX, ORDINARY_BATCH_BYTES_MAX};
use crate::base::time::Time;
use crate::data_plane::call::share::{DeadLetter, ShareCall};
use crate::data_plane::call::{Call, Marker};
use bytes::Bytes;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{self, BatchInfo, Checked, Refusal, RefusalKind, Rules, TimestampType};
use ringlog_storage::producer::Verdict;
use ringlog_storage::store::{PartitionIx, VolumeIx};

/// With this many bytes on their way to the disk, producers of `ringlog.durability=async` topics wait for the disk too.
const ASYNC_BACKLOG_BYTES_MAX: u64 = 16 << 20;
const DEAD_LETTER_OPTIONS: AppendOptions =
    AppendOptions { acks: Acks::All, timeout_ms: 5_000, zstd_allowed: true };

/// The producer's `acks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// `acks=0`.
    None,
    /// `acks=1`.
    Leader,
    /// `acks=all`.
    All,
}

/// Where an append comes from, and where its result goes.
pub enum Origin<T> {
    /// A producer.
    Client(T),
    /// The partition's coordinator, with its id for the append. The topic's limits and the timeout do not apply.
    Coordinator(u64),
    /// The same for a change that the coordinator cannot roll back. It has checked the ISR and the disk before it decided.
    Applied(u64),
    /// A transaction coordinator. The same holds for it.
    Marker(Box<Marker>),
    /// An operator who aborts the transaction of this producer id.
    ForcedAbort(i64),
    /// A share group. It is treated like a producer.
    DeadLetter(Box<DeadLetter>),
}

/// The parameters of a produce request.
#[derive(Clone, Copy, Debug)]
pub struct AppendOptions {
    /// Which replicas must have the batch.
    pub acks: Acks,
    /// How long to wait for followers.
    pub timeout_ms: u64,
    /// Whether the request's version permits zstd (KIP-110).
    pub zstd_allowed: bool,
}

/// A record batch inside a request.
#[derive(Clone, Copy)]
pub struct Records<'a> {
    /// The batch.
    pub bytes: &'a [u8],
    /// The shared buffer that contains it, if there is one.
    pub frame: Option<&'a Bytes>,
}

impl Records<'_> {
    /// A handle that can be kept. It is a copy only if the frame is not shared.
    #[must_use]
    pub fn to_bytes(self) -> Bytes {
        self.frame.map_or_else(|| Bytes::copy_from_slice(self.bytes), |frame| frame.slice_ref(self.bytes))
    }
}

pub(super) struct AppendRequest<H: Host> {
    origin: Origin<H::AppendToken>,
    options: AppendOptions,
    received_ns: u64,
    /// Whether the request names a transactional id, for which the client is authorized.
    has_transactional_id: bool,
    /// Whether each transaction has a new producer epoch (KIP-890), and so starts with sequence 0.
    bumps_epoch: bool,
}

impl<H: Host> AppendRequest<H> {
    pub fn in_transaction(
        now: Time,
        token: H::AppendToken,
        options: AppendOptions,
        bumps_epoch: bool,
    ) -> AppendRequest<H> {
        AppendRequest {
            origin: Origin::Client(token),
            options,
            received_ns: now.monotonic_ns,
            has_transactional_id: true,
            bumps_epoch,
        }
    }

    fn is_client(&self) -> bool {
        matches!(self.origin, Origin::Client(_) | Origin::DeadLetter(_))
    }

    fn is_applied(&self) -> bool {
        matches!(self.origin, Origin::Applied(_))
    }
}

/// A batch that is in the log: written just now, or found as a duplicate.
struct Logged {
    ack: Ack,
    end_offset: i64,
    bytes: usize,
    /// See [`PendingAck::confirms_leadership`].
    confirms_leadership: bool,
}

impl Logged {
    /// A deposed leader may lack the marker after a transactional original. A new producer epoch would show that marker.
    fn repeated_by<H: Host>(self, request: &AppendRequest<H>, info: &BatchInfo) -> Logged {
        Logged { confirms_leadership: info.is_transactional() && !request.bumps_epoch, ..self }
    }

    fn into_waiter<H: Host>(self, request: AppendRequest<H>) -> Waiter<H> {
        let Logged { ack, bytes: request_bytes, confirms_leadership, .. } = self;
        let (origin, acks) = (request.origin, request.options.acks);
        Waiter::Append(PendingAck { origin, acks, ack, request_bytes, confirms_leadership })
    }
}

/// Why a batch is not in the log.
pub(super) enum Failure {
    /// The producer will send the same sequence numbers again.
    Retriable(AppendError),
    /// The producer will drop the batch.
    Fatal(AppendError),
    /// Its sequence numbers do not fit the log. That is fatal only if no other leader has continued the log.
    OutOfSequence(AppendError),
    /// The topic is importing. That is fatal only if the import has not just finished.
    Importing,
    /// It must be validated off the shard, by these rules.
    Compressed(Rules),
    /// The store is reading the log's last block, truncating it, or has paused it for a move. An event follows.
    StoreBusy,
}

/// The acknowledgement rule: the offset that must pass a batch before its producer gets a response. `None` acknowledges
/// it from memory.
fn acknowledged_at(acks: Acks, is_replicated: bool, may_skip_disk: bool) -> Option<Until> {
    match acks {
        // The high watermark applies the topic's durability. It moves only while the ISR has min ISR members.
        Acks::All if is_replicated => Some(Until::HighWatermark),
        Acks::All | Acks::Leader if may_skip_disk => None,
        Acks::All | Acks::Leader => Some(Until::Durable),
        // There is no response, but the request stays in flight. That limits a producer that outruns the disk.
        Acks::None => Some(Until::Durable),
    }
}

impl<H: Host> ReplicaManager<H> {
    /// Appends a batch as leader, behind all earlier requests for the partition.
    pub fn append(
        &mut self,
        now: Time,
        key: &PartitionKey,
        records: Records<'_>,
        origin: Origin<H::AppendToken>,
        options: AppendOptions,
    ) {
        let ix = match self.table.find(key) {
            Ok(partition) => partition.ix,
            Err(error) => {
                let Origin::Client(token) = origin else { panic!("a coordinator's partition is open") };
                self.view().expect_retry(now, &key.topic.to_string(), key.partition, records.bytes);
                return self.out.push(Effect::Appended(token, Err(error.into())));
            }
        };
        let request = AppendRequest {
            origin,
            options,
            received_ns: now.monotonic_ns,
            has_transactional_id: false,
            bumps_epoch: false,
        };
        self.enqueue(now, ix, request, records);
    }

    /// Handles a [`ShareCall::DeadLetter`], and responds to it.
    pub(crate) fn append_dead_letter(&mut self, now: Time, letter: DeadLetter, batch: &Bytes) {
        let target = letter.target;
        if let Err(error) = self.table.find(&target) {
            return self.send_call(letter.from, Call::Share(ShareCall::DeadLetterDone(letter, Err(error))));
        }
        let records = Records { bytes: batch, frame: Some(batch) };
        self.append(now, &target, records, Origin::DeadLetter(Box::new(letter)), DEAD_LETTER_OPTIONS);
    }

    pub(super) fn enqueue(
        &mut self,
        now: Time,
        ix: PartitionIx,
        request: AppendRequest<H>,
        records: Records<'_>,
    ) {
        if self.queues.len(ix) > 0 {
            return self.queues.push_back(ix, Queued::Append(request, records.to_bytes(), Validity::Unknown));
        }
        self.append_in_turn(now, ix, request, records, Validity::Unknown);
    }

    /// An [`Effect::Validate`] is done.
    pub fn on_validated(
        &mut self,
        now: Time,
        ix: PartitionIx,
        id: u64,
        result: Result<Checked<'static>, Refusal>,
    ) {
        self.queues.set_validity(ix, id, result);
        self.resume_queue(now, ix);
    }

    /// Works through a partition's queue until it is empty or blocks again.
    pub fn resume_queue(&mut self, now: Time, ix: PartitionIx) {
        while let Some(queued) = self.queues.pop_ready(ix) {
            match queued {
                Queued::Deletion(deletion) => self.continue_deletion(now, ix, deletion),
                Queued::Import(import) => {
                    if !import.proceed(self, now, ix) {
                        return;
                    }
                }
                Queued::Append(request, batch, validity) => {
                    let records = Records { bytes: &batch, frame: Some(&batch) };
                    if !self.append_in_turn(now, ix, request, records, validity) {
                        return;
                    }
                }
            }
        }
    }

    /// Handles an append that has no other request ahead of it. Returns false if it blocks the queue.
    fn append_in_turn(
        &mut self,
        now: Time,
        ix: PartitionIx,
        request: AppendRequest<H>,
        records: Records<'_>,
        validity: Validity,
    ) -> bool {
        match self.validate_and_write(now, ix, &request, records.bytes, &validity) {
            Ok(logged) => self.acknowledge(now, ix, request, logged),
            Err(Failure::Compressed(rules)) => {
                let (id, records) = (self.queues.next_validation_id(), records.to_bytes());
                self.queues.push_front(ix, Queued::Append(request, records.clone(), Validity::Pending(id)));
                self.out.push(Effect::Validate(Validation { ix, id, records, rules }));
                return false;
            }
            Err(Failure::StoreBusy)
                if request.is_client() && self.moves.overdue(now.ms()).any(|overdue| overdue == ix) =>
            {
                let message = "The partition is paused until its move to another data directory has ended.";
                let error = AppendError::new(ErrorCode::KAFKA_STORAGE_ERROR, message);
                self.pending().reject_retriable(now, ix, request, records.bytes, error);
            }
            Err(Failure::StoreBusy) => {
                self.queues.push_front(ix, Queued::Append(request, records.to_bytes(), validity));
                return false;
            }
            Err(failure) => self.reject(now, ix, request, records.bytes, failure),
        }
        true
    }

    pub(super) fn reject(
        &mut self,
        now: Time,
        ix: PartitionIx,
        request: AppendRequest<H>,
        records: &[u8],
        failure: Failure,
    ) {
        match failure {
            Failure::Retriable(error) => self.pending().reject_retriable(now, ix, request, records, error),
            Failure::Fatal(error) => self.out.respond(ix, request.origin, Err(error)),
            Failure::OutOfSequence(error) => self.reject_if_still_leader(now, ix, request.origin, error),
            Failure::Importing => {
                let partition = self.table.get(ix).expect("a deleted partition has no requests");
                self.view().expect_retry(now, &partition.topic, partition.key.partition, records);
                self.reject_if_still_leader(now, ix, request.origin, import::refusal(partition));
            }
            Failure::Compressed(_) | Failure::StoreBusy => unreachable!("such a batch stays queued"),
        }
    }

    fn validate_and_write(
        &mut self,
        now: Time,
        ix: PartitionIx,
        request: &AppendRequest<H>,
        records: &[u8],
        validity: &Validity,
    ) -> Result<Logged, Failure> {
        let partition = self.table.leader(ix).map_err(|code| Failure::Retriable(code.into()))?;
        if partition.is_importing() {
            return Err(Failure::Importing);
        }
        self.logs.store.prefetch_lists(ix);
        let validated;
        let batch = match validity {
            Validity::Known(result) => result.as_ref(),
            Validity::Pending(_) => unreachable!("a batch stays queued while it is being validated"),
            Validity::Unknown => {
                let rules = rules_for(partition, request);
                let bytes_max = self.host.inline_validation_bytes();
                let result = self.queues.validation.check(records, &rules, now.wall_ms, bytes_max);
                validated = result.ok_or(Failure::Compressed(rules))?;
                validated.as_ref()
            }
        };
        let batch = batch.map_err(|refusal| invalid(refusal, records))?;
        let info = &batch.info;
        if info.is_transactional() && request.is_client() && !request.has_transactional_id {
            return Err(Failure::Fatal(AppendError::new(
                ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                "A transactional batch needs a transactional id in its request.",
            )));
        }
        check_contact(&self.host, self.replication(), ix, request)?;
        if request.options.acks == Acks::All && !self.logs.has_min_isr(partition) && !request.is_applied() {
            return Err(Failure::Retriable(ErrorCode::NOT_ENOUGH_REPLICAS.into()));
        }

        let (log_start_offset, volume) = (self.logs.log_start(partition), self.logs.store.volume_of(ix));
        let logged = |base_offset: i64, last_offset: i64, timestamp: i64, lsn, waited_for| {
            let is_stamped = info.timestamp_type() == TimestampType::LogAppendTime;
            let appended = Appended { lsn, taken_ns: request.received_ns, appended_ns: now.monotonic_ns };
            let timing = AppendTiming { appended, volume, waited_for };
            let log_append_time_ms = if is_stamped { timestamp } else { -1 };
            let ack = Ack { base_offset, log_append_time_ms, log_start_offset, timing };
            Logged { ack, end_offset: last_offset + 1, bytes: info.size, confirms_leadership: false }
        };
        let (result, is_unknown) = self.view().sequences().check(now, partition, info, request.bumps_epoch);
        match result {
            Verdict::Append => {}
            // A duplicate waits like its original, which may still be in flight.
            Verdict::Duplicate { base_offset, last_offset, timestamp } => {
                let until = acknowledged_at(request.options.acks, partition.is_replicated, false);
                let lsn = self.logs.store.wal_of(ix).next_lsn() - 1;
                return Ok(logged(base_offset, last_offset, timestamp, lsn, until).repeated_by(request, info));
            }
            Verdict::Refused(error) => {
                let code = partition.sequence_error_code(now.ms(), error);
                return Err(Failure::OutOfSequence(AppendError::new(code, error.to_string())));
            }
        }
        if info.has_producer_id() {
            self.queues.fence.check_transaction(
                &self.metadata.image,
                &self.logs.store,
                partition,
                &request.origin,
                info,
            )?;
        }
        admit(&self.host, &self.metadata, &self.logs, partition, Some(request), info)?;
        if self.logs.store.must_wait(ix) {
            return Err(Failure::StoreBusy);
        }
        if is_unknown && request.is_client() {
            let cx =
                Context { now, metadata: &self.metadata, table: &self.table, store: &mut self.logs.store };
            self.queues.producers.admit(cx, &self.host, &mut self.out, ix, info)?;
        }

        let partition = self.table.get_mut(ix).expect("it was found above");
        let appended = self.logs.append(now, partition, batch);
        if info.is_control() {
            let stamp = if let Origin::Marker(marker) = &request.origin { Some(marker.stamp) } else { None };
            self.queues.fence.on_marker((ix, info.producer_id), stamp);
        }
        self.out.count_produced(partition, info);

        let is_async = partition.is_async();
        let may_skip_disk = is_async
            && is_within_flush_ms(now, partition, appended.base_offset)
            && self.logs.backlog_bytes() < ASYNC_BACKLOG_BYTES_MAX
            && request.is_client()
            && !info.is_transactional();
        let until = acknowledged_at(request.options.acks, partition.is_replicated, may_skip_disk);
        if is_async {
            // The high watermark may have moved with the append itself.
            self.complete_waits(now, ix);
        }
        Ok(logged(appended.base_offset, appended.last_offset, info.max_timestamp, appended.lsn, until))
    }

    /// Responds now, or once the offset that [`acknowledged_at`] chose has passed the batch.
    fn acknowledge(&mut self, now: Time, ix: PartitionIx, request: AppendRequest<H>, logged: Logged) {
        let Some(until) = logged.ack.timing.waited_for else {
            assert!(request.is_client(), "coordinator records and markers always wait for the disk");
            return self.out.respond(ix, request.origin, Ok(logged.ack));
        };
        // As in Kafka, the timeout covers only the wait for followers.
        let has_timeout = until == Until::HighWatermark && request.is_client();
        let deadline_ms = has_timeout.then(|| now.ms() + request.options.timeout_ms);
        self.wait(now, ix, (until, logged.end_offset), deadline_ms, logged.into_waiter(request));
    }
}

impl<H: Host> ReplicaView<'_, H> {
    fn sequences(&self) -> Sequences<'_, H> {
        let expiration_ms = self.metadata.config.producer_id_expiration_ms;
        Sequences { host: self.host, store: &self.logs.store, expiration_ms }
    }

    /// Records that a batch was rejected with a retriable error, so that its producer's later batches do not overtake it.
    /// `topic` is the name or id that the request used.
    pub fn expect_retry(&self, now: Time, topic: &str, partition: i32, records: &[u8]) {
        if let Some(info) =
            batch::peek(records).ok().filter(|info| info.has_producer_id() && info.base_sequence >= 0)
        {
            let batches = (topic, partition, (info.producer_id, info.producer_epoch));
            self.host.with_awaited(|awaited| awaited.refused(now.ms(), batches, info.base_sequence));
        }
    }
}

impl<H: Host> PendingRequests<'_, H> {
    fn reject_retriable(
        &mut self,
        now: Time,
        ix: PartitionIx,
        request: AppendRequest<H>,
        records: &[u8],
        error: AppendError,
    ) {
        let partition = self.view.table.get(ix).expect("a deleted partition has no requests");
        // A log that knows the producer enforces the order itself, and would never clear the expectation.
        if batch::peek(records).is_ok_and(|info| !self.view.sequences().is_known(now, ix, info.producer_id)) {
            self.view.expect_retry(now, &partition.topic, partition.key.partition, records);
        }
        self.out.respond(ix, request.origin, Err(error));
    }

    /// Fails the queued requests of a partition. This closes the connection of an `acks=0` producer, which is its only
    /// way to learn of a new leader.
    pub fn fail_queue(&mut self, now: Time, ix: PartitionIx, error: ErrorCode) {
        for queued in self.queues.take_all(ix) {
            match queued {
                Queued::Append(request, records, _) => {
                    self.reject_retriable(now, ix, request, &records, error.into())
                }
                Queued::Deletion(deletion) => self.out.push(Effect::Completed(deletion.token, Err(error))),
                Queued::Import(queued) => self.out.push(import::failed(queued.token, error)),
            }
        }
    }

    /// Fails the queued requests of a deleted partition. An `acks=0` append succeeds: it came before the deletion, so its
    /// records would be gone either way.
    pub(super) fn fail_queue_of_deleted(&mut self, now: Time, partition: &Partition, error: ErrorCode) {
        let appended = Appended { lsn: 0, taken_ns: 0, appended_ns: 0 };
        let timing = AppendTiming { appended, volume: VolumeIx::FIRST, waited_for: None };
        let dropped = Ack { base_offset: -1, log_append_time_ms: -1, log_start_offset: -1, timing };
        for queued in self.queues.take_all(partition.ix) {
            match queued {
                Queued::Append(request, records, _) => {
                    self.view.expect_retry(now, &partition.topic, partition.key.partition, &records);
                    let result =
                        if request.options.acks == Acks::None { Ok(dropped) } else { Err(error.into()) };
                    self.out.respond(partition.ix, request.origin, result);
                }
                Queued::Deletion(deletion) => self.out.push(Effect::Completed(deletion.token, Err(error))),
                Queued::Import(queued) => self.out.push(import::failed(queued.token, error)),
            }
        }
    }
}

/// Checks that the disk and the memory allow a batch. An import has no `request`.
pub(super) fn admit<H: Host>(
    host: &H,
    metadata: &Metadata,
    logs: &Logs<H::Buffer>,
    partition: &Partition,
    request: Option<&AppendRequest<H>>,
    info: &BatchInfo,
) -> Result<(), Failure> {
    let storage_error = |text| Failure::Retriable(AppendError::new(ErrorCode::KAFKA_STORAGE_ERROR, text));
    let volume = logs.store.volume_of(partition.ix);
    // Markers and applied changes may use all of the disk's reserve, and a coordinator's other records a part.
    let uses_reserve = || {
        request.is_some_and(AppendRequest::is_applied)
            || (info.is_control() && !logs.store.volume(volume).is_full())
            || (request.is_some_and(|request| matches!(request.origin, Origin::Coordinator(_)))
                && logs.has_coordinator_space(host, volume))
    };
    if logs.is_read_only(host, volume) && !uses_reserve() {
        return Err(storage_error("The disk is full. Produce requests are rejected until space is freed."));
    }
    if request.is_none_or(AppendRequest::is_client) && hangs::refuses_appends(host, &logs.store, volume) {
        return Err(storage_error("The drive of this partition completes no writes."));
    }
    let unchecked_bytes_max = if request.is_none_or(AppendRequest::is_client) {
        SMALL_BYTES_MAX
    } else {
        ORDINARY_BATCH_BYTES_MAX.unsigned_abs()
    };
    if info.size as u64 > unchecked_bytes_max {
        let identity = &metadata.identity;
        let capacity = Capacity {
            memory_bytes: metadata.config.memory_total_bytes.unwrap_or(u64::MAX),
            shards: identity.shards as u64,
            disk_free_bytes: host.disk_headroom(volume),
            backlog_bytes: logs.backlog_bytes(),
        };
        let disk_bytes = capacity.admit(info.size as u64).map_err(|(code, message)| {
            let is_retried = code != ErrorCode::MESSAGE_TOO_LARGE || is_retried(RefusalKind::TooLarge, info);
            let error = AppendError::new(code, message);
            if is_retried { Failure::Retriable(error) } else { Failure::Fatal(error) }
        })?;
        host.take_disk_headroom(volume, disk_bytes);
    }
    if logs.store.is_offline(partition.ix) {
        return Err(storage_error("The partition is offline: its active segment cannot be read."));
    }
    Ok(())
}

/// Records an append to an `async` topic, and returns whether every append that is not durable is younger than `flush.ms`.
fn is_within_flush_ms(now: Time, partition: &mut Partition, base_offset: i64) -> bool {
    partition.config.flush_ms.is_none_or(|flush_ms| {
        partition.unsynced.appended(base_offset, now.ms());
        partition.unsynced.may_answer(flush_ms, now.ms())
    })
}

/// Refuses a client's batch if another broker has probably taken over.
#[inline]
fn check_contact<H: Host>(
    host: &H,
    replication: &crate::data_plane::partition::Replication,
    ix: PartitionIx,
    request: &AppendRequest<H>,
) -> Result<(), Failure> {
    if host.lacks_controller() && request.is_client() && replication.has_lost_followers(ix) {
        let text = "This broker reaches neither the controller nor the partition's followers.";
        return Err(Failure::Retriable(AppendError::new(ErrorCode::NOT_LEADER_OR_FOLLOWER, text)));
    }
    Ok(())
}

/// The topic's limits are for producers. A coordinator's batch is limited only by the WAL's frames, and its timestamps
/// may be old.
fn rules_for<H: Host>(partition: &Partition, request: &AppendRequest<H>) -> Rules {
    let rules = Rules { zstd_allowed: request.options.zstd_allowed, ..partition.rules.clone() };
    if request.is_client() {
        return rules;
    }
    Rules {
        from_coordinator: true,
        max_message_bytes: MESSAGE_BYTES_MAX as usize,
        before_max_ms: i64::MAX,
        after_max_ms: i64::MAX,
        ..rules
    }
}

fn invalid(refusal: &Refusal, records: &[u8]) -> Failure {
    let Refusal { kind, message, record_errors } = refusal.clone();
    let error = AppendError { code: ErrorCode(refusal.code()), message: Some(message), record_errors };
    match batch::peek(records).is_ok_and(|info| is_retried(kind, &info)) {
        true => Failure::Retriable(error),
        false => Failure::Fatal(error),
    }
}

/// Whether producers resend an invalid batch's records under the same sequence numbers. They do if it was corrupted in
/// transit, and the Java producer splits a batch that is too large.
fn is_retried(kind: RefusalKind, info: &BatchInfo) -> bool {
    match kind {
        RefusalKind::Corrupt => true,
        RefusalKind::TooLarge | RefusalKind::OpensTooLarge => info.record_count > 1,
        _ => false,
    }
}

//! Appending on the partition's shard: records are checked, appended, and acknowledged once they are durable.
//!
//! Appends to one partition take effect in the order in which they reached its shard. One that needs work off the
//! shard (decompression, its segment's last block) waits at the head of the partition's queue with the others
//! behind it.

use super::{Waiter, share};
use crate::clock::{monotonic_ms, wall_ms};
use crate::limits::LEVEL_2_MESSAGE_BYTES_MAX;
use crate::machine::budget::large_batch::{Capacity, SMALL_BYTES_MAX};
use crate::machine::error::ErrorCode;
use crate::machine::latency::{Appended, Done};
use crate::runtime::perturb::{Rule, undone};
use crate::shard::Shard;
use crate::shard::partitions::Partition;
use crate::shard::timeouts::Timed;
use bytes::Bytes;
use ringlog_net::produce::PartitionResult;
use ringlog_storage::batch::{self, BatchInfo, Checked, Refusal, RefusalKind, Rules};
use ringlog_storage::producer::Verdict;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::atomic::Ordering;

/// Bytes on their way to the disk beyond which a topic with `ringlog.durability=async` is answered as one with
/// `commit`: its clients wait for the disk.
const ASYNC_BACKLOG_MAX: u64 = 16 << 20;

/// All replicas that are in sync must have a batch before it is answered.
const ACKS_ALL: i16 = -1;

/// How often an append whose timeout has passed is checked again while it is not yet durable on this broker, in ms.
const LOCAL_WRITE_CHECK_MS: u64 = 50;

/// An append whose answer waits.
pub struct Waiting {
    /// The offset below which everything must be safe.
    end: i64,
    /// Bytes of its records, as long as their request holds memory for them.
    bytes: usize,
    /// When it stops waiting for followers, if it waits for them with a timeout.
    deadline_ms: Option<u64>,
    result: PartitionResult,
    appended: Appended,
    waiter: Waiter,
}

/// Those that wait, by that offset, ascending.
pub type Waiters = RefCell<VecDeque<Waiting>>;

/// An append that waits its turn.
pub struct PendingAppend {
    records: Bytes,
    zstd_allowed: bool,
    internal: bool,
    acks: i16,
    taken_ns: u64,
    waiter: Waiter,
    state: PendingState,
}

enum PendingState {
    Fresh,
    /// It is being checked off the shard, under this number.
    Out(u64),
    /// Its partition's last block is being read, or its log is being cut.
    Held,
    Checked(Result<Checked<'static>, Refusal>),
}

/// How an append is to be answered, and when it came.
#[derive(Clone, Copy)]
struct Asked {
    acks: i16,
    taken_ns: u64,
    /// Its turn, by the wall clock.
    wall_ms: i64,
}

/// What an append was told at once.
enum Outcome {
    /// Done, or refused: the waiter knows or will be told when it is durable.
    Settled,
    /// Something must be done off the shard first.
    Wait(Waiter, PendingState),
}

impl Shard {
    /// Appends records to a partition of this shard, in their turn.
    pub fn submit(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        records: &[u8],
        shared: Option<&Bytes>,
        zstd_allowed: bool,
        acks: i16,
        waiter: Waiter,
    ) {
        let internal = matches!(waiter, Waiter::Internal(_));
        let mut append = PendingAppend {
            records: Bytes::new(),
            zstd_allowed,
            internal,
            acks,
            taken_ns: self.now_ns(),
            waiter,
            state: PendingState::Fresh,
        };
        if partition.queue.borrow().is_empty() || undone(Rule::AppendsQueue) {
            match self.try_append(partition, records, append) {
                None => return,
                Some(waiting) => append = waiting,
            }
        }
        append.records = share(records, shared);
        partition.queue.borrow_mut().push_back(append);
        if partition.queue.borrow().len() == 1 {
            self.start_off_shard(partition);
        }
    }

    /// Appends, or says that something must be done off the shard first.
    fn try_append(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        records: &[u8],
        append: PendingAppend,
    ) -> Option<PendingAppend> {
        let PendingAppend { zstd_allowed, internal, acks, taken_ns, waiter, state, .. } = append;
        let asked = Asked { acks, taken_ns, wall_ms: wall_ms() };
        if let Err(error) = partition.check_led() {
            self.note_records_refused(partition, records);
            self.refuse(waiter, error, None);
            return None;
        }
        let outcome = match state {
            PendingState::Checked(Ok(checked)) => self.append_checked(partition, &checked, asked, waiter),
            PendingState::Checked(Err(refusal)) => self.refuse_records(partition, records, waiter, refusal),
            PendingState::Out(_) => unreachable!("what is being checked stays at the head of its queue"),
            PendingState::Fresh | PendingState::Held => {
                let rules = rules_for(partition, zstd_allowed, internal);
                if batch::peek(records).is_ok_and(|info| batch::needs_decompression(&info, &rules)) {
                    Outcome::Wait(waiter, PendingState::Fresh)
                } else {
                    match batch::check(records, &rules, asked.wall_ms) {
                        Ok(checked) => self.append_checked(partition, &checked, asked, waiter),
                        Err(refusal) => self.refuse_records(partition, records, waiter, refusal),
                    }
                }
            }
        };
        match outcome {
            Outcome::Settled => None,
            Outcome::Wait(waiter, state) => {
                let records = Bytes::new();
                Some(PendingAppend { records, zstd_allowed, internal, acks, taken_ns, waiter, state })
            }
        }
    }

    fn append_checked(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        checked: &Checked<'_>,
        asked: Asked,
        waiter: Waiter,
    ) -> Outcome {
        let Asked { acks, taken_ns, wall_ms } = asked;
        let internal = matches!(waiter, Waiter::Internal(_));
        let (index, bytes) = (partition.key.partition, checked.info.size);
        let start = self.store.borrow().start_offset(partition.ix);
        let answer = |base_offset: i64, time: i64| PartitionResult {
            base_offset,
            log_append_time_ms: time,
            log_start_offset: start,
            ..PartitionResult::error(index, 0, None)
        };
        if acks == ACKS_ALL && !self.has_enough_replicas(partition) {
            self.note_batch_refused(partition, &checked.info);
            self.refuse(waiter, ErrorCode::NOT_ENOUGH_REPLICAS, None);
            return Outcome::Settled;
        }
        if checked.info.has_producer_id() && !internal {
            match self.judge(partition, &checked.info) {
                Verdict::Append => {}
                Verdict::Duplicate { base_offset, last_offset, timestamp } => {
                    let time = if logged_time(checked) { timestamp } else { -1 };
                    let result = answer(base_offset, time);
                    let lsn = self.store.borrow().wal().next_lsn() - 1;
                    let appended = Appended { lsn, taken_ns, appended_ns: self.now_ns() };
                    let waiting =
                        Waiting { end: last_offset + 1, bytes, deadline_ms: None, result, appended, waiter };
                    self.answer_when_safe(partition, acks, waiting);
                    return Outcome::Settled;
                }
                Verdict::Refused(error) => {
                    let (code, text) = (ErrorCode(error.code()), error.to_string());
                    self.refuse_as_leader(partition, waiter, code, text);
                    return Outcome::Settled;
                }
            }
        }
        if self.is_read_only() && !internal {
            self.note_batch_refused(partition, &checked.info);
            let text = "The disk is full. Produce requests are rejected until space is freed.".into();
            self.refuse(waiter, ErrorCode::KAFKA_STORAGE_ERROR, Some(text));
            return Outcome::Settled;
        }
        if !internal && let Err((code, text)) = self.admit(bytes as u64) {
            if code != ErrorCode::MESSAGE_TOO_LARGE || comes_again(RefusalKind::TooLarge, &checked.info) {
                self.note_batch_refused(partition, &checked.info);
            }
            self.refuse(waiter, code, Some(text));
            return Outcome::Settled;
        }
        let mut store = self.store.borrow_mut();
        if store.is_offline(partition.ix) {
            drop(store);
            self.note_batch_refused(partition, &checked.info);
            let text = "The partition is offline: its active segment cannot be read.".into();
            self.refuse(waiter, ErrorCode::KAFKA_STORAGE_ERROR, Some(text));
            return Outcome::Settled;
        }
        if store.must_wait(partition.ix) {
            // The check is repeated when the block is there: the records are borrowed and cannot wait.
            return Outcome::Wait(waiter, PendingState::Held);
        }
        let appended = store.append(partition.ix, checked, partition.leader_epoch.get(), wall_ms);
        drop(store);
        self.note_append(partition);
        let appended_ns = self.handled(bytes);
        let records = u64::try_from(checked.info.record_count).unwrap_or(0);
        self.counters.produce_bytes.add(bytes as u64);
        self.counters.produce_records.add(records);
        partition.counters.produced(bytes as u64, records);
        let time = if logged_time(checked) { checked.info.max_timestamp } else { -1 };
        let result = answer(appended.base_offset, time);
        let end = appended.last_offset + 1;
        let written = Appended { lsn: appended.lsn, taken_ns, appended_ns };
        if partition.is_async() && !partition.is_replicated.get() {
            self.wake_watchers(partition);
        }
        // Memory that a client fills faster than the disk takes it is bounded by its requests in flight: also one
        // that is not answered ends when it is durable. Group state is never answered from memory.
        let waits = acks == ACKS_ALL && partition.is_replicated.get();
        if self.may_run_ahead(partition, appended.base_offset) && acks != 0 && !internal && !waits {
            self.answer(waiter, result, &Done { taken_ns, appended_ns, ..Done::default() });
        } else {
            let waiting = Waiting { end, bytes, deadline_ms: None, result, appended: written, waiter };
            self.answer_when_safe(partition, acks, waiting);
        }
        Outcome::Settled
    }

    /// Checks that the cluster's metadata level, the memory and the disk allow a batch of this size.
    fn admit(&self, bytes: u64) -> Result<(), (ErrorCode, String)> {
        if bytes <= SMALL_BYTES_MAX {
            return Ok(());
        }
        let memory_bytes =
            self.node.file.get("ringlog.memory.total.bytes").and_then(|total| total.parse().ok());
        let headroom = self.disk_share.get().map(|share| &*share.headroom);
        let capacity = Capacity {
            metadata_level: self.image().metadata_level(),
            memory_bytes: memory_bytes.unwrap_or(u64::MAX),
            shards: self.node.shards as u64,
            disk_free_bytes: headroom.map_or(u64::MAX, |headroom| headroom.load(Ordering::Relaxed)),
            backlog_bytes: self.store.borrow().wal().backlog_bytes(),
        };
        let taken = capacity.admit(bytes)?;
        // Other shards must not count on the same space before the volume is sampled again.
        let take = |left: u64| Some(left.saturating_sub(taken));
        if let Some(headroom) = headroom {
            let _ = headroom.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take);
        }
        Ok(())
    }

    /// Whether what was just appended at `offset` may be answered from memory: on an `async` topic, while neither too much
    /// nor too old an append is on its way to the disk.
    fn may_run_ahead(&self, partition: &Partition, offset: i64) -> bool {
        if !partition.is_async() {
            return false;
        }
        let backlog = self.store.borrow().wal().backlog_bytes();
        let flush_ms = partition.config.borrow().flush_ms;
        let in_time = flush_ms.is_none_or(|flush_ms| {
            let (mut unsynced, now) = (partition.unsynced.borrow_mut(), monotonic_ms());
            unsynced.appended(offset, now);
            unsynced.may_answer(flush_ms, now)
        });
        backlog < ASYNC_BACKLOG_MAX && in_time
    }

    /// Answers once everything below `end` is durable, here or, with `acks=all`, at all replicas that are in sync: a duplicate
    /// of an append in flight waits for the original.
    fn answer_when_safe(self: &Rc<Self>, partition: &Rc<Partition>, acks: i16, mut waiting: Waiting) {
        let is_for_all = acks == ACKS_ALL && partition.is_replicated.get();
        let (waiters, reached) = if is_for_all {
            (&partition.uncommitted, self.high_watermark(partition))
        } else {
            (&partition.waiters, self.store.borrow().durable_offset(partition.ix))
        };
        if reached >= waiting.end {
            return self.answer_safe(waiting, is_for_all);
        }
        if is_for_all && let Some(timeout_ms) = waiting.waiter.timeout_ms() {
            let deadline_ms = self.now_ms() + timeout_ms;
            waiting.deadline_ms = Some(deadline_ms);
            self.time_until(deadline_ms, Timed::Append(Rc::downgrade(partition), waiting.end));
        }
        let mut waiters = waiters.borrow_mut();
        // A duplicate's original may be older than the newest append.
        let at = waiters.partition_point(|other| other.end <= waiting.end);
        waiters.insert(at, waiting);
    }

    /// Answers REQUEST_TIMED_OUT to the appends that end at `end` and still wait for followers at their deadline. As in
    /// Kafka, the timeout does not bound the local write: a producer would retry records that only needed the disk.
    pub(in crate::shard) fn time_out_append(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        end: i64,
        now_ms: u64,
    ) {
        if !awaits_followers(partition, end) {
            return;
        }
        if self.store.borrow().durable_offset(partition.ix) < end {
            return self
                .time_until(now_ms + LOCAL_WRITE_CHECK_MS, Timed::Append(Rc::downgrade(partition), end));
        }
        let take_late = || {
            let mut waiters = partition.uncommitted.borrow_mut();
            let first = waiters.partition_point(|waiting| waiting.end < end);
            // An idempotent retry has the end of its original, and a deadline of its own.
            let mut same = waiters.range(first..).take_while(|waiting| waiting.end == end);
            let at = same.position(|waiting| waiting.deadline_ms.is_some_and(|at| at <= now_ms))?;
            waiters.remove(first + at)
        };
        while let Some(late) = take_late() {
            self.refuse(late.waiter, ErrorCode::REQUEST_TIMED_OUT, None);
        }
    }

    /// Answers those whose records are safe now.
    pub fn acknowledge(self: &Rc<Self>, partition: &Partition) {
        let (durable, end) = {
            let store = self.store.borrow();
            (store.durable_offset(partition.ix), store.end_offset(partition.ix))
        };
        partition.unsynced.borrow_mut().durable(durable, end);
        self.answer_below(&partition.waiters, durable, false);
        if !partition.uncommitted.borrow().is_empty() {
            self.answer_below(&partition.uncommitted, self.high_watermark(partition), true);
        }
    }

    fn answer_below(self: &Rc<Self>, waiters: &Waiters, reached: i64, is_for_all: bool) {
        loop {
            let first = waiters.borrow_mut().pop_front_if(|first| first.end <= reached);
            let Some(waiting) = first else { return };
            self.answer_safe(waiting, is_for_all);
        }
    }

    fn answer_safe(self: &Rc<Self>, waiting: Waiting, is_for_all: bool) {
        let Waiting { result, appended, waiter, .. } = waiting;
        let done = self.done(appended, is_for_all);
        self.answer(waiter, result, &done);
    }

    /// Tells clients who wait for followers why they wait in vain. The broker itself is told only what is certain: its records
    /// are in the log, and are committed later or taken back by another leader.
    pub fn fail_uncommitted(self: &Rc<Self>, partition: &Partition, why: ErrorCode) {
        let fails = |waiting: &Waiting| !matches!(waiting.waiter, Waiter::Internal(_));
        let all = partition.uncommitted.take().into_iter();
        let (failed, others): (VecDeque<_>, VecDeque<_>) = all.partition(fails);
        partition.uncommitted.replace(others);
        for Waiting { waiter, .. } in failed {
            self.refuse(waiter, why, None);
        }
    }

    /// Each second: releases the request memory of appends that are durable here and wait only for followers. Those may be
    /// gone for long, and without a majority of the voters the ISR cannot shrink.
    pub fn ease_uncommitted(self: &Rc<Self>, _now_ms: u64) {
        if self.replicas_deadline().is_none() {
            // No follower is behind.
            return;
        }
        let partitions = self.partitions.borrow().uncommitted();
        for partition in partitions {
            let durable = self.store.borrow().durable_offset(partition.ix);
            let mut uncommitted = partition.uncommitted.borrow_mut();
            for waiting in uncommitted.iter_mut().take_while(|waiting| waiting.end <= durable) {
                // It takes some itself.
                let bytes = std::mem::take(&mut waiting.bytes).saturating_sub(size_of::<Waiting>());
                if bytes > 0 {
                    self.ease(&waiting.waiter, bytes);
                }
            }
        }
    }

    /// The partition is gone, or this broker does not lead it any more: nobody waits for it any longer, and each is told
    /// why. Whoever asked for no answer is none the worse for what was appended, nor where it came before a deletion; but
    /// a new leader is found only by a client whose connection ends.
    pub fn fail_waiting(self: &Rc<Self>, partition: &Partition, why: ErrorCode) {
        let (uncommitted, appended) = (partition.uncommitted.take(), partition.waiters.take());
        let queued = partition.queue.take();
        for Waiting { waiter, .. } in uncommitted.into_iter().chain(appended) {
            let code = if waiter.is_silent() { ErrorCode::NONE } else { why };
            self.refuse(waiter, code, None);
        }
        for PendingAppend { waiter, records, .. } in queued {
            self.note_records_refused(partition, &records);
            let is_fine = waiter.is_silent() && partition.deleted.get();
            self.refuse(waiter, if is_fine { ErrorCode::NONE } else { why }, None);
        }
    }

    /// Starts what the head of a partition's queue needs: its check off the shard. A block that is being read
    /// comes back by itself.
    fn start_off_shard(self: &Rc<Self>, partition: &Rc<Partition>) {
        let work = {
            let mut queue = partition.queue.borrow_mut();
            let Some(head) = queue.front_mut() else { return };
            if !matches!(head.state, PendingState::Fresh) {
                return;
            }
            let number = self.next_number();
            head.state = PendingState::Out(number);
            let rules = rules_for(partition, head.zstd_allowed, head.internal);
            (head.records.clone(), rules, number)
        };
        let (shard, partition) = (Rc::clone(self), Rc::clone(partition));
        glommio::spawn_local(async move {
            let (records, rules, number) = work;
            let checked = shard.check_opened(records, rules).await;
            // The queue was emptied meanwhile where the partition was deleted or the leadership lost; its head may be
            // another's by now.
            let is_this =
                |head: &&mut PendingAppend| matches!(head.state, PendingState::Out(n) if n == number);
            if let Some(head) = partition.queue.borrow_mut().front_mut().filter(is_this) {
                head.state = PendingState::Checked(checked);
            }
            shard.resume_queue(&partition);
            shard.pump();
        })
        .detach();
    }

    /// Goes on with a partition's queue.
    pub fn resume_queue(self: &Rc<Self>, partition: &Rc<Partition>) {
        loop {
            let settled = |head: &mut PendingAppend| !matches!(head.state, PendingState::Out(_));
            // A head that is being checked comes back by itself.
            let Some(head) = partition.queue.borrow_mut().pop_front_if(settled) else { return };
            let records = head.records.clone();
            if let Some(mut waiting) = self.try_append(partition, &records, head) {
                waiting.records = records;
                partition.queue.borrow_mut().push_front(waiting);
                return self.start_off_shard(partition);
            }
        }
    }

    fn refuse_records(
        self: &Rc<Self>,
        partition: &Partition,
        records: &[u8],
        waiter: Waiter,
        refusal: Refusal,
    ) -> Outcome {
        if let Ok(info) = batch::peek(records)
            && comes_again(refusal.kind, &info)
        {
            self.note_batch_refused(partition, &info);
        }
        let (code, text) = (refusal.code(), Some(refusal.message));
        let errors = refusal.record_errors.into_iter().map(|(index, text)| (index, Some(text))).collect();
        let result = PartitionResult { record_errors: errors, ..PartitionResult::error(0, code, text) };
        self.answer(waiter, result, &Done::default());
        Outcome::Settled
    }
}

/// Whether an append that ends at `end` may still wait for followers.
pub(in crate::shard) fn awaits_followers(partition: &Partition, end: i64) -> bool {
    partition.uncommitted.borrow().front().is_some_and(|first| first.end <= end)
}

/// Whether the records of a refused batch come again under the same sequence numbers: what was damaged on its way, and what
/// Java's producer sends in smaller batches.
fn comes_again(why: RefusalKind, info: &BatchInfo) -> bool {
    match why {
        RefusalKind::Corrupt => true,
        RefusalKind::TooLarge | RefusalKind::OpensTooLarge => info.record_count > 1,
        _ => false,
    }
}

/// What a batch must comply with. The topic's limits are for producers: the broker's own records are bounded only by the
/// log's frames, and their timestamps may be old by the time they are appended.
fn rules_for(partition: &Partition, zstd_allowed: bool, internal: bool) -> Rules {
    let rules = Rules { zstd_allowed, ..partition.rules.borrow().clone() };
    if !internal {
        return rules;
    }
    Rules {
        from_coordinator: true,
        max_message_bytes: LEVEL_2_MESSAGE_BYTES_MAX as usize,
        before_max_ms: i64::MAX,
        after_max_ms: i64::MAX,
        ..rules
    }
}

/// Whether the batch carries the broker's time, which the answer then names.
fn logged_time(checked: &Checked<'_>) -> bool {
    checked.info.timestamp_type() == batch::TimestampType::LogAppendTime
}

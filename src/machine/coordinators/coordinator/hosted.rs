//! One state machine during one leadership of its partition.

use super::load::{Loader, Progress};
use super::mutant::{self, Mutant};
use super::snapshot::{Snapshots, batches};
use super::{
    CoordinatorEffect, Environment, Job, JobResult, LoadId, LoadStep, Output, SnapshotPolicy, StateMachine,
};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::metadata::Delta;
use crate::coordinators::group::StateRecord;
use crate::data_plane::call::Call;
use crate::data_plane::replica::repair::is_damaged;
use crate::data_plane::replica::{
    Acks, AppendOptions, AppendTiming, Host, Origin, PartitionTable, Records, ReplicaManager, SegmentRead,
};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{BatchBuilder, NO_SEQUENCE};
use ringlog_storage::compression::Codec;
use ringlog_storage::disk::is_damage;
use ringlog_storage::store::PartitionIx;
use ringlog_storage::transactions::{Outcome, Producer};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::rc::Rc;
use std::sync::Arc;

/// The append id of a snapshot's batches. State machines count their ids up from zero.
const SNAPSHOT_APPEND: u64 = u64::MAX;
const LOAD_RETRY_MS: u64 = 1_000;
/// The longest time between two attempts to bring an offline log back. Each failed one is logged.
const OFFLINE_RETRY_MS_MAX: u64 = 60_000;

pub(super) type Effects<M, H> =
    VecDeque<CoordinatorEffect<<H as Host>::RequestToken, <M as StateMachine>::Reply>>;

/// What a hosted state machine can reach during one input.
pub(super) struct Context<'a, M: StateMachine, H: Host> {
    pub now: Time,
    pub replicas: &'a mut ReplicaManager<H>,
    pub policy: SnapshotPolicy,
    pub effects: &'a mut Effects<M, H>,
}

enum Phase {
    Loading(Loader),
    /// The load or an applied append has failed. The next load starts at this time.
    Backoff(u64),
    /// The log is replayed, but its end is not committed yet: another leader could still truncate it.
    Uncommitted(Loader),
    /// With the load that has built the state.
    Active(Loader),
    /// As `Resigned`, until the log is repaired. That is checked next at this time.
    Damaged(u64),
    /// The log cannot be decoded, or the leadership is over.
    Resigned,
}

pub(super) struct Hosted<M: StateMachine, H: Host> {
    key: PartitionKey,
    ix: PartitionIx,
    leader_epoch: i32,
    machine: M,
    phase: Phase,
    /// Only the first of a series of load failures is logged.
    has_failed_to_load: bool,
    /// Since when the log is offline, and when it is tried again.
    offline_ms: Option<(u64, u64)>,
    /// The tokens of the requests that have no reply yet, by the id that the state machine knows.
    requests: BTreeMap<u64, H::RequestToken>,
    last_request: u64,
    appends_in_flight: usize,
    /// The requests whose transaction is being verified.
    unverified: BTreeMap<u64, M::Request>,
    snapshots: Snapshots<M::Request>,
}

impl<M: StateMachine, H: Host> Hosted<M, H> {
    /// Begins to load a partition, if it belongs to `M` and this broker leads it.
    pub fn start(cx: &mut Context<'_, M, H>, ix: PartitionIx) -> Option<Hosted<M, H>> {
        let partition =
            cx.replicas.table().leader(ix).ok().filter(|partition| &*partition.topic == M::TOPIC)?;
        let mut hosted = Hosted {
            key: partition.key,
            ix,
            leader_epoch: partition.leader_epoch,
            machine: M::new(cx.replicas.config()),
            phase: Phase::Resigned,
            has_failed_to_load: false,
            offline_ms: None,
            requests: BTreeMap::new(),
            last_request: 0,
            appends_in_flight: 0,
            unverified: BTreeMap::new(),
            snapshots: Snapshots::default(),
        };
        hosted.start_load(cx);
        Some(hosted)
    }

    pub fn machine(&self) -> &M {
        &self.machine
    }

    pub fn is_active(&self) -> bool {
        matches!(self.phase, Phase::Active(_))
    }

    fn start_load(&mut self, cx: &mut Context<'_, M, H>) {
        let id = LoadId { ix: self.ix, leader_epoch: self.leader_epoch, began_ns: cx.now.monotonic_ns };
        self.phase = Phase::Loading(Loader::new(id, self.key, cx.replicas.store()));
        cx.effects.push_back(CoordinatorEffect::Load(id));
    }

    pub fn is_loading(&self, id: LoadId) -> bool {
        matches!(&self.phase, Phase::Loading(loader) if loader.id == id)
    }

    pub fn load_step(&mut self, cx: &mut Context<'_, M, H>) -> LoadStep {
        let Phase::Loading(loader) = &mut self.phase else {
            unreachable!("the runtime has checked the phase")
        };
        match loader.step(cx, &mut self.machine) {
            Ok(Progress::Replayed) => return LoadStep::Continue,
            Ok(Progress::NeedsRead(read)) => return LoadStep::Read(read),
            Ok(Progress::AtEnd) => {
                let end_offset = if mutant::on(Mutant::ServesEarly) { 0 } else { loader.end_offset };
                cx.replicas.await_committed(cx.now, self.ix, end_offset);
                self.phase = Phase::Uncommitted(loader.clone());
            }
            Err(error) => self.fail_load(cx, &error),
        }
        LoadStep::Done
    }

    pub fn on_load_read(
        &mut self,
        cx: &mut Context<'_, M, H>,
        read: &SegmentRead,
        result: io::Result<Vec<u8>>,
    ) {
        let Phase::Loading(loader) = &mut self.phase else {
            unreachable!("the runtime has checked the phase")
        };
        match result {
            Ok(batches) => loader.fill(batches),
            Err(_) if cx.replicas.view().is_replaced(&self.key, &read.segment) => {}
            Err(error) => {
                // If the file is corrupt and another replica is in the ISR, that one takes over and loads the state.
                cx.replicas.damage().on_read_error(&self.key, read.offset, &read.segment, is_damage(&error));
                self.fail_load(cx, &error);
            }
        }
    }

    fn fail_load(&mut self, cx: &mut Context<'_, M, H>, error: &io::Error) {
        if !std::mem::replace(&mut self.has_failed_to_load, true) || is_damage(error) {
            cx.effects.push_back(CoordinatorEffect::LoadFailed {
                partition: self.key.partition,
                error: error.to_string(),
            });
        }
        if is_damage(error) {
            self.resign(cx, ErrorCode::COORDINATOR_NOT_AVAILABLE);
            if is_damaged(cx.replicas.view(), self.ix) {
                self.phase = Phase::Damaged(cx.now.ms() + LOAD_RETRY_MS);
            }
        } else {
            self.machine = M::new(cx.replicas.config());
            self.phase = Phase::Backoff(cx.now.ms() + LOAD_RETRY_MS);
        }
    }

    /// All that was loaded is committed.
    pub fn activate(&mut self, cx: &mut Context<'_, M, H>) {
        let Phase::Uncommitted(loader) = std::mem::replace(&mut self.phase, Phase::Resigned) else {
            unreachable!("a coordinator waits for the high watermark once, after loading")
        };
        self.phase = Phase::Active(loader.clone());
        self.snapshots.on_loaded(loader.start_offset, loader.bytes, cx.now.ms() + cx.policy.retention_ms);
        self.machine.activate(cx.now, &self.environment(cx));
        let duration_us = (cx.now.monotonic_ns - loader.id.began_ns) / 1_000;
        cx.effects.push_back(CoordinatorEffect::Loaded { duration_us });
        self.drain(cx, None);
    }

    pub fn resign(&mut self, cx: &mut Context<'_, M, H>, error: ErrorCode) {
        self.phase = Phase::Resigned;
        self.machine.resign(error);
        for (id, request) in std::mem::take(&mut self.unverified) {
            self.reply(cx, id, M::reject(&request, error), None);
        }
        self.release_requests(cx);
        assert!(self.requests.is_empty(), "a state machine that resigns replies to every request");
    }

    fn reload(&mut self, cx: &mut Context<'_, M, H>) {
        self.resign(cx, ErrorCode::COORDINATOR_NOT_AVAILABLE);
        (self.snapshots, self.has_failed_to_load) = (Snapshots::default(), false);
        self.fail_load(cx, &io::Error::other("an append has failed, so the partition is loaded again"));
    }

    pub fn handle(&mut self, cx: &mut Context<'_, M, H>, token: H::RequestToken, request: M::Request) {
        self.last_request += 1;
        self.requests.insert(self.last_request, token);
        match M::transaction_of(&request).filter(|_| self.is_active()) {
            Some((producer, transaction)) => {
                self.unverified.insert(self.last_request, request);
                cx.replicas.verify_for_coordinator(cx.now, self.ix, producer, transaction, self.last_request);
            }
            None => self.dispatch(cx, self.last_request, request),
        }
    }

    pub fn on_verified(&mut self, cx: &mut Context<'_, M, H>, id: u64, result: Result<(), ErrorCode>) {
        let Some(request) = self.unverified.remove(&id) else { return };
        match result {
            Ok(()) => self.dispatch(cx, id, request),
            Err(error) => self.reply(cx, id, M::reject(&request, error), None),
        }
    }

    fn dispatch(&mut self, cx: &mut Context<'_, M, H>, id: u64, request: M::Request) {
        if self.snapshots.is_holding() && !M::bypasses_snapshot(&request) {
            if self.snapshots.hold(id, request) {
                self.release_requests(cx);
            }
            return;
        }
        self.machine.handle(cx.now, &self.environment(cx), id, request);
        self.drain(cx, None);
    }

    pub fn on_marker(&mut self, now: Time, producer_id: i64, outcome: Outcome) {
        // A marker from before a reload is replayed at its place in the log.
        if !matches!(self.phase, Phase::Backoff(_) | Phase::Loading(_)) {
            self.machine.on_marker(now, producer_id, outcome);
        }
    }

    pub fn on_job(&mut self, cx: &mut Context<'_, M, H>, result: JobResult) {
        if matches!(&self.phase, Phase::Active(loader) if loader.id == result.owner) {
            self.machine.on_job(cx.now, &self.environment(cx), result.output);
            self.drain(cx, None);
        }
    }

    pub fn on_call(&mut self, cx: &mut Context<'_, M, H>, call: Call) {
        self.machine.on_call(cx.now, &self.environment(cx), call);
        self.drain(cx, None);
    }

    fn is_read_only(&self, cx: &Context<'_, M, H>) -> bool {
        !cx.replicas.view().has_coordinator_space(cx.replicas.store().volume_of(self.ix))
    }

    fn environment(&self, cx: &Context<'_, M, H>) -> Environment {
        Environment {
            image: Arc::clone(cx.replicas.image()),
            config: Rc::clone(cx.replicas.config()),
            address: cx.replicas.view().address(),
            key: self.key,
            leader_epoch: self.leader_epoch,
            end_offset: if let Phase::Active(loader) = &self.phase { loader.end_offset } else { 0 },
            is_under_min_isr: self.is_under_min_isr(cx),
            is_read_only: self.is_read_only(cx),
            transactions: cx.replicas.view().transaction_config(),
            memory: cx.replicas.view().coordinator_memory(),
            producer_epoch_max: cx.replicas.host().producer_epoch_max(),
        }
    }

    /// Handles the requests that a snapshot has held back. If its batches are already in the log, what these requests
    /// append follows them. Otherwise the snapshot is abandoned.
    pub fn release_requests(&mut self, cx: &mut Context<'_, M, H>) {
        let env = self.environment(cx);
        for (id, request) in self.snapshots.release() {
            self.machine.handle(cx.now, &env, id, request);
        }
        self.drain(cx, None);
    }

    fn is_under_min_isr(&self, cx: &Context<'_, M, H>) -> bool {
        cx.replicas
            .table()
            .get(self.ix)
            .is_some_and(|partition| cx.replicas.view().is_under_min_isr(partition))
    }

    pub fn on_appended(
        &mut self,
        cx: &mut Context<'_, M, H>,
        id: u64,
        result: Result<AppendTiming, ErrorCode>,
    ) {
        self.appends_in_flight -= 1;
        if !self.is_active() {
            return;
        }
        if id == SNAPSHOT_APPEND {
            self.snapshots.on_batch(result.is_ok());
            return self.finish_snapshot(cx);
        }
        self.machine.on_appended(cx.now, &self.environment(cx), id, result.map(|_| ()));
        self.drain(cx, result.ok());
        self.write_snapshot(cx);
    }

    pub fn on_image(&mut self, cx: &mut Context<'_, M, H>, delta: &Delta) {
        self.machine.on_image(cx.now, &self.environment(cx), delta);
        self.drain(cx, None);
    }

    pub fn next_deadline(&self) -> Option<u64> {
        match self.phase {
            // A queued append would land behind the end of the load.
            Phase::Backoff(until_ms) | Phase::Damaged(until_ms) => {
                (self.appends_in_flight == 0).then_some(until_ms)
            }
            // Timers pause while requests are held back, because they may be waiting for those requests.
            _ if self.snapshots.is_holding() => None,
            _ => self.machine.next_deadline(),
        }
    }

    pub fn tick(&mut self, cx: &mut Context<'_, M, H>) {
        if self.next_deadline().is_none_or(|at_ms| cx.now.ms() < at_ms) {
            return;
        }
        if let Phase::Damaged(until_ms) = &mut self.phase {
            if is_damaged(cx.replicas.view(), self.ix) {
                *until_ms = cx.now.ms() + LOAD_RETRY_MS;
                return;
            }
            (self.machine, self.phase) = (M::new(cx.replicas.config()), Phase::Backoff(cx.now.ms()));
        }
        if let Phase::Backoff(until_ms) = &mut self.phase {
            // A load would take an offline log for corrupt, and resign for good. `retry_offline` may still bring it back.
            if cx.replicas.store().is_offline(self.ix) {
                *until_ms = cx.now.ms() + LOAD_RETRY_MS;
                return;
            }
            cx.replicas.begin_reload(self.ix);
            return self.start_load(cx);
        }
        self.machine.tick(cx.now, &self.environment(cx));
        self.drain(cx, None);
    }

    /// An offline log fails every append. Without another replica to take over, only a retry ends that.
    pub fn retry_offline(&mut self, cx: &mut Context<'_, M, H>) {
        if !cx.replicas.store().is_offline(self.ix) {
            self.offline_ms = None;
            return;
        }
        let now_ms = cx.now.ms();
        let (since_ms, due_ms) = self.offline_ms.get_or_insert((now_ms, now_ms));
        if now_ms >= *due_ms && !cx.replicas.store().is_paused(self.ix) {
            *due_ms = now_ms + (now_ms - *since_ms).min(OFFLINE_RETRY_MS_MAX);
            cx.replicas.store_mut().retry_offline(self.ix);
        }
    }

    /// Carries out the state machine's outputs. `timing` is that of the append that caused them.
    fn drain(&mut self, cx: &mut Context<'_, M, H>, timing: Option<AppendTiming>) {
        while let Some(output) = self.machine.poll() {
            match (output, &self.phase) {
                (Output::Reply(id, reply), _) => self.reply(cx, id, reply, timing),
                (Output::Call(to, call), _) => cx.replicas.send_call(to, call),
                (Output::LimitReached(limit, id), _) => {
                    cx.effects.push_back(CoordinatorEffect::LimitReached { limit, id })
                }
                // The rest builds on a state that is being discarded.
                (_, Phase::Resigned | Phase::Damaged(_)) => {}
                (Output::Append(id, records), _) => self.append(cx, Origin::Coordinator(id), &records, None),
                (Output::AppendApplied(id, records), _) => {
                    self.append(cx, Origin::Applied(id), &records, None)
                }
                (Output::AppendInTransaction(id, records, producer), _) => {
                    self.append(cx, Origin::Coordinator(id), &records, Some(producer))
                }
                (Output::Job(work), Phase::Active(loader)) => {
                    cx.effects.push_back(CoordinatorEffect::Job(Job { owner: loader.id, work }))
                }
                (Output::Job(_), _) => unreachable!("only an active coordinator starts jobs"),
                (Output::Reload, _) => self.reload(cx),
            }
        }
    }

    fn reply(&mut self, cx: &mut Context<'_, M, H>, id: u64, reply: M::Reply, timing: Option<AppendTiming>) {
        let token = self.requests.remove(&id).expect("a request gets one reply");
        cx.effects.push_back(CoordinatorEffect::Reply(token, reply, timing));
    }

    /// Appends records as one batch.
    fn append(
        &mut self,
        cx: &mut Context<'_, M, H>,
        origin: Origin<H::AppendToken>,
        records: &[StateRecord],
        producer: Option<Producer>,
    ) {
        assert!(self.is_active(), "only an active coordinator appends");
        assert!(self.is_current(cx.replicas.table()), "a coordinator appends only during its own leadership");
        let mut builder = BatchBuilder::new(Codec::None);
        if let Some(Producer { id, epoch }) = producer {
            builder = builder.producer(id, epoch, NO_SEQUENCE).transactional(true, false);
        }
        for record in records {
            builder.push(record.timestamp_ms, Some(&record.key), record.value.as_deref(), &[]);
        }
        let batch = builder.build(0, 0);
        let options = AppendOptions { acks: Acks::All, timeout_ms: 0, zstd_allowed: true };
        cx.replicas.append(cx.now, &self.key, Records { bytes: &batch, frame: None }, origin, options);
        self.appends_in_flight += 1;
        // A full disk rejects the batch.
        self.snapshots.on_growth(if self.is_read_only(cx) { 0 } else { batch.len() as u64 });
    }

    fn is_current(&self, table: &PartitionTable) -> bool {
        table.leader(self.ix).is_ok_and(|partition| partition.leader_epoch == self.leader_epoch)
    }

    /// Deletes the log before the last snapshot if its time is up, and begins a new snapshot if the log has grown enough.
    pub fn check_snapshot(&mut self, cx: &mut Context<'_, M, H>, due_ms: u64) {
        if !cx.replicas.store().is_paused(self.ix)
            && let Some(offset) = self.snapshots.take_superseded(due_ms)
        {
            cx.replicas.advance_start(self.ix, offset);
        }
        if self.snapshots.time_out(due_ms) {
            self.release_requests(cx);
        }
        let is_compacted =
            cx.replicas.table().get(self.ix).is_some_and(|partition| partition.compaction.is_some());
        // A snapshot would lose the offsets of undecided transactions.
        if !is_compacted
            && !cx.replicas.store().transactions(self.ix).has_unsettled()
            && self.snapshots.is_due(cx.policy)
            && !self.is_read_only(cx)
            && !self.is_under_min_isr(cx)
        {
            self.snapshots.begin(due_ms + cx.replicas.config().offsets_commit_timeout_ms);
            self.write_snapshot(cx);
        }
    }

    /// Appends the snapshot once nothing is in flight. The state, the log end offset and the appends are taken in one step.
    fn write_snapshot(&mut self, cx: &mut Context<'_, M, H>) {
        if !self.snapshots.is_waiting_to_write() {
            return;
        }
        let Some(records) = self.machine.snapshot(cx.now) else { return };
        self.snapshots.on_write(cx.replicas.store().end_offset(self.ix), batches(&records).count());
        for batch in batches(&records) {
            self.append(cx, Origin::Coordinator(SNAPSHOT_APPEND), batch, None);
        }
        // An empty state has no batch to wait for.
        self.finish_snapshot(cx);
    }

    fn finish_snapshot(&mut self, cx: &mut Context<'_, M, H>) {
        let Some(result) = self.snapshots.take_result() else { return };
        // An empty snapshot has waited for no batch, so the log before it may end in uncommitted tombstones or markers.
        let partition = cx.replicas.table().get(self.ix);
        let high_watermark = partition.map_or(0, |partition| cx.replicas.view().high_watermark(partition));
        if let Some(base_offset) = result.filter(|base_offset| *base_offset <= high_watermark) {
            // The log before the previous snapshot goes now, even if its time is not up: the log must stay bounded.
            // In a paused log it goes later, with the log before this snapshot.
            if let Some(offset) = self.snapshots.take_superseded(u64::MAX)
                && !cx.replicas.store().is_paused(self.ix)
            {
                cx.replicas.advance_start(self.ix, offset);
            }
            cx.replicas.store_mut().roll(self.ix);
            let end_offset = cx.replicas.store().end_offset(self.ix);
            let offset = if mutant::on(Mutant::StateGoesToo) { end_offset } else { base_offset };
            self.snapshots.supersede(offset, cx.now.ms() + cx.policy.retention_ms);
        }
        self.release_requests(cx);
    }

    pub fn check(&self, table: &PartitionTable) {
        assert!(self.is_current(table), "a coordinator ends with its leadership");
        assert!(self.is_active() || self.requests.is_empty(), "only an active coordinator defers replies");
        self.machine.check();
    }

    pub fn unanswered_requests(&self) -> usize {
        self.requests.len()
    }

    pub fn snapshots(&self) -> &Snapshots<M::Request> {
        &self.snapshots
    }
}

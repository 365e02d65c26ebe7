//! Starts and stops the state machines of one internal topic, and routes requests and events to them.

use super::hosted::{Context, Effects, Hosted};
use super::{CoordinatorEffect, Job, JobResult, LoadId, LoadStep, SnapshotPolicy, StateMachine};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::metadata::Delta;
use crate::data_plane::call::Call;
use crate::data_plane::replica::{
    CoordinatorEvent, Host, PartitionTable, Place, ReplicaManager, SegmentRead,
};
use ringlog_storage::store::PartitionIx;
use std::collections::{BTreeMap, VecDeque};
use std::io;

/// The state machines of the partitions of `M::TOPIC` that one shard leads.
///
/// # Contract
/// - Every [`CoordinatorEvent`] of the shard's [`ReplicaManager`] goes to [`on_event`](Self::on_event) before any other
///   input.
/// - After inputs, call [`poll`](Self::poll) until it returns `None`.
/// - Every request token comes back in exactly one [`CoordinatorEffect::Reply`].
pub struct CoordinatorRuntime<M: StateMachine, H: Host> {
    hosted: BTreeMap<PartitionIx, Hosted<M, H>>,
    policy: SnapshotPolicy,
    next_snapshot_check_ms: u64,
    effects: Effects<M, H>,
    waiting_jobs: VecDeque<Job>,
    /// One job runs at a time, because produce requests need the same worker threads.
    is_job_running: bool,
}

impl<M: StateMachine, H: Host> CoordinatorRuntime<M, H> {
    /// A runtime that hosts nothing yet.
    #[must_use]
    pub fn new(policy: SnapshotPolicy) -> CoordinatorRuntime<M, H> {
        CoordinatorRuntime {
            hosted: BTreeMap::new(),
            policy,
            next_snapshot_check_ms: 0,
            effects: VecDeque::new(),
            waiting_jobs: VecDeque::new(),
            is_job_running: false,
        }
    }

    /// The next effect to carry out.
    #[inline]
    pub fn poll(&mut self) -> Option<CoordinatorEffect<H::RequestToken, M::Reply>> {
        while let Some(effect) = self.effects.pop_front() {
            let CoordinatorEffect::Job(job) = effect else { return Some(effect) };
            self.waiting_jobs.push_back(job);
        }
        let job = self.waiting_jobs.pop_front_if(|_| !self.is_job_running)?;
        self.is_job_running = true;
        Some(CoordinatorEffect::Job(job))
    }

    /// A [`CoordinatorEffect::Job`] is done.
    pub fn on_job(&mut self, now: Time, replicas: &mut ReplicaManager<H>, result: JobResult) {
        self.is_job_running = false;
        let mut cx = Context { now, replicas, policy: self.policy, effects: &mut self.effects };
        if let Some(hosted) = self.hosted.get_mut(&result.owner.ix) {
            hosted.on_job(&mut cx, result);
        }
    }

    /// Handles an event of a partition. Events of other topics are ignored.
    pub fn on_event(
        &mut self,
        now: Time,
        replicas: &mut ReplicaManager<H>,
        ix: PartitionIx,
        event: CoordinatorEvent,
    ) {
        let mut cx = Context { now, replicas, policy: self.policy, effects: &mut self.effects };
        if let CoordinatorEvent::Elected = event
            && let Some(hosted) = Hosted::start(&mut cx, ix)
        {
            assert!(
                self.hosted.insert(ix, hosted).is_none(),
                "a coordinator resigns before the next is elected"
            );
        }
        let Some(hosted) = self.hosted.get_mut(&ix) else { return };
        match event {
            CoordinatorEvent::Elected => {}
            CoordinatorEvent::Verified(id, result) => hosted.on_verified(&mut cx, id, result),
            CoordinatorEvent::Marker(producer_id, outcome) => hosted.on_marker(now, producer_id, outcome),
            CoordinatorEvent::Committed => hosted.activate(&mut cx),
            CoordinatorEvent::Appended(id, result) => hosted.on_appended(&mut cx, id, result),
            // No append completes before the ISR grows, so a snapshot must not hold requests back for one.
            CoordinatorEvent::UnderMinIsr => hosted.release_requests(&mut cx),
            CoordinatorEvent::Resigned => {
                hosted.resign(&mut cx, ErrorCode::NOT_COORDINATOR);
                self.hosted.remove(&ix);
                self.waiting_jobs.retain(|job| job.owner.ix != ix);
            }
        }
    }

    /// Handles a client's request for a partition of the topic.
    pub fn handle(
        &mut self,
        now: Time,
        replicas: &mut ReplicaManager<H>,
        partition: i32,
        token: H::RequestToken,
        request: impl Into<M::Request>,
    ) {
        let request = request.into();
        let ix = Self::locate(replicas.table(), partition);
        let mut cx = Context { now, replicas, policy: self.policy, effects: &mut self.effects };
        match ix.and_then(|ix| self.hosted.get_mut(&ix)) {
            Some(hosted) => hosted.handle(&mut cx, token, request),
            None => {
                let reply = M::reject(&request, ErrorCode::NOT_COORDINATOR);
                cx.effects.push_back(CoordinatorEffect::Reply(token, reply, None));
            }
        }
    }

    /// Delivers a message to the state machine of a partition of the topic, if that is here.
    pub fn on_call(&mut self, now: Time, replicas: &mut ReplicaManager<H>, partition: i32, call: Call) {
        let hosted = Self::locate(replicas.table(), partition).and_then(|ix| self.hosted.get_mut(&ix));
        let mut cx = Context { now, replicas, policy: self.policy, effects: &mut self.effects };
        let (to, refusal) = match (hosted, call) {
            (None, Call::Share(call)) => call.refuse(ErrorCode::NOT_COORDINATOR),
            (None, _) => return,
            (Some(hosted), Call::Share(call)) if !hosted.is_active() => {
                call.refuse(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
            }
            (Some(hosted), call) => return hosted.on_call(&mut cx, call),
        };
        cx.replicas.send_call(to, refusal);
    }

    /// The state machine of a partition of the topic, by its index.
    pub fn machine_of(&self, table: &PartitionTable, partition: i32) -> Option<&M> {
        self.machine(Self::locate(table, partition)?)
    }

    fn locate(table: &PartitionTable, partition: i32) -> Option<PartitionIx> {
        match table.topic_by_name(M::TOPIC)?.place(partition)? {
            Place::Local(ix) => Some(ix),
            Place::Shard(_) | Place::OtherBrokers | Place::Offline | Place::Arriving => None,
        }
    }

    /// Whether a load belongs to a partition of this topic.
    pub(crate) fn owns(&self, load: LoadId) -> bool {
        self.hosted.contains_key(&load.ix)
    }

    /// Replays one batch of a partition that is loading.
    pub fn load_step(&mut self, now: Time, replicas: &mut ReplicaManager<H>, load: LoadId) -> LoadStep {
        let mut cx = Context { now, replicas, policy: self.policy, effects: &mut self.effects };
        let hosted = self.hosted.get_mut(&load.ix).filter(|hosted| hosted.is_loading(load));
        hosted.map_or(LoadStep::Done, |hosted| hosted.load_step(&mut cx))
    }

    /// A [`LoadStep::Read`] is done.
    pub fn on_load_read(
        &mut self,
        now: Time,
        replicas: &mut ReplicaManager<H>,
        (load, read): (LoadId, &SegmentRead),
        result: io::Result<Vec<u8>>,
    ) {
        let mut cx = Context { now, replicas, policy: self.policy, effects: &mut self.effects };
        if let Some(hosted) = self.hosted.get_mut(&load.ix).filter(|hosted| hosted.is_loading(load)) {
            hosted.on_load_read(&mut cx, read, result);
        }
    }

    /// The replica manager has applied an image.
    pub fn on_image(&mut self, now: Time, replicas: &mut ReplicaManager<H>, delta: &Delta) {
        let mut cx = Context { now, replicas, policy: self.policy, effects: &mut self.effects };
        self.hosted.values_mut().for_each(|hosted| hosted.on_image(&mut cx, delta));
    }

    /// Does what is due.
    #[inline]
    pub fn tick(&mut self, now: Time, replicas: &mut ReplicaManager<H>) {
        let mut cx = Context { now, replicas, policy: self.policy, effects: &mut self.effects };
        self.hosted.values_mut().for_each(|hosted| hosted.tick(&mut cx));
        if now.ms() >= self.next_snapshot_check_ms {
            self.next_snapshot_check_ms = now.ms() + self.policy.check_interval_ms;
            self.hosted.values_mut().for_each(|hosted| hosted.retry_offline(&mut cx));
            self.check_snapshots(now, replicas, now.ms());
        }
    }

    /// Starts the snapshots, and deletes the logs, that are due at `due_ms`.
    pub fn check_snapshots(&mut self, now: Time, replicas: &mut ReplicaManager<H>, due_ms: u64) {
        let mut cx = Context { now, replicas, policy: self.policy, effects: &mut self.effects };
        self.hosted.values_mut().for_each(|hosted| hosted.check_snapshot(&mut cx, due_ms));
    }

    /// When [`tick`](Self::tick) is due, in ms of the monotonic clock.
    #[must_use]
    #[inline]
    pub fn next_deadline(&self) -> Option<u64> {
        self.hosted.values().filter_map(Hosted::next_deadline).min()
    }

    /// The partitions that have a state machine here.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionIx> {
        self.hosted.keys().copied()
    }

    /// The state machine of a partition.
    #[must_use]
    pub fn machine(&self, ix: PartitionIx) -> Option<&M> {
        self.hosted.get(&ix).map(Hosted::machine)
    }

    /// Asserts every invariant.
    pub fn check(&self, table: &PartitionTable) {
        let led = table.partitions().filter(|partition| partition.is_leader && &*partition.topic == M::TOPIC);
        assert_eq!(led.count(), self.hosted.len(), "every led partition has a coordinator");
        self.hosted.values().for_each(|hosted| hosted.check(table));
    }
}

/// The inside of the only coordinator, for tests.
impl<M: StateMachine, H: Host> CoordinatorRuntime<M, H> {
    fn only(&self) -> &Hosted<M, H> {
        self.hosted.values().next().expect("there is a coordinator")
    }

    pub fn unanswered_requests(&self) -> usize {
        self.only().unanswered_requests()
    }

    pub fn held_requests(&self) -> Option<usize> {
        self.only().snapshots().held_requests()
    }

    pub fn deletion_due_ms(&self) -> Option<u64> {
        self.only().snapshots().deletion_due_ms()
    }
}

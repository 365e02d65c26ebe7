//! Everything that one shard decides: its replicas, and the coordinators and share partitions on top of them. The broker
//! and the simulator both run this machine.

use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::metadata::ImageChange;
use crate::coordinators::coordinator::{
    CoordinatorEffect, CoordinatorRuntime, LoadId, LoadStep, SnapshotPolicy,
};
use crate::coordinators::membership::{GroupCoordinator, GroupReply, GroupRequest};
use crate::coordinators::share::{ShareEffect, ShareManager};
use crate::coordinators::transaction::{self, TransactionCoordinator};
use crate::data_plane::call::{Call, Marker, Verify};
use crate::data_plane::replica::repair::{self, RepairOutput, Repairer};
use crate::data_plane::replica::scrub::Scrubber;
use crate::data_plane::replica::{Effect, Host, ReplicaManager, SegmentRead};
use std::io;
use std::sync::Arc;

/// The longest time between two whole ticks of a busy shard.
pub const WHOLE_TICK_MS: u64 = 20;

/// The runtime of the group coordinators.
pub type Groups<H> = CoordinatorRuntime<GroupCoordinator, H>;

/// The runtime of the transaction coordinators.
pub type Transactions<H> = CoordinatorRuntime<TransactionCoordinator, H>;

/// Work for the host of a [`ShardMachine`].
pub enum ShardEffect<H: Host> {
    /// From the replica manager.
    Replica(Effect<H>),
    /// From the group coordinators.
    Group(CoordinatorEffect<H::RequestToken, GroupReply>),
    /// From the transaction coordinators.
    Transaction(CoordinatorEffect<H::RequestToken, transaction::Reply>),
    /// From the share manager.
    Share(ShareEffect<H::RequestToken>),
}

/// A [`ReplicaManager`] and the coordinator runtimes that it feeds. It has the manager's contract, with the methods of the
/// same name here in place of the manager's.
pub struct ShardMachine<H: Host> {
    /// The partitions. Appends, reads and I/O results go to it directly.
    pub replicas: ReplicaManager<H>,
    /// The host runs its jobs by its own contract.
    pub scrubber: Scrubber,
    repairer: Repairer,
    groups: Groups<H>,
    transactions: Transactions<H>,
    shares: ShareManager<H>,
    next_whole_tick_ms: u64,
}

impl<H: Host> ShardMachine<H> {
    /// A machine over a manager that has not applied an image yet.
    pub fn new(replicas: ReplicaManager<H>, snapshots: SnapshotPolicy) -> ShardMachine<H> {
        ShardMachine {
            shares: ShareManager::new(replicas.view().address().shard),
            replicas,
            scrubber: Scrubber::default(),
            repairer: Repairer::default(),
            groups: CoordinatorRuntime::new(snapshots),
            transactions: CoordinatorRuntime::new(snapshots),
            next_whole_tick_ms: 0,
        }
    }

    /// Delivers the manager's events to the coordinators. Returns whether there were any.
    fn route_events(&mut self, now: Time) -> bool {
        let mut any = false;
        while let Some((ix, event)) = self.replicas.next_coordinator_event() {
            any = true;
            self.groups.on_event(now, &mut self.replicas, ix, event);
            self.transactions.on_event(now, &mut self.replicas, ix, event);
        }
        any
    }

    /// Gives the group coordinators an input, once they have seen every earlier event.
    pub fn with_groups<T>(
        &mut self,
        now: Time,
        input: impl FnOnce(&mut Groups<H>, &mut ReplicaManager<H>) -> T,
    ) -> T {
        self.route_events(now);
        input(&mut self.groups, &mut self.replicas)
    }

    fn with_transactions<T>(
        &mut self,
        now: Time,
        input: impl FnOnce(&mut Transactions<H>, &mut ReplicaManager<H>) -> T,
    ) -> T {
        self.route_events(now);
        input(&mut self.transactions, &mut self.replicas)
    }

    /// Gives the share manager an input.
    pub fn with_shares<T>(
        &mut self,
        input: impl FnOnce(&mut ShareManager<H>, &mut ReplicaManager<H>) -> T,
    ) -> T {
        input(&mut self.shares, &mut self.replicas)
    }

    /// The next effect to carry out.
    pub fn poll(&mut self, now: Time) -> Option<ShardEffect<H>> {
        loop {
            if let Some(effect) = self.groups.poll() {
                return Some(ShardEffect::Group(effect));
            }
            if let Some(effect) = self.transactions.poll() {
                return Some(ShardEffect::Transaction(effect));
            }
            if self.route_events(now) {
                continue;
            }
            if let Some(effect) = self.replicas.poll(now) {
                return Some(ShardEffect::Replica(effect));
            }
            // Last, so that the writes of a turn share their calls.
            if let Some(effect) = self.shares.poll() {
                return Some(ShardEffect::Share(effect));
            }
            if !(self.route_events(now) || self.shares.advance(now, &mut self.replicas)) {
                return None;
            }
        }
    }

    /// Begins to apply a newer image. While the manager is applying it (`is_applying_image`), call
    /// [`continue_image`](Self::continue_image), and do not confirm it to the control plane.
    pub fn begin_image(&mut self, now: Time, change: &Arc<ImageChange>) {
        // Events of the old leaderships must not reach a coordinator that has already been replaced.
        self.route_events(now);
        self.replicas.begin_image(now, change);
        self.with_groups(now, |groups, replicas| groups.on_image(now, replicas, &change.delta));
        self.with_transactions(now, |runtime, replicas| runtime.on_image(now, replicas, &change.delta));
    }

    /// Does the next step. Other inputs may come between two steps.
    pub fn continue_image(&mut self, now: Time) {
        self.route_events(now);
        self.replicas.continue_image(now);
    }

    /// Handles a request for a partition of `__consumer_offsets`.
    pub fn handle_group_request(
        &mut self,
        now: Time,
        partition: i32,
        token: H::RequestToken,
        request: impl Into<GroupRequest>,
    ) {
        self.with_groups(now, |groups, replicas| groups.handle(now, replicas, partition, token, request));
    }

    /// Handles a request for a partition of `__transaction_state`.
    pub fn handle_transaction_request(
        &mut self,
        now: Time,
        partition: i32,
        token: H::RequestToken,
        request: impl Into<transaction::Input>,
    ) {
        self.with_transactions(now, |runtime, replicas| {
            runtime.handle(now, replicas, partition, token, request)
        });
    }

    /// An [`Effect::Call`] of any shard has arrived.
    pub fn on_call(&mut self, now: Time, call: Call) {
        self.route_events(now);
        let ShardMachine { replicas, groups, transactions: runtime, shares, repairer, .. } = self;
        match call {
            Call::Repair(call) => repairer.on_call(&mut repair::Context::new(now, replicas.damage()), call),
            Call::Share(call) => match call.to_coordinator().map(|route| route.coordinator) {
                Some(coordinator) => groups.on_call(now, replicas, coordinator, Call::Share(call)),
                None => shares.on_call(now, replicas, call),
            },
            Call::Verified(verify, result) => replicas.on_verification(now, &verify, result),
            Call::Marker(marker) => replicas.on_marker(now, marker),
            Call::Verify(verify) if runtime.machine_of(replicas.table(), verify.coordinator).is_none() => {
                replicas.send_call(verify.from, Call::Verified(verify, Err(ErrorCode::NOT_COORDINATOR)));
            }
            Call::Verify(Verify { coordinator, .. }) | Call::MarkerDone(Marker { coordinator, .. }, _) => {
                runtime.on_call(now, replicas, coordinator, call)
            }
        }
    }

    /// An [`Effect::Repair`] is done.
    pub fn on_repair_job(&mut self, now: Time, output: RepairOutput) {
        self.repairer.on_job(&mut repair::Context::new(now, self.replicas.damage()), output);
    }

    /// Continues a [`CoordinatorEffect::Load`] of any coordinator.
    pub fn load_step(&mut self, now: Time, load: LoadId) -> LoadStep {
        if self.groups.owns(load) {
            self.with_groups(now, |runtime, replicas| runtime.load_step(now, replicas, load))
        } else {
            self.with_transactions(now, |runtime, replicas| runtime.load_step(now, replicas, load))
        }
    }

    /// A [`LoadStep::Read`] is done.
    pub fn on_load_read(&mut self, now: Time, load: LoadId, read: &SegmentRead, result: io::Result<Vec<u8>>) {
        if self.groups.owns(load) {
            self.with_groups(now, |runtime, replicas| {
                runtime.on_load_read(now, replicas, (load, read), result)
            });
        } else {
            self.with_transactions(now, |runtime, replicas| {
                runtime.on_load_read(now, replicas, (load, read), result)
            });
        }
    }

    /// A cheaper [`tick`](Self::tick), for a host that calls it every few ms. It does only what requests wait for, unless other
    /// work is due. Returns whether it was a whole tick.
    pub fn tick_due(&mut self, now: Time) -> bool {
        let is_due = |deadline_ms: Option<u64>| deadline_ms.is_some_and(|at_ms| at_ms <= now.ms());
        let is_whole = now.ms() >= self.next_whole_tick_ms
            || is_due(self.replicas.next_housekeeping_ms())
            || is_due(self.next_coordinator_deadline());
        if is_whole {
            self.tick(now)
        } else {
            self.replicas.tick_requests(now)
        }
        is_whole
    }

    /// Does what is due.
    pub fn tick(&mut self, now: Time) {
        self.next_whole_tick_ms = now.ms() + WHOLE_TICK_MS;
        self.repairer.tick(&mut repair::Context::new(now, self.replicas.damage()));
        self.replicas.tick(now);
        self.shares.tick(now);
        self.with_groups(now, |groups, replicas| groups.tick(now, replicas));
        self.with_transactions(now, |runtime, replicas| runtime.tick(now, replicas));
    }

    /// When [`tick`](Self::tick) is due, in ms of the monotonic clock.
    pub fn next_deadline(&self) -> Option<u64> {
        self.replicas.next_deadline().into_iter().chain(self.next_coordinator_deadline()).min()
    }

    fn next_coordinator_deadline(&self) -> Option<u64> {
        let deadlines =
            [self.groups.next_deadline(), self.transactions.next_deadline(), self.shares.next_deadline()];
        deadlines.into_iter().flatten().min()
    }

    /// The group coordinators.
    pub fn groups(&self) -> &Groups<H> {
        &self.groups
    }

    /// The transaction coordinators.
    pub fn transactions(&self) -> &Transactions<H> {
        &self.transactions
    }

    /// The share sessions and share partitions.
    pub fn shares(&self) -> &ShareManager<H> {
        &self.shares
    }

    /// Asserts every invariant. They hold whenever [`poll`](Self::poll) has returned `None`.
    pub fn check(&self) {
        self.replicas.check();
        self.shares.check();
        self.groups.check(self.replicas.table());
        self.transactions.check(self.replicas.table());
    }
}

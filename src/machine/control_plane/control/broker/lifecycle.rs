//! The broker lifecycle: a broker catches up with the metadata log, recovers its partitions, registers, sends heartbeats,
//! and shuts down.
//!
//! ```text
//!   CatchingUp --read--> Recovering --recovered--> Registering --epoch--> Fenced <--> Serving
//!                                                       ^                   |           |
//!                                                       +--- stale epoch ---+-----------+
//!   Fenced, Serving --shutdown--> Stopping --may stop, or timeout--> Stopped
//! ```

use super::health::HealthMeter;
use super::heartbeat::{HeartbeatRequest, HeartbeatResponse, HeartbeatSchedule, Wants};
use super::load::LoadMeter;
use crate::base::error::ErrorCode;
use crate::base::io::DriveState;
use crate::cluster::metadata::{ApiError, Command, Registration, Reply};
use crate::control_plane::balance::BrokerLoad;
use crate::control_plane::consensus::Members;
use crate::control_plane::control::context::Context;
use crate::control_plane::control::controller::Controller;
use crate::control_plane::control::proposals::{Caller, Proposals};
use crate::control_plane::control::rpc::{self, Purpose};
use crate::control_plane::control::{Effect, Event, Exit, Sample};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The timeout of one attempt to register, and the pause before the next.
const REGISTER_TIMEOUT_MS: u64 = 5_000;
const REGISTER_RETRY_MS: u64 = 500;
/// A broker whose disk was full or stalled leads again only after this long, so that leaderships do not flap.
pub(crate) const REST_MS: u64 = 3_000;

/// A broker's stage in its lifecycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It waits for its image to hold everything that was committed when it started.
    CatchingUp,
    /// It recovers its partitions.
    Recovering,
    Registering,
    /// It is registered, but fenced.
    Fenced,
    Serving,
    /// It is in a controlled shutdown.
    Stopping,
    /// The process may end.
    Stopped,
}

pub(crate) struct BrokerLifecycle {
    stage: Stage,
    has_served: bool,
    /// What recovery found. Sent again whenever the broker has to register.
    registration: Option<Registration>,
    /// When to submit the registration. `None` while it is in flight, or not needed.
    register_ms: Option<u64>,
    epoch: Option<i64>,
    heartbeats: HeartbeatSchedule,
    /// The receiver and the number of a heartbeat that a tick has found due.
    due_heartbeat: Option<(i32, u64)>,
    wants: Wants,
    disk_hangs: bool,
    /// Until when a broker whose disk was full leaves the leaderships to others.
    full_until_ms: u64,
    /// A shard is stuck, and another broker can take over. No heartbeats are sent, so that the controller fences this one.
    is_stuck: bool,
    load: BrokerLoad,
    load_meter: LoadMeter,
    health: HealthMeter,
    /// When a controlled shutdown stops waiting for the controller.
    shutdown_deadline_ms: u64,
    /// The nodes whose process is proven to have ended, and that have not been connected since.
    gone: BTreeSet<i32>,
}

impl BrokerLifecycle {
    /// The caller begins the read that ends in [`on_caught_up`](Self::on_caught_up).
    pub(crate) fn new(cx: &Context) -> BrokerLifecycle {
        let quorum = &cx.config.quorum;
        BrokerLifecycle {
            stage: Stage::CatchingUp,
            has_served: false,
            registration: None,
            register_ms: None,
            epoch: None,
            heartbeats: HeartbeatSchedule::new(quorum.broker_heartbeat_ms, quorum.broker_session_ms),
            due_heartbeat: None,
            wants: Wants::Serve,
            disk_hangs: false,
            full_until_ms: 0,
            is_stuck: false,
            load: BrokerLoad::default(),
            load_meter: LoadMeter::default(),
            health: HealthMeter::default(),
            shutdown_deadline_ms: u64::MAX,
            gone: BTreeSet::new(),
        }
    }

    fn enter(&mut self, cx: &mut Context, stage: Stage) {
        if std::mem::replace(&mut self.stage, stage) == stage {
            return;
        }
        cx.is_peer_view_stale = true;
        match stage {
            Stage::Recovering => cx.emit(Effect::Recover(Arc::clone(cx.image()))),
            Stage::Registering => (self.epoch, self.register_ms) = (None, Some(cx.now_ms)),
            Stage::Fenced if self.has_served => cx.report(Event::Fenced),
            Stage::Serving if self.has_served => cx.report(Event::Unfenced),
            Stage::Stopped => cx.emit(Effect::ShutdownComplete),
            _ => {}
        }
    }

    pub(crate) fn on_caught_up(&mut self, cx: &mut Context) {
        if self.stage == Stage::CatchingUp {
            self.enter(cx, Stage::Recovering);
        }
    }

    pub(crate) fn on_recovered(&mut self, cx: &mut Context, registration: Registration) {
        self.registration = Some(registration);
        if self.stage == Stage::Recovering {
            self.enter(cx, Stage::Registering);
        }
    }

    pub(crate) fn on_registered(
        &mut self,
        cx: &mut Context,
        sequence: Option<u64>,
        result: Result<Reply, ApiError>,
    ) {
        let result = match result {
            Ok(Reply::Registered(result)) => result,
            Ok(Reply::Refused(error)) | Err(error) => Err(error),
            Ok(other) => unreachable!("unexpected reply to a registration: {other:?}"),
        };
        if let (Some(sequence), Ok(epoch)) = (sequence, &result) {
            cx.report(Event::Registered { sequence, epoch: *epoch });
        }
        match result {
            _ if self.stage != Stage::Registering => {}
            Ok(epoch) => {
                self.epoch = Some(epoch);
                self.heartbeats.send_now(cx.now_ms);
                self.enter(cx, Stage::Fenced);
            }
            Err(error) if is_retriable(error.code) => self.register_ms = Some(cx.now_ms + REGISTER_RETRY_MS),
            Err(error) => cx.emit(Effect::Exit(Exit::RegistrationRefused(error))),
        }
    }

    pub(crate) fn on_leader(&mut self, cx: &Context, leader: Option<i32>) {
        self.heartbeats.on_leader(cx.now_ms, leader);
    }

    /// `response` is `None` if the request failed, or its receiver is not the active controller.
    pub(crate) fn on_heartbeat_response(
        &mut self,
        cx: &mut Context,
        number: u64,
        response: Option<HeartbeatResponse>,
    ) {
        let Some(HeartbeatResponse { epoch_is_known, fenced, may_stop }) = response else { return };
        if !self.heartbeats.on_response(cx.now_ms, number) {
            return;
        }
        if !epoch_is_known {
            self.heartbeats.reset();
        } else if !may_stop && (fenced || self.wants == Wants::Stop) {
            self.heartbeats.send_soon(cx.now_ms);
        }
        let stage = match self.stage {
            Stage::Stopping if may_stop || !epoch_is_known => Stage::Stopped,
            Stage::Stopping | Stage::Stopped => return,
            _ if !epoch_is_known => Stage::Registering,
            _ if fenced && !may_stop => Stage::Fenced,
            _ => Stage::Serving,
        };
        self.enter(cx, stage);
    }

    pub(crate) fn on_process_gone(&mut self, node: i32) {
        self.gone.insert(node);
    }

    pub(crate) fn begin_shutdown(&mut self, cx: &mut Context) {
        if !cx.image().has_unfenced_but(cx.node_id()) {
            // No broker could take over.
            return cx.emit(Effect::ShutdownComplete);
        }
        match self.stage {
            Stage::Fenced | Stage::Serving => {
                self.shutdown_deadline_ms = cx.now_ms + cx.config.shutdown_timeout_ms;
                self.want(cx, Wants::Stop);
                self.enter(cx, Stage::Stopping);
            }
            Stage::Stopping | Stage::Stopped => {}
            // An unregistered broker has nothing to hand over.
            Stage::CatchingUp | Stage::Recovering | Stage::Registering => self.enter(cx, Stage::Stopped),
        }
        if cx.is_leader() {
            // If the transfer fails, the others elect a leader once this one is gone.
            let _ = cx.consensus.transfer_leader(None, &mut cx.actions);
        }
    }

    /// Returns whether that is a change. The controller then gets a heartbeat at once.
    fn want(&mut self, cx: &Context, wants: Wants) -> bool {
        let has_changed = std::mem::replace(&mut self.wants, wants) != wants;
        if has_changed {
            self.heartbeats.send_now(cx.now_ms);
        }
        has_changed
    }

    #[inline]
    pub(crate) fn tick(&mut self, cx: &mut Context, sample: &Sample<'_>) {
        self.health.measure(cx.now_ms, sample);
        let is_stuck = sample.has_stuck_shard && cx.image().has_unfenced_but(cx.node_id());
        if std::mem::replace(&mut self.is_stuck, is_stuck) != is_stuck {
            cx.report(Event::StuckChanged(is_stuck));
        }
        let is_up = self.is_serving() && self.is_in_touch(cx);
        self.health.links.forget_unless(|peer| is_up && cx.image().is_unfenced(peer));
        self.check_disk(cx, sample);
        self.load = self.load_meter.measure(cx.now_ms, sample.usage).unwrap_or(self.load);
        self.gone.retain(|node| !sample.connected.contains(node));
        if self.stage == Stage::Stopping {
            self.check_shutdown(cx, sample.connected);
        }
        if self.is_registered() {
            self.due_heartbeat = self.heartbeats.take_due(cx.now_ms).or(self.due_heartbeat);
        }
    }

    /// A broker whose disk is full or stalled leaves the leaderships to others. After a stall it wants to serve again at
    /// once: otherwise it would hand over after its disk has recovered. If it has handed over, the controller delays its return.
    fn check_disk(&mut self, cx: &mut Context, sample: &Sample<'_>) {
        let mut disk = sample.disk;
        if sample.drives.len() > 1 && !sample.drives.iter().all(|it| it.hangs) {
            // The controller demotes single drives.
            disk = DriveState { is_full: disk.is_full, ..DriveState::default() };
        }
        // A full disk that is merely slow is not stalled: eligible replicas can still copy from it before they lead.
        self.disk_hangs = disk.is_hung() || (disk.is_slow() && !disk.is_full);
        if !matches!(self.stage, Stage::Fenced | Stage::Serving) {
            return;
        }
        if disk.is_full {
            self.full_until_ms = cx.now_ms + REST_MS;
        }
        let wants = if disk.is_hung() || cx.now_ms < self.full_until_ms { Wants::Rest } else { Wants::Serve };
        if self.want(cx, wants) && cx.image().has_unfenced_but(cx.node_id()) {
            cx.report(Event::DiskChanged(disk));
        }
    }

    /// Ends a controlled shutdown that takes too long, or that no controller is left to approve.
    fn check_shutdown(&mut self, cx: &mut Context, connected: &[i32]) {
        if self.is_quorum_lost(cx.node_id(), cx.consensus.members(), connected) {
            cx.report(Event::StoppedWithoutQuorum);
            self.enter(cx, Stage::Stopped);
        } else if cx.now_ms >= self.shutdown_deadline_ms || self.heartbeats.is_controller_gone(cx.now_ms) {
            self.enter(cx, Stage::Stopped);
        }
    }

    fn is_quorum_lost(&self, me: i32, members: &Members, connected: &[i32]) -> bool {
        let lacks_majority = |voters: &BTreeSet<i32>| {
            !voters.is_empty() && 2 * voters.intersection(&self.gone).count() >= voters.len()
        };
        // A firewall that rejects connections also counts as proof, and the leader may still reach those voters.
        let reaches_leader = self.heartbeats.leader().is_some_and(|it| it != me && connected.contains(&it));
        !reaches_leader && (lacks_majority(&members.voters) || lacks_majority(&members.outgoing))
    }

    /// Does what depends on the image, so every committed entry that consensus has handed out must be applied first.
    /// Returns whether it registered or sent a heartbeat.
    pub(crate) fn step(
        &mut self,
        cx: &mut Context,
        proposals: &mut Proposals,
        controller: &mut Controller,
    ) -> bool {
        if self.stage == Stage::Registering && self.register_ms.take_if(|at_ms| *at_ms <= cx.now_ms).is_some()
        {
            self.register(cx, proposals);
            return true;
        }
        if let Some((to, number)) = self.due_heartbeat.take().filter(|_| !self.is_stuck) {
            self.send_heartbeat(cx, controller, to, number);
            return true;
        }
        self.start_shards_if_registered(cx);
        if self.is_serving() && !std::mem::replace(&mut self.has_served, true) {
            cx.loader.after_shards_apply(Effect::Serving);
        }
        false
    }

    fn register(&self, cx: &mut Context, proposals: &mut Proposals) {
        let registration = self.registration.clone().expect("recovery comes before registration");
        // A sole broker starts unfenced: no other could have taken over its partitions, and it is its own controller.
        let me = cx.node_id();
        let unfenced = cx.image().brokers().all(|broker| broker.id == me)
            && cx.consensus.members().voters.iter().eq([&me]);
        let registration = Registration { unfenced, start: cx.consensus.count(), ..registration };
        let deadline_ms = cx.now_ms + REGISTER_TIMEOUT_MS;
        proposals.submit(cx, Caller::Lifecycle, Command::RegisterBroker(registration), deadline_ms);
    }

    fn send_heartbeat(&mut self, cx: &mut Context, controller: &mut Controller, to: i32, number: u64) {
        let Some(epoch) = self.epoch else { return };
        let request = HeartbeatRequest {
            id: cx.node_id(),
            epoch,
            metadata_offset: cx.loader.heartbeat_offset(),
            wants: self.wants,
            disk_hangs: self.disk_hangs,
            load: self.load,
            health: self.health.summary(),
        };
        if to == cx.node_id() {
            let response = controller.on_heartbeat(cx, request);
            self.on_heartbeat_response(cx, number, response);
        } else {
            let timeout_ms = cx.config.quorum.broker_session_ms;
            cx.request(to, Purpose::Heartbeat { number }, rpc::encode(&request), timeout_ms);
        }
    }

    /// Shards may act only on an image that holds this process's registration: leaderships in an older one belong to an
    /// earlier process.
    fn start_shards_if_registered(&self, cx: &mut Context) {
        if cx.loader.has_shards() {
            return;
        }
        let is_registered = cx.image().broker(cx.node_id()).is_some_and(|broker| {
            broker.incarnation == cx.config.incarnation && Some(broker.epoch) == self.epoch
        });
        if is_registered {
            let image = cx.loader.attach_shards(cx.config.shards);
            cx.emit(Effect::StartShards(image));
            cx.is_peer_view_stale = true;
        }
    }

    pub(crate) fn stage(&self) -> Stage {
        self.stage
    }

    fn is_registered(&self) -> bool {
        matches!(self.stage, Stage::Fenced | Stage::Serving | Stage::Stopping)
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.stage == Stage::Serving
    }

    pub(crate) fn has_served(&self) -> bool {
        self.has_served
    }

    pub(crate) fn epoch(&self) -> Option<i64> {
        self.epoch
    }

    /// Whether the controller has answered a heartbeat within the session timeout.
    pub(crate) fn is_in_touch(&self, cx: &Context) -> bool {
        self.heartbeats.is_in_touch(cx.now_ms)
    }

    pub(crate) fn is_stuck(&self) -> bool {
        self.is_stuck
    }

    /// The next timeout of a serving broker. In every other stage the node is not idle, and gets every tick.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.heartbeats.next_deadline()
    }

    pub(crate) fn check(&self) {
        assert!(!self.is_registered() || self.epoch.is_some(), "a registered broker has an epoch");
        assert!(self.stage != Stage::Registering || self.epoch.is_none(), "a registering broker has none");
        assert!(self.epoch.is_none() || self.registration.is_some(), "a broker recovers before it registers");
    }
}

/// Whether a registration may succeed later: the controller was not reached, or another process of this broker still has
/// its session.
fn is_retriable(code: ErrorCode) -> bool {
    [
        ErrorCode::REQUEST_TIMED_OUT,
        ErrorCode::THROTTLING_QUOTA_EXCEEDED,
        ErrorCode::DUPLICATE_BROKER_REGISTRATION,
    ]
    .contains(&code)
}

#[cfg(test)]
mod tests;

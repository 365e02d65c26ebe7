//! This broker's lifecycle: it catches up with the metadata log, recovers, registers, sends heartbeats and shuts down.
//! [`Life`] holds the stages; this part connects them to the rest of the node.

use super::health::{HealthMeter, HeartbeatRequest};
use super::load::LoadMeter;
use crate::base::levels::LEVEL_13;
use crate::cluster::metadata::{ApiError, Command, Registration, Reply};
use crate::control_plane::control::broker::life::Action;
use crate::control_plane::control::context::Context;
use crate::control_plane::control::controller::ActiveController;
use crate::control_plane::control::proposals::{Caller, Proposals};
use crate::control_plane::control::reads::{Reader, Reads};
use crate::control_plane::control::rpc::{self, Purpose};
use crate::control_plane::control::{Beat, Beaten, Life, Stage, Timing};
use crate::control_plane::control::{Effect, Event, Exit, Sample};
use std::sync::Arc;

/// The timeout of one attempt to register.
const REGISTER_TIMEOUT_MS: u64 = 5_000;

pub(crate) struct Lifecycle {
    life: Life,
    /// The output queue of `life`.
    actions: Vec<Action>,
    meter: LoadMeter,
    health: HealthMeter,
    /// What recovery found. Sent again whenever the broker has to register.
    registration: Option<Registration>,
    has_served: bool,
    /// A shard is stuck, and another broker can take over. No heartbeats are sent, so that the controller fences this one.
    is_stuck: bool,
}

impl Lifecycle {
    pub(crate) fn new(cx: &Context) -> Lifecycle {
        let timing = Timing {
            interval_ms: cx.config.quorum.broker_heartbeat_ms,
            session_ms: cx.config.quorum.broker_session_ms,
            stop_ms: cx.config.shutdown_timeout_ms,
        };
        let mut actions = Vec::new();
        let life = Life::new(cx.now_ms, cx.node_id(), timing, &mut actions);
        Lifecycle {
            life,
            actions,
            meter: LoadMeter::default(),
            health: HealthMeter::default(),
            registration: None,
            has_served: false,
            is_stuck: false,
        }
    }

    pub(crate) fn on_leader(&mut self, cx: &Context, leader: Option<i32>) {
        self.life.leader(cx.now_ms, leader);
    }

    pub(crate) fn on_process_gone(&mut self, node: i32) {
        self.life.on_process_gone(node);
    }

    pub(crate) fn on_caught_up(&mut self) {
        self.life.current(&mut self.actions);
    }

    pub(crate) fn on_recovered(&mut self, registration: Registration) {
        self.registration = Some(registration);
        self.life.recovered(&mut self.actions);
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
        self.life.registered(cx.now_ms, result, &mut self.actions);
    }

    pub(crate) fn on_heartbeat_response(&mut self, cx: &Context, number: u64, response: Option<Beaten>) {
        self.life.answered(cx.now_ms, number, response, &mut self.actions);
    }

    pub(crate) fn begin_shutdown(&mut self, cx: &mut Context) {
        if !cx.image().has_unfenced_but(cx.node_id()) {
            // No broker could take over.
            return cx.emit(Effect::ShutdownComplete);
        }
        self.life.stop(cx.now_ms, &mut self.actions);
        if cx.is_leader() {
            // If the transfer fails, the others elect a leader once this one is gone.
            let _ = cx.consensus.transfer_leader(None, &mut cx.actions);
        }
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
        let mut disk = sample.disk;
        if cx.image().metadata_level() >= LEVEL_13
            && sample.drives.len() > 1
            && !sample.drives.iter().all(|it| it.hangs)
        {
            // The controller demotes single drives.
            (disk.is_stalled, disk.is_slow) = (false, false);
        }
        let has_changed = self.life.note_disk_faults(cx.now_ms, disk.is_full, disk.is_stalled);
        if has_changed && cx.image().has_unfenced_but(cx.node_id()) {
            cx.report(Event::DiskChanged(disk));
        }
        // A full disk that is merely slow is not stalled: eligible replicas can still copy from it before they lead.
        self.life.disk_hangs(disk.is_stalled || (disk.is_slow && !disk.is_full));
        if let Some(load) = self.meter.measure(cx.now_ms, sample.usage) {
            self.life.carries(load);
        }
        if self.life.stop_if_quorum_lost(cx.consensus.members(), sample.connected, &mut self.actions) {
            cx.report(Event::StoppedWithoutQuorum);
        }
        self.life.tick(cx.now_ms, cx.loader.heartbeat_offset(), &mut self.actions);
    }

    /// Carries out the pending actions. Returns whether there were any.
    pub(crate) fn step(
        &mut self,
        cx: &mut Context,
        reads: &mut Reads,
        proposals: &mut Proposals,
        controller: &mut ActiveController,
    ) -> bool {
        let actions = std::mem::take(&mut self.actions);
        let has_actions = !actions.is_empty();
        for action in actions {
            match action {
                // `Life` repeats this action, but `reads` retries by itself.
                Action::CatchUp if reads.contains(Reader::CatchUp) => {}
                Action::CatchUp => reads.begin(cx, Reader::CatchUp),
                Action::Recover => cx.emit(Effect::Recover(Arc::clone(cx.image()))),
                Action::Register => self.register(cx, proposals),
                Action::Beat(_) if self.is_stuck => {}
                Action::Beat(beat) => self.send_heartbeat(cx, controller, &beat),
                Action::Stage(stage) => self.on_stage(cx, stage),
                Action::Refused(error) => cx.emit(Effect::Exit(Exit::RegistrationRefused(error))),
            }
        }
        self.start_shards_if_registered(cx);
        has_actions
    }

    fn register(&self, cx: &Context, proposals: &mut Proposals) {
        let registration = self.registration.clone().expect("recovery comes before registration");
        // A sole broker starts unfenced: no other could have taken over its partitions, and it is its own controller.
        let me = cx.node_id();
        let unfenced = cx.image().brokers().all(|broker| broker.id == me)
            && cx.consensus.members().voters.iter().eq([&me]);
        let registration = Registration { unfenced, start: cx.consensus.count(), ..registration };
        let deadline_ms = cx.now_ms + REGISTER_TIMEOUT_MS;
        proposals.submit(cx, Caller::Lifecycle, Command::RegisterBroker(registration), deadline_ms);
    }

    /// Shards may act only on an image that holds this process's registration: leaderships in an older one belong to an
    /// earlier process.
    fn start_shards_if_registered(&self, cx: &mut Context) {
        if cx.loader.has_shards() {
            return;
        }
        let is_registered = cx.image().broker(cx.node_id()).is_some_and(|broker| {
            broker.incarnation == cx.config.incarnation && Some(broker.epoch) == self.life.epoch()
        });
        if is_registered {
            let image = cx.loader.attach_shards(cx.config.shards);
            cx.emit(Effect::StartShards(image));
            cx.is_peer_view_stale = true;
        }
    }

    fn send_heartbeat(&mut self, cx: &mut Context, controller: &mut ActiveController, beat: &Beat) {
        let Beat { to, number, heartbeat } = *beat;
        let request = HeartbeatRequest::new(heartbeat, self.health.summary());
        if to == cx.node_id() {
            let response = controller.on_heartbeat(cx, request);
            self.on_heartbeat_response(cx, number, response);
        } else {
            let timeout_ms = cx.config.quorum.broker_session_ms;
            cx.request(to, Purpose::Heartbeat { number }, rpc::encode(&request), timeout_ms);
        }
    }

    fn on_stage(&mut self, cx: &mut Context, stage: Stage) {
        cx.is_peer_view_stale = true;
        match stage {
            Stage::Serving if self.has_served => cx.report(Event::Unfenced),
            Stage::Serving => {
                self.has_served = true;
                cx.loader.after_shards_apply(Effect::Serving);
            }
            Stage::Fenced if self.has_served => cx.report(Event::Fenced),
            Stage::Stopped => cx.emit(Effect::ShutdownComplete),
            _ => {}
        }
    }

    pub(crate) fn stage(&self) -> Stage {
        self.life.stage()
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.stage() == Stage::Serving
    }

    pub(crate) fn epoch(&self) -> Option<i64> {
        self.life.epoch()
    }

    /// Whether the controller has answered a heartbeat within the session timeout.
    pub(crate) fn is_in_touch(&self, cx: &Context) -> bool {
        self.life.is_in_touch(cx.now_ms)
    }

    pub(crate) fn is_stuck(&self) -> bool {
        self.is_stuck
    }

    pub(crate) fn has_served(&self) -> bool {
        self.has_served
    }

    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.life.next_deadline()
    }

    pub(crate) fn check(&self) {
        self.life.check();
        assert!(
            self.epoch().is_none() || self.registration.is_some(),
            "a broker recovers before it registers"
        );
    }
}

//! This broker's life in the cluster: it catches up, registers, is taken into service, and leaves it in order.

use super::calls::{self, Code, Join, Joined, Whereabouts};
use super::desk::Caller;
use super::load::Meter;
use super::start::other_voters;
use super::{Control, Event, Milestones, Reader, is_settled};
use crate::clock::monotonic_ms;
use crate::machine::consensus::formation::difference;
use crate::machine::consensus::membership::{WhenReplaced, when_replaced};
use crate::machine::controller::life::Action as LifeAction;
use crate::machine::controller::{Beat, Beaten, Heartbeat, Life, Stage, Timing};
use crate::machine::error::ErrorCode;
use crate::machine::metadata::{ApiError, Command, Image, Registration, Reply};
use crate::machine::peer::discovery::Place;
use crate::node::Node;
use futures_channel::oneshot;
use std::rc::Rc;
use std::sync::Arc;

/// How long a registration is asked for before it is begun anew, ms.
const REGISTER_MS: u64 = 5_000;
/// How long a broker that stops waits until everybody knows who leads instead, ms.
const STOP_MS: u64 = 30_000;
/// After so long without an end a write of the metadata log says that the disk hangs, ms.
const STUCK_MS: u64 = 500;
/// Between two questions of a broker whose disk hangs for what is decided, ms.
const LEARN_MS: u64 = 100;
/// Between two questions to become a member: less than an election timeout, since the answer follows from who is there. A
/// member that makes sure asks once in a session.
const JOIN_MS: u64 = 100;

/// See the module's documentation.
pub(super) struct Service {
    life: Life,
    meter: Meter,
    actions: Vec<LifeAction>,
    current: Option<oneshot::Sender<Result<Arc<Image>, String>>>,
    registered: Option<oneshot::Sender<Result<Arc<Image>, String>>>,
    serving: Option<oneshot::Sender<()>>,
    left: Option<oneshot::Sender<()>>,
    registration: Option<Registration>,
    /// This folder was fresh when its process started, and was not told that it is a member.
    is_joining: bool,
    /// When the others are asked again, if they are.
    join_ms: u64,
    /// Where the voters are, as a broker that joins was told.
    voters: Vec<Whereabouts>,
    /// When it is asked next what is decided, if the disk hangs.
    learn_ms: u64,
}

impl Service {
    pub(super) fn new(node: &Node, milestones: Milestones, is_fresh: bool) -> Service {
        let timing = Timing {
            interval_ms: node.quorum.broker_heartbeat_ms,
            session_ms: node.quorum.broker_session_ms,
            stop_ms: STOP_MS,
        };
        let mut actions = Vec::new();
        let life = Life::new(monotonic_ms(), node.node_id, timing, &mut actions);
        let Milestones { current, registered, serving } = milestones;
        Service {
            life,
            meter: Meter::default(),
            actions,
            current: Some(current),
            registered: Some(registered),
            serving: Some(serving),
            left: None,
            registration: None,
            is_joining: is_fresh,
            join_ms: 0,
            voters: Vec::new(),
            learn_ms: 0,
        }
    }

    /// The epoch of the present registration.
    pub(super) fn epoch(&self) -> Option<i64> {
        self.life.epoch()
    }

    /// Whether this process was not registered yet.
    pub(super) fn is_new(&self) -> bool {
        self.registered.is_some()
    }

    /// Whether the broker waits for nothing.
    pub(super) fn is_settled(&self) -> bool {
        is_settled(self.life.stage())
    }

    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.life.next_deadline()
    }

    pub(super) fn note_leader(&mut self, now_ms: u64, leader: Option<i32>) {
        self.life.leader(now_ms, leader);
    }

    /// The image holds all that was committed when the broker started.
    pub(super) fn note_current(&mut self, image: &Arc<Image>) {
        if let Some(current) = self.current.take() {
            let _ = current.send(Ok(Arc::clone(image)));
        }
        self.life.current(&mut self.actions);
    }

    /// Where the voters are, as this broker was told: once it is in service its image tells.
    pub(super) fn voters(&self) -> impl Iterator<Item = Place> {
        self.voters.iter().filter(|_| !self.is_settled()).map(Whereabouts::place)
    }
}

impl Control {
    pub(super) fn note_recovered(&mut self, registration: Registration) {
        self.service.registration = Some(registration);
        self.service.life.recovered(&mut self.service.actions);
    }

    pub(super) fn note_registered(&mut self, result: Result<Reply, ApiError>) {
        let result = match result {
            Ok(Reply::Registered(result)) => result,
            Ok(Reply::Refused(error)) | Err(error) => Err(error),
            Ok(other) => unreachable!("a registration is answered by one, not by {other:?}"),
        };
        let service = &mut self.service;
        service.life.registered(monotonic_ms(), result, &mut service.actions);
        self.is_situation_new = true;
    }

    pub(super) fn note_beaten(&mut self, number: u64, answer: Option<Beaten>) {
        let service = &mut self.service;
        service.life.answered(monotonic_ms(), number, answer, &mut service.actions);
    }

    pub(super) fn tick_service(&mut self, now_ms: u64) {
        self.refuse_solitude();
        let service = &mut self.service;
        let (is_full, is_stalled) = (self.node.is_disk_full(), self.node.is_disk_stuck());
        let has_changed = service.life.note_disk_faults(now_ms, is_full, is_stalled);
        // A full disk that is merely slow is not stalled: eligible replicas can still copy from it before they lead.
        let is_slow = !is_full && self.node.pulses.iter().any(|pulse| pulse.is_disk_slow());
        service.life.disk_hangs(is_stalled || is_slow);
        if has_changed && self.state.image().has_unfenced_but(self.me.node) {
            match self.node.disk_ails() {
                Some(reason) => {
                    tracing::warn!(reason, "moving partition leadership to other brokers where possible")
                }
                None => tracing::info!("the disk accepts writes again: this broker can lead partitions"),
            }
        }
        if let Some(load) = service.meter.measure(now_ms, &self.node) {
            service.life.carries(load);
        }
        service.life.tick(now_ms, self.state.offset_of_shards(), &mut service.actions);
        self.join_if_due(now_ms);
        self.compare_voters();
        self.learn_if_stuck(now_ms);
    }

    /// A broker without a peer port that does not vote alone would wait for the others for ever. By the first tick it has
    /// applied all that its folder knows to be committed.
    fn refuse_solitude(&self) {
        let me = self.me.node;
        let why = "this broker belongs to a multi-broker cluster: set --peer-listen, and --voters or --join";
        if self.peers.is_none() && self.machine.members().voting().any(|peer| peer.node != me) {
            self.node.refused(why);
        }
    }

    /// A broker whose disk hangs does not follow the metadata log, and would lead on what others lead by now: it asks the
    /// controller, or the others in turn where it is the controller itself.
    fn learn_if_stuck(&mut self, now_ms: u64) {
        let is_stuck = self.machine.writes_since_ms().is_some_and(|since_ms| now_ms >= since_ms + STUCK_MS);
        if !(is_stuck || self.node.is_disk_stuck()) || now_ms < self.service.learn_ms {
            return;
        }
        self.service.learn_ms = now_ms + LEARN_MS;
        let Some(peers) = self.peers.clone() else { return };
        let leader = self.machine.role().leader.filter(|leader| *leader != self.me.node);
        let others = peers.connected();
        let turn = usize::try_from(now_ms / LEARN_MS).unwrap_or(0) % others.len().max(1);
        let Some(to) = leader.or_else(|| others.get(turn).copied()) else { return };
        let (known, events) = (self.state.known(), Rc::clone(&self.events));
        glommio::spawn_local(async move {
            let answer = peers.request(to, calls::request(Code::Learn, &known), now_ms + 10 * LEARN_MS).await;
            let learnt = answer.ok().and_then(|answer| calls::decode(&answer.body));
            learnt.into_iter().for_each(|learnt| events.push(Event::Learnt(learnt)));
        })
        .detach();
    }

    /// Says once, as soon as it is known who votes, whether `--voters` names others.
    fn compare_voters(&mut self) {
        let members = self.machine.members();
        let is_known = self.service.is_settled() && !self.service.is_joining && !members.is_joint();
        if is_known
            && !self.listed.is_empty()
            && let Some((added, missing)) = difference(&std::mem::take(&mut self.listed), members)
        {
            tracing::warn!(
                fix = other_voters(&added, &missing),
                "--voters differs from the current voters and is ignored after the cluster has formed"
            );
        }
    }

    /// Carries out what this broker's life asks for. Returns whether there was anything.
    pub(super) fn carry_service(&mut self) -> bool {
        let actions = std::mem::take(&mut self.service.actions);
        let any = !actions.is_empty();
        for action in actions {
            match action {
                // Said again until it is done: once is enough.
                LifeAction::CatchUp => {
                    if !self.is_catching_up() {
                        self.unasked.push(Reader::Start);
                    }
                }
                // The thread that started the executor recovers: it was told the image.
                LifeAction::Recover => {}
                LifeAction::Register => self.register(),
                LifeAction::Beat(beat) => self.beat(beat),
                LifeAction::Stage(stage) => self.note_stage(stage),
                LifeAction::Refused(error) => self.note_unwanted(&error),
            }
        }
        if any {
            self.ask_reads();
        }
        self.tell_registered() || any
    }

    fn register(&mut self) {
        let registration = self.service.registration.clone().expect("recovery comes before registration");
        let members = self.machine.members();
        let others = self.state.image().brokers().filter(|broker| broker.id != self.me.node).count();
        // Nobody else could take over what it led, and it is the one to judge that it is there.
        let unfenced = others == 0 && members.voters.iter().eq([&self.me.node]);
        let start = self.machine.count();
        let command = Command::RegisterBroker(Registration { unfenced, start, ..registration });
        self.submit(command, monotonic_ms() + REGISTER_MS, Caller::Registration);
    }

    /// The shards start with an image that holds this process' registration.
    fn tell_registered(&mut self) -> bool {
        let epoch = self.service.life.epoch();
        let holds = |image: &Image| {
            image.broker(self.me.node).is_some_and(|broker| {
                broker.incarnation == self.node.incarnation && Some(broker.epoch) == epoch
            })
        };
        if self.service.registered.is_none() || !holds(self.state.image()) {
            return false;
        }
        let image = self.state.attach();
        self.is_situation_new = true;
        self.service.registered.take().map(|tell| tell.send(Ok(image)));
        true
    }

    fn beat(&mut self, Beat { to, number, heartbeat }: Beat) {
        if to == self.me.node {
            let answer = self.take_heartbeat(&heartbeat);
            return self.note_beaten(number, answer);
        }
        let events = Rc::clone(&self.events);
        let Some(peers) = self.peers.clone() else { return };
        let deadline_ms = monotonic_ms() + self.node.quorum.broker_session_ms;
        glommio::spawn_local(async move {
            let request = calls::request(Code::Beat, &heartbeat);
            if let Ok(answer) = peers.request(to, request, deadline_ms).await {
                let answer = calls::decode::<Option<Beaten>>(&answer.body).flatten();
                events.push(Event::Beaten { number, answer });
            }
        })
        .detach();
    }

    /// A broker's heartbeat, where this node's controller is active.
    pub(super) fn take_heartbeat(&mut self, heartbeat: &Heartbeat) -> Option<Beaten> {
        let mut commands = Vec::new();
        let (now_ms, image) = (monotonic_ms(), self.state.image());
        let answer = self.desk.sessions.heartbeat(now_ms, heartbeat, image, &mut commands);
        self.desk.want(commands);
        answer
    }

    fn note_stage(&mut self, stage: Stage) {
        self.is_situation_new = true;
        match stage {
            Stage::Serving => {
                if let Some(serving) = self.service.serving.take() {
                    self.state.when_taken(move || {
                        let _ = serving.send(());
                    });
                } else {
                    tracing::info!("this broker is unfenced");
                }
            }
            Stage::Fenced if self.service.serving.is_none() => {
                tracing::warn!("this broker is fenced: the controller has not received its heartbeats");
            }
            Stage::Stopped => {
                if let Some(left) = self.service.left.take() {
                    let _ = left.send(());
                }
            }
            _ => {}
        }
    }

    /// The cluster does not take this broker.
    fn note_unwanted(&mut self, error: &ApiError) {
        let why = match error.code {
            ErrorCode::INCONSISTENT_CLUSTER_ID => {
                format!(
                    "{}: start this broker with a data directory of this cluster, or an empty one",
                    error.message
                )
            }
            _ => error.message.clone(),
        };
        let line = format!("cannot register with the controller: {why}");
        match self.service.registered.take() {
            Some(tell) => drop(tell.send(Err(line))),
            None => self.node.refused(&line),
        }
    }

    /// Leaves the cluster's service in order. A broker that is on its own has nobody to leave it to.
    pub(super) fn leave(&mut self, tell: oneshot::Sender<()>) {
        let me = self.me.node;
        let has_others =
            self.state.image().brokers().any(|b| b.id != me && self.state.image().is_unfenced(b.id));
        if !has_others {
            let _ = tell.send(());
            return;
        }
        self.service.left = Some(tell);
        self.service.life.stop(monotonic_ms(), &mut self.service.actions);
        if self.machine.role().leader == Some(me) {
            // It may fail: the others then elect a leader when this one is gone.
            let _ = self.machine.transfer_leader(None, &mut self.out);
        }
    }

    /// A fresh folder asks to be a member until it is one. One that was a member asks whether it is one still while it is
    /// out of service or hears nothing of the controller: it may have been removed, or replaced. So does one that is to vote
    /// in its predecessor's place, however often it was stopped meanwhile.
    fn join_if_due(&mut self, now_ms: u64) {
        let service = &self.service;
        let members = self.machine.members();
        let is_awaited = members.awaited.contains(&self.me.node);
        let is_member = !service.is_joining && members.knows(self.me) && !is_awaited;
        let is_sure = is_member && service.is_settled() && service.life.is_in_touch(now_ms);
        let (Some(peers), Some((host, port))) = (&self.peers, &self.node.peer_address) else { return };
        let asked = peers.connected();
        if is_sure || now_ms < service.join_ms || asked.is_empty() {
            return;
        }
        let at = Whereabouts { node: self.me.node, host: host.clone(), port: *port };
        let join = Join { peer: self.me, at, was_member: !service.is_joining };
        // One of them leads.
        for to in asked {
            let (peers, events, join) = (peers.clone(), Rc::clone(&self.events), join.clone());
            glommio::spawn_local(async move {
                let request = calls::request(Code::Join, &join);
                let answer = peers.request(to, request, now_ms + 10 * JOIN_MS).await.ok();
                let joined = answer.and_then(|answer| calls::decode(&answer.body));
                joined.into_iter().for_each(|joined| events.push(Event::Joined(joined)));
            })
            .detach();
        }
        let again_ms = if is_member { self.node.quorum.broker_session_ms } else { JOIN_MS };
        self.service.join_ms = now_ms + again_ms;
    }

    /// What a node answered to that.
    pub(super) fn note_joined(&mut self, joined: Joined) {
        let Joined { is_done, is_replaced, voters } = joined;
        if is_replaced {
            self.note_replaced();
        }
        let service = &mut self.service;
        service.is_joining &= !is_done;
        if !voters.is_empty() && std::mem::replace(&mut service.voters, voters) != service.voters {
            self.is_situation_new = true;
        }
    }

    /// Another data directory of this node is the Raft member.
    fn note_replaced(&mut self) {
        let service = &mut self.service;
        match when_replaced(!service.is_new(), self.machine.takes_part()) {
            WhenReplaced::Wait => {}
            WhenReplaced::Rejoin => service.is_joining = true,
            WhenReplaced::Exit => self.node.refused(&format!(
                "another process took node id {} with a data directory other than {}: give each broker its own --node-id",
                self.me.node,
                self.node.data_dir.display()
            )),
        }
        service.join_ms = service.join_ms.min(monotonic_ms() + JOIN_MS);
    }
}

//! The loop of the control executor. Each turn passes the waiting inputs to the [`ControlNode`], then carries out its effects.

use super::metrics::Metrics;
use super::peers::{self, PeerState, Peers, Responder};
use super::signal::Inbox;
use super::start::{self, Started};
use super::writer::{Writer, Written};
use super::{Milestones, messages, wire_request, wire_response};
use crate::clock::{monotonic_ms, wall_ms};
use crate::logging;
use crate::node::DataDir;
use crate::node::{ControlMessage, NOBODY};
use crate::runtime::blocking::blocking;
use crate::runtime::oneshot::Sender;
use crate::runtime::perturb::{Step, pause};
use crate::runtime::stalls::PAUSES;
use crate::runtime::task;
use crate::runtime::timer;
use crate::runtime::watchdog::Pulse;
use crate::shard::{self, Message, NodeState, Shard};
use bytes::Bytes;
use futures_lite::FutureExt;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, Image, Reply};
use ringlog_machine::control_plane::balance::{self, LogSample};
use ringlog_machine::control_plane::consensus::{Peer, SnapshotPoint};
use ringlog_machine::control_plane::control::QuorumResponse;
use ringlog_machine::control_plane::control::rpc::Code;
use ringlog_machine::control_plane::control::{
    Call, ControlNode, Description, Effect, Event, Exit, PeerView, PlanJob, Planned, Rejection, Request,
    Sample, Token, Usage, encode_snapshot,
};
use ringlog_machine::control_plane::peer::action::Hint;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The most messages, and the most peer events, in one turn.
const INPUTS_PER_TURN_MAX: usize = 1024;

enum Input {
    Tick,
    Message(ControlMessage),
    Peer(peers::Event),
    Written(Written),
    /// A request to a peer was answered, or failed.
    Response(Call, Option<Bytes>),
    /// A snapshot was encoded.
    Snapshot(SnapshotPoint, Bytes),
    Planned(Planned),
    LoadSampled(Vec<LogSample>),
}

/// The channels on which results are awaited.
#[derive(Default)]
struct Waiters {
    last_token: u64,
    proposals: BTreeMap<Token, Sender<Result<Reply, ErrorCode>>>,
    quorum: BTreeMap<Token, Sender<Result<QuorumResponse, ErrorCode>>>,
    balance: BTreeMap<Token, Sender<Result<balance::Response, ApiError>>>,
    requests: BTreeMap<Token, Responder>,
    current: Option<Sender<Result<Arc<Image>, String>>>,
    registered: Option<Sender<Result<Arc<Image>, String>>>,
    serving: Option<Sender<()>>,
    shutdown: Option<Sender<()>>,
}

impl Waiters {
    fn next_token(&mut self) -> Token {
        self.last_token += 1;
        Token(self.last_token)
    }
}

/// Sends a result, unless the receiver has gone or has had one already.
fn notify<T>(sender: Option<Sender<T>>, value: T) {
    if let Some(sender) = sender {
        let _ = sender.send(value);
    }
}

pub(super) struct Executor {
    node: Arc<NodeState>,
    me: Peer,
    machine: ControlNode,
    /// `None` on a single node without a peer listener.
    peers: Option<Peers>,
    writer: Rc<Writer>,
    written: Rc<Inbox<Written>>,
    /// The results of the tasks that effects have spawned.
    finished: Rc<Inbox<Input>>,
    waiters: Waiters,
    metrics: Metrics,
    /// Whether this turn has done more than keep the cluster alive. The watchdog sleeps while no executor has.
    has_worked: bool,
    is_stopping: bool,
}

impl Executor {
    pub(super) fn new(node: Arc<NodeState>, started: Started, milestones: Milestones) -> Executor {
        let Started { me, machine, log, peers } = started;
        let Milestones { current, registered, serving } = milestones;
        let written = Rc::<Inbox<Written>>::default();
        Executor {
            me,
            machine,
            peers,
            writer: Writer::new(log, Rc::clone(&written)),
            written,
            finished: Rc::default(),
            waiters: Waiters {
                current: Some(current),
                registered: Some(registered),
                serving: Some(serving),
                ..Waiters::default()
            },
            metrics: Metrics::new(Arc::clone(&node.control_plane.counters)),
            has_worked: false,
            is_stopping: false,
            node,
        }
    }

    pub(super) async fn run(&mut self, pulse: &Pulse) {
        self.reconfigure(self.machine.image());
        self.drain();
        while !self.is_stopping {
            self.turn(pulse).await;
        }
        pause(Step::End).await;
        // Finish a snapshot in progress, or the next start would replay the log that it replaces. Do not wait for disk space.
        while self.machine.is_snapshotting() && !self.writer.is_full() {
            self.turn(pulse).await;
        }
        if let Some(peers) = &self.peers {
            peers.stop().await;
        }
        self.writer.finish().await;
    }

    async fn turn(&mut self, pulse: &Pulse) {
        pause(Step::Mail).await;
        let input = self.next_input().await;
        self.handle(input);
        // Inputs that are already waiting share one write, one entry and one image.
        for _ in 0..INPUTS_PER_TURN_MAX {
            let Some(message) = self.node.control.try_receive() else { break };
            self.handle(Input::Message(message));
        }
        for _ in 0..INPUTS_PER_TURN_MAX {
            let Some(event) = self.peers.as_ref().and_then(Peers::try_next) else { break };
            self.handle(Input::Peer(event));
        }
        self.drain();
        if std::mem::take(&mut self.has_worked) {
            pulse.beat();
        }
    }

    /// A tick that is due comes first: Raft keeps no leader without a steady tick.
    async fn next_input(&self) -> Input {
        let until_tick_ms = self.machine.next_deadline().saturating_sub(monotonic_ms());
        if until_tick_ms == 0 {
            return Input::Tick;
        }
        let written = async { Input::Written(self.written.next().await) };
        let peer = async {
            match &self.peers {
                Some(peers) => Input::Peer(peers.next().await),
                None => std::future::pending().await,
            }
        };
        let message = async { Input::Message(self.node.control.receive().await) };
        let tick = async {
            timer::sleep(Duration::from_millis(until_tick_ms)).await;
            Input::Tick
        };
        written.or(self.finished.next()).or(peer).or(message).or(tick).await
    }

    fn handle(&mut self, input: Input) {
        self.has_worked |= !is_routine(&input);
        let now_ms = monotonic_ms();
        match input {
            Input::Tick => self.tick(now_ms),
            Input::Message(message) => self.handle_message(now_ms, message),
            Input::Peer(event) => self.handle_peer_event(now_ms, event),
            Input::Written(written) => self.handle_written(now_ms, written),
            Input::Response(call, body) => self.machine.on_response(now_ms, call, body.as_deref()),
            Input::Snapshot(point, data) => {
                self.metrics.on_snapshot_encoded(data.len());
                self.machine.on_snapshot(now_ms, point, data);
            }
            Input::Planned(planned) => self.machine.on_planned(now_ms, planned),
            Input::LoadSampled(samples) => self.machine.on_load_sampled(now_ms, samples),
        }
    }

    fn tick(&mut self, now_ms: u64) {
        let node = &self.node;
        let sample = Sample {
            wall_ms: wall_ms(),
            connected: &self.connected(),
            log_bytes: self.writer.bytes(),
            log_has_reserve: self.writer.has_reserve(),
            disk: node.data_dirs.state(),
            usage: usage(node),
            paused_ms: PAUSES.total_ms(),
            drives: &node.data_dirs.online().iter().map(DataDir::sample).collect::<Vec<_>>(),
            links: &node.control_plane.links.samples(),
            has_stuck_shard: shard::health::live(node).is_err(),
        };
        self.machine.tick(now_ms, &sample);
        self.metrics.refresh_if_due(now_ms, self.me.node, &self.machine);
    }

    fn connected(&self) -> Vec<i32> {
        self.peers.as_ref().map(Peers::connected).unwrap_or_default()
    }

    fn handle_message(&mut self, now_ms: u64, message: ControlMessage) {
        match message {
            ControlMessage::Submit { command, deadline_ms, tell } => {
                let token = self.waiters.next_token();
                self.waiters.proposals.insert(token, tell);
                self.metrics.on_command_submitted(token);
                self.machine.submit(now_ms, token, command, deadline_ms);
            }
            ControlMessage::Quorum { ask, deadline_ms, tell } => {
                let token = self.waiters.next_token();
                self.waiters.quorum.insert(token, tell);
                self.machine.request_quorum(now_ms, token, ask, deadline_ms);
            }
            ControlMessage::QueryBalance { query, deadline_ms, reply } => {
                let token = self.waiters.next_token();
                self.waiters.balance.insert(token, reply);
                self.machine.query_balance(now_ms, token, query, deadline_ms);
            }
            ControlMessage::CheckStability { reply } => {
                let inbound = self.peers.as_ref().map(Peers::inbound).unwrap_or_default();
                let _ = reply.send(self.machine.instability(now_ms, &inbound));
            }
            ControlMessage::Recovered(registration) => self.machine.on_recovered(now_ms, *registration),
            ControlMessage::Applied { shard, offset } => self.machine.on_shard_applied(now_ms, shard, offset),
            ControlMessage::Dial { leader, broker_epoch, tell } => {
                let Some(peers) = self.peers.clone() else { return };
                task::spawn(async move {
                    let _ = tell.send(peers.dial_data(leader.node, leader.shard, broker_epoch).await);
                });
            }
            ControlMessage::Leave { tell } => {
                self.waiters.shutdown = Some(tell);
                self.machine.on_broker_leaving();
                self.machine.begin_shutdown(now_ms);
            }
            ControlMessage::Stop => {
                self.is_stopping = true;
                self.machine.stop_snapshots();
            }
        }
    }

    fn handle_peer_event(&mut self, now_ms: u64, event: peers::Event) {
        match event {
            peers::Event::Raft { from, frame } => self.machine.on_raft(now_ms, from, &frame),
            peers::Event::Asked { from, request, answer } => {
                let token = self.waiters.next_token();
                self.waiters.requests.insert(token, answer);
                let request =
                    Request { code: request.code, timeout_ms: request.timeout_ms.into(), body: request.body };
                self.machine.on_request(now_ms, token, &from, &request);
            }
            peers::Event::Follower { from, shard, connection } => {
                let accept = move |shard: &Rc<Shard>| shard.accept_follower(connection, &from);
                self.node.mailboxes[shard].send(Message::Run(Box::new(accept)));
            }
            peers::Event::Gone { node } => self.machine.on_disconnected(now_ms, node),
            peers::Event::Hint { node, hint: Hint::Gone { incarnation, .. } } => {
                self.machine.on_process_gone(now_ms, node, incarnation);
            }
            peers::Event::Refused { by, node, address, refusal } => {
                let connected = self.connected();
                self.machine.on_rejected(now_ms, Rejection { by, node, address, refusal }, &connected);
            }
            peers::Event::Up { .. } | peers::Event::Hint { hint: Hint::Broken, .. } => {}
        }
    }

    fn handle_written(&mut self, now_ms: u64, written: Written) {
        match written {
            Written::Durable(number) => {
                self.metrics.on_durable(number);
                self.machine.on_persisted(now_ms, number, self.writer.bytes());
            }
            Written::Full => {
                logging::error!("the disk is full: cannot write the metadata log until space is freed");
                self.machine.set_log_full(true);
            }
            Written::Room => {
                logging::info!("the metadata log is writable again");
                self.machine.set_log_full(false);
            }
            Written::Failed(error) => self.node.fatal(&format!("writing the metadata log failed: {error}")),
        }
    }

    /// The one place where the machine's effects become I/O.
    fn drain(&mut self) {
        while let Some(effect) = self.machine.poll() {
            // Nearly every message to a peer is a heartbeat or the response to one.
            self.has_worked |=
                !matches!(effect, Effect::SendRaft { .. } | Effect::Request { .. } | Effect::Respond { .. });
            match effect {
                Effect::Persist(persist) => {
                    self.metrics.on_write(&persist);
                    self.writer.write(persist);
                }
                Effect::EncodeSnapshot { point, image } => self.spawn_snapshot(point, image),
                Effect::SendRaft { to, frame } => {
                    if let Some(peers) = &self.peers {
                        peers.send_raft(to, frame);
                    }
                }
                Effect::SendBulk { to, frame } => {
                    if let Some(peers) = &self.peers {
                        peers.send_bulk(to, frame);
                    }
                }
                Effect::Request { to, call, request } => self.spawn_request(to, call, request),
                Effect::Respond { token, body } => {
                    if let Some((responder, body)) = self.waiters.requests.remove(&token).zip(body) {
                        responder.answer(wire_response(body));
                    }
                }
                Effect::UpdatePeers(view) => self.update_peers(*view),
                Effect::Recover(image) => notify(self.waiters.current.take(), Ok(image)),
                Effect::StartShards(image) => {
                    self.before_publication(&image);
                    notify(self.waiters.registered.take(), Ok(image));
                }
                Effect::PublishImage(image) => {
                    self.before_publication(&image);
                    for mailbox in self.node.mailboxes.iter() {
                        mailbox.send(Message::Image(Arc::clone(&image)));
                    }
                }
                Effect::Reconfigure(image) => self.reconfigure(&image),
                Effect::Serving => notify(self.waiters.serving.take(), ()),
                Effect::ShutdownComplete => notify(self.waiters.shutdown.take(), ()),
                Effect::Complete { token, result } => {
                    self.metrics.on_command_completed(token);
                    notify(self.waiters.proposals.remove(&token), result);
                }
                Effect::CompleteRead { .. } => unreachable!("the executor begins no reads"),
                Effect::CompleteQuorum { token, result } => {
                    notify(self.waiters.quorum.remove(&token), result)
                }
                Effect::CompleteBalance { token, result } => {
                    notify(self.waiters.balance.remove(&token), result)
                }
                Effect::Plan(job) => self.spawn_plan(*job),
                Effect::SampleLoad { only_moving } => self.spawn_load_sample(only_moving),
                Effect::Describe(description) => self.describe(*description),
                Effect::SetIsolation(isolation) => {
                    self.node.control_plane.links.set_isolation(isolation);
                    messages::log_isolation(isolation);
                }
                Effect::Event(event) => self.report(&event),
                Effect::Exit(exit) => self.exit(&exit),
            }
        }
    }

    fn before_publication(&self, image: &Arc<Image>) {
        self.node.reserve_descriptors(image);
        self.node.security.connection_rates.set_quotas(image.quotas());
        self.node.security.http_access.set_acl_mode(image.acl_mode(self.node.security.config.acl.mode));
        self.node.control_plane.image_changes.prepare(image);
    }

    /// Encodes on a helper thread, which is safe because an image never changes.
    fn spawn_snapshot(&mut self, point: SnapshotPoint, image: Arc<Image>) {
        self.metrics.on_snapshot_begun();
        let finished = Rc::clone(&self.finished);
        task::spawn(async move {
            pause(Step::Snapshot).await;
            let data = blocking(move || encode_snapshot(&image)).await;
            finished.push(Input::Snapshot(point, data));
        });
    }

    fn spawn_plan(&self, job: PlanJob) {
        let finished = Rc::clone(&self.finished);
        task::spawn(async move { finished.push(Input::Planned(blocking(move || job.run()).await)) });
    }

    fn spawn_load_sample(&self, only_moving: bool) {
        let (node, finished) = (Arc::clone(&self.node), Rc::clone(&self.finished));
        task::spawn(async move {
            finished.push(Input::LoadSampled(shard::balancer::sample_logs(&node, only_moving).await));
        });
    }

    fn spawn_request(&self, to: i32, call: Call, request: Request) {
        let Some(peers) = self.peers.clone() else { return self.finished.push(Input::Response(call, None)) };
        let finished = Rc::clone(&self.finished);
        let deadline_ms = monotonic_ms().saturating_add(request.timeout_ms);
        task::spawn(async move {
            let response = peers.request(to, wire_request(request.code, request.body), deadline_ms).await;
            finished.push(Input::Response(call, response.ok().map(|response| response.body)));
        });
    }

    fn update_peers(&self, view: PeerView) {
        let Some(peers) = &self.peers else { return };
        let PeerView { cluster_id, broker_epoch, image, voters, others, has_shards } = view;
        peers.set_identity(start::identity(&self.node, self.me, cluster_id, broker_epoch));
        let metadata_level = cluster_id.map(|_| start::level(image.metadata_level()));
        let snapshots = BTreeSet::new();
        peers.set_situation(peers::Situation {
            image,
            metadata_level,
            voters,
            others,
            has_shards,
            snapshots,
        });
    }

    fn reconfigure(&self, image: &Image) {
        let config = image.resolve_broker_config(self.node.node_id, &self.node.settings.file);
        self.node.connections.configure(&config);
        self.node
            .security
            .limit_listeners(&config, image.layers(self.node.node_id, &self.node.settings.file));
    }

    fn describe(&mut self, mut description: Description) {
        description.state.figures = self.metrics.log_figures(&self.machine.consensus().status());
        let links = self.peers.as_ref().map(Peers::status).unwrap_or_default();
        for replica in &mut description.state.replicas {
            // A peer can be listed twice: by node id and by address.
            let links = links.iter().filter(|link| link.node == Some(replica.node));
            replica.figures.link = links.max_by_key(|link| link.is_up).map(PeerState::link_figures);
        }
        self.machine.on_described(monotonic_ms(), description);
    }

    fn report(&mut self, event: &Event) {
        if let Event::RoleChanged(role) = event {
            self.node.control_plane.leader.store(role.leader.unwrap_or(NOBODY), Ordering::Relaxed);
        }
        if let Event::BrokerFenced(_) = event {
            self.machine.on_broker_leaving();
        }
        self.metrics.on_event(event);
        messages::log(self.me.node, event);
    }

    fn exit(&mut self, exit: &Exit) {
        let message = messages::exit(&self.node, exit);
        // The starting thread waits for the first registration, and reports its failure itself.
        match self.waiters.registered.take_if(|_| matches!(exit, Exit::RegistrationRefused(_))) {
            Some(registered) => drop(registered.send(Err(message))),
            None => self.node.refused(&message),
        }
    }
}

/// Whether the input is one that an idle cluster produces all the time.
fn is_routine(input: &Input) -> bool {
    match input {
        Input::Tick | Input::Peer(peers::Event::Raft { .. }) | Input::Response(_, None) => true,
        Input::Response(call, _) => call.code() == Code::Heartbeat,
        Input::Peer(peers::Event::Asked { request, .. }) => Code::of(request.code) == Some(Code::Heartbeat),
        _ => false,
    }
}

fn usage(node: &NodeState) -> Usage {
    let shards = || node.counters.iter();
    Usage {
        disk_bytes: node.data_dirs.room.bytes.get(),
        disk_free_bytes: node.data_dirs.room.free_bytes.get(),
        received_bytes: shards().map(|shard| shard.produce_bytes.get()).sum(),
        sent_bytes: shards().map(|shard| shard.fetch_bytes.get() + shard.replicated_bytes.get()).sum(),
    }
}

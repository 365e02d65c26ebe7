//! Hosts a real [`ControlNode`] in a simulator. It knows nothing of any world: time comes in as milliseconds of the node's
//! own clock, and everything goes out as plain values.
//!
//! - [`Endpoint`] turns a node's frames, requests and responses into [`Message`]s. The caller provides the Raft log.
//! - [`ControlHost`] adds a durable Raft log in memory, with write latency, crashes and restarts.
//!
//! A world creates one [`ControlHost::founder`] for each node and calls `start`. It calls `tick` at `next_deadline`, and
//! `receive` for each message that arrives. Other inputs go straight to `node()`: `propose`, `on_process_gone`,
//! `begin_shutdown` and so on. After any input it calls `poll` until that returns `None`:
//!
//! | output | what the world does |
//! |---|---|
//! | `Send(message)` | delivers it to node `message.to`; it may also drop, delay or duplicate it |
//! | `Effect(Recover(image))` | recovers the partitions, then calls `node().on_recovered` with a [`registration`] |
//! | `Effect(StartShards(image))`, `Effect(PublishImage(image))` | applies the image on each shard, and calls `node().on_shard_applied` for each |
//! | `Effect(Complete { token, result })` | passes the result to the shard that proposed the command |
//! | `Effect(Serving)` | lets clients in |
//! | `Effect(ShutdownComplete)`, `Effect(Exit(_))` | ends the process with `crash` |
//! | `Effect(Plan(job))` | runs the job, at once or later, and calls `node().on_planned` |
//! | `Effect(SampleLoad { .. })` | calls `node().on_load_sampled`, or leaves the balancer without sizes |
//! | `Effect(SetIsolation(_))` | tells the shards' hosts |
//! | any other | may ignore it |
//!
//! The test at the end of this file is a complete small world.

use bytes::Bytes;
use ringlog_machine::base::capacity::Capacity;
use ringlog_machine::base::io::DriveState;
use ringlog_machine::cluster::config::peers::LISTENER;
use ringlog_machine::cluster::config::{QuorumConfig, Settings};
use ringlog_machine::cluster::metadata::{Endpoint as Listener, Registration, supported_features};
use ringlog_machine::control_plane::consensus::log::{Snapshot, Stored};
use ringlog_machine::control_plane::consensus::{Journal, Limits, Members, Peer, Persist, Profile, Write};
use ringlog_machine::control_plane::control::{
    Call, Config, ControlNode, Effect, IdConflict, Request, Sample, Token, Usage, encode_snapshot,
    founding_snapshot,
};
use ringlog_machine::control_plane::control::{DriveSample, LinkSample};
use ringlog_machine::control_plane::peer::Identity;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use uuid::Uuid;

/// A node's configuration with the timeouts of the `lan` profile. Each process needs its own `incarnation` and `seed`.
pub fn config(me: Peer, shards: usize) -> Config {
    Config {
        me,
        incarnation: Uuid::nil(),
        seed: 0,
        shards,
        peer_address: Some((format!("node-{}", me.node), 9093)),
        listed_voters: BTreeSet::new(),
        settings: Settings::new(),
        quorum: QuorumConfig {
            timing: Profile::Lan.timing(),
            broker_heartbeat_ms: 200,
            broker_session_ms: 1_000,
            replica_lag_ms: 1_000,
            node_id_wait_ms: 0,
            snapshot_bytes: 64 << 10,
            snapshot_interval_ms: None,
        },
        shutdown_timeout_ms: 2_000,
        limits: Limits::default(),
        journal: Journal::SILENT,
        id_conflict: IdConflict::default(),
        upgrade: false,
    }
}

/// The registration of a process that has lost nothing.
pub fn registration(config: &Config) -> Registration {
    let listener = |(host, port)| Listener { listener: LISTENER.into(), host, port };
    Registration {
        id: config.me.node,
        cluster_id: None,
        directory: config.me.directory,
        incarnation: config.incarnation,
        start: 0,
        endpoints: config.peer_address.clone().map(listener).into_iter().collect(),
        rack: None,
        features: supported_features().into(),
        capacity: Capacity::default(),
        lost: Vec::new(),
        unsynced: Vec::new(),
        clean: true,
        unfenced: false,
        directories: Vec::new(),
        unverified: Vec::new(),
    }
}

/// What one node sends to another.
#[derive(Clone, Debug)]
pub struct Message {
    pub from: Identity,
    pub to: i32,
    pub body: Body,
}

#[derive(Clone, Debug)]
pub enum Body {
    /// Reaches only this data directory. Bulk frames carry snapshots, and a real connection keeps them in order.
    Raft {
        directory: Uuid,
        frame: Bytes,
        is_bulk: bool,
    },
    Request {
        call: Call,
        request: Request,
    },
    /// Reaches only the process that sent the request.
    Response {
        incarnation: Uuid,
        call: Call,
        body: Bytes,
    },
}

#[derive(Debug)]
pub enum Output {
    Send(Message),
    Effect(Effect),
}

/// A running node and its side of the network.
pub struct Endpoint {
    pub node: ControlNode,
    pub config: Config,
    /// The requests that the node has not finished, each with its sender.
    requests: BTreeMap<Token, (Identity, Call)>,
    last_request: u64,
}

impl Endpoint {
    pub fn new(now_ms: u64, config: Config, stored: Stored, log_bytes: u64) -> Endpoint {
        let node = ControlNode::new(now_ms, config.clone(), stored, log_bytes);
        Endpoint { node, config, requests: BTreeMap::new(), last_request: 0 }
    }

    /// What this process states in a handshake.
    pub fn identity(&self) -> Identity {
        Identity {
            node_id: self.config.me.node,
            cluster_id: Some(self.node.consensus().members().cluster).filter(|id| !id.is_nil()),
            directory: self.config.me.directory,
            incarnation: self.config.incarnation,
            broker_epoch: self.node.broker_epoch(),
        }
    }

    pub fn receive(&mut self, now_ms: u64, Message { from, body, .. }: Message) {
        match body {
            Body::Raft { directory, frame, .. } if directory == self.config.me.directory => {
                self.node.on_raft(now_ms, Peer { node: from.node_id, directory: from.directory }, &frame);
            }
            Body::Request { call, request } => {
                self.last_request += 1;
                self.requests.insert(Token(self.last_request), (from, call));
                self.node.on_request(now_ms, Token(self.last_request), &from, &request);
            }
            Body::Response { incarnation, call, body } if incarnation == self.config.incarnation => {
                self.node.on_response(now_ms, call, Some(&body));
            }
            Body::Raft { .. } | Body::Response { .. } => {}
        }
    }

    /// The node's next output. Never `Effect::{SendRaft, SendBulk, Request, Respond, Describe}`.
    pub fn poll(&mut self, now_ms: u64) -> Option<Output> {
        let raft =
            |to: Peer, frame, is_bulk| (to.node, Body::Raft { directory: to.directory, frame, is_bulk });
        let (to, body) = loop {
            match self.node.poll()? {
                Effect::SendRaft { to, frame } => break raft(to, frame, false),
                Effect::SendBulk { to, frame } => break raft(to, frame, true),
                Effect::Request { to, call, request } => break (to, Body::Request { call, request }),
                Effect::Respond { token, body } => {
                    let (to, call) = self.requests.remove(&token).expect("a request is finished once");
                    if let Some(body) = body {
                        break (to.node_id, Body::Response { incarnation: to.incarnation, call, body });
                    }
                }
                Effect::Describe(description) => self.node.on_described(now_ms, *description),
                effect => return Some(Output::Effect(effect)),
            }
        };
        Some(Output::Send(Message { from: self.identity(), to, body }))
    }
}

/// A node with its Raft log, across restarts. The world may change the public fields at any time.
pub struct ControlHost {
    /// The configuration of the next process, and of the running one until it is changed.
    pub config: Config,
    /// The latency of a log write.
    pub write_ms: u64,
    /// No log write completes before this time.
    pub stalled_until_ms: u64,
    /// The wall clock minus the node's clock.
    pub wall_offset_ms: i64,
    /// The other nodes that this one can reach. It sends them join requests, and fetches if its disk is stalled.
    pub connected: Vec<i32>,
    pub disk: DriveState,
    pub drive: DriveSample,
    pub links: Vec<LinkSample>,
    pub paused_ms: u64,
    pub usage: Usage,
    /// The durable log. Clone it to copy the disk.
    pub stored: Stored,
    log_bytes: u64,
    /// The writes in flight, each with the time at which it was issued.
    writes: VecDeque<(u64, Persist)>,
    process: Option<Endpoint>,
}

impl ControlHost {
    /// A stopped node on an empty disk. Once started it joins through `connected`: as a voter if it replaces one, else as a
    /// learner. A disk that replaces another needs a new `config.me.directory`.
    pub fn joiner(config: Config, connected: Vec<i32>) -> ControlHost {
        ControlHost {
            config,
            write_ms: 1,
            stalled_until_ms: 0,
            wall_offset_ms: 0,
            connected,
            disk: DriveState::default(),
            drive: DriveSample::default(),
            links: Vec::new(),
            paused_ms: 0,
            usage: Usage::default(),
            stored: Stored::default(),
            log_bytes: 0,
            writes: VecDeque::new(),
            process: None,
        }
    }

    /// A stopped node that is one of the founding `voters` of a cluster.
    pub fn founder(config: Config, cluster: Uuid, voters: &[Peer]) -> ControlHost {
        let others = voters.iter().map(|peer| peer.node).filter(|node| *node != config.me.node).collect();
        let stored = Stored::founding(Members::founding(cluster, voters), founding_snapshot(cluster));
        ControlHost { stored, ..ControlHost::joiner(config, others) }
    }

    /// Starts a process. `incarnation` must be random in both halves.
    pub fn start(&mut self, now_ms: u64, incarnation: Uuid) {
        assert!(!self.is_running(), "one process at a time");
        (self.config.incarnation, self.config.seed) = (incarnation, incarnation.as_u64_pair().1);
        self.stored = std::mem::take(&mut self.stored).finish().expect("the log is consistent");
        self.stored.count_up();
        self.process = Some(Endpoint::new(now_ms, self.config.clone(), self.stored.clone(), self.log_bytes));
    }

    /// Ends the process. The first `surviving` writes in flight still reach the disk. No open token completes.
    pub fn crash(&mut self, surviving: usize) {
        self.process = None;
        for (_, persist) in std::mem::take(&mut self.writes).into_iter().take(surviving) {
            self.store(&persist.write);
        }
    }

    fn store(&mut self, write: &Write) {
        let body = match write {
            Write::Append(body) => body,
            Write::Switch { snapshot, body, .. } => {
                (self.stored, self.log_bytes) = (Stored::new(Some(Snapshot::clone(snapshot))), 0);
                body
            }
        };
        self.stored.replay(body).expect("each write follows the previous one");
        self.log_bytes += body.len() as u64;
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// The running process.
    pub fn process(&self) -> Option<&Endpoint> {
        self.process.as_ref()
    }

    /// The node, which must be running.
    pub fn node(&mut self) -> &mut ControlNode {
        &mut self.process.as_mut().expect("the process is running").node
    }

    /// A stopped node drops the message.
    pub fn receive(&mut self, now_ms: u64, message: Message) {
        if let Some(process) = &mut self.process {
            process.receive(now_ms, message);
        }
    }

    fn next_write_ms(&self) -> Option<u64> {
        self.writes.front().map(|(issued_ms, _)| (issued_ms + self.write_ms).max(self.stalled_until_ms))
    }

    /// When to call `tick` next. `None` while the node is stopped.
    pub fn next_deadline(&self) -> Option<u64> {
        Some(self.process()?.node.next_deadline().min(self.next_write_ms().unwrap_or(u64::MAX)))
    }

    /// Completes the writes and runs the tick that are due. It is safe to call this early.
    pub fn tick(&mut self, now_ms: u64) {
        while self.next_write_ms().is_some_and(|due_ms| due_ms <= now_ms) {
            let (_, persist) = self.writes.pop_front().expect("a write is due");
            self.store(&persist.write);
            let log_bytes = self.log_bytes;
            self.node().on_persisted(now_ms, persist.number, log_bytes);
        }
        if let Some(process) = self.process.as_mut().filter(|process| process.node.next_deadline() <= now_ms)
        {
            let sample = Sample {
                wall_ms: self.wall_offset_ms.saturating_add_unsigned(now_ms),
                connected: &self.connected,
                log_bytes: self.log_bytes,
                log_has_reserve: true,
                disk: self.disk,
                usage: self.usage,
                paused_ms: self.paused_ms,
                drives: &[self.drive],
                links: &self.links,
                has_stuck_shard: false,
            };
            process.node.tick(now_ms, &sample);
        }
    }

    /// Like [`Endpoint::poll`], and also handles `Effect::{Persist, EncodeSnapshot}`. `None` while the node is stopped.
    pub fn poll(&mut self, now_ms: u64) -> Option<Output> {
        let process = self.process.as_mut()?;
        loop {
            match process.poll(now_ms)? {
                Output::Effect(Effect::Persist(persist)) => self.writes.push_back((now_ms, persist)),
                Output::Effect(Effect::EncodeSnapshot { point, image }) => {
                    process.node.on_snapshot(now_ms, point, encode_snapshot(&image));
                }
                output => return Some(output),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;
    use ringlog_machine::cluster::metadata::{Command, Reply};
    use ringlog_machine::control_plane::consensus::TICK_MS;
    use ringlog_machine::control_plane::control::Stage;

    /// Nodes with one shard each, on a network that takes a millisecond.
    struct Cluster {
        hosts: Vec<ControlHost>,
        now_ms: u64,
        network: Vec<Message>,
        replies: Vec<Reply>,
        ticks: u64,
    }

    impl Cluster {
        fn run_until(&mut self, is_done: impl Fn(&Cluster) -> bool) {
            let deadline_ms = self.now_ms + 10_000;
            while !is_done(self) {
                self.now_ms += 1;
                assert!(self.now_ms < deadline_ms, "the cluster makes no progress");
                for message in std::mem::take(&mut self.network) {
                    self.hosts[message.to as usize].receive(self.now_ms, message);
                }
                (0..self.hosts.len()).for_each(|at| self.run(at));
            }
        }

        fn run(&mut self, at: usize) {
            let (host, now_ms) = (&mut self.hosts[at], self.now_ms);
            if host.next_deadline().is_some_and(|due_ms| due_ms <= now_ms) {
                host.tick(now_ms);
                self.ticks += 1;
            }
            while let Some(output) = host.poll(now_ms) {
                match output {
                    Output::Send(message) => self.network.push(message),
                    Output::Effect(Effect::Recover(_)) => {
                        let registration = registration(&host.config);
                        host.node().on_recovered(now_ms, registration);
                    }
                    Output::Effect(Effect::StartShards(image) | Effect::PublishImage(image)) => {
                        host.node().on_shard_applied(now_ms, 0, image.offset());
                    }
                    Output::Effect(Effect::Complete { result, .. }) => self.replies.push(result.unwrap()),
                    Output::Effect(Effect::Exit(why)) => panic!("node {at} exits: {why:?}"),
                    Output::Effect(_) => {}
                }
            }
            if let Some(process) = host.process() {
                process.node.check();
            }
        }

        fn is_serving(&self) -> bool {
            self.hosts.iter().all(|host| host.process().is_some_and(|it| it.node.stage() == Stage::Serving))
        }
    }

    /// Three voters and an observer, all serving.
    fn serving(id: &mut impl FnMut() -> Uuid) -> Cluster {
        let (peers, cluster_id) = ([0, 1, 2, 3].map(|node| Peer { node, directory: id() }), id());
        let founder = |me: &Peer| ControlHost::founder(config(*me, 1), cluster_id, &peers[..3]);
        let mut hosts: Vec<ControlHost> = peers[..3].iter().map(founder).collect();
        hosts.push(ControlHost::joiner(config(peers[3], 1), vec![0, 1, 2]));
        for host in &mut hosts {
            host.config.quorum.snapshot_bytes = 1_000;
            host.start(0, id());
        }
        let mut cluster = Cluster { hosts, now_ms: 0, network: Vec::new(), replies: Vec::new(), ticks: 0 };
        cluster.run_until(Cluster::is_serving);
        cluster
    }

    #[test]
    fn idle_nodes_skip_ticks_and_still_time_out_a_silent_leader() {
        for seed in 0..20 {
            let mut rng = Rng::new(seed);
            let mut cluster = serving(&mut || Uuid::from_u64_pair(rng.next(), rng.next()));
            let leader_of = |host: &ControlHost| host.process()?.node.consensus().role().leader;
            let (leader, end_ms) = (leader_of(&cluster.hosts[0]), cluster.now_ms + 5_000 + seed);
            cluster.ticks = 0;
            cluster.run_until(|cluster| cluster.now_ms == end_ms);
            assert!(cluster.ticks < 4 * 5_000 / TICK_MS / 3, "{} ticks", cluster.ticks);
            assert!(cluster.hosts.iter().all(|host| leader_of(host) == leader));

            let at = leader.expect("a serving cluster has a leader") as usize;
            let timing = cluster.hosts[at].config.quorum.timing;
            cluster.hosts[at].crash(0);
            let follower = (at + 1) % 3;
            cluster.run_until(|cluster| leader_of(&cluster.hosts[follower]) != leader);
            let waited_ms = cluster.now_ms - end_ms;
            let allowed_ms = timing.election_ms - timing.heartbeat_ms - TICK_MS..=2 * timing.election_ms;
            assert!(allowed_ms.contains(&waited_ms), "seed {seed}: {waited_ms} ms");
        }
    }

    #[test]
    fn commands_commit_while_each_node_restarts_in_turn() {
        let mut rng = Rng::new(1);
        let mut id = || Uuid::from_u64_pair(rng.next(), rng.next());
        let mut cluster = serving(&mut id);
        for at in 0..4 {
            cluster.hosts[at].crash(0);
            let (node, now_ms) = (cluster.hosts[(at + 1) % 4].node(), cluster.now_ms);
            node.submit(now_ms, Token(1), Command::AllocateProducerIds, now_ms + 5_000);
            cluster.run_until(|cluster| cluster.replies.len() > at);
            cluster.hosts[at].start(cluster.now_ms, id());
            cluster.run_until(Cluster::is_serving);
        }
        assert!(cluster.replies.iter().all(|reply| matches!(reply, Reply::ProducerIds(Ok(_)))));
    }
}

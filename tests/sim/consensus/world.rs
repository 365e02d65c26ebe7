//! A cluster from one seed: nodes, network, disks, clients, an operator, and faults; then calm, in which everything
//! must come right.

use super::check::acknowledged::Acknowledged;
use super::check::controllers::Controllers;
use super::check::election::Elections;
use super::check::history::History;
use super::check::images::Images;
use super::check::logs::Logs;
use super::check::promises::Promises;
use super::client::Name;
use super::counts::EXPECTED;
use super::dials::Dials;
use super::net::Net;
use super::node::{Node, Process, Started, Surroundings, timing, traces};
use crate::control_host::Body;
use crate::counts::Counts;
use crate::disk::Survives;
use crate::rng::Rng;
use crate::trace::Trace;
use ringlog_machine::cluster::metadata::{BrokerState, Standing};
use ringlog_machine::control_plane::consensus::membership::Change;
use ringlog_machine::control_plane::consensus::mutant::{self, Mutant};
use ringlog_machine::control_plane::consensus::{Part, Peer};
use ringlog_machine::control_plane::control::Stage;
use std::collections::BTreeSet;

/// Time that the cluster has, after the last fault, to do all that it should.
pub const CALM_US: u64 = 20_000_000;
const CLIENT_US: u64 = 12_000;
/// Between two looks at all logs.
const LOGS_US: u64 = 100_000;

/// What a seed decides once.
pub struct Style {
    pub voters: i32,
    pub learners: i32,
    /// The cluster begins with one voter and grows to `voters`.
    pub grows: bool,
    pub faults_us: u64,
    pub fault_every_us: u64,
    pub loss_percent: u64,
    pub double_percent: u64,
    pub late_percent: u64,
    pub delay_us: u64,
    pub idle_percent: u64,
    /// Most of the trouble is lost disks.
    pub loses_disks: bool,
    /// How often the operator looks.
    pub operator_us: u64,
}

impl Style {
    /// Many brokers, of which few vote.
    pub fn large(rng: &mut Rng) -> Style {
        Style {
            voters: 3,
            learners: rng.pick(&[27, 57, 97]),
            grows: false,
            faults_us: rng.between(600, 1_200) * 1_000,
            fault_every_us: 150_000,
            loss_percent: rng.pick(&[0, 1]),
            double_percent: 0,
            late_percent: rng.pick(&[0, 1]),
            delay_us: 2_000,
            idle_percent: 30,
            loses_disks: false,
            operator_us: 2_000,
        }
    }

    fn random(rng: &mut Rng) -> Style {
        let voters = rng.pick(&[1, 3, 3, 3, 3, 3, 5, 5, 7]);
        let loses_disks = rng.percent(33);
        let least_ms = if loses_disks { 2_000 } else { 800 };
        Style {
            voters,
            learners: rng.pick(&[0, 0, 1, 2]),
            grows: voters == 3 && rng.percent(if loses_disks { 50 } else { 25 }),
            faults_us: rng.between(least_ms, least_ms + 2_200) * 1_000,
            fault_every_us: rng.pick(&[60, 150, 400]) * 1_000,
            loss_percent: rng.pick(&[0, 0, 2, 10]),
            double_percent: rng.pick(&[0, 2, 10]),
            late_percent: rng.pick(&[0, 0, 1, 5]),
            delay_us: rng.pick(&[1_000, 4_000, 15_000]),
            idle_percent: rng.pick(&[0, 30, 70]),
            loses_disks,
            operator_us: 50_000,
        }
    }
}

/// See the module's documentation.
pub struct World {
    pub rng: Rng,
    pub style: Style,
    pub net: Net,
    pub nodes: Vec<Node>,
    pub now_us: u64,
    pub counts: Counts,
    pub trace: Trace,
    pub listed: BTreeSet<i32>,
    /// Changes that the operator wants, in order.
    pub wishes: Vec<Change>,
    /// A node that is to be a member again once it is removed.
    pub returns: Option<Peer>,
    /// The faults are over.
    pub is_calm: bool,
    pub next_id: u64,
    pub last_token: u64,
    /// Topics that clients know of.
    pub names: Vec<Name>,
    /// A node whose disk was lost or refused, until it is a member again.
    pub replaced: Option<i32>,
    /// A node that got an empty disk, and that nobody wanted removed: it finds its place by itself.
    pub newcomer: Option<i32>,
    pub elections: Elections,
    pub history: History,
    pub logs: Logs,
    pub promises: Promises,
    pub acknowledged: Acknowledged,
    pub images: Images,
    pub controllers: Controllers,
    dials: Dials,
    fault_at_us: u64,
    client_at_us: u64,
    operator_at_us: u64,
    logs_at_us: u64,
}

impl World {
    pub fn new(seed: u64) -> World {
        let mut rng = Rng::new(seed);
        let style = Style::random(&mut rng);
        World::of(rng, style)
    }

    /// A world of this style, before anything has happened.
    pub fn of(mut rng: Rng, style: Style) -> World {
        // Of its own, so that who dials whom changes nothing of what else happens.
        let dials = Dials::new(rng.clone());
        let mut net = Net::new(rng.fork());
        (net.loss_percent, net.double_percent) = (style.loss_percent, style.double_percent);
        (net.late_percent, net.delay_us) = (style.late_percent, style.delay_us);
        let nodes = (0..style.voters + style.learners).map(|id| Node::new(id, &mut rng)).collect();
        let first = if style.grows { 1 } else { style.voters };
        World {
            net,
            nodes,
            now_us: 0,
            counts: Counts::new(EXPECTED),
            trace: Trace::default(),
            listed: (0..first).collect(),
            wishes: Vec::new(),
            returns: None,
            is_calm: false,
            next_id: 1,
            last_token: 0,
            names: Vec::new(),
            replaced: None,
            newcomer: None,
            elections: Elections::default(),
            history: History::default(),
            logs: Logs::default(),
            promises: Promises::default(),
            acknowledged: Acknowledged::default(),
            images: Images::default(),
            controllers: Controllers::default(),
            dials,
            fault_at_us: 300_000,
            client_at_us: 1,
            operator_at_us: 2,
            logs_at_us: 3,
            style,
            rng,
        }
    }

    /// Lets the faults come, and then calm. Returns the hash of all that happened.
    pub fn run(mut self, counts: &mut Counts) -> u64 {
        let world = &mut self;
        let faults_end = world.style.faults_us;
        world.until(faults_end, |_| false);
        world.calm_down();
        let before = world.acknowledged.number();
        let deadline = world.now_us + CALM_US;
        let is_well = world.until(deadline, |world| world.is_well(before));
        assert!(is_well, "20 s after the last fault the cluster is not well: {}", world.complaint(before));
        world.final_checks();
        if world.style.grows {
            world.counts.note("grown from one");
        }
        counts.merge(&world.counts);
        for node in &world.nodes {
            world.trace.note("disk", "", node.disk.trace());
        }
        world.trace.value()
    }

    pub fn say(&self, line: impl FnOnce() -> String) {
        if traces() {
            println!("{:>9.3} {}", self.now_us as f64 / 1000.0, line());
        }
    }

    /// Lets time pass until something holds or the deadline comes.
    pub fn until(&mut self, deadline_us: u64, holds: impl Fn(&World) -> bool) -> bool {
        let mut looked_us = self.now_us;
        while self.now_us < deadline_us {
            self.step();
            if self.now_us >= looked_us + 20_000 {
                looked_us = self.now_us;
                if holds(self) {
                    return true;
                }
            }
        }
        false
    }

    /// Goes to the next moment at which anything happens, and lets it.
    fn step(&mut self) {
        let mut next = self.client_at_us.min(self.operator_at_us).min(self.logs_at_us);
        if !self.is_calm {
            next = next.min(self.fault_at_us);
        }
        for node in &self.nodes {
            next = next.min(node.start_at_us.unwrap_or(u64::MAX));
            if let Some(process) = &node.process {
                let due = process.next_tick_us.min(process.disk_busy.map_or(u64::MAX, |(at, _)| at));
                next = next.min(due.max(process.stopped_until_us));
            }
        }
        next = next.min(self.net.next_at().unwrap_or(u64::MAX)).min(self.dials.next_at());
        self.now_us = self.now_us.max(next);
        while self.net.next_at().is_some_and(|at| at <= self.now_us) {
            self.deliver();
        }
        for at in 0..self.nodes.len() {
            self.serve(at);
        }
        self.dials.step(self.now_us, &self.nodes, &self.listed, &self.net, &mut self.counts);
        if self.now_us >= self.client_at_us {
            self.client_at_us = self.now_us + CLIENT_US;
            self.client();
        }
        if self.now_us >= self.operator_at_us {
            self.operator_at_us = self.now_us + self.style.operator_us;
            self.operator();
        }
        if self.now_us >= self.logs_at_us {
            self.logs_at_us = self.now_us + LOGS_US;
            self.check_logs();
            if self.is_calm {
                self.dials.check(self.now_us, &self.nodes);
            }
        }
        if !self.is_calm && self.now_us >= self.fault_at_us {
            self.fault_at_us = self.now_us + 1 + self.rng.below(2 * self.style.fault_every_us);
            self.fault();
        }
    }

    fn deliver(&mut self) {
        let Some(mut message) = self.net.take(self.now_us) else { return };
        let at = message.to as usize;
        let Some(process) = &mut self.nodes[at].process else { return };
        if process.refused || process.stopped_until_us > self.now_us {
            return;
        }
        match &mut message.body {
            // With this bug a connection is to a node, whatever directory it runs on.
            Body::Raft { directory, .. } if mutant::on(Mutant::WipedVotes) => {
                *directory = process.me.directory
            }
            Body::Request { request, .. } => {
                let standing = request.command().map(|asked| process.image().standing(&asked.origin));
                let is_known = matches!(standing, Some(Standing::Done(_)));
                self.counts.add("commands asked again and answered from the image", u64::from(is_known));
            }
            _ => {}
        }
        process.endpoint.receive(process.clock_ms(self.now_us), message);
        self.act(at);
    }

    /// What is due at a node: a start, a tick, a write that ends.
    fn serve(&mut self, at: usize) {
        let now = self.now_us;
        if self.nodes[at].start_at_us.is_some_and(|start| start <= now) {
            self.start(at);
        }
        let Some(process) = &mut self.nodes[at].process else { return };
        if process.stopped_until_us > now {
            return;
        }
        if process.next_tick_us <= now {
            let was_stopped = process.stopped_until_us > 0;
            (process.next_tick_us, process.stopped_until_us) = (now + 10_000_000 / process.rate, 0);
            if was_stopped && !process.refused {
                // Who was stopped does not know what it missed: the moment for a read that sees too little.
                self.read(at);
                self.probe(at);
            }
            if self.nodes[at].process.as_ref().is_some_and(|process| !process.refused) {
                self.tick(at);
            }
        }
        if let Some(process) = &self.nodes[at].process
            && process.disk_busy.is_some_and(|(end, _)| end <= now)
        {
            self.disk_done(at);
        }
    }

    fn start(&mut self, at: usize) {
        let mut answers = std::collections::BTreeMap::new();
        for other in 0..self.nodes.len() {
            let (me, them) = (at as i32, other as i32);
            if other == at || self.net.is_cut(me, them) || self.net.is_cut(them, me) {
                continue;
            }
            if let Some(answer) = self.nodes[other].answer(&self.listed) {
                answers.insert(them, answer);
            }
        }
        let mut rng = self.rng.fork();
        let mut around =
            Surroundings { listed: &self.listed, answers: &answers, now_us: self.now_us, rng: &mut rng };
        let is_again = self.nodes[at].runs > 0;
        let (process, is_outside) = match self.nodes[at].start(&mut around) {
            Started::Process(process) => (process, false),
            Started::Outside(process) => (process, true),
            Started::Later => {
                self.nodes[at].start_at_us = Some(self.now_us + 30_000);
                return;
            }
            Started::Crashed => {
                self.nodes[at].disk.power_on(Survives::Percent(50));
                self.nodes[at].start_at_us = Some(self.now_us + 30_000);
                return;
            }
        };
        self.say(|| format!("node {at} starts, outside: {is_outside}, {:?}", process.consensus().role()));
        self.trace.note("start", "", at as u64);
        self.promises.starts(process.me, &process.durable);
        self.counts.add("restarts", u64::from(is_again));
        if is_outside {
            self.wish_for(process.me);
        } else if self.nodes[at].runs == 1 && !is_again && process.consensus().members().founders.len() > 1 {
            let is_founder = process.consensus().members().founders[0] == process.me;
            self.counts.add("founders followed", u64::from(!is_founder));
        }
        let node = &mut self.nodes[at];
        (node.process, node.start_at_us) = (Some(process).map(|process| *process), None);
        self.act(at);
        if is_outside && (self.style.loses_disks || self.rng.percent(50)) {
            // A copy of before it joined has nobody to ask whether it is the newest.
            self.copy_disk(at);
        }
    }

    /// The operator wants a fresh folder's node to be what its node is to be.
    pub fn wish_for(&mut self, peer: Peer) {
        let is_voter = peer.node < self.style.voters;
        let wish = if is_voter { Change::Voter(peer) } else { Change::Learner(peer) };
        self.wishes
            .retain(|other| !matches!(other, Change::Voter(p) | Change::Learner(p) if p.node == peer.node));
        self.wishes.push(wish);
    }

    /// The process of a node ends. `survives` says what is left on the disk.
    pub fn kill(&mut self, at: usize, survives: Survives) {
        let node = &mut self.nodes[at];
        let Some(process) = node.process.take() else { return };
        node.disk.power_on(survives);
        self.forget(process.pending.into_values());
    }

    /// Whether the node leads, in its own eyes.
    pub fn leads(&self, at: usize) -> bool {
        let process = self.nodes[at].process.as_ref();
        process.is_some_and(|process| self.serves(process) && process.consensus().role().part == Part::Leader)
    }

    /// Whether clients get an answer from a process.
    pub fn serves(&self, process: &Process) -> bool {
        !process.refused && process.stopped_until_us <= self.now_us
    }

    /// The leader of the highest term.
    pub fn leader(&self) -> Option<usize> {
        (0..self.nodes.len())
            .filter(|at| self.leads(*at))
            .max_by_key(|at| self.nodes[*at].process.as_ref().map(|process| process.consensus().role().term))
    }

    fn check_logs(&mut self) {
        for node in &self.nodes {
            if let Some(process) = &node.process {
                self.logs.check(process.consensus(), process.durable.hard.term);
            }
        }
    }

    /// Whether all that should be is: one leader that all follow, every wish fulfilled, new commands acknowledged,
    /// every member at the same state.
    pub fn is_well(&self, acknowledged_before: usize) -> bool {
        self.complaint(acknowledged_before).is_empty()
    }

    fn complaint(&self, acknowledged_before: usize) -> String {
        let Some(leader) = self.leader() else { return "no leader".to_owned() };
        if !self.wishes.is_empty() {
            let leader = self.nodes[leader]
                .process
                .as_ref()
                .map(|p| (p.me, p.consensus().status(), p.consensus().members()));
            return format!("wishes {:?} under {leader:?}", self.wishes);
        }
        if self.acknowledged.number() < acknowledged_before + 5 {
            return "no new commands are acknowledged".to_owned();
        }
        let Some(first) = &self.nodes[leader].process else { return "the leader is gone".to_owned() };
        let role = first.consensus().role();
        let members = first.consensus().members();
        if members.is_joint() || members.voters != (0..self.style.voters).collect() {
            return format!("the voters are {:?}", members.voters);
        }
        for node in &self.nodes {
            let Some(process) = &node.process else { return format!("node {} is down", node.id) };
            let their = process.consensus().role();
            if (their.term, their.leader) != (role.term, role.leader) {
                return format!("node {} is at {their:?}, the leader at {role:?}", node.id);
            }
            if process.control().applied_index() + 30 < first.control().applied_index()
                || !members.knows(process.me)
            {
                let status = process.consensus().status();
                return format!("node {} lags: {status:?}; {:?}", node.id, first.consensus().status());
            }
            let known = first.image().broker(node.id).map(|broker| (broker.state, Some(broker.epoch)));
            let control = process.control();
            if control.stage() != Stage::Serving
                || known != Some((BrokerState::Unfenced, control.broker_epoch()))
            {
                return format!("broker {} is {:?} and known as {known:?}", node.id, control.stage());
            }
        }
        if self.dials.lacks_any() {
            return "connections are missing".to_owned();
        }
        String::new()
    }

    fn final_checks(&mut self) {
        self.check_logs();
        let timing = timing();
        assert!(timing.check().is_ok());
        let leader = self.leader().expect("the cluster is well");
        let process = self.nodes[leader].process.as_ref().expect("it leads");
        self.acknowledged.all_in(process.control().applied_index());
        for node in &self.nodes {
            self.images.holds(node.process.as_ref().expect("all are up").image());
        }
    }
}

/// A process that the caller knows to run.
pub fn running(node: &mut Node) -> &mut Process {
    node.process.as_mut().expect("the process runs")
}

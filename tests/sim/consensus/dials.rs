//! Who is connected with whom: the real plan of every process, made from its own image, and the real table that carries it,
//! over the links that the simulated network has cut. In calm times whoever needs another one is connected with it in time.

use super::net::Net;
use super::node::{Node, Process};
use crate::counts::Counts;
use crate::rng::Rng;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::control_plane::consensus::Members;
use ringlog_machine::control_plane::peer::discovery::{Discovery, Place};
use ringlog_machine::control_plane::peer::line::Failure;
use ringlog_machine::control_plane::peer::plan::{self, Situation};
use ringlog_machine::control_plane::peer::table::{Action, Peer, Route, Table};
use ringlog_machine::control_plane::peer::{Identity, Stream, action};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv6Addr, SocketAddr};
use uuid::Uuid;

/// Who needs another one is connected with it so long after both are there and reach each other.
const HEALED_US: u64 = 6_000_000;
const TICK_US: u64 = 10_000;
/// Between two looks at images and at who is connected.
const LOOK_US: u64 = 100_000;
const LATENCY_US: u64 = 2_000;
pub const PORT: u16 = 9093;

/// Where a node listens for the others.
pub fn host(node: i32) -> String {
    Ipv6Addr::from(u128::try_from(node).expect("ids are not negative") + 16).to_string()
}

fn node_at(address: SocketAddr) -> usize {
    let SocketAddr::V6(address) = address else { unreachable!("nodes have IPv6 addresses") };
    usize::from(address.ip().segments()[7]) - 16
}

/// What becomes of an attempt or of a connection.
#[derive(Clone, Copy)]
enum News {
    /// It reaches the other host, or does not.
    Asks,
    Connected,
    Answered(Identity),
    Failed(Failure),
    Pings,
}

struct Event {
    from: usize,
    /// Who dialled.
    process: Uuid,
    route: Route,
    news: News,
}

/// What a process knows of the others.
struct Side {
    me: Identity,
    table: Table,
    discovery: Discovery,
    image: Image,
    /// Connections that it dialled, with their number and the process at the other end.
    open: BTreeMap<(Peer, Stream), (u64, Uuid)>,
}

/// See the file's documentation.
pub struct Dials {
    rng: Rng,
    sides: BTreeMap<usize, Side>,
    events: BTreeMap<(u64, u64), Event>,
    number: u64,
    tick_us: u64,
    look_us: u64,
    /// Since when one process lacks a connection to another.
    lacks: BTreeMap<(Uuid, Uuid, Stream), u64>,
}

/// The process of a node that takes part, with who it is.
fn identity(node: &Node) -> Option<(&Process, Identity)> {
    let process = node.process.as_ref().filter(|process| !process.refused)?;
    Some((process, process.endpoint.identity()))
}

fn reaches(net: &Net, a: usize, b: usize) -> bool {
    !net.is_cut(a as i32, b as i32) && !net.is_cut(b as i32, a as i32)
}

impl Dials {
    pub fn new(rng: Rng) -> Dials {
        Dials {
            rng,
            sides: BTreeMap::new(),
            events: BTreeMap::new(),
            number: 0,
            tick_us: 0,
            look_us: 0,
            lacks: BTreeMap::new(),
        }
    }

    /// When [`Dials::step`] has something to do.
    pub fn next_at(&self) -> u64 {
        self.events.first_key_value().map_or(self.tick_us, |((at, _), _)| self.tick_us.min(*at))
    }

    /// Whether somebody lacks a connection.
    pub fn lacks_any(&self) -> bool {
        !self.lacks.is_empty()
    }

    /// Does what is due.
    pub fn step(
        &mut self,
        now_us: u64,
        nodes: &[Node],
        listed: &BTreeSet<i32>,
        net: &Net,
        counts: &mut Counts,
    ) {
        while let Some(first) = self.events.first_entry()
            && first.key().0 <= now_us
        {
            let event = first.remove();
            self.happens(now_us, event, nodes, net);
        }
        if now_us < self.tick_us {
            return;
        }
        self.tick_us = now_us + TICK_US;
        for at in 0..nodes.len() {
            self.follow(now_us, at, nodes, net, counts);
            if is_running(&nodes[at], now_us) {
                self.act(now_us, at, Table::on_time);
            }
        }
        if now_us >= self.look_us {
            self.look_us = now_us + LOOK_US;
            nodes
                .iter()
                .filter(|node| is_running(node, now_us))
                .for_each(|node| self.plan(now_us, node, listed));
        }
    }

    /// Notes which process a node has. Its host tells those that were connected with the one before, if they hear it.
    fn follow(&mut self, now_us: u64, at: usize, nodes: &[Node], net: &Net, counts: &mut Counts) {
        let present = identity(&nodes[at]).map(|(_, identity)| identity);
        let known = self.sides.get_mut(&at);
        if let (Some(me), Some(side)) = (present, known)
            && side.me.incarnation == me.incarnation
        {
            if side.me != me {
                side.me = me;
                side.table.set_own(me);
            }
            return;
        }
        if let Some(gone) = self.sides.remove(&at) {
            let reset: Vec<_> = self.sides.iter().filter(|(other, _)| reaches(net, at, **other)).collect();
            let reset = reset.into_iter().flat_map(|(other, side)| {
                let to_it = side.open.iter().filter(|(_, (_, process))| *process == gone.me.incarnation);
                to_it.map(|((peer, stream), (connection, _))| {
                    (
                        *other,
                        side.me.incarnation,
                        Route { peer: *peer, stream: *stream, connection: *connection },
                    )
                })
            });
            for (from, process, route) in reset.collect::<Vec<_>>() {
                counts.note("connections broken");
                self.after(now_us, Event { from, process, route, news: News::Failed(Failure::Reset) });
            }
        }
        if let Some(me) = present {
            let (table, discovery) = (Table::new(me, self.rng.next()), Discovery::new(self.rng.next()));
            let side = Side { me, table, discovery, image: Image::default(), open: BTreeMap::new() };
            self.sides.insert(at, side);
        }
    }

    /// What a broker's shell does when the metadata or the members have changed.
    fn plan(&mut self, now_us: u64, node: &Node, listed: &BTreeSet<i32>) {
        let (Some((process, _)), Some(side)) = (identity(node), self.sides.get_mut(&(node.id as usize)))
        else {
            return;
        };
        let image = &**process.image();
        let listed: Vec<Place> = listed.iter().map(|id| Place::of(*id, &host(*id), PORT)).collect();
        let places = plan::places(node.id, image, &listed, &[]);
        side.discovery.set_places(now_us / 1_000, places, &mut Vec::new());
        let none = BTreeSet::new();
        let situation = Situation {
            me: node.id,
            image,
            voters: &voters(process.consensus().members()),
            others: &none,
            leaders: &none,
            snapshots: &none,
            alone: side.table.is_alone(now_us / 1_000),
        };
        let plan = plan::plan(&situation, &side.discovery);
        let newcomers = plan::newcomers(node.id, &side.image, image);
        side.image = image.clone();
        self.act(now_us, node.id as usize, |table, now_ms, out| {
            table.set_plan(now_ms, &plan, out);
            newcomers.iter().for_each(|id| table.contact(now_ms, *id, out));
        });
    }

    fn after(&mut self, now_us: u64, event: Event) {
        self.number += 1;
        let at = now_us + 1 + self.rng.below(LATENCY_US);
        self.events.insert((at, self.number), event);
    }

    fn act(&mut self, now_us: u64, at: usize, input: impl FnOnce(&mut Table, u64, &mut Vec<Action>)) {
        let Some(side) = self.sides.get_mut(&at) else { return };
        let mut out = Vec::new();
        input(&mut side.table, now_us / 1_000, &mut out);
        side.table.check();
        let process = side.me.incarnation;
        for Action { peer, stream, what } in out {
            let (connection, news) = match what {
                action::Action::Connect { connection, .. } => (connection, News::Asks),
                action::Action::Ping { connection } => (connection, News::Pings),
                action::Action::Close { .. } => {
                    self.sides.get_mut(&at).expect("it was just here").open.remove(&(peer, stream));
                    continue;
                }
                action::Action::Up { .. }
                | action::Action::LookUp
                | action::Action::Log(_)
                | action::Action::Hint(_) => continue,
            };
            self.after(now_us, Event { from: at, process, route: Route { peer, stream, connection }, news });
        }
    }

    fn happens(&mut self, now_us: u64, event: Event, nodes: &[Node], net: &Net) {
        let Event { from, process, route, news } = event;
        let to = match route.peer {
            Peer::Node(id) => id as usize,
            Peer::Seed(address) => node_at(address),
        };
        let Some(me) = self.sides.get(&from).map(|side| side.me).filter(|me| me.incarnation == process)
        else {
            return;
        };
        let is_reached = reaches(net, from, to);
        let there = self.sides.get(&to).map(|side| side.me).filter(|_| is_reached);
        // A process that is stopped is connected by its host, and says nothing.
        let answers = there.filter(|_| is_running(&nodes[to], now_us));
        match news {
            // What gets no answer at all ends by the link's own deadline.
            News::Asks if is_reached => {
                let news = if there.is_some() { News::Connected } else { News::Failed(Failure::Refused) };
                self.after(now_us, Event { from, process, route, news });
            }
            News::Connected => {
                self.act(now_us, from, |table, now_ms, out| table.connected(now_ms, route, out));
                if let Some(by) = answers {
                    self.act(now_us, to, |table, now_ms, out| table.inbound(now_ms, &me, out));
                    self.after(now_us, Event { from, process, route, news: News::Answered(by) });
                }
            }
            News::Answered(by) if is_reached => {
                let side = self.sides.get_mut(&from).expect("it was just here");
                side.open.insert((route.peer, route.stream), (route.connection, by.incarnation));
                self.act(now_us, from, |table, now_ms, out| table.accepted(now_ms, route, by, out));
            }
            News::Failed(failure) => {
                let side = self.sides.get_mut(&from).expect("it was just here");
                if side
                    .open
                    .get(&(route.peer, route.stream))
                    .is_some_and(|(number, _)| *number == route.connection)
                {
                    side.open.remove(&(route.peer, route.stream));
                }
                self.act(now_us, from, |table, now_ms, out| table.failed(now_ms, route, failure, out));
            }
            News::Pings => {
                let open = self.sides[&from].open.get(&(route.peer, route.stream)).copied();
                let Some((_, other)) = open.filter(|(number, _)| *number == route.connection) else { return };
                if answers.is_some_and(|there| there.incarnation == other) {
                    self.act(now_us, from, |table, now_ms, _| table.received(now_ms, route));
                } else if is_reached && there.is_none_or(|there| there.incarnation != other) {
                    self.after(now_us, Event { from, process, route, news: News::Failed(Failure::Reset) });
                }
            }
            News::Asks | News::Answered(_) => {}
        }
    }

    /// In calm times: everybody is connected with every voter in time. Where the news of a restart got lost in a fault the
    /// one that dialled finds out by the silence, and then has as long.
    pub fn check(&mut self, now_us: u64, nodes: &[Node]) {
        let members: Vec<(&Process, Identity)> = nodes.iter().filter_map(identity).collect();
        let mut lacks = BTreeMap::new();
        for (process, me) in &members {
            let known = process.consensus().members();
            for (other, peer) in members.iter().filter(|(other, _)| other.me != process.me) {
                let is_needed = [process.me, other.me].iter().any(|one| voters(known).contains(&one.node));
                if !is_needed || !known.knows(process.me) || !known.knows(other.me) {
                    continue;
                }
                for stream in [Stream::Raft, Stream::Requests] {
                    let side = self.sides.get(&(me.node_id as usize));
                    let up = side.and_then(|side| side.table.up(Peer::Node(peer.node_id), stream));
                    if up.is_none() {
                        let key = (me.incarnation, peer.incarnation, stream);
                        let since_us = self.lacks.get(&key).copied().unwrap_or(now_us);
                        assert!(
                            now_us - since_us <= HEALED_US,
                            "node {} has no connection to {} for {stream:?}",
                            me.node_id,
                            peer.node_id
                        );
                        lacks.insert(key, since_us);
                    }
                }
            }
        }
        self.lacks = lacks;
    }
}

fn is_running(node: &Node, now_us: u64) -> bool {
    node.process.as_ref().is_some_and(|process| process.stopped_until_us <= now_us)
}

fn voters(members: &Members) -> BTreeSet<i32> {
    members.voters.union(&members.outgoing).copied().collect()
}

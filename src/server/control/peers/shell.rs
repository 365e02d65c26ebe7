//! Carries the machines: gives them their inputs and the time, and does what they ask for.

mod following;
#[cfg(test)]
mod testing;

use super::accept::{self, Accepted};
use super::book::Book;
use super::dial::{self, Dialled};
use super::inbox::{Event, Inbox};
use super::resolver::Resolver;
use super::tls::Tls;
use super::wire::{SCRATCH_BYTES, Scratch};
use super::{Setup, Situation, bulk, status};
use crate::clock::monotonic_ms;
use crate::logging;
use crate::runtime::signal::Signal;
use crate::runtime::task;
use crate::runtime::timer;
use crate::runtime::watchdog::Pulse;
use crate::telemetry::peers::PeerMetrics;
use crate::tls::PeerTls;
use futures_lite::FutureExt;
use ringlog_machine::control_plane::peer::admit::{self, Refusal};
use ringlog_machine::control_plane::peer::discovery::{Discovery, Place, Source};
use ringlog_machine::control_plane::peer::line::{Level, Line};
use ringlog_machine::control_plane::peer::table::{self, Peer, Table};
use ringlog_machine::control_plane::peer::{Identity, Stream, action};
use ringlog_net::peer::VersionRange;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// What no machine has a deadline for is looked at this often: silent connections that were accepted, bulk connections
/// that nobody uses, whether this broker is alone.
const LOOK_MS: u64 = 1_000;
/// Connections that other brokers dialled, at most; one more is refused.
pub const ACCEPTED_MAX: usize = 4 * table::PEERS_MAX;

/// See the module's documentation.
pub(super) struct Shell {
    pub own: Cell<Identity>,
    pub shards: u32,
    pub metadata: VersionRange,
    pub pulse: Arc<Pulse>,
    metrics: Arc<PeerMetrics>,
    /// When they were told last.
    told_ms: Cell<u64>,
    listed: Vec<Place>,
    pub table: RefCell<Table>,
    discovery: RefCell<Discovery>,
    pub situation: RefCell<Situation>,
    pub bulk: bulk::Bulk,
    pub resolver: Resolver,
    dialled: RefCell<BTreeMap<u64, Rc<Dialled>>>,
    /// The connections that may be used, by who is there.
    routes: RefCell<BTreeMap<(i32, Stream), u64>>,
    /// Who is there on any of them.
    present: RefCell<BTreeMap<i32, Identity>>,
    accepted: RefCell<BTreeMap<u64, Rc<Accepted>>>,
    numbers: Cell<u64>,
    books: RefCell<BTreeMap<(Peer, Stream), Rc<Book>>>,
    pub inbox: Inbox,
    pub scratch: Scratch,
    pub tls: Tls,
    /// The plan was made for a broker that is alone.
    alone: Cell<bool>,
    timer: Signal,
    /// When the timer's task looks next; 0 while it does.
    armed_ms: Cell<u64>,
    /// Set when nothing is accepted any more.
    pub listener: Signal,
    /// Nobody is let in any more.
    pub stopping: Cell<bool>,
    stopped: Cell<bool>,
    /// How far this shell's clock is ahead: tests do not wait for what takes long.
    #[cfg(test)]
    pub ahead_ms: Cell<u64>,
    /// When it was last looked what time asks for.
    #[cfg(test)]
    looked_ms: Cell<u64>,
    /// When time was skipped last.
    #[cfg(test)]
    skipped_ms: Cell<u64>,
}

impl Shell {
    pub(super) fn start(setup: Setup, tls: Option<Arc<PeerTls>>) -> Rc<Shell> {
        let Setup { identity, listener, listed, shards, metadata, seed, pulse, metrics } = setup;
        let shell = Rc::new(Shell {
            own: Cell::new(identity),
            shards,
            metadata,
            pulse,
            metrics,
            told_ms: Cell::new(0),
            listed,
            table: RefCell::new(Table::new(identity, seed)),
            discovery: RefCell::new(Discovery::new(seed.rotate_left(32))),
            situation: RefCell::default(),
            bulk: bulk::Bulk::default(),
            resolver: Resolver::default(),
            dialled: RefCell::default(),
            routes: RefCell::default(),
            present: RefCell::default(),
            accepted: RefCell::default(),
            numbers: Cell::new(0),
            books: RefCell::default(),
            inbox: Inbox::default(),
            scratch: Rc::new(RefCell::new(vec![0; SCRATCH_BYTES].into_boxed_slice())),
            tls: Tls::new(tls),
            alone: Cell::new(true),
            timer: Signal::default(),
            armed_ms: Cell::new(0),
            listener: Signal::default(),
            stopping: Cell::new(false),
            stopped: Cell::new(false),
            #[cfg(test)]
            ahead_ms: Cell::new(0),
            #[cfg(test)]
            looked_ms: Cell::new(0),
            #[cfg(test)]
            skipped_ms: Cell::new(0),
        });
        if let Some(listener) = listener {
            if let Ok(own) = listener.local_addr() {
                shell.discovery.borrow_mut().add_own(own);
            }
            task::spawn(accept::listen(Rc::clone(&shell), listener));
        }
        shell.follow();
        task::spawn(keep_time(Rc::clone(&shell)));
        shell
    }

    /// The time that machines are given.
    pub(super) fn now_ms(&self) -> u64 {
        #[cfg(test)]
        return monotonic_ms() + self.ahead_ms.get();
        #[cfg(not(test))]
        monotonic_ms()
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.get()
    }

    pub(super) fn next_number(&self) -> u64 {
        self.numbers.set(self.numbers.get() + 1);
        self.numbers.get()
    }

    /// Whether this broker and that node are voters, or are to be those of a new cluster.
    pub(super) fn is_between_voters(&self, node: i32) -> bool {
        let (me, situation) = (self.own.get().node_id, self.situation.borrow());
        if situation.image.cluster_id().is_none() {
            return self.listed.iter().any(|place| place.source == Source::Listed(node));
        }
        situation.voters.contains(&me) && situation.voters.contains(&node)
    }

    /// Where to dial a node's shards: where a connection to it stands, or else where it is most likely to be.
    pub(super) fn way_to(&self, node: i32) -> Option<SocketAddr> {
        let stands = self.route(node, Stream::Requests).map(|dialled| dialled.address);
        stands.or_else(|| self.discovery.borrow().way_to(node))
    }

    /// The counters of a peer's stream.
    pub(super) fn book(&self, peer: Peer, stream: Stream) -> Rc<Book> {
        Rc::clone(self.books.borrow_mut().entry((peer, stream)).or_default())
    }

    /// Gives the table an input, and does what it asks for.
    pub(super) fn act(self: &Rc<Self>, input: impl FnOnce(&mut Table, u64, &mut Vec<table::Action>)) {
        let mut out = Vec::new();
        input(&mut self.table.borrow_mut(), self.now_ms(), &mut out);
        out.into_iter().for_each(|action| self.carry_out(action));
        self.rearm();
    }

    fn carry_out(self: &Rc<Self>, action: table::Action) {
        let table::Action { peer, stream, what } = action;
        match what {
            action::Action::Connect { connection, address } => {
                if !self.stopping.get() {
                    self.book(peer, stream).attempt();
                    let route = table::Route { peer, stream, connection };
                    let dialled = Rc::new(Dialled::new(route, address));
                    self.dialled.borrow_mut().insert(connection, Rc::clone(&dialled));
                    task::spawn(dial::run(Rc::clone(self), dialled));
                }
            }
            action::Action::Up { connection, identity } => self.came_up(connection, stream, identity),
            action::Action::Ping { connection } => {
                let dialled = self.dialled.borrow().get(&connection).cloned();
                dialled.into_iter().for_each(|dialled| dialled.ping());
            }
            action::Action::Close { connection } => self.forget_dialled(connection),
            action::Action::LookUp => {
                let mut discovery = self.discovery.borrow_mut();
                match peer {
                    Peer::Node(id) => discovery.suspect(self.now_ms(), id),
                    Peer::Seed(address) => discovery.suspect_address(self.now_ms(), address),
                }
            }
            action::Action::Log(line) => self.say(peer, line),
            action::Action::Hint(hint) => {
                let met = self.table.borrow().met(peer).map(|met| met.node_id);
                if let Some(node) = peer.expected().or(met) {
                    self.inbox.tell(Event::Hint { node, hint });
                }
            }
        }
    }

    /// Logs a connection event. A seed has no node id yet and is named by its address.
    fn say(&self, to: Peer, line: Line) {
        let address = match (line, to) {
            (Line::Trying(address) | Line::Failed(address, _), _) | (_, Peer::Seed(address)) => Some(address),
            (_, Peer::Node(_)) => None,
        };
        let (peer, address) = (to.expected(), address.map(tracing::field::display));
        let reason = line.failure().map(|failure| failure.to_string());
        let (down_ms, attempts) = match line {
            Line::Back { away_ms, attempts } => (Some(away_ms), Some(attempts)),
            _ => (None, None),
        };
        // Lost connections are expected during a shutdown.
        match if self.stopping.get() { Level::Debug } else { line.level() } {
            Level::Warn => logging::warn!(peer, address, reason, down_ms, attempts, "{line}"),
            Level::Info => logging::info!(peer, address, reason, down_ms, attempts, "{line}"),
            Level::Debug => logging::debug!(peer, address, reason, down_ms, attempts, "{line}"),
        }
    }

    fn came_up(self: &Rc<Self>, connection: u64, stream: Stream, identity: Identity) {
        let node = identity.node_id;
        self.routes.borrow_mut().insert((node, stream), connection);
        let before = self.present.borrow_mut().insert(node, identity);
        if before.is_none_or(|before| before.incarnation != identity.incarnation) {
            self.inbox.tell(Event::Up { identity });
        }
        if stream == Stream::Bulk
            && let Some(dialled) = self.route(node, stream)
        {
            self.bulk.came_up(&dialled);
        }
    }

    /// The nodes to which requests leave at once.
    pub(super) fn connected(&self) -> Vec<i32> {
        let routes = self.routes.borrow();
        routes.keys().filter(|(_, stream)| *stream == Stream::Requests).map(|(node, _)| *node).collect()
    }

    /// The nodes whose Raft connections this broker has accepted.
    pub(super) fn inbound(&self) -> Vec<i32> {
        let accepted = self.accepted.borrow();
        let hellos = accepted.values().filter_map(|accepted| accepted.hello.get());
        hellos.filter(|hello| hello.stream == Stream::Raft).map(|hello| hello.identity.node_id).collect()
    }

    /// Whether a broker that belongs to a cluster has connected to this one.
    pub(super) fn has_inbound_member(&self) -> bool {
        let accepted = self.accepted.borrow();
        accepted.values().filter_map(|it| it.hello.get()).any(|hello| hello.identity.cluster_id.is_some())
    }

    /// The connection that this broker dialled to a node for a stream, if it may be used.
    pub(super) fn route(&self, node: i32, stream: Stream) -> Option<Rc<Dialled>> {
        let connection = *self.routes.borrow().get(&(node, stream))?;
        self.dialled.borrow().get(&connection).cloned()
    }

    /// Ends a connection that was dialled, or an attempt.
    pub(super) fn forget_dialled(&self, connection: u64) {
        let Some(dialled) = self.dialled.borrow_mut().remove(&connection) else { return };
        dialled.close();
        let Some(node) = dialled.identity.get().map(|identity| identity.node_id) else { return };
        let at = (node, dialled.route.stream);
        let mut routes = self.routes.borrow_mut();
        if routes.get(&at) != Some(&connection) {
            return;
        }
        routes.remove(&at);
        // A node may be there twice: by its id and by an address of the static list.
        let table = self.table.borrow();
        let other = self.dialled.borrow().values().find_map(|other| {
            let same = other.identity.get().is_some_and(|identity| identity.node_id == node);
            let up = table.up(other.route.peer, at.1) == Some(other.route.connection);
            (same && up && other.route.stream == at.1).then_some(other.route.connection)
        });
        if let Some(other) = other {
            routes.insert(at, other);
        }
        if routes.range((node, Stream::Raft)..=(node, Stream::Bulk)).next().is_none() {
            self.present.borrow_mut().remove(&node);
            self.inbox.tell(Event::Gone { node });
        }
    }

    /// The handshake of a connection that this broker dialled was accepted.
    pub(super) fn accepted(self: &Rc<Self>, dialled: &Dialled, identity: Identity) {
        self.act(|table, now, out| table.accepted(now, dialled.route, identity, out));
        self.discover(|discovery, _, out| discovery.on_reached(identity.node_id, dialled.address, out));
        if identity.incarnation == self.own.get().incarnation {
            self.is_own(dialled);
        }
    }

    /// A peer refused this broker.
    pub(super) fn denied(self: &Rc<Self>, dialled: &Dialled, by: Identity, refusal: Refusal) {
        self.act(|table, now, out| table.denied(now, dialled.route, by, refusal, out));
        match refusal {
            Refusal::Myself => self.is_own(dialled),
            Refusal::WrongCluster | Refusal::DuplicateNodeId | Refusal::StaleIncarnation => {
                let node = dialled.route.peer.expected().unwrap_or(by.node_id);
                self.inbox.tell(Event::Refused { by, node, address: dialled.address, refusal });
            }
            _ => {}
        }
    }

    /// An address turned out to be this broker's.
    fn is_own(self: &Rc<Self>, dialled: &Dialled) {
        self.discovery.borrow_mut().add_own(dialled.address);
        self.replan();
    }

    /// A connection was accepted; its handshake begins.
    pub(super) fn enter(&self, accepted: &Rc<Accepted>) {
        let mut all = self.accepted.borrow_mut();
        all.insert(accepted.number, Rc::clone(accepted));
        let unknown = || all.values().filter(|other| other.hello.get().is_none());
        if unknown().count() > accept::HANDSHAKES_MAX
            && let Some(oldest) = unknown().next()
        {
            oldest.wire.close();
        }
    }

    pub(super) fn leave(&self, accepted: &Accepted) {
        self.accepted.borrow_mut().remove(&accepted.number);
    }

    /// Whether no further connection may be admitted for now.
    pub(super) fn is_full(&self) -> bool {
        self.accepted.borrow().len() >= ACCEPTED_MAX + accept::HANDSHAKES_MAX
    }

    /// A process with the node id of this one that is connected now: one on another folder, if there is one.
    pub(super) fn alive(&self, identity: &Identity) -> Option<Identity> {
        let accepted = self.accepted.borrow();
        let here = accepted.values().filter_map(|accepted| accepted.identity());
        let present = self.present.borrow();
        let there = present.get(&identity.node_id).copied();
        let alive = here.chain(there).filter(|other| other.node_id == identity.node_id);
        alive.max_by_key(|other| other.directory != identity.directory)
    }

    /// A handshake was accepted by this broker. A process has one connection for a stream, and a folder one process:
    /// those before are over, whatever TCP says.
    pub(super) fn admitted(self: &Rc<Self>, accepted: &Accepted, hello: admit::Hello) {
        let identity = hello.identity;
        let is_replaced = |other: &Accepted| {
            other.hello.get().is_some_and(|before| {
                let known = before.identity;
                let older = identity.broker_epoch.is_some() && identity.broker_epoch < known.broker_epoch;
                known.node_id == identity.node_id
                    && !older
                    && (known.incarnation != identity.incarnation || before.stream == hello.stream)
            })
        };
        let accepted_before: Vec<Rc<Accepted>> = self.accepted.borrow().values().cloned().collect();
        accepted_before.iter().filter(|other| is_replaced(other)).for_each(|other| other.wire.close());
        accepted.hello.set(Some(hello));
        self.discover(|discovery, now, _| discovery.contact(now, identity.node_id));
        self.on_inbound(&identity, accepted.wire.address);
    }

    /// A peer's handshake was accepted, for any stream.
    pub(super) fn on_inbound(self: &Rc<Self>, from: &Identity, source: SocketAddr) {
        self.act(|table, now, out| table.inbound(now, from, out));
        if self.route(from.node_id, Stream::Requests).is_none() {
            self.discover(|discovery, _, out| discovery.on_inbound(from.node_id, source.ip(), out));
        }
    }

    fn next_deadline(&self, now: u64) -> u64 {
        let table = self.table.borrow().next_deadline();
        let discovery = self.discovery.borrow().next_deadline();
        table.into_iter().chain(discovery).min().unwrap_or(u64::MAX).min(now + LOOK_MS)
    }

    /// Wakes the timer's task where it would look too late.
    fn rearm(&self) {
        if self.armed_ms.get() > self.next_deadline(self.now_ms()) {
            self.timer.set();
        }
    }

    fn on_time(self: &Rc<Self>) {
        let now = self.now_ms();
        self.act(|table, now, out| table.on_time(now, out));
        self.discover(|discovery, now, out| discovery.on_time(now, out));
        let accepted: Vec<Rc<Accepted>> = self.accepted.borrow().values().cloned().collect();
        accepted.iter().for_each(|accepted| accepted.on_time(now));
        if now >= self.told_ms.get() + LOOK_MS {
            self.told_ms.set(now);
            self.metrics.tell(status::status(self).iter().map(status::PeerState::figures).collect());
        }
        let is_alone = self.table.borrow().is_alone(now);
        #[cfg(test)]
        self.looked_ms.set(now);
        if self.bulk.expire(now) || is_alone != self.alone.get() {
            self.replan();
        }
    }

    /// Connections of both directions.
    pub(super) fn wires(&self) -> Vec<Rc<super::wire::Wire>> {
        let dialled = self.dialled.borrow();
        let accepted = self.accepted.borrow();
        let here = accepted.values().map(|accepted| Rc::clone(&accepted.wire));
        dialled.values().filter_map(|dialled| dialled.wire()).chain(here).collect()
    }

    /// Ends everything.
    pub(super) fn stop(&self) {
        self.stopped.set(true);
        self.listener.set();
        self.timer.set();
        let attempts: Vec<u64> = self.dialled.borrow().keys().copied().collect();
        attempts.into_iter().for_each(|connection| self.forget_dialled(connection));
        self.wires().iter().for_each(|wire| wire.close());
    }
}

/// Does what time asks for.
async fn keep_time(shell: Rc<Shell>) {
    while !shell.is_stopped() {
        let now = shell.now_ms();
        // At least a millisecond lies between two looks, whatever a deadline says.
        let next = shell.next_deadline(now).max(now + 1);
        shell.armed_ms.set(next);
        let comes = timer::sleep(Duration::from_millis(next - now));
        comes.or(shell.timer.wait()).await;
        shell.armed_ms.set(0);
        if !shell.is_stopped() {
            shell.on_time();
        }
    }
}

//! A connection that this broker dials: it carries what this broker says, and the answers.

use super::book::Pings;
use super::convert::{identity_of_wire, identity_to_wire, refusal_of_wire, stream_to_wire};
use super::exchange::Calls;
use super::shell::Shell;
use super::socket;
use super::wire::{End, Reader, Wire};
use crate::logging;
use crate::runtime::fd::{self, PollableFd};
use crate::runtime::signal::Signal;
use futures_lite::FutureExt;
use ringlog_machine::control_plane::peer::admit::Refusal;
use ringlog_machine::control_plane::peer::line::Failure;
use ringlog_machine::control_plane::peer::table::{Peer, Route};
use ringlog_machine::control_plane::peer::{Identity, Stream};
use ringlog_net::peer::{Expect, Hello, Kind, Message, VERSIONS};
use std::cell::{Cell, RefCell};
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;

/// An attempt, later a connection.
pub(super) struct Dialled {
    pub route: Route,
    pub address: SocketAddr,
    /// None until it is connected.
    pub wire: RefCell<Option<Rc<Wire>>>,
    /// Who is there; none until the handshake is over.
    pub identity: Cell<Option<Identity>>,
    pub calls: Calls,
    pub pings: Pings,
    given_up: Cell<bool>,
    cancelled: Signal,
}

impl Dialled {
    pub(super) fn new(route: Route, address: SocketAddr) -> Dialled {
        Dialled {
            route,
            address,
            wire: RefCell::default(),
            identity: Cell::new(None),
            calls: Calls::default(),
            pings: Pings::default(),
            given_up: Cell::new(false),
            cancelled: Signal::default(),
        }
    }

    /// The connection, while it may be used.
    pub(super) fn wire(&self) -> Option<Rc<Wire>> {
        self.wire.borrow().clone()
    }

    /// Ends it, whatever it is about.
    pub(super) fn close(&self) {
        self.given_up.set(true);
        self.cancelled.set();
        self.calls.end();
        if let Some(wire) = self.wire() {
            wire.close();
        }
    }

    /// Asks for a sign of life, and measures how long that takes.
    pub(super) fn ping(&self) {
        if let Some(wire) = self.wire() {
            wire.push(&Message::Ping(self.pings.next()), super::CONTROL_QUEUE_BYTES_MAX);
        }
    }
}

/// How a connection ended.
enum Over {
    /// This broker ended it.
    Ours,
    Failed(Failure),
    Denied(Identity, Refusal),
}

impl From<End> for Over {
    fn from(end: End) -> Over {
        match end {
            End::Ours => Over::Ours,
            End::Failed(failure) => Over::Failed(failure),
            End::Malformed(_) => Over::Failed(Failure::Malformed),
        }
    }
}

/// Carries an attempt to its end.
pub(super) async fn run(shell: Rc<Shell>, dialled: Rc<Dialled>) {
    let over = match attempt(&shell, &dialled).await {
        Ok(wire) => talk(&shell, &dialled, &wire).await,
        Err(over) => over,
    };
    shell.pulse.beat();
    let route = dialled.route;
    shell.forget_dialled(route.connection);
    match over {
        Over::Ours => {}
        Over::Failed(failure) => shell.act(|table, now, out| table.failed(now, route, failure, out)),
        Over::Denied(by, refusal) => shell.denied(&dialled, by, refusal),
    }
}

/// Connects.
async fn attempt(shell: &Rc<Shell>, dialled: &Rc<Dialled>) -> Result<Rc<Wire>, Over> {
    let failed = |error: std::io::Error| Over::Failed(socket::failure_to_connect(&error));
    let unreachable = || Over::Failed(Failure::Unreachable);
    let stream = socket::connect(dialled.address).map_err(failed)?;
    let stream: PollableFd<TcpStream> = PollableFd::new(stream).map_err(|_| unreachable())?;
    loop {
        let known = async { fd::writable(&stream).await.map_err(|_| unreachable()) };
        let given_up = async {
            dialled.cancelled.wait().await;
            Ok(())
        };
        known.or(given_up).await?;
        shell.pulse.beat();
        if dialled.given_up.get() {
            return Err(Over::Ours);
        }
        match socket::outcome(stream.get_ref()) {
            None => {}
            Some(Ok(())) => break,
            Some(Err(failure)) => return Err(Over::Failed(failure)),
        }
    }
    let route = dialled.route;
    let is_between_voters = route.peer.expected().is_some_and(|node| shell.is_between_voters(node));
    socket::set_up(stream.get_ref(), is_between_voters).map_err(failed)?;
    let book = shell.book(route.peer, route.stream);
    let wire = Wire::open(stream, dialled.address, book, shell.pulse.clone());
    *dialled.wire.borrow_mut() = Some(Rc::clone(&wire));
    shell.act(|table, now, out| table.connected(now, route, out));
    Ok(wire)
}

/// Says hello, and listens until the connection ends.
async fn talk(shell: &Rc<Shell>, dialled: &Rc<Dialled>, wire: &Rc<Wire>) -> Over {
    let mut reader = Reader::new(wire, Expect::HelloAnswer, &shell.scratch);
    let route = dialled.route;
    let first = async {
        shell.tls.dial(wire, &shell.pulse).await?;
        wire.push(&Message::Hello(hello(shell, route)), super::CONTROL_QUEUE_BYTES_MAX);
        shell.tls.authenticate(wire, reader.next(|| {}).await?)
    };
    match first.await {
        Err(end) => return over(dialled, end),
        Ok(Message::Welcome(welcome)) => {
            let Some(version) = Some(welcome.version).filter(|version| is_spoken(*version)) else {
                return Over::Failed(Failure::Malformed);
            };
            let identity = identity_of_wire(&welcome.identity);
            wire.agreed(version, shell.book(route.peer, route.stream));
            reader.expect(Expect::Open { stream: stream_to_wire(route.stream), version });
            dialled.identity.set(Some(identity));
            shell.accepted(dialled, identity);
        }
        Ok(Message::Refusal(refusal)) => return denial(&refusal),
        Ok(other) => unreachable!("the decoder takes no {:?} here", other.kind()),
    }
    let heard = || shell.table.borrow_mut().received(shell.now_ms(), route);
    loop {
        match reader.next(heard).await.and_then(|message| shell.tls.authenticate(wire, message)) {
            Err(end) => return over(dialled, end),
            Ok(Message::Pong(number)) => wire.ponged(&dialled.pings, number),
            Ok(Message::Ping(number)) => {
                wire.push(&Message::Pong(number), super::CONTROL_QUEUE_BYTES_MAX);
            }
            Ok(Message::Answer(number, answer)) if route.stream == Stream::Requests => {
                if !dialled.calls.answered(number, answer) {
                    return over(dialled, not_expected(Kind::Answer));
                }
            }
            Ok(Message::Refusal(refusal)) => return denial(&refusal),
            Ok(other) => return over(dialled, not_expected(other.kind())),
        }
    }
}

pub(super) fn is_spoken(version: u16) -> bool {
    (VERSIONS.lowest..=VERSIONS.highest).contains(&version)
}

/// What comes back on a connection is answers; whoever has more to say dials.
pub(super) fn not_expected(kind: Kind) -> End {
    End::Malformed(ringlog_net::peer::FrameError::NotExpected { kind })
}

/// The machine only logs a protocol violation; the details are logged here, at debug level.
fn over(dialled: &Dialled, end: End) -> Over {
    if let End::Malformed(error) = end {
        let peer = dialled.route.peer.expected();
        logging::debug!(peer, address = %dialled.address, %error, "invalid frame from peer");
    }
    end.into()
}

fn denial(refusal: &ringlog_net::peer::Refusal) -> Over {
    Over::Denied(identity_of_wire(&refusal.identity), refusal_of_wire(refusal.reason))
}

fn hello(shell: &Shell, route: Route) -> Hello {
    let expected_node_id = match route.peer {
        Peer::Node(id) => Some(id),
        Peer::Seed(_) => None,
    };
    Hello {
        identity: identity_to_wire(&shell.own.get()),
        versions: VERSIONS,
        metadata: shell.metadata,
        stream: stream_to_wire(route.stream),
        expected_node_id,
        shard: 0,
        shards: shell.shards,
    }
}

//! Connections that other brokers dial: they carry what those say, and this broker's answers.

use super::book::{Book, Pings};
use super::convert::{hello_of_wire, identity_to_wire, refusal_to_wire, stream_to_wire, versions};
use super::dial::not_expected;
use super::exchange::{OPEN_REQUESTS_MAX, Responder};
use super::inbox::{Account, Event, UNREAD_BYTES_MAX};
use super::shell::Shell;
use super::socket;
use super::wire::{End, Reader, Wire};
use crate::logging;
use crate::runtime::fd::{self, PollableFd};
use crate::runtime::task;
use crate::runtime::timer::sleep;
use futures_lite::FutureExt;
use ringlog_machine::cluster::metadata::{BrokerState, Image};
use ringlog_machine::control_plane::consensus;
use ringlog_machine::control_plane::peer::admit::{self, Known, Own, Refusal, Service};
use ringlog_machine::control_plane::peer::keepalive::{Due, Keepalive};
use ringlog_machine::control_plane::peer::link::HANDSHAKE_MS;
use ringlog_machine::control_plane::peer::table::Peer;
use ringlog_machine::control_plane::peer::{Identity, Stream};
use ringlog_net::peer as wire;
use ringlog_net::peer::{Expect, Message, Welcome};
use ringlog_platform::address::unmapped;
use std::cell::{Cell, RefCell};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::rc::Rc;
use std::time::Duration;

/// Connections whose handshake is not over. One more, and the oldest of them gives way: strangers who say nothing keep
/// nobody out.
pub const HANDSHAKES_MAX: usize = 256;
/// Bytes of answers that wait to leave on one connection; beyond it no further request is read from it.
pub(super) const ANSWERS_BYTES_MAX: usize = 8 << 20;
/// How long nothing is accepted after that failed.
const ACCEPT_AGAIN: Duration = Duration::from_millis(20);

/// A connection that was accepted.
pub(super) struct Accepted {
    pub number: u64,
    pub wire: Rc<Wire>,
    /// What it said; none until the handshake is over.
    pub hello: Cell<Option<admit::Hello>>,
    keepalive: RefCell<Keepalive>,
    pub pings: Pings,
    account: Rc<Account>,
}

impl Accepted {
    /// Who dialled; none until the handshake is over.
    pub(super) fn identity(&self) -> Option<Identity> {
        self.hello.get().map(|hello| hello.identity)
    }

    /// Looks whether the other side is silent.
    pub(super) fn on_time(&self, now_ms: u64) {
        if self.hello.get().is_none() {
            return;
        }
        let due = {
            let mut keepalive = self.keepalive.borrow_mut();
            if self.wire.take_heard() {
                keepalive.heard(now_ms);
            }
            keepalive.on_time(now_ms)
        };
        match due {
            None => {}
            Some(Due::Ping) => {
                self.wire.push(&Message::Ping(self.pings.next()), ANSWERS_BYTES_MAX);
            }
            Some(Due::Gone) => self.wire.close(),
        }
    }

    fn has_room(&self) -> bool {
        self.account.unread_bytes() < UNREAD_BYTES_MAX
            && self.account.open_requests.get() < OPEN_REQUESTS_MAX
            && self.wire.queued() < ANSWERS_BYTES_MAX
    }

    /// Waits until what came has been taken and answered.
    async fn room(&self) {
        while !self.has_room() && !self.wire.is_closed() {
            self.wire.room.wait().await;
        }
    }
}

/// Accepts until the shell stops.
pub(super) async fn listen(shell: Rc<Shell>, listener: TcpListener) {
    let listener = match listener.set_nonblocking(true).map(|()| PollableFd::new(listener)) {
        Ok(Ok(listener)) => listener,
        Ok(Err(error)) => return logging::error!(%error, "cannot listen for peer connections"),
        Err(error) => return logging::error!(%error, "cannot listen for peer connections"),
    };
    let mut is_failing = false;
    loop {
        let stopped = async {
            shell.listener.wait().await;
            Ok(())
        };
        let ready = fd::readable(&listener).or(stopped).await;
        shell.pulse.beat();
        if shell.is_stopped() {
            return;
        }
        loop {
            let accepted = match (&ready, listener.get_ref().accept()) {
                (Ok(()), Err(error)) if error.kind() == std::io::ErrorKind::WouldBlock => break,
                (_, accepted) => accepted,
            };
            match accepted {
                Ok((stream, address)) => {
                    is_failing = false;
                    task::spawn(serve(Rc::clone(&shell), stream, unmapped(address)));
                }
                Err(error) => {
                    // Out of descriptors, or the peer went away again.
                    if !std::mem::replace(&mut is_failing, true) {
                        logging::warn!(%error, "cannot accept peer connection");
                    }
                    sleep(ACCEPT_AGAIN).await;
                    break;
                }
            }
        }
    }
}

/// Serves a connection until it ends.
async fn serve(shell: Rc<Shell>, stream: TcpStream, address: SocketAddr) {
    let polled = socket::set_up(&stream, false).map(|()| PollableFd::new(stream));
    let Ok(Ok(stream)) = polled else {
        return logging::debug!(%address, "cannot set up accepted peer connection");
    };
    let wire = Wire::open(stream, address, Rc::new(Book::default()), shell.pulse.clone());
    let accepted = Rc::new(Accepted {
        number: shell.next_number(),
        wire,
        hello: Cell::new(None),
        keepalive: RefCell::new(Keepalive::new(shell.now_ms())),
        pings: Pings::default(),
        account: Rc::default(),
    });
    shell.enter(&accepted);
    let end = talk(&shell, &accepted).await;
    shell.pulse.beat();
    match (end, accepted.identity()) {
        (End::Malformed(error), identity) => {
            let peer = identity.map(|identity| identity.node_id);
            logging::warn!(peer, %address, reason = error.to_string(), "closing peer connection");
        }
        (end, _) => logging::debug!(%address, reason = ?end, "inbound peer connection ended"),
    }
    accepted.wire.close();
    shell.leave(&accepted);
}

async fn talk(shell: &Rc<Shell>, accepted: &Rc<Accepted>) -> End {
    let wire = &accepted.wire;
    let mut reader = Reader::new(wire, Expect::Hello, &shell.scratch);
    let late = async {
        sleep(Duration::from_millis(HANDSHAKE_MS)).await;
        Err(End::Failed(ringlog_machine::control_plane::peer::line::Failure::TimedOut))
    };
    let first = async {
        shell.tls.accept(wire, &shell.pulse).await?;
        shell.tls.authenticate(wire, reader.next(|| {}).await?)
    };
    let hello = match first.or(late).await {
        Ok(Message::Hello(hello)) => hello,
        Ok(other) => unreachable!("the decoder takes no {:?} here", other.kind()),
        Err(end) => return end,
    };
    let asked = hello_of_wire(&hello);
    let verdict = judge(shell, &asked, shell.alive(&asked.identity).as_ref());
    let id = asked.identity.node_id;
    logging::debug!(peer = id, address = %wire.address, stream = ?asked.stream, case = verdict.label, "received peer handshake");
    let has_room = !shell.is_full() && (asked.stream != Stream::Data || hello.shard < shell.shards);
    let answer = verdict.answer.and_then(|at| if has_room { Ok(at) } else { Err(Refusal::NotReady) });
    let version = match answer {
        Ok(version) => version,
        Err(refusal) => {
            refuse(shell, wire, refusal);
            // What leaves within the time of a handshake is heard; nobody waits longer for that.
            let late = async {
                sleep(Duration::from_millis(HANDSHAKE_MS)).await;
                End::Ours
            };
            let left = async { reader.next(|| {}).await.err().unwrap_or(End::Ours) };
            return match left.or(late).await {
                End::Malformed(_) => End::Ours,
                end => end,
            };
        }
    };
    wire.push(&Message::Welcome(welcome(shell, version)), ANSWERS_BYTES_MAX);
    if asked.stream == Stream::Data {
        return hand_over(shell, wire, asked.identity, hello.shard).await;
    }
    wire.agreed(version, shell.book(Peer::Node(id), asked.stream));
    reader.expect(Expect::Open { stream: stream_to_wire(asked.stream), version });
    if shell.is_between_voters(id) {
        wire.is_between_voters();
    }
    shell.admitted(accepted, asked);
    listen_to(shell, accepted, &mut reader, &asked).await
}

/// What follows on this connection is between two shards.
async fn hand_over(shell: &Rc<Shell>, wire: &Wire, from: Identity, shard: u32) -> End {
    wire.flushed().await;
    shell.on_inbound(&from, wire.address);
    // A follower that is gone without a word is noticed soon.
    if let Ok(connection) = wire.hand_over()
        && socket::set_up_data(&connection.socket).is_ok()
    {
        shell.inbox.tell(Event::Follower { from, shard: shard as usize, connection });
    }
    End::Ours
}

async fn listen_to(
    shell: &Rc<Shell>,
    accepted: &Rc<Accepted>,
    reader: &mut Reader,
    hello: &admit::Hello,
) -> End {
    let (wire, account, from) = (&accepted.wire, &accepted.account, hello.identity);
    let member = consensus::Peer { node: from.node_id, directory: from.directory };
    loop {
        accepted.room().await;
        let message = match reader.next(|| {}).await {
            Ok(message) => message,
            Err(end) => return end,
        };
        match message {
            Message::Pong(number) => wire.ponged(&accepted.pings, number),
            Message::Ping(number) => {
                wire.push(&Message::Pong(number), usize::MAX);
            }
            Message::Raft(frame) => {
                let bytes = frame.len();
                shell.inbox.deliver(Event::Raft { from: member, frame }, bytes, account, wire);
            }
            Message::Request(number, request) if hello.stream == Stream::Requests => {
                let bytes = request.body.len();
                let answer = Responder::new(number, wire, account);
                shell.inbox.deliver(Event::Asked { from, request, answer }, bytes, account, wire);
            }
            Message::Refusal(_) => return End::Ours,
            other => return not_expected(other.kind()),
        }
    }
}

/// Says no, or no longer; the connection closes when that has left.
pub(super) fn refuse(shell: &Shell, wire: &Wire, refusal: Refusal) {
    let identity = identity_to_wire(&shell.own.get());
    let reason = refusal_to_wire(refusal);
    wire.push(&Message::Refusal(wire::Refusal { identity, reason }), usize::MAX);
    wire.finish();
}

fn welcome(shell: &Shell, version: u16) -> Welcome {
    Welcome { identity: identity_to_wire(&shell.own.get()), version, shard: 0, shards: shell.shards }
}

/// What this broker thinks of a hello.
pub(super) fn judge(shell: &Shell, hello: &admit::Hello, alive: Option<&Identity>) -> admit::Verdict {
    let situation = shell.situation.borrow();
    let service = match hello.stream {
        _ if shell.stopping.get() => Service::Stopping,
        Stream::Data if !situation.has_shards => Service::NotReady,
        _ => Service::Ready,
    };
    let own = Own {
        identity: shell.own.get(),
        versions: versions(),
        metadata_level: situation.metadata_level,
        service,
    };
    admit::decide(&own, hello, known(&situation.image, hello.identity.node_id).as_ref(), alive)
}

fn known(image: &Image, node: i32) -> Option<Known> {
    let broker = image.broker(node)?;
    Some(Known {
        directory: broker.directory,
        incarnation: broker.incarnation,
        broker_epoch: broker.epoch,
        fenced: broker.state == BrokerState::Fenced,
    })
}

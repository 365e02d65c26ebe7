//! Connections that carry replication: both sides say here who they are, then the socket is a shard's.

use super::convert::{identity_of_wire, identity_to_wire};
use super::dial::is_spoken;
use super::shell::Shell;
use super::socket;
use super::wire::{Reader, Wire};
use crate::logging;
use crate::runtime::fd::{self, PollableFd};
use crate::runtime::timer::sleep;
use crate::transport::Detached;
use futures_lite::FutureExt;
use ringlog_machine::control_plane::peer::Identity;
use ringlog_machine::control_plane::peer::admit::judge_answer;
use ringlog_machine::control_plane::peer::link::HANDSHAKE_MS;
use ringlog_net::peer::{Expect, Hello, Message, Stream, VERSIONS};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// Closes a connection that was not given away.
struct Attempt(Rc<Wire>);

impl Drop for Attempt {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Connects to a shard of another broker. None where that does not work out now. What this one says there counts for the
/// registration that is named: the one that the shell knows may be older, or newer, than that of the shard which asks.
pub(super) async fn dial(
    shell: &Rc<Shell>,
    (node, shard): (i32, usize),
    broker_epoch: i64,
) -> Option<Detached> {
    let address = shell.way_to(node)?;
    let late = async {
        sleep(Duration::from_millis(HANDSHAKE_MS)).await;
        None
    };
    let answer = greet(shell, (node, shard), broker_epoch, address).or(late).await;
    let is_there = answer.as_ref().is_some_and(|(_, answer)| is_by(shell, node, answer));
    shell.discover(|discovery, now, out| {
        discovery.note_way(now, node, address, is_there);
        if is_there {
            discovery.on_reached(node, address, out);
        }
    });
    match answer? {
        (attempt, Message::Welcome(welcome)) if is_spoken(welcome.version) => attempt.0.hand_over().ok(),
        (_, Message::Refusal(refusal)) => {
            logging::debug!(
                peer = node,
                reason = refusal.reason.to_string(),
                "leader rejected the replication connection"
            );
            None
        }
        _ => None,
    }
}

/// Whether the node itself answered: one that refuses for now is there all the same.
fn is_by(shell: &Shell, node: i32, answer: &Message) -> bool {
    let identity = match answer {
        Message::Welcome(welcome) => &welcome.identity,
        Message::Refusal(refusal) => &refusal.identity,
        _ => return false,
    };
    judge_answer(&shell.own.get(), Some(node), &identity_of_wire(identity)).is_ok()
}

/// Connects and says hello. Gives what is answered to that.
async fn greet(
    shell: &Rc<Shell>,
    (node, shard): (i32, usize),
    broker_epoch: i64,
    address: SocketAddr,
) -> Option<(Attempt, Message)> {
    let stream = PollableFd::new(socket::connect(address).ok()?).ok()?;
    loop {
        fd::writable(&stream).await.ok()?;
        shell.pulse.beat();
        match socket::outcome(stream.get_ref()) {
            None => {}
            Some(Ok(())) => break,
            Some(Err(_)) => return None,
        }
    }
    socket::set_up_data(stream.get_ref()).ok()?;
    let attempt = Attempt(Wire::open(stream, address, Rc::default(), shell.pulse.clone()));
    let wire = &attempt.0;
    shell.tls.dial(wire, &shell.pulse).await.ok()?;
    let identity = Identity { broker_epoch: Some(broker_epoch), ..shell.own.get() };
    let hello = Hello {
        identity: identity_to_wire(&identity),
        versions: VERSIONS,
        metadata: shell.metadata,
        stream: Stream::Data,
        expected_node_id: Some(node),
        shard: u32::try_from(shard).ok()?,
        shards: shell.shards,
    };
    wire.push(&Message::Hello(hello), usize::MAX);
    let answer = Reader::new(wire, Expect::HelloAnswer, &shell.scratch).next(|| {}).await.ok()?;
    let answer = shell.tls.authenticate(wire, answer).ok()?;
    Some((attempt, answer))
}

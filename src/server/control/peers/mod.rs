//! The connections between brokers, on the control executor: carries `machine::peer`, which decides whom to dial, when,
//! and who is let in, and `net::peer`'s frames.
//!
//! ```text
//!   set_situation            send_raft, send_bulk, request             next
//!        |                              |                                ^
//!        v                              v                                |
//!   plan -> Table -> dial: a connection for each peer and stream      Inbox <- accept: what others dialled
//!             ^            queue -> writer                               frames, requests -> answers
//!   Discovery, resolver
//! ```
//!
//! What a broker has to say to another travels on a connection that it dialled itself, so between two brokers both
//! dial. Only answers come back: those to requests, and pongs.
//!
//! Nobody who sends waits. Every connection has a queue of bounded bytes and a task that writes it; what does not fit
//! is dropped and counted (Raft and snapshots send again) or refused (requests).

mod accept;
mod book;
mod bulk;
mod convert;
mod data;
mod dial;
mod exchange;
mod inbox;
mod resolver;
mod shell;
mod socket;
mod status;
#[cfg(test)]
mod tests;
mod tls;
mod wire;

use crate::clock::monotonic_ms;
use crate::runtime::timer::sleep;
use crate::runtime::watchdog::Pulse;
use crate::telemetry::peers::PeerMetrics;
use crate::tls::PeerTls;
use crate::transport::Detached;
use bytes::Bytes;
use dial::Dialled;
use futures_lite::FutureExt;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::control_plane::consensus;
use ringlog_machine::control_plane::peer::discovery::Place;
use ringlog_machine::control_plane::peer::{Identity, Stream};
use ringlog_net::peer::{Answer, Message, RAFT_BYTES_MAX, REQUEST_BYTES_MAX, Request, VersionRange};
use shell::Shell;
use std::collections::BTreeSet;
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

pub use accept::HANDSHAKES_MAX;
pub use bulk::BULK_IDLE_MS;
pub use exchange::{Lost, REQUESTS_MAX, Responder};
pub use inbox::{Event, NOTICES_MAX, UNREAD_BYTES_MAX};
pub use resolver::LOOKUPS_MAX;
pub use shell::ACCEPTED_MAX;
pub use status::{PeerState, StreamState};

/// Bytes of Raft frames that wait to leave to one peer; one frame more may.
pub const RAFT_QUEUE_BYTES_MAX: usize = 32 << 20;
/// Bytes of a snapshot that wait to leave to one peer; one frame more may.
pub const BULK_QUEUE_BYTES_MAX: usize = 8 << 20;
/// Bytes of requests that wait to leave to one peer; one frame more may.
pub const REQUESTS_QUEUE_BYTES_MAX: usize = 32 << 20;
/// Bytes that wait to leave where a hello, a ping or a pong is queued: behind more it would be late anyway.
const CONTROL_QUEUE_BYTES_MAX: usize = RAFT_QUEUE_BYTES_MAX;
/// How long a broker that stops tries to say so.
const STOP_MS: u64 = 500;

const _: () =
    assert!(RAFT_QUEUE_BYTES_MAX >= RAFT_BYTES_MAX && REQUESTS_QUEUE_BYTES_MAX >= REQUEST_BYTES_MAX);
const _: () = assert!(BULK_QUEUE_BYTES_MAX >= 4 * consensus::CHUNK_BYTES, "what consensus has under way");

/// What a broker's connections start with.
pub struct Setup {
    /// Who it is.
    pub identity: Identity,
    /// Where other brokers connect to; none where none can.
    pub listener: Option<TcpListener>,
    /// The static list (`--voters`, seeds).
    pub listed: Vec<Place>,
    /// How many shards it has.
    pub shards: u32,
    /// Levels of the metadata's records that this build can apply.
    pub metadata: VersionRange,
    /// Jitter and the order of look-ups follow from it.
    pub seed: u64,
    /// Shows the watchdog that the executor does something.
    pub pulse: Arc<Pulse>,
    /// Where the figures of every peer are shown; told once a second.
    pub metrics: Arc<PeerMetrics>,
}

/// What a broker knows of its cluster, as far as connections depend on it.
#[derive(Clone, Default)]
pub struct Situation {
    /// The metadata.
    pub image: Arc<Image>,
    /// The level that its records have; none before there is a cluster.
    pub metadata_level: Option<u16>,
    /// The voters of the metadata log; none before there is a cluster.
    pub voters: BTreeSet<i32>,
    /// Where nodes are that this broker talks to although they are neither registered nor voters: those that join, and,
    /// for one that joins, the voters.
    pub others: Vec<Place>,
    /// Whether this broker's shards run, so that others can follow what they lead.
    pub has_shards: bool,
    /// Nodes that are being sent a snapshot. Whoever is sent something by [`Peers::send_bulk`] counts as one.
    pub snapshots: BTreeSet<i32>,
}

/// See the module's documentation. Copies are the same connections; they live on the executor that started them.
#[derive(Clone)]
pub struct Peers(Rc<Shell>);

/// A request that is forgotten when nobody waits for it any more.
struct Call {
    dialled: Rc<Dialled>,
    number: u64,
}

impl Drop for Call {
    fn drop(&mut self) {
        self.dialled.calls.forget(self.number);
    }
}

impl Peers {
    /// Starts listening and dialling on the present executor, with TLS between brokers if `tls` is set.
    ///
    /// # Panics
    /// Outside of an executor.
    pub(crate) fn start(setup: Setup, tls: Option<Arc<PeerTls>>) -> Peers {
        Peers(Shell::start(setup, tls))
    }

    /// The broker learnt its cluster's id or its own epoch. Connections that stand stay, but for those of other clusters.
    pub fn set_identity(&self, identity: Identity) {
        let before = self.0.own.replace(identity);
        self.0.table.borrow_mut().set_own(identity);
        if before.cluster_id != identity.cluster_id {
            self.0.judge_again();
        }
    }

    /// The metadata, the voters or the snapshots under way have changed.
    pub fn set_situation(&self, situation: Situation) {
        self.0.set_situation(situation);
    }

    /// Sends a frame of the consensus group. Dropped where no connection to that very folder stands, and where the
    /// queue is full.
    pub fn send_raft(&self, to: consensus::Peer, frame: Bytes) {
        self.send(to, Stream::Raft, frame, RAFT_QUEUE_BYTES_MAX);
    }

    /// Sends a part of a snapshot, on a connection of its own. Where there is none, one is asked for, and the frame is
    /// held for it. Dropped where the queue is full, and where the node has another folder.
    pub fn send_bulk(&self, to: consensus::Peer, frame: Bytes) {
        let shell = &self.0;
        let is_new = shell.bulk.want(shell.now_ms(), to.node);
        if shell.route(to.node, Stream::Bulk).is_some() {
            self.send(to, Stream::Bulk, frame, BULK_QUEUE_BYTES_MAX);
        } else if !shell.bulk.hold(to, frame) {
            shell
                .book(ringlog_machine::control_plane::peer::table::Peer::Node(to.node), Stream::Bulk)
                .drop_frame();
        }
        if is_new {
            shell.replan();
        }
    }

    fn send(&self, to: consensus::Peer, stream: Stream, frame: Bytes, bytes_max: usize) {
        let Some(dialled) = self.0.route(to.node, stream) else { return };
        let is_it = dialled.identity.get().is_some_and(|identity| identity.directory == to.directory);
        if let Some(wire) = dialled.wire()
            && is_it
            && !wire.push(&Message::Raft(frame), bytes_max)
        {
            wire.book().drop_frame();
        }
    }

    /// Asks a node, and waits for its answer until the deadline, in milliseconds of the monotone clock. The timeout
    /// that the node is told follows from that.
    ///
    /// # Errors
    /// Why there is no answer; [`Lost`] says whether the node may do what was asked all the same.
    pub async fn request(&self, to: i32, request: Request, deadline_ms: u64) -> Result<Answer, Lost> {
        let left_ms = deadline_ms.saturating_sub(monotonic_ms());
        if left_ms == 0 {
            return Err(Lost::TimedOut);
        }
        let dialled = self.0.route(to, Stream::Requests).ok_or(Lost::NotConnected)?;
        let wire = dialled.wire().ok_or(Lost::NotConnected)?;
        let (number, told) = dialled.calls.begin().ok_or(Lost::Busy)?;
        let _call = Call { dialled: Rc::clone(&dialled), number };
        let request = Request { timeout_ms: u32::try_from(left_ms).unwrap_or(u32::MAX), ..request };
        if !wire.push(&Message::Request(number, request), REQUESTS_QUEUE_BYTES_MAX) {
            wire.book().drop_frame();
            return Err(Lost::Busy);
        }
        let answer = async { told.await.map_err(|_| Lost::Broken) };
        let late = async {
            sleep(Duration::from_millis(left_ms)).await;
            Err(Lost::TimedOut)
        };
        answer.or(late).await
    }

    /// Connects to a shard of another broker, to follow partitions that it leads, in the name of this registration. None where
    /// that does not work out now.
    pub async fn dial_data(&self, to: i32, shard: usize, broker_epoch: i64) -> Option<Detached> {
        data::dial(&self.0, (to, shard), broker_epoch).await
    }

    /// Waits for the next thing that a peer said or that became of one. There is one who waits.
    pub async fn next(&self) -> Event {
        self.0.inbox.next().await
    }

    /// The next one, if it is there.
    #[must_use]
    pub fn try_next(&self) -> Option<Event> {
        self.0.inbox.try_next()
    }

    /// Whether requests to this node leave at once.
    #[must_use]
    pub fn up(&self, node: i32) -> bool {
        self.0.route(node, Stream::Requests).is_some()
    }

    /// Whether the name of a peer is being looked up.
    #[must_use]
    pub fn is_looking_up(&self) -> bool {
        self.0.resolver.is_busy()
    }

    /// The nodes to which requests leave at once.
    #[must_use]
    pub fn connected(&self) -> Vec<i32> {
        self.0.connected()
    }

    /// The nodes whose Raft connections this broker has accepted.
    pub(crate) fn inbound(&self) -> Vec<i32> {
        self.0.inbound()
    }

    /// Whether a broker that belongs to a cluster has connected to this one.
    pub(crate) fn has_inbound_member(&self) -> bool {
        self.0.has_inbound_member()
    }

    /// How every peer stands.
    #[must_use]
    pub fn status(&self) -> Vec<PeerState> {
        status::status(&self.0)
    }

    /// Tells those who are connected that this broker stops, and ends every connection. Nothing is dialled or accepted
    /// any more.
    pub async fn stop(&self) {
        let shell = &self.0;
        shell.stopping.set(true);
        let wires = shell.wires();
        wires.iter().for_each(|wire| {
            accept::refuse(shell, wire, ringlog_machine::control_plane::peer::admit::Refusal::Stopping)
        });
        let deadline_ms = monotonic_ms() + STOP_MS;
        while wires.iter().any(|wire| !wire.is_closed()) && monotonic_ms() < deadline_ms {
            sleep(Duration::from_millis(1)).await;
        }
        shell.stop();
    }
}

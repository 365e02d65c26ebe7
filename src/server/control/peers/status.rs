//! How the peers stand, for metrics and people.

use super::shell::Shell;
use crate::telemetry::peers::{PeerFigures, StreamFigures};
use ringlog_machine::control_plane::control::LinkFigures;
use ringlog_machine::control_plane::peer::table::{Peer, Standing};
use ringlog_machine::control_plane::peer::{Identity, Stream};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// How a peer stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerState {
    /// Its node id: the one that is looked for, else that of whoever answered last.
    pub node: Option<i32>,
    /// The address of the static list that it is looked for at; none where it is looked for by its node id.
    pub seed: Option<SocketAddr>,
    /// Who answered last.
    pub met: Option<Identity>,
    /// Whether the stream that speaks for it stands.
    pub is_up: bool,
    /// Since when it is up, or away, in milliseconds before now.
    pub since_ms: u64,
    /// The circuit breaker is open: it is tried only now and then.
    pub is_given_up: bool,
    /// Its streams.
    pub streams: Vec<StreamState>,
}

/// How a stream stands: the connection that this broker dials, and what is counted of both directions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamState {
    /// Which.
    pub stream: Stream,
    /// Whether it may be used.
    pub is_up: bool,
    /// When it is tried next, in milliseconds from now.
    pub next_attempt_ms: Option<u64>,
    /// Attempts to connect so far.
    pub attempts: u64,
    /// Bytes sent to the peer, on connections of either side.
    pub sent_bytes: u64,
    /// Bytes received from it.
    pub received_bytes: u64,
    /// Frames that were dropped because too much waited.
    pub dropped_frames: u64,
    /// How long the last ping took to be answered, in microseconds.
    pub round_trip_us: Option<u64>,
}

impl PeerState {
    /// The same as people are told it, of all streams together.
    pub fn link_figures(&self) -> LinkFigures {
        let streams = || self.streams.iter();
        LinkFigures {
            is_up: self.is_up,
            since_ms: self.since_ms,
            is_breaker_open: self.is_given_up,
            next_attempt_ms: streams().filter_map(|stream| stream.next_attempt_ms).min(),
            attempts: streams().map(|stream| stream.attempts).sum(),
            round_trip_us: streams().filter_map(|stream| stream.round_trip_us).min().filter(|_| self.is_up),
        }
    }

    /// The same as metrics show it.
    pub(super) fn figures(&self) -> PeerFigures {
        let named = self.node.map(|node| node.to_string());
        let stream = |stream: &StreamState| StreamFigures {
            stream: match stream.stream {
                Stream::Raft => "raft",
                Stream::Requests => "requests",
                Stream::Data => "data",
                Stream::Bulk => "bulk",
            },
            attempts: stream.attempts,
            sent_bytes: stream.sent_bytes,
            received_bytes: stream.received_bytes,
            dropped_frames: stream.dropped_frames,
            next_attempt_ms: stream.next_attempt_ms,
            round_trip_us: stream.round_trip_us,
        };
        PeerFigures {
            // One that is looked for at an address and has never answered is known by that only.
            peer: named.or(self.seed.map(|seed| seed.to_string())).unwrap_or_default(),
            is_up: self.is_up,
            is_given_up: self.is_given_up,
            streams: self.streams.iter().map(stream).collect(),
        }
    }
}

pub(super) fn status(shell: &Shell) -> Vec<PeerState> {
    let (now, table) = (shell.now_ms(), shell.table.borrow());
    let mut peers: BTreeMap<Peer, PeerState> = BTreeMap::new();
    for standing in table.standings() {
        let Standing { peer, stream, .. } = standing;
        let met = table.met(peer).copied();
        let state = peers.entry(peer).or_insert_with(|| PeerState {
            node: peer.expected().or(met.map(|met| met.node_id)),
            seed: match peer {
                Peer::Seed(address) => Some(address),
                Peer::Node(_) => None,
            },
            met,
            is_up: false,
            since_ms: 0,
            is_given_up: false,
            streams: Vec::new(),
        });
        if standing.leads {
            state.is_up = standing.is_up;
            state.is_given_up = standing.is_given_up;
            state.since_ms = now.saturating_sub(standing.since_ms);
        }
        let book = shell.book(peer, stream);
        state.streams.push(StreamState {
            stream,
            is_up: standing.is_up,
            next_attempt_ms: standing.due_ms.map(|due| due.saturating_sub(now)),
            attempts: book.attempts(),
            sent_bytes: book.sent(),
            received_bytes: book.received(),
            dropped_frames: book.dropped(),
            round_trip_us: book.round_trip_us(),
        });
    }
    peers.into_values().collect()
}

//! Brokers that are connected: what one says, the other hears.

use super::lab::*;
use super::strangers::{dial, receive, send};
use crate::control::peers::RAFT_QUEUE_BYTES_MAX;
use crate::control::peers::accept::ANSWERS_BYTES_MAX;
use crate::control::peers::exchange::{Lost, REQUESTS_MAX};
use crate::telemetry::metrics::Metrics;
use bytes::Bytes;
use ringlog_machine::control_plane::peer::Stream;
use ringlog_machine::control_plane::peer::action::Hint;
use ringlog_net::peer as net;
use ringlog_net::peer::{Expect, Message};
use std::net::SocketAddr;
use std::sync::Arc;
use uuid::Uuid;

fn frames(node: &Node) -> Vec<Bytes> {
    let raft = node.seen().into_iter().filter_map(|seen| match seen {
        Seen::Raft { frame, .. } => Some(frame),
        _ => None,
    });
    raft.collect()
}

fn number(index: u32) -> Bytes {
    Bytes::copy_from_slice(&index.to_le_bytes())
}

#[test]
fn raft_frames_arrive_in_order_with_the_folder_of_their_sender() {
    let nodes = cluster(3);
    let to = nodes[0].identity;
    for node in &nodes[1..] {
        node.with(move |peers| (0..1_000).for_each(|index| peers.send_raft(member(to), number(index))));
    }
    for node in &nodes[1..] {
        let from = member(node.identity);
        nodes[0].sees("the last frame", |seen| *seen == Seen::Raft { from, frame: number(999) });
        let frames: Vec<Bytes> = nodes[0]
            .seen()
            .into_iter()
            .filter_map(|seen| match seen {
                Seen::Raft { from: sender, frame } if sender == from => Some(frame),
                _ => None,
            })
            .collect();
        assert_eq!(frames, (0..1_000).map(number).collect::<Vec<_>>());
    }
    for node in &nodes {
        let others: Vec<i32> = (1..=3).filter(|id| *id != node.identity.node_id).collect();
        let mut up: Vec<i32> = node
            .seen()
            .iter()
            .filter_map(|seen| match seen {
                Seen::Up(identity) => Some(identity.node_id),
                _ => None,
            })
            .collect();
        up.sort_unstable();
        assert_eq!(up, others, "each is said to be up once");
        assert_eq!(node.lines("WARN", "") + node.lines("ERROR", ""), 0, "{}", node.log());
    }
}

#[test]
fn a_frame_for_another_folder_is_dropped() {
    let (one, two) = pair();
    let mut other = two.identity;
    other.directory = Uuid::from_u128(4_711);
    one.send_raft(other, &b"not yours"[..]);
    one.send_raft(two.identity, &b"yours"[..]);
    two.sees("its own", |seen| matches!(seen, Seen::Raft { .. }));
    assert_eq!(frames(&two), [&b"yours"[..]]);
}

#[test]
fn many_requests_are_under_way_and_each_gets_its_own_answer() {
    let (one, two) = pair();
    let lost = one.request(2, request(SILENCE, Bytes::new()), crate::clock::monotonic_ms() + 300);
    let told: Vec<_> =
        (0..REQUESTS_MAX as u32 - 1).map(|i| one.request(2, request(ECHO, number(i)), far_off())).collect();
    for (index, told) in (0..).zip(told) {
        assert_eq!(told.recv().unwrap().unwrap().body, number(index));
    }
    assert_eq!(lost.recv().unwrap(), Err(Lost::TimedOut));
    two.is_answered(1);
    assert_eq!(
        one.request(9, request(ECHO, Bytes::new()), far_off()).recv().unwrap(),
        Err(Lost::NotConnected)
    );
}

#[test]
fn no_more_requests_wait_than_may() {
    let (one, two) = pair();
    let waiting: Vec<_> =
        (0..REQUESTS_MAX).map(|_| one.request(2, request(SILENCE, Bytes::new()), far_off())).collect();
    let more = one.request(2, request(ECHO, Bytes::new()), far_off());
    assert_eq!(more.recv().unwrap(), Err(Lost::Busy));
    two.kill();
    for told in waiting {
        assert_eq!(told.recv().unwrap(), Err(Lost::Broken), "who waits hears at once that it broke");
    }
}

#[test]
fn answers_that_nobody_reads_hold_up_their_asker_alone() {
    const MANY: u64 = 8;
    let (one, two) = pair();
    let (mut socket, _) = dial(&one, identity(3, 1), net::Stream::Requests);
    // What is asked for is far more than the answering side keeps for one connection.
    for index in 0..MANY {
        send(&mut socket, &Message::Request(index, request(MANY_BYTES, number(4 << 20))));
    }
    one.until("full of answers", |peers| {
        peers.0.wires().iter().any(|wire| wire.queued() >= ANSWERS_BYTES_MAX)
    });
    (MANY..2 * MANY).for_each(|index| send(&mut socket, &Message::Request(index, request(ECHO, number(1)))));
    (0..20).for_each(|_| two.is_answered(1));
    // The one that was waited for when the queue filled may be taken, and no other.
    let later = one.seen().iter().filter(|seen| **seen == Seen::Asked { from: 3, code: ECHO }).count();
    assert!(later <= 1, "{later} are taken before the answers to what was asked before have left");
    let open = Expect::Open { stream: net::Stream::Requests, version: net::VERSION_HIGHEST };
    for index in 0..2 * MANY {
        let answer = receive(&mut socket, open);
        assert!(matches!(answer, Some(Message::Answer(number, _)) if number == index), "{index}");
    }
}

#[test]
fn a_peer_that_does_not_read_holds_up_nobody_and_what_does_not_fit_is_counted() {
    let (one, deaf) = (listener(), listener());
    let places = listed(&[(1, one.local_addr().unwrap()), (2, deaf.local_addr().unwrap())]);
    let three = listener();
    let all = [places, listed(&[(3, three.local_addr().unwrap())])].concat();
    let one = Node::start(identity(1, 1), one, &all);
    let three = Node::start(identity(3, 1), three, &all);
    let deaf_identity = identity(2, 1);
    let _streams = super::strangers::welcome_all(deaf, deaf_identity);
    one.is_connected_to(deaf_identity);
    one.is_connected_to(three.identity);
    let frame = Bytes::from(vec![1; 4 << 20]);
    let count = 2 * RAFT_QUEUE_BYTES_MAX / frame.len();
    one.with(move |peers| (0..count).for_each(|_| peers.send_raft(member(deaf_identity), frame.clone())));
    one.is_answered(3);
    one.send_raft(three.identity, &b"here"[..]);
    three.sees("a frame", |seen| matches!(seen, Seen::Raft { .. }));
    let dropped = |node: &Node| {
        let status = node.status();
        let deaf = status.iter().find(|peer| peer.node == Some(2)).unwrap();
        deaf.streams.iter().find(|stream| stream.stream == Stream::Raft).unwrap().dropped_frames
    };
    assert!((1..count as u64).contains(&dropped(&one)), "{}", dropped(&one));
}

#[test]
fn a_snapshot_gets_a_connection_of_its_own_and_keeps_its_order() {
    let (one, two) = pair();
    let brokers: [(_, SocketAddr, i64); 2] = [(one.identity, one.address, 5), (two.identity, two.address, 6)];
    one.set_situation(&brokers, &[1, 2]);
    two.set_situation(&brokers, &[1, 2]);
    let to = two.identity;
    one.with(move |peers| (0..8).for_each(|index| peers.send_bulk(member(to), number(index))));
    two.sees("what was held", |seen| matches!(seen, Seen::Raft { frame, .. } if *frame == number(7)));
    one.with(move |peers| peers.send_bulk(member(to), number(8)));
    two.sees("what came later", |seen| matches!(seen, Seen::Raft { frame, .. } if *frame == number(8)));
    assert_eq!(frames(&two), (0..9).map(number).collect::<Vec<_>>());
    let bulk = |node: &Node| {
        let status = node.status();
        status.iter().flat_map(|peer| &peer.streams).any(|stream| stream.stream == Stream::Bulk)
    };
    assert!(bulk(&one) && !bulk(&two));
    one.pass(crate::control::peers::BULK_IDLE_MS);
    one.until("without the connection", |peers| peers.0.route(2, Stream::Bulk).is_none());
    assert!(!bulk(&one));
    assert_eq!(one.lines("WARN", "") + two.lines("WARN", ""), 0, "{}{}", one.log(), two.log());
}

#[test]
fn round_trips_and_bytes_are_counted() {
    let (one, two) = pair();
    one.is_answered(2);
    one.pass(10_000);
    let status = one.status();
    assert_eq!(status.len(), 1);
    let peer = &status[0];
    assert_eq!((peer.node, peer.is_up, peer.is_given_up), (Some(2), true, false));
    assert_eq!(peer.met, Some(two.identity));
    for stream in &peer.streams {
        assert!(stream.is_up && stream.sent_bytes > 0 && stream.received_bytes > 0);
        assert!(stream.round_trip_us.is_some() && stream.attempts == 1, "{stream:?}");
    }
    one.pass(10_000);
    let text = Metrics::new(Vec::new(), &Arc::default()).with_peers(Arc::clone(&one.metrics)).encode();
    assert!(text.lines().any(|line| line == "ringlog_peer_up{peer=\"2\"} 1"), "{text}");
    assert!(text.contains("ringlog_peer_round_trip_seconds{peer=\"2\",stream=\"raft\"}"), "{text}");
}

#[test]
fn who_stops_says_so() {
    let (one, two) = pair();
    let log = two.stop();
    assert!(!log.contains("WARN") && !log.contains("ERROR"), "{log}");
    one.sees("it go", |seen| *seen == Seen::Gone(2));
    one.logs("peer=2", "rejected by the peer: stopping");
    one.sees("a hint", |seen| matches!(seen, Seen::Hint(2, Hint::Broken | Hint::Gone { .. })));
    assert!(!one.seen().iter().any(|seen| matches!(seen, Seen::Refused { .. })));
    assert_eq!(
        one.request(2, request(ECHO, Bytes::new()), far_off()).recv().unwrap(),
        Err(Lost::NotConnected)
    );
}

//! Brokers that go and come back.

use super::lab::*;
use super::strangers::{Proxy, dial, receive, send, skip_until_heard};
use ringlog_machine::control_plane::peer::Stream;
use ringlog_machine::control_plane::peer::action::{Hint, Proof};
use ringlog_net::peer as net;
use ringlog_net::peer::{Expect, Message};

#[test]
fn one_that_comes_back_elsewhere_is_found_by_what_it_registered() {
    let mut nodes = cluster(3);
    let brokers: Vec<_> = nodes.iter().map(|node| (node.identity, node.address, 5)).collect();
    nodes.iter().for_each(|node| node.set_situation(&brokers, &[1, 2, 3]));
    let old = nodes.pop().unwrap();
    let gone = old.identity;
    old.kill();
    for node in &nodes {
        node.sees("it go", |seen| *seen == Seen::Gone(3));
        node.forget_seen();
    }
    let at = listener();
    let back = Node::start(identity(3, 2), at, &listed(&[(1, nodes[0].address), (2, nodes[1].address)]));
    let mut brokers = brokers;
    brokers[2] = (back.identity, back.address, 9);
    for node in [&nodes[0], &nodes[1], &back] {
        node.set_situation(&brokers, &[1, 2, 3]);
    }
    for node in &nodes {
        node.is_connected_to(back.identity);
        back.is_connected_to(node.identity);
        node.sees("it come up", |seen| *seen == Seen::Up(back.identity));
        node.sees("that the old one is gone", |seen| {
            let proof = Proof::Answered { incarnation: back.identity.incarnation };
            *seen == Seen::Hint(3, Hint::Gone { incarnation: Some(gone.incarnation), proof })
        });
        node.is_answered(3);
        back.is_answered(node.identity.node_id);
        assert_eq!(node.lines("ERROR", ""), 0);
    }
}

#[test]
fn shards_are_dialled_where_their_broker_is_whatever_a_list_says() {
    let way = |node: &Node| node.with(|peers| peers.0.way_to(2));
    // Here nobody ever answers.
    let dark = listener();
    let dark_address = dark.local_addr().unwrap();
    let one = Node::start(identity(1, 1), listener(), &listed(&[(2, dark_address)]));
    assert_eq!(way(&one), Some(dark_address), "nothing else is known");
    let two = Node::start(identity(2, 1), listener(), &[]);
    let brokers = [(one.identity, one.address, 5), (two.identity, two.address, 6)];
    one.set_situation(&brokers, &[1]);
    two.set_situation(&brokers, &[1]);
    one.spawn(|peers| async move {
        // On a busy machine a handshake may take too long.
        for _ in 0..20 {
            if peers.dial_data(2, 0, 5).await.is_some() {
                return;
            }
        }
    });
    two.sees("a follower", |seen| *seen == Seen::Follower { from: 1, shard: 0 });
    assert_eq!(way(&one), Some(two.address));
    // One that is connected is there, wherever it says that it is.
    let (one, two) = pair();
    one.set_situation(&[(one.identity, one.address, 5), (two.identity, dark_address, 6)], &[1, 2]);
    assert_eq!(way(&one), Some(two.address));
}

/// The kernel tears down a killed node's ring asynchronously, and the ring holds the old listener until then.
fn listen_again(address: std::net::SocketAddr) -> std::net::TcpListener {
    let mut listener = None;
    ringlog_tests::broker::eventually("the old listener is closed", || {
        listener = std::net::TcpListener::bind(address).ok();
        listener.is_some()
    });
    listener.expect("it was bound")
}

#[test]
fn one_that_is_away_costs_few_attempts_and_one_line_each_way() {
    let (one, two) = pair();
    one.skip(2_000);
    one.logs("INFO", ": connected to peer peer=2");
    let (address, before) = (two.address, one.attempts());
    two.kill();
    one.sees("it go", |seen| *seen == Seen::Gone(2));
    // Time also passes by itself: what counts is what the machines believe.
    let mut attempts = 0;
    loop {
        let peer = one.status().remove(0);
        if peer.since_ms >= 10_000 {
            break;
        }
        attempts = peer.streams.iter().map(|stream| stream.attempts).sum::<u64>() - before;
        one.skip(20);
        one.until("done with its attempts", |peers| {
            peers.status()[0].streams[0].next_attempt_ms.is_some_and(|ms| ms > 0)
        });
    }
    assert!((5..=7).contains(&attempts), "{attempts} attempts\n{}", one.log());
    assert_eq!((one.lines("WARN", ""), one.lines("ERROR", "")), (1, 0), "{}", one.log());
    assert!(one.status()[0].is_given_up);
    let at = listen_again(address);
    let back = Node::start(identity(2, 2), at, &listed(&[(1, one.address)]));
    one.is_connected_to(back.identity);
    one.skip(2_000);
    one.logs("INFO", "reconnected to peer peer=2");
    assert_eq!(
        (one.lines("WARN", ""), one.lines("INFO", "reconnected to peer peer=2")),
        (1, 1),
        "{}",
        one.log()
    );
}

#[test]
fn a_link_that_is_silent_one_way_ends_and_is_dialled_again() {
    let (at_one, at_two) = (listener(), listener());
    let proxy = Proxy::start(at_two.local_addr().unwrap());
    let address_one = at_one.local_addr().unwrap();
    let one = Node::start(identity(1, 1), at_one, &listed(&[(2, proxy.address)]));
    let two = Node::start(identity(2, 1), at_two, &listed(&[(1, address_one)]));
    one.is_connected_to(two.identity);
    two.is_connected_to(one.identity);
    one.skip(2_000);
    // Nothing comes back any more, though everything gets there.
    proxy.silence();
    one.send_raft(two.identity, &b"it gets there"[..]);
    two.sees("the frame", |seen| matches!(seen, Seen::Raft { .. }));
    // It asks first, and then gives up.
    one.skip(10_000);
    one.until("asking", |peers| !peers.0.is_at_peace());
    one.skip(10_000);
    one.sees("it go", |seen| *seen == Seen::Gone(2));
    proxy.speak();
    one.is_connected_to(two.identity);
    two.is_connected_to(one.identity);
    one.is_answered(2);
    two.is_answered(1);
    assert_eq!(one.lines("ERROR", "") + two.lines("ERROR", ""), 0);
    assert!(one.lines("WARN", "") <= 1, "{}", one.log());
}

#[test]
fn the_accepting_side_asks_who_is_silent_and_ends_the_connection() {
    let one = Node::start(identity(1, 1), listener(), &[]);
    let (mut socket, _) = dial(&one, identity(2, 1), net::Stream::Requests);
    let open = Expect::Open { stream: net::Stream::Requests, version: net::VERSION_HIGHEST };
    skip_until_heard(&one, &socket);
    assert_eq!(receive(&mut socket, open), Some(Message::Ping(1)));
    // Whatever comes counts as a sign of life.
    send(&mut socket, &Message::Request(1, request(ECHO, bytes::Bytes::new())));
    assert!(matches!(receive(&mut socket, open), Some(Message::Answer(1, _))));
    skip_until_heard(&one, &socket);
    assert_eq!(receive(&mut socket, open), Some(Message::Ping(2)));
    skip_until_heard(&one, &socket);
    assert_eq!(receive(&mut socket, open), None, "it is closed");
}

#[test]
fn a_new_process_at_the_same_address_replaces_the_connections_of_the_old_one() {
    let (one, two) = pair();
    let (old, address) = (two.identity, two.address);
    two.kill();
    one.sees("it go", |seen| *seen == Seen::Gone(2));
    let at = listen_again(address);
    let back = Node::start(identity(2, 2), at, &listed(&[(1, one.address)]));
    // Its contact closes the breaker: nobody waits for a probe.
    one.is_connected_to(back.identity);
    back.is_connected_to(one.identity);
    one.sees("that the old one is gone", |seen| {
        let proof = Proof::Answered { incarnation: back.identity.incarnation };
        *seen == Seen::Hint(2, Hint::Gone { incarnation: Some(old.incarnation), proof })
    });
    one.until("left with the new one", move |peers| {
        let new = peers.0.alive(&identity(2, 2));
        new.is_some_and(|new| new.incarnation == identity(2, 2).incarnation)
            && peers.0.route(2, Stream::Raft).is_some()
    });
}

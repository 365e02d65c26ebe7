//! Those who have no place here: other clusters, other folders, clients, strangers.

use super::lab::*;
use crate::control::peers::HANDSHAKES_MAX;
use crate::control::peers::convert::identity_to_wire;
use ringlog_machine::control_plane::peer::Identity;
use ringlog_machine::control_plane::peer::admit::Refusal;
use ringlog_net::peer as net;
use ringlog_net::peer::{Decoder, Expect, Hello, Message, RefusalReason, VERSIONS, VersionRange};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use uuid::Uuid;

/// Carries bytes between two sockets, and can stop carrying those that come back.
pub struct Proxy {
    pub address: SocketAddr,
    silent: Arc<AtomicBool>,
}

impl Proxy {
    pub fn start(to: SocketAddr) -> Proxy {
        let at = listener();
        let address = at.local_addr().unwrap();
        let silent = Arc::new(AtomicBool::new(false));
        let is_silent = Arc::clone(&silent);
        // Its threads end with the connections, or with the process.
        thread::spawn(move || {
            for client in at.incoming().flatten() {
                let Ok(server) = TcpStream::connect(to) else { continue };
                let (there, back) = (client.try_clone().unwrap(), server.try_clone().unwrap());
                let never = Arc::new(AtomicBool::new(false));
                thread::spawn(move || carry(there, server, &never));
                let is_silent = Arc::clone(&is_silent);
                thread::spawn(move || carry(back, client, &is_silent));
            }
        });
        Proxy { address, silent }
    }

    pub fn silence(&self) {
        self.silent.store(true, Ordering::SeqCst);
    }

    pub fn speak(&self) {
        self.silent.store(false, Ordering::SeqCst);
    }
}

/// What was swallowed once leaves a hole: such a connection carries nothing ever again.
fn carry(mut from: TcpStream, mut to: TcpStream, is_silent: &AtomicBool) {
    let mut bytes = [0; 4_096];
    let mut is_holed = false;
    loop {
        let count = match from.read(&mut bytes) {
            Ok(count @ 1..) => count,
            // The watchdogs' signals reach every thread.
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
            _ => break,
        };
        is_holed |= is_silent.load(Ordering::SeqCst);
        if !is_holed && to.write_all(&bytes[..count]).is_err() {
            break;
        }
    }
    let _ = to.shutdown(std::net::Shutdown::Both);
    let _ = from.shutdown(std::net::Shutdown::Both);
}

pub fn hello(identity: Identity, stream: net::Stream, expected: i32) -> Hello {
    Hello {
        identity: identity_to_wire(&identity),
        versions: VERSIONS,
        metadata: VersionRange { lowest: 1, highest: 3 },
        stream,
        expected_node_id: Some(expected),
        shard: 0,
        shards: 1,
    }
}

pub fn send(socket: &mut TcpStream, message: &Message) {
    let encoded = message.encode(net::VERSION_HIGHEST);
    socket.write_all(&[&encoded.head[..], &encoded.body].concat()).unwrap();
}

/// The next message; none where the connection ends instead.
pub fn receive(socket: &mut TcpStream, expect: Expect) -> Option<Message> {
    // Not plain reads: the watchdogs' signals reach every thread.
    let mut bytes = vec![0; net::HEAD_BYTES];
    socket.read_exact(&mut bytes).ok()?;
    let length = u32::from_le_bytes(bytes[12..16].try_into().unwrap()) as usize;
    bytes.resize(net::HEAD_BYTES + length, 0);
    socket.read_exact(&mut bytes[net::HEAD_BYTES..]).ok()?;
    let frame = Decoder::new(expect).feed(&mut &bytes[..]).unwrap().expect("a whole frame was fed");
    Some(Message::open(frame).unwrap())
}

/// Dials a broker and says hello, until that is answered: on a busy machine a handshake may take too long.
pub fn dial(node: &Node, identity: Identity, stream: net::Stream) -> (TcpStream, Message) {
    loop {
        let mut socket = TcpStream::connect(node.address).unwrap();
        send(&mut socket, &Message::Hello(hello(identity, stream, node.identity.node_id)));
        match receive(&mut socket, Expect::HelloAnswer) {
            Some(answer) => return (socket, answer),
            None => node.logs("DEBUG", "TimedOut"),
        }
    }
}

/// Waits until nothing more comes.
fn is_closed(socket: &mut TcpStream) -> bool {
    let ended = socket.read_to_end(&mut Vec::new());
    ended.is_ok() || ended.is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionReset)
}

/// Lets a broker's machines believe that time passes until it has something to say here, or closes.
pub fn skip_until_heard(node: &Node, socket: &TcpStream) {
    socket.set_nonblocking(true).unwrap();
    for _ in 0..60 {
        if socket.peek(&mut [0]).is_ok() {
            return socket.set_nonblocking(false).unwrap();
        }
        node.skip(1_000);
        node.until("aware of it", |peers| peers.0.has_looked());
    }
    panic!("nothing came in a minute\n{}", node.log());
}

/// A broker that lets everybody in and then neither reads nor writes. Its connections end with the receiver.
pub fn welcome_all(
    at: TcpListener,
    identity: Identity,
) -> std::sync::mpsc::Receiver<(net::Stream, TcpStream)> {
    let (keep, kept) = std::sync::mpsc::channel();
    thread::spawn(move || {
        for mut socket in at.incoming().flatten() {
            let Some(Message::Hello(hello)) = receive(&mut socket, Expect::Hello) else { continue };
            let identity = identity_to_wire(&identity);
            send(
                &mut socket,
                &Message::Welcome(net::Welcome {
                    identity,
                    version: net::VERSION_HIGHEST,
                    shard: 0,
                    shards: 1,
                }),
            );
            if keep.send((hello.stream, socket)).is_err() {
                return;
            }
        }
    });
    kept
}

fn alone() -> Node {
    Node::start(identity(1, 1), listener(), &[])
}

#[test]
fn a_broker_of_another_cluster_is_refused_and_told() {
    let one = alone();
    let mut other = identity(2, 1);
    other.cluster_id = Some(Uuid::from_u128(4));
    let two = Node::start(other, listener(), &listed(&[(1, one.address)]));
    two.sees("why", |seen| *seen == Seen::Refused { by: 1, refusal: Refusal::WrongCluster });
    assert!(!one.seen().iter().any(|seen| matches!(seen, Seen::Up(_) | Seen::Asked { .. })));
    assert_eq!((two.lines("ERROR", ""), one.lines("ERROR", ""), one.lines("WARN", "")), (0, 0, 0));
}

#[test]
fn a_second_folder_with_a_node_id_in_use_is_refused_and_told() {
    let (one, two) = pair();
    let mut other = identity(2, 5);
    other.directory = Uuid::from_u128(9_999);
    let copy = Node::start(other, listener(), &listed(&[(1, one.address)]));
    copy.sees("why", |seen| *seen == Seen::Refused { by: 1, refusal: Refusal::DuplicateNodeId });
    one.is_answered(2);
    two.is_answered(1);
}

#[test]
fn an_older_process_is_refused_and_one_without_a_place_is_put_out() {
    let (one, two) = pair();
    // The cluster knows broker 2 as another process on another folder, in service.
    let mut newer = identity(2, 7);
    newer.directory = Uuid::from_u128(4_000);
    one.set_situation(&[(one.identity, one.address, 5), (newer, two.address, 8)], &[1]);
    two.sees("why", |seen| *seen == Seen::Refused { by: 1, refusal: Refusal::DuplicateNodeId });
    let mut stale = two.identity;
    stale.broker_epoch = Some(3);
    let (_, answer) = dial(&one, stale, net::Stream::Requests);
    assert!(matches!(answer, Message::Refusal(it) if it.reason == RefusalReason::StaleIncarnation));
}

#[test]
fn a_process_has_one_connection_for_a_stream_and_a_folder_one_process() {
    let one = alone();
    let (mut first, _) = dial(&one, identity(2, 1), net::Stream::Raft);
    let (mut requests, _) = dial(&one, identity(2, 1), net::Stream::Requests);
    let (mut again, _) = dial(&one, identity(2, 1), net::Stream::Raft);
    assert!(is_closed(&mut first), "the one before is over");
    one.until("left with two", |peers| peers.0.wires().len() == 2);
    let (_restarted, answer) = dial(&one, identity(2, 2), net::Stream::Raft);
    assert!(matches!(answer, Message::Welcome(_)));
    assert!(is_closed(&mut again) && is_closed(&mut requests), "the process before is over");
    one.until("left with one", |peers| peers.0.wires().len() == 1);
}

#[test]
fn a_fresh_node_is_let_in_for_raft_and_requests_and_a_registered_one_for_data() {
    let one = alone();
    let mut fresh = identity(2, 1);
    fresh.cluster_id = None;
    for stream in [net::Stream::Raft, net::Stream::Requests] {
        let (_, answer) = dial(&one, fresh, stream);
        let Message::Welcome(welcome) = answer else { panic!("{answer:?}") };
        assert_eq!(welcome.identity, identity_to_wire(&one.identity));
    }
    let (mut socket, answer) = dial(&one, fresh, net::Stream::Data);
    assert!(matches!(answer, Message::Refusal(_)) && is_closed(&mut socket), "{answer:?}");
    let mut registered = identity(2, 1);
    registered.broker_epoch = Some(6);
    let brokers = [(one.identity, one.address, 5), (registered, one.address, 6)];
    one.set_situation(&brokers, &[1]);
    let (_socket, answer) = dial(&one, registered, net::Stream::Data);
    assert!(matches!(answer, Message::Welcome(_)), "{answer:?}");
    one.sees("a follower", |seen| matches!(seen, Seen::Follower { from: 2, shard: 0 }));
}

#[test]
fn who_was_let_in_by_a_broker_without_a_cluster_is_told_when_it_has_another() {
    let mut own = identity(1, 1);
    own.cluster_id = None;
    let one = Node::start(own, listener(), &[]);
    let (mut socket, answer) = dial(&one, identity(2, 1), net::Stream::Requests);
    assert!(matches!(answer, Message::Welcome(_)), "{answer:?}");
    own.cluster_id = Some(Uuid::from_u128(99));
    one.with(move |peers| peers.set_identity(own));
    let told = receive(&mut socket, Expect::HelloAnswer).expect("it is told");
    assert!(matches!(told, Message::Refusal(it) if it.reason == RefusalReason::WrongCluster), "{told:?}");
    assert!(is_closed(&mut socket));
}

#[test]
fn garbage_is_cut_off_with_one_line() {
    let one = alone();
    let mut cut_off = 0;
    let mut expect_cut = |mut socket: TcpStream, cause: &str| {
        assert!(is_closed(&mut socket));
        cut_off += 1;
        one.until("down to its own", |peers| peers.0.wires().is_empty());
        assert_eq!(
            (one.lines("WARN", "closing peer connection"), one.lines("WARN", cause)),
            (cut_off, 1),
            "{}",
            one.log()
        );
    };
    // A client on the wrong port.
    let mut socket = TcpStream::connect(one.address).unwrap();
    socket.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    expect_cut(socket, "not the peer protocol");
    // A head that promises more than any frame may hold, before the handshake and behind it.
    let too_long = |message: &Message, length: u32| {
        let mut head = message.encode(net::VERSION_HIGHEST).head;
        head.truncate(net::HEAD_BYTES);
        head[12..16].copy_from_slice(&length.to_le_bytes());
        let crc = crc32fast::hash(&head[8..]);
        head[4..8].copy_from_slice(&crc.to_le_bytes());
        head
    };
    let mut socket = TcpStream::connect(one.address).unwrap();
    socket.write_all(&too_long(&Message::Hello(hello(identity(2, 1), net::Stream::Raft, 1)), 4_096)).unwrap();
    expect_cut(socket, "Hello frame of 4096 bytes");
    let (mut socket, answer) = dial(&one, identity(2, 1), net::Stream::Raft);
    assert!(matches!(answer, Message::Welcome(_)));
    socket.write_all(&too_long(&Message::Raft(bytes::Bytes::new()), 1 << 30)).unwrap();
    expect_cut(socket, "Raft frame of 1073741824 bytes");
    // What has no place on this stream.
    let (mut socket, _) = dial(&one, identity(2, 1), net::Stream::Raft);
    send(&mut socket, &Message::Request(1, request(ECHO, bytes::Bytes::new())));
    expect_cut(socket, "unexpected Request frame");
    // Answers to what was never asked.
    let (mut socket, _) = dial(&one, identity(2, 1), net::Stream::Requests);
    send(&mut socket, &Message::Answer(1, net::Answer { error: 0, body: bytes::Bytes::new() }));
    expect_cut(socket, "unexpected Answer frame");
    assert!(one.seen().iter().all(|seen| !matches!(seen, Seen::Raft { .. } | Seen::Asked { .. })));
}

#[test]
fn an_answer_to_what_was_never_asked_ends_the_connection() {
    let at = listener();
    let address = at.local_addr().unwrap();
    let one = Node::start(identity(1, 1), listener(), &listed(&[(2, address)]));
    let streams = welcome_all(at, identity(2, 1));
    one.is_connected_to(identity(2, 1));
    let mut both: Vec<(net::Stream, TcpStream)> = (0..2).map(|_| streams.recv().unwrap()).collect();
    let (_, requests) = both.iter_mut().find(|(stream, _)| *stream == net::Stream::Requests).unwrap();
    let _waiting = one.request(2, request(SILENCE, bytes::Bytes::new()), far_off());
    send(requests, &Message::Answer(7, net::Answer { error: 0, body: bytes::Bytes::new() }));
    one.logs(
        "DEBUG",
        &format!("invalid frame from peer peer=2 address={address} error=unexpected Answer frame"),
    );
    // It is dialled again, as after any other end.
    while !matches!(streams.recv().unwrap(), (net::Stream::Requests, _)) {}
}

#[test]
fn who_says_nothing_is_closed_in_time_and_keeps_nobody_out() {
    let (one, _two) = pair();
    let mut silent: Vec<TcpStream> =
        (0..2 * HANDSHAKES_MAX).map(|_| TcpStream::connect(one.address).unwrap()).collect();
    // The first ones gave way, and the broker goes on letting others in.
    let (_socket, answer) = dial(&one, identity(3, 1), net::Stream::Raft);
    assert!(matches!(answer, Message::Welcome(_)));
    assert!(silent.iter_mut().all(is_closed), "all of them end");
    assert!(one.lines("DEBUG", "reason=Ours") > 0, "{}", one.log());
    assert!(one.lines("DEBUG", "reason=Failed(TimedOut)") > 0, "{}", one.log());
    one.is_answered(2);
}

#[test]
fn a_broker_finds_others_by_name_and_does_not_connect_to_itself() {
    let (at_one, at_two) = (listener(), listener());
    let ports = [at_one.local_addr().unwrap().port(), at_two.local_addr().unwrap().port()];
    let by_id: Vec<String> = (1..).zip(ports).map(|(id, port)| format!("{id}@localhost:{port}")).collect();
    let one = Node::start(identity(1, 1), at_one, &by_id);
    let two = Node::start(identity(2, 1), at_two, &by_id);
    one.is_connected_to(two.identity);
    two.is_connected_to(one.identity);
    // Nobody is named: every address is tried, also its own, which answers that it is.
    let at_three = listener();
    let anyone: Vec<String> = ports
        .into_iter()
        .chain([at_three.local_addr().unwrap().port()])
        .map(|port| format!("localhost:{port}"))
        .collect();
    let three = Node::start(identity(3, 1), at_three, &anyone);
    three.until("in touch with both", |peers| peers.up(1) && peers.up(2));
    three.is_answered(1);
    three.is_answered(2);
    for node in [&one, &two, &three] {
        assert_eq!(node.lines("ERROR", "") + node.lines("WARN", ""), 0, "{}", node.log());
    }
}

#[test]
fn a_broker_that_learns_an_address_is_its_own_forgets_it() {
    let at = listener();
    let port = at.local_addr().unwrap().port();
    let proxy = Proxy::start(at.local_addr().unwrap());
    let one = Node::start(identity(1, 1), at, &[proxy.address.to_string(), format!("127.0.0.1:{port}")]);
    one.until("left without peers", |peers| peers.status().is_empty() && peers.0.wires().is_empty());
    assert!(!one.seen().iter().any(|seen| matches!(seen, Seen::Up(_) | Seen::Refused { .. })));
}

//! The port for other brokers, and somebody there who is none.

use bytes::Bytes;
use ringlog_net::peer::{Decoder, Expect, Hello, Identity, Message, Request, Stream, VERSIONS, VersionRange};
use ringlog_tests::broker::PATIENCE;
use ringlog_tests::cluster::Cluster;
use std::io::{Read, Write};
use std::net::TcpStream;
use uuid::Uuid;

/// Codes of requests, and their bodies in MessagePack.
const WHAT: (u16, &[u8]) = (1, &[0xc0]);
const LEARN_ALL: (u16, &[u8]) = (6, &[0]);

struct Stranger {
    socket: TcpStream,
    decoder: Decoder,
    received: Vec<u8>,
}

impl Stranger {
    fn connect(address: &str) -> Stranger {
        let socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut stranger =
            Stranger { socket, decoder: Decoder::new(Expect::HelloAnswer), received: Vec::new() };
        let (directory, incarnation) = (Uuid::new_v4(), Uuid::new_v4());
        stranger.send(&Message::Hello(Hello {
            identity: Identity { node_id: 77, cluster_id: None, directory, incarnation, broker_epoch: None },
            versions: VERSIONS,
            metadata: VersionRange { lowest: 1, highest: u16::MAX },
            stream: Stream::Requests,
            expected_node_id: None,
            shard: 0,
            shards: 1,
        }));
        let Message::Welcome(welcome) = stranger.next() else { panic!("whoever may want to join is let in") };
        stranger.decoder.expect(Expect::Open { stream: Stream::Requests, version: welcome.version });
        stranger
    }

    fn send(&mut self, message: &Message) {
        let frame = message.encode(if matches!(message, Message::Hello(_)) { 1 } else { VERSIONS.highest });
        self.socket.write_all(&[&frame.head[..], &frame.body].concat()).unwrap();
    }

    fn ask(&mut self, number: u64, (code, body): (u16, &'static [u8])) {
        let body = Bytes::from_static(body);
        self.send(&Message::Request(number, Request { code, version: 1, timeout_ms: 1_000, body }));
    }

    fn next(&mut self) -> Message {
        loop {
            let mut rest = &self.received[..];
            let frame = self.decoder.feed(&mut rest).unwrap();
            self.received = rest.to_vec();
            if let Some(frame) = frame {
                return Message::open(frame).unwrap();
            }
            let mut bytes = [0; 4096];
            let count = self.socket.read(&mut bytes).unwrap();
            assert!(count > 0, "the connection stands");
            self.received.extend_from_slice(&bytes[..count]);
        }
    }
}

#[test]
fn a_stranger_is_told_where_it_is_and_not_what_is_decided() {
    let cluster = Cluster::start(3);
    let mut stranger = Stranger::connect(cluster.peer_address(1));
    stranger.ask(1, LEARN_ALL);
    stranger.ask(2, WHAT);
    // Both would be answered at once, one after the other.
    let Message::Answer(2, answer) = stranger.next() else { panic!("only the second is answered") };
    assert!(answer.error == 0 && !answer.body.is_empty());
}

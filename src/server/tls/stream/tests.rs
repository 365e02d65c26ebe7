//! A [`Stream`] as the server, against rustls's buffered client, over a pipe that moves few bytes at a time.

use super::*;
use crate::tls::testing::configs;
use rustls::ClientConnection;
use std::collections::VecDeque;

/// Takes `room` bytes, and then blocks.
#[derive(Default)]
struct Socket {
    bytes: VecDeque<u8>,
    room: usize,
    writes: usize,
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(self.room);
        self.bytes.extend(&bytes[..count]);
        (self.room, self.writes) = (self.room - count, self.writes + 1);
        if count == 0 { Err(ErrorKind::WouldBlock.into()) } else { Ok(count) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn ciphertext_of(client: &mut ClientConnection) -> VecDeque<u8> {
    let mut bytes = Vec::new();
    while client.wants_write() {
        client.write_tls(&mut bytes).unwrap();
    }
    bytes.into()
}

/// Gives ciphertext to the client, and returns the plaintext.
fn feed(client: &mut ClientConnection, bytes: &mut VecDeque<u8>) -> Vec<u8> {
    let mut plaintext = Vec::new();
    while !bytes.is_empty() {
        client.read_tls(bytes).unwrap();
        client.process_new_packets().unwrap();
        let _ = client.reader().read_to_end(&mut plaintext);
    }
    plaintext
}

fn connected(protocol: &str) -> (Stream, ClientConnection) {
    let (server, client) = configs(protocol);
    let mut server = server.accept().unwrap();
    let mut client = ClientConnection::new(client, "localhost".try_into().unwrap()).unwrap();
    client.set_buffer_limit(None);
    while server.is_handshaking() {
        let (mut input, mut output) = (ciphertext_of(&mut client), VecDeque::new());
        assert!(!input.is_empty());
        while server.receive((&mut input).take(7)).unwrap() > 0 {
            server.process().unwrap();
        }
        server.flush(&mut output).unwrap();
        feed(&mut client, &mut output);
    }
    (server, client)
}

fn pattern(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at % 251) as u8).collect()
}

fn holds_no_buffer(stream: &Stream) -> bool {
    stream.unread.capacity() + stream.decrypted.capacity() + stream.unsent.bytes.capacity() == 0
}

#[test]
fn reads_return_the_same_bytes_however_they_are_split() {
    let sent = pattern(300_000);
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let (mut server, mut client) = connected(protocol);
        for (room, piece) in [(1 << 20, u64::MAX), (1_000, u64::MAX), (40_000, 999), (RECORD_BYTES, 20_000)] {
            client.writer().write_all(&sent).unwrap();
            let (mut input, mut received) = (ciphertext_of(&mut client), Vec::new());
            while !input.is_empty() || server.has_input() {
                let deliver = |bytes: &[u8]| received.extend_from_slice(bytes);
                match server.read(room, deliver, |buffer| (&mut input).take(piece).read(buffer)) {
                    Ok(count) => assert!((1..=room).contains(&count)),
                    Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
                }
                assert!(server.decrypted.len() <= 2 * RECORD_BYTES + OVERHEAD_BYTES);
            }
            assert!(received == sent && holds_no_buffer(&server), "{protocol}, {room}, {piece}");
        }
    }
}

#[test]
fn a_write_is_complete_only_when_its_ciphertext_is_sent() {
    let pieces = [1, 70, 300_000, 5, RECORD_BYTES, 1].map(pattern);
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let (mut server, mut client) = connected(protocol);
        for room in [usize::MAX, 100_000, 997] {
            let (mut slices, mut socket) =
                (pieces.each_ref().map(|piece| IoSlice::new(piece)), Socket::default());
            let mut rest = &mut slices[..];
            while !rest.is_empty() {
                socket.room = room;
                match server.write(rest, &mut socket) {
                    Ok(count) => IoSlice::advance_slices(&mut rest, count),
                    Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
                }
            }
            assert!(feed(&mut client, &mut socket.bytes) == pieces.concat() && holds_no_buffer(&server));
            assert!(room < usize::MAX || socket.writes == 2, "{} writes", socket.writes);
        }
    }
}

#[test]
fn both_directions_continue_after_a_key_update() {
    let (mut server, mut client) = connected("TLSv1.3");
    for _ in 0..3 {
        client.refresh_traffic_keys().unwrap();
        client.writer().write_all(b"request").unwrap();
        let (mut input, mut output) = (ciphertext_of(&mut client), VecDeque::new());
        assert_eq!(server.read(100, |_| {}, |buffer| input.read(buffer)).unwrap(), 7);
        assert_eq!(server.write(&[IoSlice::new(b"response")], &mut output).unwrap(), 8);
        assert_eq!(feed(&mut client, &mut output), b"response");
    }
}

#[test]
fn the_end_of_the_stream_follows_the_last_bytes() {
    let (mut server, mut client) = connected("TLSv1.3");
    client.writer().write_all(b"last").unwrap();
    client.send_close_notify();
    let (mut input, mut output) = (ciphertext_of(&mut client), VecDeque::new());
    assert_eq!(server.read(100, |_| {}, |buffer| input.read(buffer)).unwrap(), 4);
    assert!(server.has_input());
    assert_eq!(server.read(100, |_| {}, |_| unreachable!()).unwrap(), 0);
    server.close(&mut output);
    feed(&mut client, &mut output);
    assert!(client.process_new_packets().unwrap().peer_has_closed());
}

#[test]
fn a_changed_byte_ends_the_connection() {
    let (mut server, mut client) = connected("TLSv1.3");
    client.writer().write_all(b"request").unwrap();
    let mut input = ciphertext_of(&mut client);
    input[8] ^= 1;
    let error = server.read(100, |_| unreachable!(), |buffer| input.read(buffer)).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidData);
    assert!(server.write(&[IoSlice::new(b"response")], Vec::new()).is_err());
}

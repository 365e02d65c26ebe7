//! A connection between two shards: what is said leaves in order, what comes is handed on word by word.

use super::frame::{self, Word};
use crate::machine::partition::Broken;
use crate::runtime::signal::Signal;
use crate::shard::Shard;
use crate::shard::timing::{self, Doing};
use bytes::Bytes;
use glommio::io::PollableFd;
use ringlog_net::outgoing::Outgoing;
use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind, Read};
use std::net::{Shutdown, TcpStream};
use std::rc::Rc;

/// See the file's documentation. What waits to leave is bounded by the window of the one that sends.
pub(super) struct Connection {
    socket: PollableFd<TcpStream>,
    out: RefCell<Outgoing>,
    /// There is something to write, or nothing more ever.
    writer: Signal,
    is_closed: Cell<bool>,
}

impl Connection {
    /// A connection that stands; starts the task that writes.
    pub fn open(socket: TcpStream) -> Option<Rc<Connection>> {
        let line = Rc::new(Connection {
            socket: PollableFd::new(socket).ok()?,
            out: RefCell::default(),
            writer: Signal::default(),
            is_closed: Cell::new(false),
        });
        glommio::spawn_local(Rc::clone(&line).write()).detach();
        Some(line)
    }

    /// Says something.
    pub fn push(&self, pieces: impl IntoIterator<Item = Bytes>) {
        if !self.is_closed.get() {
            pieces.into_iter().for_each(|piece| self.out.borrow_mut().push(piece));
            self.writer.set();
        }
    }

    /// Ends it: who reads or writes hears of it.
    pub fn close(&self) {
        if !self.is_closed.replace(true) {
            let _ = self.socket.get_ref().shutdown(Shutdown::Both);
            drop(self.out.take());
            self.writer.set();
        }
    }

    async fn write(self: Rc<Self>) {
        while !self.is_closed.get() {
            let written = self.out.borrow_mut().write_to(self.socket.get_ref());
            match written {
                Ok(0) => self.writer.wait().await,
                // One that takes all it is given does not keep the others waiting.
                Ok(_) => glommio::yield_if_needed().await,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    if self.socket.writable().await.is_err() {
                        return self.close();
                    }
                }
                Err(_) => return self.close(),
            }
        }
    }

    /// Reads what this broker sends, until the connection ends, or something comes that is not to come.
    pub async fn read(
        &self,
        shard: &Rc<Shard>,
        node: i32,
        mut hear: impl FnMut(Word<'_>) -> Result<(), Broken>,
    ) {
        let mut part = Part::default();
        loop {
            let began_ns = shard.timing.read_clock();
            let read = part.read(self.socket.get_ref(), &mut shard.clients.scratch.borrow_mut(), &mut hear);
            match read {
                Ok(0) => break,
                Ok(_) => {
                    shard.timing.heard_from(node);
                    shard.pump();
                    timing::check_stall(shard, Doing::Replicas, began_ns);
                    glommio::yield_if_needed().await;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock && !self.is_closed.get() => {
                    part.rest();
                    if self.socket.readable().await.is_err() {
                        break;
                    }
                    shard.pulse().beat();
                }
                Err(error) => {
                    if error.kind() == ErrorKind::InvalidData {
                        tracing::warn!(
                            peer = node,
                            reason = error.to_string(),
                            "closing replication connection"
                        );
                    }
                    break;
                }
            }
        }
        self.close();
    }
}

/// A frame that has not come whole. All others are heard where they were received, and their records copied into the log
/// alone.
#[derive(Default)]
struct Part {
    bytes: Vec<u8>,
    /// Bytes of the frame, as far as is known.
    size: usize,
}

impl Part {
    /// Reads what is there, and has whole frames heard. Returns how much it was, 0 at the end of the connection.
    fn read(
        &mut self,
        mut socket: &TcpStream,
        scratch: &mut [u8],
        hear: &mut impl FnMut(Word<'_>) -> Result<(), Broken>,
    ) -> io::Result<usize> {
        if self.bytes.is_empty() {
            let count = socket.read(scratch)?;
            let (heard, size) = hear_all(&scratch[..count], hear)?;
            self.bytes.extend_from_slice(&scratch[heard..count]);
            self.size = size;
            return Ok(count);
        }
        let (before, missing) = (self.bytes.len(), self.size - self.bytes.len());
        self.bytes.reserve(missing);
        // What has come is there also where more is waited for.
        let read = socket.take(missing as u64).read_to_end(&mut self.bytes);
        let count = self.bytes.len() - before;
        if count == 0 {
            return read;
        }
        if count == missing {
            let (heard, size) = hear_all(&self.bytes, hear)?;
            self.bytes.drain(..heard);
            self.size = size;
        }
        Ok(count)
    }

    /// Nothing more is there: a connection that waits between two frames has no memory.
    fn rest(&mut self) {
        if self.bytes.is_empty() {
            self.bytes = Vec::new();
        }
    }
}

/// Has the frames at the front heard that are whole. Returns how many bytes they were, and how many the next one has.
fn hear_all(
    bytes: &[u8],
    hear: &mut impl FnMut(Word<'_>) -> Result<(), Broken>,
) -> io::Result<(usize, usize)> {
    let malformed = |Broken| io::Error::new(ErrorKind::InvalidData, "malformed frame");
    let rejected = |Broken| io::Error::new(ErrorKind::InvalidData, "unexpected message");
    let mut heard = 0;
    loop {
        match frame::next(&bytes[heard..]).map_err(malformed)? {
            Ok((word, size)) => {
                hear(word).map_err(rejected)?;
                heard += size;
            }
            Err(size) => return Ok((heard, size)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::frame::ask;
    use super::*;
    use crate::machine::partition::Ask;
    use std::io::Write;
    use std::net::TcpListener;

    /// However a stream is cut into pieces, the same is heard.
    #[test]
    fn frames_are_heard_whole_however_they_come() {
        let words: Vec<Ask> = (1..40).map(|n| Ask::Leave((0..n * 7).collect())).collect();
        let bytes: Vec<u8> = words.iter().flat_map(ask).flatten().collect();
        for (piece, scratch) in [(1, 64), (11, 5), (100, 64), (4_000, 300), (bytes.len(), 1 << 20)] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (socket, _) = listener.accept().unwrap();
            socket.set_nonblocking(true).unwrap();
            let (mut part, mut scratch, mut heard) = (Part::default(), vec![0; scratch], Vec::new());
            let mut hear = |word: Word<'_>| {
                let Word::Ask(ask) = word else { return Err(Broken) };
                heard.push(ask);
                Ok(())
            };
            for piece in bytes.chunks(piece) {
                sender.write_all(piece).unwrap();
                // Some of it may still be on its way: it is read with the next one.
                while part.read(&socket, &mut scratch, &mut hear).is_ok() {}
            }
            drop(sender);
            socket.set_nonblocking(false).unwrap();
            while part.read(&socket, &mut scratch, &mut hear).unwrap() > 0 {}
            assert!(part.bytes.is_empty());
            assert!(heard == words, "{piece} bytes at a time");
        }
    }
}

//! A transport with a send queue, for connections between brokers: senders never wait, and one task writes.

use super::Detached;
use super::{IoError, Piped, Transport};
use crate::runtime::signal::Signal;
use crate::runtime::task;
use crate::runtime::watchdog::Pulse;
use bytes::Bytes;
use ringlog_net::outgoing::Outgoing;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, ErrorKind};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    /// Nothing more is queued. The write loop ends when the queue is empty.
    Finishing,
    Closed,
}

/// A transport and the bytes that wait to be written to it. The owner bounds the queue and runs
/// [`write_loop`](Self::write_loop) in a task.
pub(crate) struct QueuedTransport {
    transport: Transport,
    /// Piped records, each with the bytes before it. They precede `queue`.
    piped: RefCell<VecDeque<(Outgoing, Box<dyn Piped>)>>,
    queue: RefCell<Outgoing>,
    state: Cell<State>,
    /// Wakes the write loop when the queue or the state changes.
    changed: Signal,
}

impl QueuedTransport {
    pub(crate) fn new(transport: Transport) -> QueuedTransport {
        let state = Cell::new(State::Open);
        QueuedTransport {
            transport,
            piped: RefCell::default(),
            queue: RefCell::default(),
            state,
            changed: Signal::default(),
        }
    }

    /// The transport, for reading.
    pub(crate) fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Queues `pieces` without copying them. They are dropped unless the connection is open.
    pub(crate) fn send(&self, pieces: impl IntoIterator<Item = Bytes>) {
        if self.is_open() {
            pieces.into_iter().for_each(|piece| self.queue.borrow_mut().push(piece));
            self.changed.set();
        }
    }

    /// The same for records in pipes.
    pub(crate) fn send_piped(&self, records: Box<dyn Piped>) {
        if self.is_open() {
            self.piped.borrow_mut().push_back((self.queue.take(), records));
            self.changed.set();
        }
    }

    /// Bytes that are queued and not yet written.
    pub(crate) fn queued_bytes(&self) -> usize {
        let piped = self.piped.borrow();
        let sizes = piped.iter().map(|(before, records)| before.bytes() + records.remaining());
        self.queue.borrow().bytes() + sizes.sum::<usize>()
    }

    fn write_next(&self) -> Result<usize, IoError> {
        let mut piped = self.piped.borrow_mut();
        let written = match piped.front_mut() {
            None => return self.transport.write_queue(&mut self.queue.borrow_mut()),
            Some((before, _)) if before.bytes() > 0 => self.transport.write_queue(before),
            Some((_, records)) => self.transport.write_piped(&mut **records, usize::MAX),
        };
        piped.pop_front_if(|(_, records)| records.remaining() == 0);
        written
    }

    /// Whether [`send`](Self::send) still queues.
    pub(crate) fn is_open(&self) -> bool {
        self.state.get() == State::Open
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.get() == State::Closed
    }

    /// Makes the write loop end once it has written the queue.
    pub(crate) fn finish(&self) {
        if self.is_open() {
            self.state.set(State::Finishing);
            self.changed.set();
        }
    }

    /// Shuts the socket down and drops the queue. This wakes the reader and ends the write loop.
    pub(crate) fn close(&self) {
        if self.state.replace(State::Closed) != State::Closed {
            self.transport.shutdown();
            drop((self.piped.take(), self.queue.take()));
            self.changed.set();
        }
    }

    /// Returns the socket and its TLS state, with any unread bytes, for use on another executor. This side counts as closed,
    /// but does not shut the socket down.
    pub(crate) fn hand_over(&self) -> io::Result<Detached> {
        let socket = self.transport.socket().try_clone()?;
        self.state.set(State::Closed);
        self.changed.set();
        Ok(Detached { socket, tls: self.transport.tls.take() })
    }

    /// Writes the queue until the connection is finished, closed or broken, and calls `on_sent` with the size of each
    /// write. The caller closes the connection afterwards.
    pub(crate) async fn write_loop(&self, pulse: &Pulse, on_sent: impl Fn(usize)) -> io::Result<()> {
        while !self.is_closed() {
            if self.queued_bytes() == 0 {
                if self.state.get() == State::Finishing {
                    break;
                }
                self.changed.wait().await;
                continue;
            }
            match self.write_next() {
                Ok(count) => {
                    on_sent(count);
                    // A socket that accepts every write must not starve the other tasks.
                    task::yield_if_needed().await;
                }
                Err(IoError::WouldBlock) => self.transport.writable(pulse).await?,
                Err(IoError::Closed) => return Err(ErrorKind::WriteZero.into()),
                Err(IoError::Failed(error)) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::tests::{pair, run};
    use std::io::{Read, Write};

    #[test]
    fn finishing_writes_a_queue_larger_than_the_socket_buffers() {
        run(async {
            let (transport, mut peer) = pair();
            let receiver = std::thread::spawn(move || {
                let mut received = Vec::new();
                peer.read_to_end(&mut received).map(|_| received)
            });
            let (queued, sent) = (QueuedTransport::new(transport), Cell::new(0));
            let pieces = [Bytes::from(vec![7; 16 << 20]), Bytes::from("end")];
            queued.send(pieces.clone());
            queued.finish();
            queued.send([Bytes::from("late")]);
            queued.write_loop(&Pulse::default(), |count| sent.set(sent.get() + count)).await.unwrap();
            queued.close();
            assert!(receiver.join().unwrap().unwrap() == pieces.concat());
            assert_eq!(sent.get(), (16 << 20) + 3);
        });
    }

    #[test]
    fn a_socket_that_was_handed_over_survives_close() {
        run(async {
            let (transport, mut peer) = pair();
            let queued = QueuedTransport::new(transport);
            let mut socket = queued.hand_over().unwrap().socket;
            queued.close();
            socket.write_all(b"x").unwrap();
            peer.read_exact(&mut [0]).unwrap();
        });
    }
}

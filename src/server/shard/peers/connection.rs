//! A connection between shards of two brokers, for replication or for calls.

use super::frame::{self, Message};
use crate::logging;
use crate::runtime::task;
use crate::shard::Shard;
use crate::shard::timing::{self, Doing};
use crate::transport::Detached;
use crate::transport::tcp_info::SegmentCounts;
use crate::transport::{IoError, QueuedTransport, SHORT_READ_BYTES, Transport};
use bytes::Bytes;
use ringlog_machine::data_plane::partition::Broken;
use ringlog_storage::reader::FileRecords;
use std::rc::Rc;
use std::sync::Arc;

/// Sends frames in order, and passes received messages to a callback. The sender's window bounds the send queue.
pub(super) struct Connection {
    link: QueuedTransport,
}

impl Connection {
    /// Wraps a connected socket and starts the task that writes to it.
    pub fn open(shard: &Shard, socket: Detached) -> Option<Rc<Connection>> {
        let link = QueuedTransport::new(Transport::resume(socket).ok()?);
        let connection = Rc::new(Connection { link });
        let (writer, pulse) = (Rc::clone(&connection), Arc::clone(&shard.shared.pulses[shard.id]));
        task::spawn(async move {
            // Closing ends the reader, whose caller handles the loss of the connection whatever its cause.
            let _ = writer.link.write_loop(&pulse, |_| {}).await;
            writer.close();
        });
        Some(connection)
    }

    pub fn queued_bytes(&self) -> usize {
        self.link.queued_bytes()
    }

    pub fn segment_counts(&self) -> Option<SegmentCounts> {
        SegmentCounts::of(self.link.transport().socket()).filter(|_| !self.link.is_closed())
    }

    /// Queues the pieces of a frame.
    pub fn push(&self, pieces: impl IntoIterator<Item = Bytes>) {
        self.link.send(pieces);
    }

    pub fn push_records(&self, records: FileRecords) {
        match records {
            FileRecords::Copied(records) => self.link.send([Bytes::from_owner(records)]),
            FileRecords::Piped(records) => self.link.send_piped(records),
        }
    }

    pub fn is_tls(&self) -> bool {
        self.link.transport().is_tls()
    }

    /// Closes the connection, which ends its reader and its writer.
    pub fn close(&self) {
        self.link.close();
    }

    /// Passes each message from broker `node` to `on_message`, until the connection ends or a message is invalid. One turn
    /// handles `turn_bytes` of messages, or a single larger one.
    pub async fn read(
        &self,
        shard: &Rc<Shard>,
        node: i32,
        turn_bytes: usize,
        mut on_message: impl FnMut(Message<'_>) -> Result<(), Broken>,
    ) {
        // A request handler runs inside its connection's borrow of the scratch buffer until it first waits.
        futures_lite::future::yield_now().await;
        let (transport, mut reader) = (self.link.transport(), FrameReader::default());
        loop {
            let began_ns = shard.timing.read_clock();
            let read = reader.read(
                transport,
                &mut shard.clients.scratch.borrow_mut()[..turn_bytes],
                &mut on_message,
            );
            let is_drained = match read {
                Ok(is_drained) => {
                    shard.timing.heard_from(node);
                    shard.pump();
                    timing::check_stall(shard, Doing::Replicas, began_ns);
                    task::yield_if_needed().await;
                    is_drained
                }
                Err(ReadError::Io(IoError::WouldBlock)) if !self.link.is_closed() => true,
                Err(ReadError::Io(_)) => break,
                Err(ReadError::Invalid(reason)) => {
                    logging::warn!(peer = node, reason, "closing replication connection");
                    break;
                }
            };
            if is_drained && !self.link.is_closed() {
                reader.release_buffer();
                if transport.readable(shard.pulse()).await.is_err() {
                    break;
                }
            }
        }
        self.close();
    }
}

#[derive(Debug)]
enum ReadError {
    Io(IoError),
    /// The peer broke the protocol, for this reason.
    Invalid(&'static str),
}

/// Splits a stream into frames. Only an incomplete frame is buffered. The others are decoded in the scratch buffer, so
/// their records are copied once, into the log.
#[derive(Default)]
struct FrameReader {
    /// The start of an incomplete frame.
    partial: Vec<u8>,
    /// The size of that frame, as far as it is known.
    size: usize,
}

impl FrameReader {
    /// Reads what is available, and passes on the message of each frame that this completes. Returns whether the socket is
    /// probably empty now.
    #[inline]
    fn read(
        &mut self,
        transport: &Transport,
        scratch: &mut [u8],
        on_message: &mut impl FnMut(Message<'_>) -> Result<(), Broken>,
    ) -> Result<bool, ReadError> {
        if self.partial.is_empty() {
            let count = transport.read(scratch).map_err(ReadError::Io)?;
            let (decoded, size) = decode_frames(&scratch[..count], on_message)?;
            if decoded < count {
                self.partial.reserve(size);
            }
            self.partial.extend_from_slice(&scratch[decoded..count]);
            self.size = size;
            return Ok(count < scratch.len().min(SHORT_READ_BYTES));
        }
        let missing = self.size - self.partial.len();
        if transport.read_up_to(&mut self.partial, missing).map_err(ReadError::Io)? == missing {
            let (decoded, size) = decode_frames(&self.partial, on_message)?;
            self.partial.drain(..decoded);
            self.size = size;
        }
        Ok(false)
    }

    /// Frees the buffer between frames, so that an idle connection holds no memory.
    fn release_buffer(&mut self) {
        if self.partial.is_empty() {
            self.partial = Vec::new();
        }
    }
}

/// Passes on the complete frames at the start of `bytes`. Returns their total size, and the size of the next frame.
fn decode_frames(
    bytes: &[u8],
    on_message: &mut impl FnMut(Message<'_>) -> Result<(), Broken>,
) -> Result<(usize, usize), ReadError> {
    let mut decoded = 0;
    loop {
        match frame::next(&bytes[decoded..]).map_err(|Broken| ReadError::Invalid("malformed frame"))? {
            Ok((message, size)) => {
                on_message(message).map_err(|Broken| ReadError::Invalid("unexpected message"))?;
                decoded += size;
            }
            Err(size) => return Ok((decoded, size)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::frame::ask;
    use super::*;
    use crate::transport::tests::{pair, run};
    use ringlog_machine::data_plane::partition::Ask;
    use std::io::Write;

    #[test]
    fn messages_are_the_same_however_the_stream_is_split() {
        let sent: Vec<Ask> = (1..40).map(|n| Ask::Leave((0..n * 7).collect())).collect();
        let bytes: Vec<u8> = sent.iter().flat_map(ask).collect();
        run(async move {
            for (piece, scratch) in [(1, 64), (11, 5), (100, 64), (4_000, 300), (bytes.len(), 1 << 20)] {
                let (transport, mut sender) = pair();
                let (mut reader, mut scratch, mut received) =
                    (FrameReader::default(), vec![0; scratch], Vec::new());
                let mut on_message = |message: Message<'_>| {
                    let Message::Ask(ask) = message else { return Err(Broken) };
                    received.push(ask);
                    Ok(())
                };
                for piece in bytes.chunks(piece) {
                    sender.write_all(piece).unwrap();
                    // Bytes that are still in transit are read with the next piece.
                    while reader.read(&transport, &mut scratch, &mut on_message).is_ok() {}
                }
                drop(sender);
                loop {
                    match reader.read(&transport, &mut scratch, &mut on_message) {
                        Ok(_) => {}
                        Err(ReadError::Io(IoError::WouldBlock)) => {
                            transport.readable_quietly().await.unwrap()
                        }
                        Err(ReadError::Io(IoError::Closed)) => break,
                        Err(error) => panic!("{error:?}"),
                    }
                }
                assert!(reader.partial.is_empty());
                assert!(received == sent, "{piece} bytes at a time");
            }
        });
    }
}

//! The writer of a client connection: it sends responses in request order, with vectored writes.

use super::{Answer, Conn, Response};
use crate::runtime::task;
use crate::shard::file_reads::is_disk_busy;
use crate::shard::memory::Held;
use crate::shard::timing::{self, Doing, Traced};
use crate::shard::{Shard, usage};
use crate::transport::IoError;
use ringlog_machine::base::connection::CloseReason;
use ringlog_machine::base::latency::Stage;
use ringlog_machine::data_plane::replica::RecordHandle;
use ringlog_net::fetch::Part;
use std::collections::VecDeque;
use std::io::IoSlice;
use std::rc::Rc;
use std::task::Poll;

/// The most slices in one vectored write. Linux allows 1,024.
const WRITE_SLICES_MAX: usize = 256;
/// The most bytes in one write while commits are being written. The shard polls for I/O between two such writes. Otherwise a
/// consumer that reads a backlog from memory would delay every step of a produce by a whole response.
const WRITE_BYTES_BESIDE_COMMITS_MAX: usize = 128 << 10;
/// The same beside a moderate load. Each write wakes the consumer, and the smaller size costs a third of the shard's rate.
const WRITE_BYTES_BESIDE_MODERATE_LOAD_MAX: usize = 512 << 10;

pub(super) fn part_size(part: &Part<RecordHandle>) -> usize {
    match part {
        Part::Bytes(bytes) => bytes.len(),
        Part::Records(records) => records.bytes(),
    }
}

/// `None` for records in pipes.
fn part_bytes(part: &Part<RecordHandle>) -> Option<&[u8]> {
    match part {
        Part::Bytes(bytes) => Some(bytes),
        Part::Records(records) => records.in_memory(),
    }
}

/// An unsent piece of a response. The last piece carries the response's memory and trace.
struct Piece {
    part: Part<RecordHandle>,
    held: Option<Held>,
    traced: Option<Traced>,
}

impl Piece {
    fn new(part: Part<RecordHandle>) -> Piece {
        Piece { part, held: None, traced: None }
    }
}

/// Writes responses until the connection is closed or drained.
pub(super) async fn write_loop(shard: Rc<Shard>, conn: Rc<Conn>) {
    let mut pieces = VecDeque::new();
    let (mut sent_of_first, mut must_yield) = (0, false);
    loop {
        gather(&shard, &conn, &mut pieces);
        if pieces.is_empty() {
            if wait_for_response(&conn).await {
                continue;
            }
            return conn.close(CloseReason::Shutdown);
        }
        let result = match std::mem::take(&mut must_yield) {
            true => {
                // The kernel completes commits on a worker thread of this core, which does not preempt the shard.
                std::thread::yield_now();
                Err(IoError::WouldBlock)
            }
            false => write(&shard, &conn, &mut pieces, sent_of_first, &mut must_yield),
        };
        match result {
            Ok(count) => {
                // The cached time is from before the write: `gather` read the clock last.
                let began_ns = shard.timing.now_ns();
                timing::check_stall(&shard, Doing::Answers, began_ns);
                usage::on_busy_since(&shard, &conn, began_ns);
                sent_of_first = remove_sent(&shard, &conn, &mut pieces, sent_of_first + count);
                conn.machine.borrow_mut().sent(shard.timing.now_ms(), count);
                conn.wake_reader();
                if !pieces.is_empty() {
                    // A client that reads as fast as the shard encrypts or splices never blocks the socket.
                    task::yield_if_needed().await;
                }
            }
            Err(IoError::WouldBlock) => {
                release_sent_memory(&conn, &mut pieces);
                if conn.is_closed() || conn.transport.writable(shard.pulse()).await.is_err() {
                    return conn.close(CloseReason::Broken);
                }
            }
            Err(IoError::Closed | IoError::Failed(_)) => return conn.close(CloseReason::Broken),
        }
    }
}

/// Waits until the next response is ready. Returns false if the connection is closed or drained instead.
async fn wait_for_response(conn: &Conn) -> bool {
    std::future::poll_fn(|cx| {
        let machine = conn.machine.borrow();
        if machine.closed().is_some() || machine.is_drained() {
            return Poll::Ready(false);
        }
        if machine.has_ready() {
            return Poll::Ready(true);
        }
        conn.writer.set(Some(cx.waker().clone()));
        Poll::Pending
    })
    .await
}

/// Appends the responses that are ready, in request order.
#[inline]
fn gather(shard: &Shard, conn: &Conn, pieces: &mut VecDeque<Piece>) {
    shard.timing.read_clock();
    while pieces.len() < WRITE_SLICES_MAX {
        let popped = conn.machine.borrow_mut().pop_ready(shard.timing.now_ms());
        let Some(Answer { response, mut traced }) = popped else { break };
        traced.mark(Stage::Answer, shard.timing.now_ns());
        let held = match response {
            Response::Bytes(bytes) => {
                pieces.push_back(Piece::new(Part::Bytes(bytes)));
                None
            }
            Response::Parts(parts, held) => {
                pieces.extend(parts.into_iter().filter(|part| part_size(part) > 0).map(Piece::new));
                held
            }
        };
        if let Some(held) = held.as_ref().filter(|held| held.bytes() > 0) {
            conn.machine.borrow_mut().popped_holds_memory(shard.timing.now_ms(), held.bytes());
        }
        let last = pieces.back_mut().expect("a response has a header");
        (last.held, last.traced) = (held, Some(traced));
    }
    conn.wake_next_turn();
}

/// Writes once, starting `skip` bytes into the first piece. Sets `must_yield` if it leaves bytes out for the sake of commits.
#[inline]
fn write(
    shard: &Shard,
    conn: &Conn,
    pieces: &mut VecDeque<Piece>,
    skip: usize,
    must_yield: &mut bool,
) -> Result<usize, IoError> {
    if let Part::Records(RecordHandle::Piped(records)) = &mut pieces[0].part {
        let bytes_max = write_bytes_max(shard);
        return conn
            .transport
            .write_piped(&mut **records, bytes_max)
            .inspect(|_| *must_yield = bytes_max < usize::MAX);
    }
    let mut slices = [IoSlice::new(&[]); WRITE_SLICES_MAX];
    let (mut count, mut length, mut limit) = (0, 0, None);
    for (slice, piece) in slices.iter_mut().zip(&*pieces) {
        let Some(bytes) = part_bytes(&piece.part) else { break };
        let bytes = &bytes[if count == 0 { skip } else { 0 }..];
        count += 1;
        if length + bytes.len() > WRITE_BYTES_BESIDE_COMMITS_MAX {
            let room = *limit.get_or_insert_with(|| write_bytes_max(shard)) - length;
            if bytes.len() > room {
                (*slice, *must_yield) = (IoSlice::new(&bytes[..room]), true);
                break;
            }
        }
        *slice = IoSlice::new(bytes);
        length += bytes.len();
    }
    let result = conn.transport.write_vectored(&slices[..count]);
    *must_yield &= result.is_ok();
    result
}

fn write_bytes_max(shard: &Shard) -> usize {
    let now_ns = shard.timing.now_ns();
    if !is_disk_busy(shard) {
        usize::MAX
    } else if shard.storage.volumes().all(|volume| shard.shared.data_dirs[volume].device.is_moderate(now_ns))
    {
        WRITE_BYTES_BESIDE_MODERATE_LOAD_MAX
    } else {
        WRITE_BYTES_BESIDE_COMMITS_MAX
    }
}

/// Shrinks the first response that holds memory to its unsent records, because the client is slow to read the rest.
fn release_sent_memory(conn: &Conn, pieces: &mut VecDeque<Piece>) {
    let mut unsent = 0;
    for Piece { part, held, .. } in pieces {
        if let Part::Records(records) = part {
            unsent += records.memory();
        }
        if let Some(held) = held {
            held.shrink(unsent);
            conn.machine.borrow_mut().still_holds_memory(held.bytes());
            return;
        }
    }
}

/// Removes the pieces that `sent` bytes cover, and returns how much of the next piece they cover.
#[inline]
fn remove_sent(shard: &Shard, conn: &Conn, pieces: &mut VecDeque<Piece>, mut sent: usize) -> usize {
    let mut whole = 0;
    for Piece { part, traced, .. } in &mut *pieces {
        let Some(rest) = sent.checked_sub(part_size(part)) else { break };
        (sent, whole) = (rest, whole + 1);
        traced.iter_mut().for_each(|traced| traced.mark(Stage::Send, shard.timing.now_ns()));
    }
    assert!(sent == 0 || whole < pieces.len(), "no more is sent than was queued");
    // Count the traces in place, after all are marked: moving a trace that was just written costs as much as counting it.
    let mut traces = pieces.range(..whole).filter_map(|piece| piece.traced.as_ref()).peekable();
    while let Some(first) = traces.next() {
        let count = 1 + std::iter::from_fn(|| traces.next_if(|next| next.is_like(first))).count() as u64;
        shard.timing.note_answered(conn, first, count);
        usage::on_answered(shard, conn, first, count);
    }
    pieces.drain(..whole);
    sent
}

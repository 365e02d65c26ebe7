//! The writing half: responses whose turn it is leave in vectored writes.

use super::{Answer, Conn, Response};
use crate::machine::connection::CloseReason;
use crate::machine::latency::Stage;
use crate::machine::replica::RecordHandle;
use crate::shard::Shard;
use crate::shard::memory::Held;
use crate::shard::timing::{self, Doing, Traced};
use ringlog_net::fetch::Part;
use std::collections::VecDeque;
use std::io::{ErrorKind, IoSlice, Write};
use std::rc::Rc;
use std::task::Poll;

/// Slices handed to one vectored write (Linux: at most 1,024).
const WRITE_SLICES_MAX: usize = 256;

pub(super) fn part_len(part: &Part<RecordHandle>) -> usize {
    match part {
        Part::Bytes(bytes) => bytes.len(),
        Part::Records(records) => records.as_bytes().len(),
    }
}

fn part_bytes(part: &Part<RecordHandle>) -> &[u8] {
    match part {
        Part::Bytes(bytes) => bytes,
        Part::Records(records) => records.as_bytes(),
    }
}

/// A piece on its way to the socket. The last one of a response has its memory.
struct Outgoing {
    part: Part<RecordHandle>,
    held: Option<Held>,
    traced: Option<Traced>,
}

pub(super) async fn write_loop(shard: Rc<Shard>, conn: Rc<Conn>) {
    let mut out: VecDeque<Outgoing> = VecDeque::new();
    let mut sent_of_front = 0;
    loop {
        gather(&shard, &conn, &mut out);
        if out.is_empty() {
            let over = std::future::poll_fn(|cx| {
                let machine = conn.machine.borrow();
                if machine.closed().is_some() || machine.is_drained() {
                    return Poll::Ready(true);
                }
                if machine.has_ready() {
                    return Poll::Ready(false);
                }
                conn.writer.set(Some(cx.waker().clone()));
                Poll::Pending
            })
            .await;
            if over {
                let _ = conn.socket.get_ref().shutdown(std::net::Shutdown::Both);
                conn.close(CloseReason::Shutdown);
                return;
            }
            continue;
        }
        match write_some(&conn, &out, sent_of_front) {
            Ok(n) => {
                // Before it was written: the clock was read last in `gather`.
                let began_ns = shard.timing.now_ns();
                timing::check_stall(&shard, Doing::Answers, began_ns);
                sent_of_front = drop_sent(&shard, &conn, &mut out, sent_of_front + n);
                conn.machine.borrow_mut().sent(shard.timing.now_ms(), n);
                conn.wake_reader();
            }
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) if e.kind() == ErrorKind::WouldBlock => {
                give_sent_back(&conn, &mut out);
                if conn.is_closed() || conn.socket.writable().await.is_err() {
                    conn.close(CloseReason::Broken);
                    return;
                }
                shard.pulse().beat();
            }
            Err(_) => {
                // EFAULT included: a mapped range could not be read. The client cannot be told in mid-response.
                conn.close(CloseReason::Broken);
                return;
            }
        }
    }
}

/// Takes the responses whose turn it is.
fn gather(shard: &Shard, conn: &Conn, out: &mut VecDeque<Outgoing>) {
    shard.timing.read_clock();
    while out.len() < WRITE_SLICES_MAX {
        let popped = conn.machine.borrow_mut().pop_ready(shard.timing.now_ms());
        let Some(Answer { response, mut traced }) = popped else { break };
        traced.mark(Stage::Answer, shard.timing.now_ns());
        let held = match response {
            Response::Bytes(bytes) => {
                out.push_back(Outgoing { part: Part::Bytes(bytes), held: None, traced: None });
                None
            }
            Response::Parts(parts, held) => {
                let full = parts.into_iter().filter(|part| part_len(part) > 0);
                out.extend(full.map(|part| Outgoing { part, held: None, traced: None }));
                held
            }
        };
        if let Some(held) = held.as_ref().filter(|held| held.bytes() > 0) {
            conn.machine.borrow_mut().popped_holds_memory(shard.timing.now_ms(), held.bytes());
        }
        let last = out.back_mut().expect("a response has a head");
        (last.held, last.traced) = (held, Some(traced));
    }
    conn.next_turn();
}

fn write_some(conn: &Conn, out: &VecDeque<Outgoing>, skip: usize) -> std::io::Result<usize> {
    let mut slices = [IoSlice::new(&[]); WRITE_SLICES_MAX];
    let mut count = 0;
    for (slot, outgoing) in slices.iter_mut().zip(out) {
        let bytes = part_bytes(&outgoing.part);
        *slot = IoSlice::new(if count == 0 { &bytes[skip..] } else { bytes });
        count += 1;
    }
    match conn.socket.get_ref().write_vectored(&slices[..count]) {
        Ok(0) => Err(ErrorKind::WriteZero.into()),
        other => other,
    }
}

/// Gives back the memory of what is sent of the first response that holds some: its client takes its time over the rest.
fn give_sent_back(conn: &Conn, out: &mut VecDeque<Outgoing>) {
    let mut memory = 0;
    for Outgoing { part, held, .. } in out {
        if let Part::Records(records) = part {
            memory += records.memory();
        }
        if let Some(held) = held {
            held.shrink(memory);
            conn.machine.borrow_mut().still_holds_memory(held.bytes());
            return;
        }
    }
}

/// Drops what was sent and returns how much of the new front was.
fn drop_sent(shard: &Shard, conn: &Conn, out: &mut VecDeque<Outgoing>, mut sent: usize) -> usize {
    let mut whole = 0;
    for Outgoing { part, traced, .. } in &mut *out {
        let Some(rest) = sent.checked_sub(part_len(part)) else { break };
        (sent, whole) = (rest, whole + 1);
        traced.iter_mut().for_each(|traced| traced.mark(Stage::Send, shard.timing.now_ns()));
    }
    assert!(sent == 0 || whole < out.len(), "no more is sent than there was");
    // Counted where they lie, after all are marked: moving a trace that was just written to cost as much as counting it.
    let mut tally = shard.counters().times.tally();
    for traced in out.range(..whole).filter_map(|piece| piece.traced.as_ref()) {
        shard.timing.note_answered(conn, traced, &mut tally);
    }
    out.drain(..whole);
    sent
}

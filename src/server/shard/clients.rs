//! The client connections of a shard.

use super::connection::login::{self, Logins};
use super::connection::{self, Conn, SHARES};
use super::scratch::Scratch;
use super::{ById, Message, NodeState, Shard};
use crate::logging;
use crate::runtime::fd::PollableFd;
use crate::runtime::task;
use crate::security::Listener;
use crate::transport::Transport;
use ringlog_machine::base::budget::Class;
use ringlog_machine::base::connection::{CloseReason, Limits};
use ringlog_machine::cluster::security::admission::Admitted;
use std::cell::Cell;
use std::cmp::Reverse;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

#[derive(Default)]
pub(super) struct Clients {
    pub connections: ById<Rc<Conn>>,
    pub scratch: Scratch,
    pub logins: Logins,
    /// Set by [`Message::Stop`]. The shard then takes no new connections or requests.
    pub is_stopping: Cell<bool>,
}

impl Clients {
    /// A copy of the list, because closing a connection may change it.
    pub fn all(&self) -> Vec<Rc<Conn>> {
        self.connections.borrow().values().cloned().collect()
    }
}

/// Passes a new connection to a shard. Called by an acceptor's thread, which it blocks while the listener authenticates
/// and too many connections are unauthenticated. Later connections then wait in the listen backlog.
pub(crate) fn accept(
    node: &NodeState,
    shard: usize,
    socket: TcpStream,
    peer: SocketAddr,
    listener: Arc<Listener>,
) {
    let protocol = listener.config.protocol;
    let needs_login = protocol.has_tls() || protocol.has_sasl();
    let admit = || node.security.admission.admit(peer.ip(), shard, &node.lifecycle.is_stopping);
    let admitted = match needs_login.then(admit) {
        Some(None) => return,
        admitted => admitted.flatten(),
    };
    if let Some(evicted) = admitted.and_then(|admitted| admitted.evicted) {
        node.mailboxes[evicted.shard]
            .send(Message::Run(Box::new(move |shard| login::evict(shard, evicted.id))));
    }
    let start = move |shard: &Rc<Shard>| match (open(shard, socket, peer, Some(&listener)), admitted) {
        (Some(conn), None) => task::spawn(connection::serve(Rc::clone(shard), conn)),
        (Some(conn), Some(Admitted { ticket, .. })) => {
            let shard = Rc::clone(shard);
            let task = async move {
                // Boxed, so that the connection does not keep the login's state for its whole life.
                if Box::pin(login::run(&shard, &conn, &listener, ticket)).await {
                    connection::serve(shard, conn).await;
                } else {
                    remove(&shard, &conn);
                }
            };
            task::spawn(task);
        }
        (None, Some(admitted)) => shard.security().admission.release(admitted.ticket),
        (None, None) => {}
    };
    node.mailboxes[shard].send(Message::Run(Box::new(start)));
}

/// Adds a connection to the shard's set, unless the socket is broken or the shard is stopping.
fn open(
    shard: &Shard,
    socket: TcpStream,
    peer: SocketAddr,
    listener: Option<&Arc<Listener>>,
) -> Option<Rc<Conn>> {
    let config = shard.config();
    let limits = Limits {
        in_flight_max: config.connection_requests_max as usize,
        unsent_bytes_max: config.connection_response_bytes_max as usize,
        stalled_ms_max: config.client_write_timeout_ms,
        silent_ms_max: config.client_read_timeout_ms,
        idle_ms_max: config.connections_max_idle_ms.filter(|ms| *ms > 0).unwrap_or(u64::MAX / 2),
    };
    let set_up = socket.set_nonblocking(true).and_then(|()| socket.set_nodelay(true));
    match set_up.and_then(|()| PollableFd::new(socket)) {
        Ok(socket) if !shard.clients.is_stopping.get() => {
            let share = usize::try_from(config.budget_request_bytes).unwrap_or(usize::MAX) / SHARES;
            let mut conn =
                Conn::new(shard.memory.next_waiter_id(), peer, Transport::new(socket), limits, share);
            if let Some(listener) = listener {
                conn.set_listener(listener);
            }
            let conn = Rc::new(conn);
            shard.clients.connections.borrow_mut().insert(conn.id, Rc::clone(&conn));
            shard.counters().connections_accepted.increment();
            shard.counters().connections.set(shard.clients.connections.borrow().len() as u64);
            return Some(conn);
        }
        Ok(_) => {}
        Err(error) => {
            logging::warn!(client = %peer, %error, "rejecting client connection: socket setup failed")
        }
    }
    release_slot(shard, peer.ip(), listener);
    None
}

/// Forgets a connection that has ended.
pub(super) fn remove(shard: &Shard, conn: &Conn) {
    shard.clients.connections.borrow_mut().remove(&conn.id);
    shard.memory.forget(conn);
    shard.requests.fetches.close_connection(conn.id);
    super::share::close_connection(shard, conn.id);
    shard.counters().connections.set(shard.clients.connections.borrow().len() as u64);
    release_slot(shard, conn.peer.ip(), conn.listener.as_ref());
}

/// Gives back what the acceptor has counted against the connection limits.
fn release_slot(shard: &Shard, address: IpAddr, listener: Option<&Arc<Listener>>) {
    if let Some(listener) = listener {
        listener.connection_closed();
    }
    shard.shared.connections.release(address);
    shard.shared.connections.by_shard[shard.id].fetch_sub(1, Ordering::Relaxed);
}

/// Closes connections that are idle, or that hold memory which others need.
pub(super) fn check_timeouts(shard: &Shard, now_ms: u64) {
    for conn in shard.clients.all() {
        if shard.memory.is_held_up_by(&conn) || conn.is_session_expired(now_ms) {
            conn.ring_alarms();
        }
        let reason =
            conn.machine.borrow_mut().on_time(now_ms, |class| shard.memory.budget().frames_wait(class));
        if let Some(reason) = reason {
            close(&conn, reason, now_ms);
        }
    }
    let wanted = shard.memory.budget().wanted(Class::Responses);
    close_slow_readers(shard, now_ms, wanted);
    close_stalled_readers(shard, now_ms);
}

/// Closes clients that read their responses slowly, until `wanted` bytes of response memory are free.
pub(super) fn close_slow_readers(shard: &Shard, now_ms: u64, wanted: usize) {
    let overdue = |conn: Rc<Conn>| {
        let bytes = conn.machine.borrow().overdue_memory(now_ms);
        (bytes > 0).then_some((bytes, conn))
    };
    let slow = shard.clients.all().into_iter().filter_map(overdue).collect();
    largest_holders(slow, wanted).for_each(|conn| close(&conn, CloseReason::ReadingSlowly, now_ms));
}

/// Closes clients that read nothing while they hold request memory, as long as others wait for that memory.
pub(super) fn close_stalled_readers(shard: &Shard, now_ms: u64) {
    let is_needed = || shard.memory.budget().waiting(Class::Requests) > 0;
    if !is_needed() {
        return;
    }
    let mut stalled = shard.clients.all();
    stalled.retain(|conn| conn.machine.borrow().holds_up_requests(now_ms));
    stalled
        .iter()
        .take_while(|_| is_needed())
        .for_each(|conn| close(conn, CloseReason::ReadingSlowly, now_ms));
}

/// The fewest holders that together hold `wanted` bytes.
fn largest_holders<T>(mut holders: Vec<(usize, T)>, wanted: usize) -> impl Iterator<Item = T> {
    holders.sort_by_key(|(bytes, _)| Reverse(*bytes));
    let mut freed = 0;
    let is_needed = move |(bytes, _): &(usize, T)| {
        let is_needed = freed < wanted;
        freed += *bytes;
        is_needed
    };
    holders.into_iter().take_while(is_needed).map(|(_, holder)| holder)
}

/// Closes a connection, and logs the reason if the client could not guess it.
fn close(conn: &Conn, reason: CloseReason, now_ms: u64) {
    let arrival = conn
        .machine
        .borrow()
        .arrival()
        .map(|request| (request.received, request.need, request.age_ms(now_ms)));
    conn.close(reason);
    let (reason, partial) = match reason {
        CloseReason::NotReading => ("client does not read its responses", None),
        CloseReason::ReadingSlowly => ("client reads slowly while other requests wait for memory", None),
        CloseReason::NotSending => ("client stopped sending in the middle of a request", arrival),
        CloseReason::SendingSlowly => ("client sends slowly while other requests wait for memory", arrival),
        _ => return,
    };
    logging::info!(
        client = %conn.peer,
        reason,
        received_bytes = partial.map(|(received, _, _)| received),
        request_bytes = partial.map(|(_, size, _)| size),
        elapsed_ms = partial.map(|(_, _, age_ms)| age_ms),
        "closing client connection"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::monotonic_ms;
    use crate::runtime::perturb::Perturbation;
    use crate::shard::tests::lab::{Lab, wait};
    use ringlog_tests::requests::{FETCH, fetch, record};

    #[test]
    fn a_client_that_reads_nothing_is_closed_only_when_its_request_memory_is_needed() {
        const BUDGET_BYTES: usize = 1 << 20;
        // More than the kernel takes.
        const PARTITIONS: i32 = 12;
        let budget = BUDGET_BYTES.to_string();
        let lab = Lab::start(1, &[("ringlog.budget.request.bytes", &budget)], Perturbation::default());
        let (mut paused, mut other) = (lab.client(), lab.client());
        other.create_topic("t", PARTITIONS, &[]);
        let parts: Vec<_> = (0..PARTITIONS).map(|partition| ("t", partition, 0)).collect();
        (0..PARTITIONS)
            .for_each(|partition| assert_eq!(other.produce("t", partition, record(&[1; 900_000])).0, 0));
        (0..3).for_each(|_| _ = paused.send(&fetch(0, 1, &parts), FETCH));
        let later = || monotonic_ms() + 60_000;
        let is_blocking = move |conn: &Rc<Conn>| conn.machine.borrow().holds_up_requests(later());
        wait("a response is not read", || {
            lab.on(0, move |shard| shard.clients.connections.borrow().values().any(is_blocking))
        });
        let closed = |is_needed: bool| {
            lab.on(0, move |shard| {
                let connections: Vec<_> = shard.clients.connections.borrow().values().cloned().collect();
                let _waiting =
                    is_needed.then(|| [(); 2].map(|()| shard.memory.acquire(Class::Requests, BUDGET_BYTES)));
                close_stalled_readers(shard, later());
                connections.iter().filter(|conn| conn.is_closed()).count()
            })
        };
        assert_eq!([false, true].map(closed), [0, 1]);
        other.ping();
    }

    #[test]
    fn few_have_to_go_for_those_who_want_little() {
        for (wanted, go) in [(0, ""), (1, "b"), (9, "b"), (10, "ba"), (14, "ba"), (99, "bac")] {
            let holders = vec![(5, 'a'), (9, 'b'), (1, 'c')];
            assert_eq!(largest_holders(holders, wanted).collect::<String>(), go, "for {wanted} bytes");
        }
    }
}

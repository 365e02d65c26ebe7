//! The threads that accept clients, one for each listener: glommio's own listener shares its port, which would hide that it is in use.

use super::listen::Taken;
use crate::clock::{monotonic_ms, monotonic_ns};
use crate::logging;
use crate::security::Listener;
use crate::security::admission::Problem;
use crate::shard::{self, NodeState};
use ringlog_machine::cluster::security::quota::QuotaKey;
use ringlog_platform::address::unmapped;
use socket2::SockRef;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

/// Listens on the bound socket of each listener, and starts its thread.
pub(super) fn accept_clients(
    bound: Vec<(Taken, SocketAddr)>,
    node: &Arc<NodeState>,
) -> Result<(Vec<TcpListener>, Vec<JoinHandle<()>>), String> {
    let (mut sockets, mut threads) = (Vec::new(), Vec::new());
    for ((socket, address), listener) in bound.into_iter().zip(&node.security.listeners) {
        let socket = socket.listen()?;
        threads.push(start_acceptor(node, listener, &socket)?);
        sockets.push(socket);
        logging::info!(listener = %listener.name, %address, protocol = %listener.config.protocol.name(), "listening");
    }
    Ok((sockets, threads))
}

/// Accepts clients and deals them out evenly over the shards.
fn start_acceptor(
    node: &Arc<NodeState>,
    listener: &Arc<Listener>,
    socket: &TcpListener,
) -> Result<JoinHandle<()>, String> {
    let (node, listener) = (Arc::clone(node), Arc::clone(listener));
    let listening = socket.try_clone().map_err(|e| e.to_string())?;
    let run = move || {
        let mut turn = 0;
        loop {
            let accepted = listening.accept();
            if node.lifecycle.is_stopping.load(Ordering::Acquire) {
                return;
            }
            match accepted {
                Ok((socket, peer)) => {
                    turn += 1;
                    deal(&node, &listener, socket, unmapped(peer), turn);
                }
                Err(error) => {
                    // Out of descriptors, or the client went away: wait a little, not for ever.
                    if let Some(suppressed) = node.security.admission.may_log(monotonic_ms(), Problem::Accept)
                    {
                        logging::warn!(%error, suppressed, "cannot accept client connection");
                    }
                    std::thread::sleep(Duration::from_millis(20));
                }
            }
        }
    };
    std::thread::Builder::new().name("acceptor".into()).spawn(run).map_err(|e| e.to_string())
}

/// Checks a new connection against the limits, and counts it for its address. A refusal is logged unless one of its kind
/// was logged recently.
fn admit(node: &NodeState, listener: &Listener, peer: SocketAddr) -> bool {
    let security = &node.security;
    let reject = |problem| {
        security.metrics.connections_rejected.inc();
        security.admission.may_log(monotonic_ms(), problem)
    };
    if listener.is_full() {
        if let Some(suppressed) = reject(Problem::ListenerFull) {
            logging::warn!(client = %peer, listener = %listener.name, suppressed, "rejecting client connection: the listener's max.connections is reached");
        }
    } else if !security.connection_rates.admit(monotonic_ns(), peer.ip()) {
        if let Some(suppressed) = reject(Problem::ConnectionQuota) {
            logging::warn!(client = %peer, suppressed, "rejecting client connection: its address exceeds the quota connection_creation_rate");
        }
    } else if let Err((total, of_peer)) = node.connections.admit(peer.ip()) {
        if let Some(suppressed) = reject(Problem::TooManyConnections) {
            logging::warn!(
                client = %peer,
                connections = total,
                connections_from_ip = of_peer,
                suppressed,
                "rejecting client connection: max.connections, max.connections.per.ip or the open file limit is reached"
            );
        }
    } else {
        return true;
    }
    false
}

/// Pauses for as long as `max.connection.creation.rate` demands. Later connections wait in the listen backlog.
fn pace(node: &NodeState, listener: &Listener) {
    let pause_ns = node.security.connection_rates.charge(monotonic_ns(), &listener.name);
    if pause_ns == 0 {
        return;
    }
    // Whole milliseconds, which the metric counts. The bucket refills meanwhile, so the rate stays exact.
    let pause_ms = pause_ns.div_ceil(1_000_000);
    node.security.metrics.throttle_ms[QuotaKey::ConnectionCreationRate as usize].inc_by(pause_ms);
    std::thread::sleep(Duration::from_millis(pause_ms));
}

fn deal(node: &NodeState, listener: &Arc<Listener>, socket: TcpStream, peer: SocketAddr, turn: usize) {
    if !admit(node, listener, peer) {
        return;
    }
    let counts: Vec<usize> = node.connections.by_shard.iter().map(|c| c.load(Ordering::Relaxed)).collect();
    // As in Kafka, with the kernel's intervals: a client whose host has vanished is noticed, and firewalls see traffic.
    if let Err(error) = SockRef::from(&socket).set_keepalive(true) {
        logging::debug!(client = %peer, %error, "cannot enable TCP keepalive");
    }
    let shard = (0..node.shards).map(|i| (i + turn) % node.shards).min_by_key(|i| counts[*i]).unwrap_or(0);
    node.connections.by_shard[shard].fetch_add(1, Ordering::Relaxed);
    listener.connection_opened();
    pace(node, listener);
    shard::accept(node, shard, socket, peer, Arc::clone(listener));
}

//! Sends the calls of transactions, share groups and repairs to the shards of other brokers.
//!
//! The first call to a shard opens a connection, which carries calls in one direction only. Its writer runs after the
//! sender's turn, so the calls of a turn share one write. A call that cannot be sent is dropped: the machines retry.
//!
//! A shard connects to one shard of each broker, which forwards the calls for the others. Otherwise the number of sockets
//! would grow with the square of the number of shards.

use super::connection::Connection;
use super::{dial, frame};
use crate::runtime::task::begin_later;
use crate::shard::Shard;
use bytes::Bytes;
use ringlog_machine::cluster::metadata::sharding::Sharding;
use ringlog_machine::data_plane::call::{Address, Call};
use ringlog_machine::data_plane::partition::{Broken, Lane, Leader};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The most bytes that wait for one shard: several times the markers of the largest transaction.
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// The pause after a failed or lost connection.
const RECONNECT_MS: u64 = 50;

enum Route {
    /// With the frames that wait.
    Connecting(Vec<u8>),
    Open(Rc<Connection>),
}

/// The shards that have a [`keep_connected`] task.
#[derive(Default)]
pub(super) struct Routes(RefCell<BTreeMap<Address, Route>>);

impl Routes {
    pub fn disconnect(&self) {
        for route in self.0.borrow().values() {
            if let Route::Open(connection) = route {
                connection.close();
            }
        }
    }

    fn replace(&self, to: Address, route: Route) -> Option<Route> {
        self.0.borrow_mut().insert(to, route)
    }

    fn has_waiting(&self, to: Address) -> bool {
        matches!(self.0.borrow().get(&to), Some(Route::Connecting(frames)) if !frames.is_empty())
    }
}

/// The shard that receives this shard's calls for `to`.
fn first_hop(shard: &Shard, to: Address) -> Address {
    let replicas = shard.replicas();
    let broker = replicas.image().broker(to.node);
    broker.map_or(to, |broker| Address { shard: shard.id % Sharding::of(broker).shards(), ..to })
}

pub(in crate::shard) fn send(shard: &Rc<Shard>, to: Address, call: &Call) {
    let hop = first_hop(shard, to);
    let frame = || if hop == to { frame::call(call) } else { frame::forward(to.shard, call) };
    let mut routes = shard.peers.calls.0.borrow_mut();
    let route = routes.entry(hop).or_insert_with(|| {
        begin_later(keep_connected(Rc::clone(shard), hop));
        Route::Connecting(Vec::new())
    });
    match route {
        Route::Connecting(frames) if frames.len() < QUEUED_BYTES_MAX => frames.extend_from_slice(&frame()),
        Route::Open(connection) if connection.queued_bytes() < QUEUED_BYTES_MAX => connection.push([frame()]),
        Route::Connecting(_) | Route::Open(_) => {}
    }
}

/// Connects for as long as calls wait.
async fn keep_connected(shard: Rc<Shard>, to: Address) {
    let routes = &shard.peers.calls;
    while routes.has_waiting(to) && !shard.clients.is_stopping.get() {
        let socket = dial(&shard, Leader { node: to.node, shard: to.shard, lane: Lane::Tail }).await;
        if let Some(connection) = socket.and_then(|socket| Connection::open(&shard, socket)) {
            if let Some(Route::Connecting(frames)) = routes.replace(to, Route::Open(Rc::clone(&connection))) {
                connection.push([Bytes::from(frames)]);
            }
            connection.read(&shard, to.node, super::MESSAGE_BYTES_PER_TURN, |_| Err(Broken)).await;
        }
        routes.replace(to, Route::Connecting(Vec::new()));
        shard.timers.sleep(RECONNECT_MS).await;
    }
    routes.0.borrow_mut().remove(&to);
}

//! Replication connections: those that this shard opens to leaders, and those that followers open to it.
//!
//! | file | what it does |
//! |---|---|
//! | `connection` | one connection: frames in, frames out |
//! | `frame` | the wire format |
//! | `losses` | samples the packet loss of the connections |
//! | `files` | reads segment files for followers |
//! | `calls` | sends the calls of transactions, on connections of their own |
//! | `offsets` | queries and serves the offset ranges for consumer lag |

pub(super) mod calls;
mod connection;
pub(super) mod files;
mod frame;
pub(super) mod losses;
pub(super) mod offsets;

pub use frame::reencode_replication_frame;

use super::{Shard, transactions};
use crate::node::ControlMessage;
use crate::runtime::oneshot;
use crate::runtime::task::begin_later;
use crate::transport::Detached;
use bytes::Bytes;
use connection::Connection;
use frame::Message;
use ringlog_machine::control_plane::peer::Identity;
use ringlog_machine::data_plane::call::Address;
use ringlog_machine::data_plane::partition::{Broken, Leader};
use ringlog_machine::data_plane::replica::PeerEffect;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// For connections without records. A few dozen bytes of a message cost a look-up of a partition.
const MESSAGE_BYTES_PER_TURN: usize = 16 << 10;
/// The first and the longest pause between two attempts to connect to a leader.
const RECONNECT_BACKOFF_MS: (u64, u64) = (20, 1_000);

#[derive(Default)]
pub(super) struct Peers {
    /// The leaders that have a [`follow`] task, with the connection while it is open.
    leaders: RefCell<BTreeMap<Leader, Option<Rc<Connection>>>>,
    followers: RefCell<BTreeMap<u64, Rc<Connection>>>,
    last_follower: Cell<u64>,
    calls: calls::Routes,
    losses: RefCell<losses::Losses>,
}

impl Peers {
    fn leader(&self, leader: Leader) -> Option<Rc<Connection>> {
        self.leaders.borrow().get(&leader).cloned().flatten()
    }

    fn send_to_follower(&self, to: u64, pieces: impl IntoIterator<Item = Bytes>) {
        if let Some(connection) = self.followers.borrow().get(&to) {
            connection.push(pieces);
        }
    }

    fn takes_pipes(&self, follower: u64) -> bool {
        self.followers.borrow().get(&follower).is_some_and(|connection| !connection.is_tls())
    }

    fn disconnect_leaders(&self) {
        self.leaders.borrow().values().flatten().for_each(|connection| connection.close());
    }

    pub fn disconnect_all(&self) {
        self.disconnect_leaders();
        self.calls.disconnect();
        self.followers.borrow().values().for_each(|connection| connection.close());
    }
}

pub(super) fn carry_out(shard: &Rc<Shard>, effect: PeerEffect) {
    let peers = &shard.peers;
    match effect {
        PeerEffect::Connect(leader) => {
            peers.leaders.borrow_mut().entry(leader).or_insert_with(|| {
                begin_later(follow(Rc::clone(shard), leader));
                None
            });
        }
        PeerEffect::Disconnect(leader) => {
            peers.leader(leader).iter().for_each(|connection| connection.close())
        }
        PeerEffect::DisconnectAll => peers.disconnect_leaders(),
        PeerEffect::SendToLeader(leader, message) => {
            peers.leader(leader).iter().for_each(|connection| connection.push([frame::ask(&message)]));
        }
        PeerEffect::SendReceipts(leader, message) => {
            peers.leader(leader).iter().for_each(|connection| connection.push([frame::receipts(&message)]));
        }
        PeerEffect::SendToFollower(to, message) => peers.send_to_follower(to, [frame::tell(&message)]),
        PeerEffect::SendPurgeOffset(to, message) => {
            peers.send_to_follower(to, [frame::purge_offset(message)])
        }
        PeerEffect::SendSeed(to, response) => peers.send_to_follower(to, [frame::seed(&response)]),
        PeerEffect::SendTail(to, head, slices) => {
            let bytes = slices.iter().map(|slice| slice.len()).sum();
            shard.counters().replicated_bytes.add(bytes as u64);
            let records = slices.into_iter().map(Bytes::from_owner);
            peers.send_to_follower(to, std::iter::once(frame::records(head, bytes)).chain(records));
        }
        PeerEffect::SendFile(to, head, records) => {
            shard.counters().replicated_bytes.add(records.bytes() as u64);
            if let Some(connection) = peers.followers.borrow().get(&to) {
                connection.push([frame::records(head, records.bytes())]);
                connection.push_records(records);
            }
        }
        PeerEffect::ReadFile(read) => begin_later(files::read(Rc::clone(shard), *read)),
        PeerEffect::CheckFile(check) => begin_later(files::check(Rc::clone(shard), *check)),
    }
}

/// A stopping shard follows no leader: the shutdown would have to write out records that keep arriving.
fn is_wanted(shard: &Shard, leader: Leader) -> bool {
    !shard.clients.is_stopping.get() && shard.replicas().replication().wants(leader)
}

/// Keeps a connection to a leader for as long as the shard follows a partition there.
async fn follow(shard: Rc<Shard>, leader: Leader) {
    let (first_ms, longest_ms) = RECONNECT_BACKOFF_MS;
    let mut backoff_ms = first_ms;
    while is_wanted(&shard, leader) {
        if let Some(connection) = connect(&shard, leader).await {
            backoff_ms = first_ms;
            receive_from_leader(&shard, leader, connection).await;
        }
        shard.timers.sleep(backoff_ms).await;
        backoff_ms = (2 * backoff_ms).min(longest_ms);
    }
    shard.peers.leaders.borrow_mut().remove(&leader);
}

async fn connect(shard: &Shard, leader: Leader) -> Option<Rc<Connection>> {
    Connection::open(shard, dial(shard, leader).await.filter(|_| is_wanted(shard, leader))?)
}

/// A socket whose handshake has named this broker's current registration.
async fn dial(shard: &Shard, leader: Leader) -> Option<Detached> {
    let broker_epoch = shard.replicas().view().broker_epoch()?;
    let (tell, socket) = oneshot::channel();
    shard.shared.control.send(ControlMessage::Dial { leader, broker_epoch, tell });
    let socket = socket.await.ok().flatten();
    socket.filter(|_| shard.replicas().view().broker_epoch() == Some(broker_epoch))
}

async fn receive_from_leader(shard: &Rc<Shard>, leader: Leader, connection: Rc<Connection>) {
    // Effects that were meant for an earlier connection must not reach this one.
    shard.pump();
    shard.peers.losses.borrow_mut().watch(leader.node, &connection);
    shard.peers.leaders.borrow_mut().insert(leader, Some(Rc::clone(&connection)));
    shard.input().replicas.peers().on_leader_connection(leader, true);
    let receive = |message: Message<'_>| {
        match message {
            Message::Records(head, records) => super::timing::follow(shard, records.len(), |now| {
                shard.input().replicas.peers().on_leader_records(now, leader, head, records);
            }),
            Message::Tell(message) => shard.input().replicas.peers().on_leader_message(leader, &message),
            Message::PurgeOffset(message) => shard.input().replicas.peers().on_purge_offset(leader, message),
            Message::Seed(response) => shard.input().replicas.peers().on_seed(leader, response),
            Message::Ask(_)
            | Message::Receipts(_)
            | Message::Call(_)
            | Message::Forward(..)
            | Message::OffsetsRequest(_)
            | Message::OffsetsResponse(_) => {
                return Err(Broken);
            }
        }
        Ok(())
    };
    connection.read(shard, leader.node, super::connection::SCRATCH_BYTES, receive).await;
    shard.peers.leaders.borrow_mut().insert(leader, None);
    shard.input().replicas.peers().on_leader_connection(leader, false);
}

pub(super) fn accept_follower(shard: &Rc<Shard>, socket: Detached, from: &Identity) {
    let Some(connection) = Connection::open(shard, socket) else { return };
    if shard.clients.is_stopping.get() {
        return connection.close();
    }
    shard.peers.last_follower.update(|number| number + 1);
    let (number, node) = (shard.peers.last_follower.get(), from.node_id);
    shard.peers.losses.borrow_mut().watch(node, &connection);
    shard.peers.followers.borrow_mut().insert(number, Rc::clone(&connection));
    // Followers share the replication window, so a connection counts as one only from its first replication message.
    let mut unregistered_epoch = Some(from.broker_epoch.unwrap_or(-1));
    // A connection may request offsets once.
    let mut offsets_reply = Some(Rc::clone(&connection));
    let shard = Rc::clone(shard);
    begin_later(async move {
        let receive = |message: Message<'_>| match message {
            Message::Call(call) => {
                transactions::receive_call(&shard, call);
                Ok(())
            }
            Message::Ask(message) => {
                if let Some(broker_epoch) = unregistered_epoch.take() {
                    shard.input().replicas.peers().on_follower_connected(number, node, broker_epoch);
                }
                shard.input().replicas.peers().on_follower_message(shard.timing.time(), number, message)
            }
            Message::Forward(to, call) => {
                transactions::send_call(
                    &shard,
                    Address { node: shard.shared.node_id, shard: to },
                    Box::new(call),
                );
                Ok(())
            }
            Message::Receipts(message) => shard.input().replicas.peers().on_receipts(number, &message),
            Message::OffsetsRequest(keys) => {
                begin_later(offsets::serve(
                    Rc::clone(&shard),
                    offsets_reply.take().ok_or(Broken)?,
                    keys.into(),
                ));
                Ok(())
            }
            Message::Tell(_)
            | Message::Records(..)
            | Message::PurgeOffset(_)
            | Message::Seed(_)
            | Message::OffsetsResponse(_) => Err(Broken),
        };
        connection.read(&shard, node, MESSAGE_BYTES_PER_TURN, receive).await;
        shard.peers.followers.borrow_mut().remove(&number);
        shard.input().replicas.peers().on_follower_disconnected(shard.timing.read_time(), number);
    });
}

#[cfg(test)]
mod tests;

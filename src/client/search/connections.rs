//! The connections of searches. Each call borrows one, because a broker serves a connection's requests in turn.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::kafka::Client;
use crate::kafka::stream::Stream;

const IDLE_PER_BROKER_MAX: usize = 8;

/// Idle clients by broker. The console keeps them between searches, to save the logins.
#[derive(Default)]
pub struct Connections(Mutex<BTreeMap<Option<i32>, Vec<Client>>>);

impl Connections {
    pub(super) fn take(&self, node: Option<i32>) -> Option<Client> {
        lock(&self.0).get_mut(&node)?.pop()
    }

    pub(super) fn put(&self, node: Option<i32>, client: Client) {
        let mut all = lock(&self.0);
        let idle = all.entry(node).or_default();
        if idle.len() < IDLE_PER_BROKER_MAX {
            idle.push(client);
        }
    }

    /// Closes the connections to a broker that has failed. The others would fail too.
    pub(super) fn discard(&self, node: Option<i32>) {
        lock(&self.0).remove(&node);
    }
}

/// The sockets of one search's scans, by partition. `None` once the search has ended.
pub(super) struct InFlight(Mutex<Option<BTreeMap<usize, Stream>>>);

impl InFlight {
    pub fn new() -> InFlight {
        InFlight(Mutex::new(Some(BTreeMap::new())))
    }

    pub fn insert(&self, partition: usize, socket: Stream) {
        match &mut *lock(&self.0) {
            Some(sockets) => drop(sockets.insert(partition, socket)),
            None => socket.shut_down(),
        }
    }

    /// Returns whether the socket is still open.
    pub fn remove(&self, partition: usize) -> bool {
        lock(&self.0).as_mut().and_then(|sockets| sockets.remove(&partition)).is_some()
    }

    /// Closes the sockets, which cancels the work in the brokers.
    pub fn cancel(&self) {
        lock(&self.0).take().unwrap_or_default().values().for_each(Stream::shut_down);
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

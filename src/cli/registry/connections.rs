//! The connections on which users log in and their ACLs are evaluated.
//!
//! Brokers limit the connections of an address, so their number must not depend on the users. A client here has at most one
//! connection, because it calls any broker.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, PoisonError};

use crate::serving::lock;
use ringlog_client::kafka::Client;
use ringlog_client::kafka::profile::Profile;
use ringlog_platform::clock::monotonic_ms;

/// Beyond this, the least recently used idle connection is closed. While all are busy, a caller waits.
const CONNECTIONS_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Connections {
    pool: Mutex<Pool>,
    released: Condvar,
}

#[derive(Default)]
struct Pool {
    busy: usize,
    /// With the time of the last use, oldest first.
    idle: VecDeque<(u64, Client)>,
}

impl Connections {
    /// Lets `run` use one connection. It gets the idle client of `profile` if there is one, and the client that it leaves
    /// stays connected.
    pub fn with<T>(&self, profile: Option<&Arc<Profile>>, run: impl FnOnce(&mut Option<Client>) -> T) -> T {
        let mut client = self.acquire(profile);
        let result = run(&mut client);
        let mut pool = lock(&self.pool);
        pool.busy -= 1;
        pool.idle.extend(client.map(|client| (monotonic_ms(), client)));
        self.released.notify_one();
        result
    }

    pub fn close_unused_since(&self, since_ms: u64) {
        lock(&self.pool).idle.retain(|(used_ms, _)| *used_ms >= since_ms);
    }

    fn acquire(&self, profile: Option<&Arc<Profile>>) -> Option<Client> {
        let waited = self.released.wait_while(lock(&self.pool), |pool| pool.busy == CONNECTIONS_MAX);
        let mut pool = waited.unwrap_or_else(PoisonError::into_inner);
        let own =
            profile.and_then(|it| pool.idle.iter().position(|(_, idle)| Arc::ptr_eq(idle.profile(), it)));
        let client = own.and_then(|index| pool.idle.remove(index));
        pool.busy += 1;
        if pool.busy + pool.idle.len() > CONNECTIONS_MAX {
            pool.idle.pop_front();
        }
        client.map(|(_, client)| client)
    }
}

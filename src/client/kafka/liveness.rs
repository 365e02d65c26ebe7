//! Distinguishes a frozen broker from a slow request, so that an interactive client waits only for the latter.
//!
//! When a response is late, a probe requests ApiVersions on a new connection. If that times out too, the broker is
//! *silent*: calls to it fail at once, while a thread keeps probing it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use super::connection::Connection;
use super::error::{ClientError, Result};
use super::profile::Profile;

/// The wait for a response before each probe.
pub const LATE_MS: u64 = 1_000;
/// The time for each step of opening a connection.
const PROBE_MS: u64 = 1_500;
/// After so many probes a broker is forgotten, since it may have left the cluster.
const PROBES_MAX: usize = 400;

/// The addresses of the silent brokers.
#[derive(Debug, Default)]
pub struct Liveness(Mutex<BTreeSet<String>>);

impl Liveness {
    /// Fails if `peer` is silent.
    pub fn check(&self, peer: &str) -> Result<()> {
        match self.silent().contains(peer) {
            true => Err(ClientError::Timeout { peer: peer.to_owned(), ms: PROBE_MS }),
            false => Ok(()),
        }
    }

    /// Opens a connection without a login. A timeout marks `peer` as silent. `profile` is the owner of `self`.
    pub fn probe(&self, peer: &str, profile: &Arc<Profile>) -> Result<Connection> {
        self.check(peer)?;
        let opened = Connection::open_without_login(peer, profile, PROBE_MS);
        if is_timeout(&opened) && self.silent().insert(peer.to_owned()) {
            let (address, profile) = (peer.to_owned(), Arc::downgrade(profile));
            let watch = move || {
                for left in (0..PROBES_MAX).rev() {
                    let Some(profile) = profile.upgrade() else { return };
                    if left == 0 || !is_timeout(&Connection::open_without_login(&address, &profile, PROBE_MS))
                    {
                        profile.liveness.iter().for_each(|liveness| _ = liveness.silent().remove(&address));
                        return;
                    }
                }
            };
            if thread::Builder::new().name("probe".into()).spawn(watch).is_err() {
                self.silent().remove(peer);
            }
        }
        opened
    }

    fn silent(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub fn is_timeout<T>(result: &Result<T>) -> bool {
    matches!(result, Err(ClientError::Timeout { .. }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::fake;
    use ringlog_tests::broker::eventually;

    #[test]
    fn a_silent_broker_is_skipped_until_it_responds() {
        let (peer, profile) = (fake::broker(|_, _| Vec::new()), Profile::default().for_console(None));
        let liveness = profile.liveness.as_ref().unwrap();
        // The fake serves one connection at a time.
        let blocker = Connection::open(&peer, &Arc::default(), 600_000).unwrap();
        assert!(is_timeout(&Connection::open(&peer, &profile, 600_000)));
        assert!(liveness.check(&peer).is_err());
        drop(blocker);
        eventually("a probe succeeds", || liveness.check(&peer).is_ok());
    }
}

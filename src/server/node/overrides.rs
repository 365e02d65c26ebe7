//! Shares `max.connections.per.ip.overrides` between threads, and resolves its host names.
//!
//! A lookup can block for many seconds, so it runs on a thread of its own, which exists only while there are names.

use crate::logging;
use ringlog_machine::cluster::security::overrides::{Override, Overrides};
use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct SharedOverrides {
    overrides: Arc<Mutex<Overrides>>,
    /// Wakes the resolver's thread. Dropping it ends that thread.
    resolver: Mutex<Option<SyncSender<()>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SharedOverrides {
    pub fn set(&self, entries: &[Override]) {
        lock(&self.overrides).set(entries);
        let (has_names, mut resolver) = (!lock(&self.overrides).names().is_empty(), lock(&self.resolver));
        match &*resolver {
            _ if !has_names => *resolver = None,
            // A full channel already holds a wake-up.
            Some(wake) => _ = wake.try_send(()),
            None => {
                let (overrides, (wake, woken)) = (Arc::clone(&self.overrides), mpsc::sync_channel(1));
                let thread = std::thread::Builder::new().name("overrides".into());
                match thread.spawn(move || resolve(&overrides, &woken)) {
                    Ok(_) => *resolver = Some(wake),
                    Err(error) => {
                        logging::warn!(%error, "cannot resolve the hosts of max.connections.per.ip.overrides");
                    }
                }
            }
        }
    }

    pub fn limit(&self, address: IpAddr) -> Option<u32> {
        lock(&self.overrides).limit(address)
    }
}

/// A name whose lookup fails keeps its addresses, and is logged once until it resolves again.
fn resolve(overrides: &Mutex<Overrides>, woken: &Receiver<()>) {
    let mut failed = BTreeSet::new();
    loop {
        let (names, failed_before) = (lock(overrides).names(), std::mem::take(&mut failed));
        for host in names {
            match (host.as_str(), 0).to_socket_addrs() {
                Ok(found) => lock(overrides).on_resolved(&host, found.map(|it| it.ip()).collect()),
                Err(error) => {
                    if !failed_before.contains(&host) {
                        logging::warn!(host, %error, "cannot resolve a host of max.connections.per.ip.overrides");
                    }
                    failed.insert(host);
                }
            }
        }
        if woken.recv_timeout(RESOLVE_INTERVAL) == Err(RecvTimeoutError::Disconnected) {
            return;
        }
    }
}

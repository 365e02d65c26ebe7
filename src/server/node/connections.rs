//! The counts and limits of client connections. Acceptors admit connections, and shards release them.

use super::overrides::SharedOverrides;
use super::per_shard;
use crate::host;
use crate::host::descriptors::Descriptors;
use crate::logging;
use ringlog_machine::cluster::config::BrokerConfig;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

pub(crate) struct Connections {
    pub by_shard: Vec<AtomicUsize>,
    /// Locked only when a connection opens or closes.
    by_address: Mutex<HashMap<IpAddr, usize>>,
    /// `max.connections`.
    total_max: AtomicU32,
    /// `max.connections.per.ip`.
    per_address_max: AtomicU32,
    overrides: SharedOverrides,
    /// The descriptors that storage and peers leave to clients.
    descriptors_max: AtomicUsize,
    is_overcommitted: AtomicBool,
}

impl Connections {
    /// No connection is admitted before [`configure`](Self::configure).
    pub(super) fn new(shards: usize) -> Connections {
        Connections {
            by_shard: per_shard(shards),
            by_address: Mutex::default(),
            total_max: AtomicU32::new(0),
            per_address_max: AtomicU32::new(0),
            overrides: SharedOverrides::default(),
            descriptors_max: AtomicUsize::new(usize::MAX),
            is_overcommitted: AtomicBool::new(false),
        }
    }

    /// Applies the configured limits, within the host's limit on open files. Existing connections stay.
    pub fn configure(&self, config: &BrokerConfig) {
        self.overrides.set(&config.max_connections_per_ip_overrides);
        let possible = host::clients_max().ok().and_then(|max| u32::try_from(max).ok()).unwrap_or(u32::MAX);
        self.total_max.store(config.max_connections.min(possible), Ordering::Relaxed);
        self.per_address_max.store(config.max_connections_per_ip, Ordering::Relaxed);
    }

    /// Keeps new connections within what storage and so many sockets of peers leave.
    pub(super) fn reserve(&self, descriptors: &Descriptors, peer_sockets: usize) {
        let clients_max = descriptors.clients_max(peer_sockets);
        self.descriptors_max.store(clients_max, Ordering::Relaxed);
        let is_overcommitted = descriptors.is_overcommitted(peer_sockets);
        if !self.is_overcommitted.swap(is_overcommitted, Ordering::Relaxed) && is_overcommitted {
            logging::warn!(
                limit = host::files_max(),
                peer_sockets,
                clients_max,
                "the broker may run out of file descriptors: raise `ulimit -n` or LimitNOFILE= in the service unit"
            );
        }
    }

    /// Counts a new connection from this address. At a limit, returns the total count and that of the address instead.
    pub fn admit(&self, address: IpAddr) -> Result<(), (usize, usize)> {
        let total_max = self.total_max.load(Ordering::Relaxed) as usize;
        let of_address_max =
            self.overrides.limit(address).unwrap_or(self.per_address_max.load(Ordering::Relaxed));
        let total = self.by_shard.iter().map(|count| count.load(Ordering::Relaxed)).sum();
        let mut by_address = self.by_address.lock().unwrap_or_else(PoisonError::into_inner);
        let of_address = by_address.get(&address).copied().unwrap_or(0);
        if total >= total_max.min(self.descriptors_max.load(Ordering::Relaxed))
            || of_address >= of_address_max as usize
        {
            return Err((total, of_address));
        }
        by_address.insert(address, of_address + 1);
        Ok(())
    }

    /// Undoes [`admit`](Self::admit).
    pub fn release(&self, address: IpAddr) {
        let mut by_address = self.by_address.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = by_address.get_mut(&address) {
            *count -= 1;
            if *count == 0 {
                by_address.remove(&address);
            }
        }
    }
}

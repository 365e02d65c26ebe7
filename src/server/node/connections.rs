//! The counts and limits of client connections. Acceptors admit connections, and shards release them.

use super::overrides::SharedOverrides;
use super::per_shard;
use super::slot::Slot;
use crate::host;
use crate::host::descriptors::Descriptors;
use crate::logging;
use ringlog_machine::cluster::config::BrokerConfig;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

/// `max.connections` and `max.connections.per.ip`.
type Limits = [AtomicU32; 2];
/// Locked only when a connection opens or closes.
type ByAddress = Mutex<HashMap<IpAddr, usize>>;

pub(crate) struct Connections {
    pub by_shard: Slot<Vec<AtomicUsize>>,
    pub(super) by_address: Slot<ByAddress>,
    pub(super) limits: Slot<Limits>,
    overrides: SharedOverrides,
    /// The descriptors that storage and peers leave to clients.
    descriptors_max: AtomicUsize,
    is_overcommitted: AtomicBool,
}

impl Connections {
    /// No connection is admitted before [`configure`](Self::configure).
    pub(super) fn new(shards: usize) -> Connections {
        Connections {
            by_shard: per_shard(shards).into(),
            by_address: Slot::default(),
            limits: Slot::default(),
            overrides: SharedOverrides::default(),
            descriptors_max: AtomicUsize::new(usize::MAX),
            is_overcommitted: AtomicBool::new(false),
        }
    }

    /// Applies the configured limits, within the host's limit on open files. Existing connections stay.
    pub fn configure(&self, config: &BrokerConfig) {
        self.overrides.set(&config.max_connections_per_ip_overrides);
        set_limits(&self.limits, config.max_connections, config.max_connections_per_ip);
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
        admit(
            &self.limits,
            self.descriptors_max.load(Ordering::Relaxed),
            &self.by_shard,
            &self.by_address,
            address,
            self.overrides.limit(address),
        )
    }

    /// Undoes [`admit`](Self::admit).
    pub fn release(&self, address: IpAddr) {
        release(&self.by_address, address);
    }
}

pub(super) fn set_limits(limits: &Limits, total: u32, per_address: u32) {
    let possible = host::clients_max().ok().and_then(|max| u32::try_from(max).ok()).unwrap_or(u32::MAX);
    for (limit, value) in limits.iter().zip([total.min(possible), per_address]) {
        limit.store(value, Ordering::Relaxed);
    }
}

pub(super) fn admit(
    limits: &Limits,
    descriptors_max: usize,
    by_shard: &[AtomicUsize],
    by_address: &ByAddress,
    address: IpAddr,
    own_limit: Option<u32>,
) -> Result<(), (usize, usize)> {
    let [total_max, of_address_max] = limits.each_ref().map(|max| max.load(Ordering::Relaxed) as usize);
    let total = by_shard.iter().map(|count| count.load(Ordering::Relaxed)).sum();
    let mut by_address = by_address.lock().unwrap_or_else(PoisonError::into_inner);
    let of_address = by_address.get(&address).copied().unwrap_or(0);
    if total >= total_max.min(descriptors_max)
        || of_address >= own_limit.map_or(of_address_max, |max| max as usize)
    {
        return Err((total, of_address));
    }
    by_address.insert(address, of_address + 1);
    Ok(())
}

pub(super) fn release(by_address: &ByAddress, address: IpAddr) {
    let mut by_address = by_address.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(count) = by_address.get_mut(&address) {
        *count -= 1;
        if *count == 0 {
            by_address.remove(&address);
        }
    }
}

//! The counts and limits of client connections. Acceptors admit connections, and shards release them.

use super::per_shard;
use super::slot::Slot;
use crate::host;
use ringlog_machine::config::BrokerConfig;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

/// `max.connections` and `max.connections.per.ip`.
type Limits = [AtomicU32; 2];
/// Locked only when a connection opens or closes.
type ByAddress = Mutex<HashMap<IpAddr, usize>>;

pub(crate) struct Connections {
    pub by_shard: Slot<Vec<AtomicUsize>>,
    pub(super) by_address: Slot<ByAddress>,
    pub(super) limits: Slot<Limits>,
}

impl Connections {
    /// No connection is admitted before [`configure`](Self::configure).
    pub(super) fn new(shards: usize) -> Connections {
        Connections {
            by_shard: per_shard(shards).into(),
            by_address: Slot::default(),
            limits: Slot::default(),
        }
    }

    /// Applies the configured limits, within the host's limit on open files. Existing connections stay.
    pub fn configure(&self, config: &BrokerConfig) {
        set_limits(&self.limits, config.max_connections, config.max_connections_per_ip);
    }

    /// Counts a new connection from this address. At a limit, returns the total count and that of the address instead.
    pub fn admit(&self, address: IpAddr) -> Result<(), (usize, usize)> {
        admit(&self.limits, &self.by_shard, &self.by_address, address)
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
    by_shard: &[AtomicUsize],
    by_address: &ByAddress,
    address: IpAddr,
) -> Result<(), (usize, usize)> {
    let [total_max, of_address_max] = limits.each_ref().map(|max| max.load(Ordering::Relaxed) as usize);
    let total = by_shard.iter().map(|count| count.load(Ordering::Relaxed)).sum();
    let mut by_address = by_address.lock().unwrap_or_else(PoisonError::into_inner);
    let of_address = by_address.get(&address).copied().unwrap_or(0);
    if total >= total_max || of_address >= of_address_max {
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

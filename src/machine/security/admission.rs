//! Limits the connections that have not authenticated.
//!
//! When the table is full, the oldest connection of the address with the most gives way, but only once it is a second
//! old. Until then the new connection waits. Evicting at once would let a flood, or a storm of reconnects, keep every
//! login from finishing.

use core::net::{IpAddr, Ipv6Addr};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How long a connection is safe from eviction.
const GRACE_MS: u64 = 1_000;

/// A place in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// Ascending in the order of admission.
    pub id: u64,
    /// The shard that serves the connection.
    pub shard: usize,
    source: IpAddr,
    admitted_ms: u64,
}

/// An admitted connection, and the one that must be closed for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Admitted {
    pub ticket: Ticket,
    pub evicted: Option<Ticket>,
}

/// The unauthenticated connections of a broker.
#[derive(Debug)]
pub struct LoginTable {
    count_max: usize,
    count: usize,
    last_id: u64,
    /// No inner map is empty.
    by_source: BTreeMap<IpAddr, BTreeMap<u64, Ticket>>,
}

impl LoginTable {
    pub fn new(count_max: usize) -> LoginTable {
        assert!(count_max > 0, "some connection must be able to log in");
        LoginTable { count_max, count: 0, last_id: 0, by_source: BTreeMap::new() }
    }

    /// Admits a connection, or returns the time at which to try again if no ticket is released before.
    pub fn admit(&mut self, now_ms: u64, address: IpAddr, shard: usize) -> Result<Admitted, u64> {
        let evicted = if self.count < self.count_max { None } else { self.next_to_evict() };
        if let Some(oldest) = evicted {
            if now_ms < oldest.admitted_ms + GRACE_MS {
                return Err(oldest.admitted_ms + GRACE_MS);
            }
            self.release(oldest);
        }
        (self.count, self.last_id) = (self.count + 1, self.last_id + 1);
        let ticket = Ticket { id: self.last_id, shard, source: source(address), admitted_ms: now_ms };
        self.by_source.entry(ticket.source).or_default().insert(ticket.id, ticket);
        Ok(Admitted { ticket, evicted })
    }

    /// Frees a place. It does nothing for a ticket that was evicted.
    pub fn release(&mut self, ticket: Ticket) {
        let Some(tickets) = self.by_source.get_mut(&ticket.source) else { return };
        self.count -= usize::from(tickets.remove(&ticket.id).is_some());
        if tickets.is_empty() {
            self.by_source.remove(&ticket.source);
        }
    }

    fn next_to_evict(&self) -> Option<Ticket> {
        let oldest = self.by_source.values().filter_map(|all| Some((all.len(), *all.values().next()?)));
        oldest.max_by_key(|(count, ticket)| (*count, Reverse(ticket.id))).map(|(_, ticket)| ticket)
    }
}

/// One IPv6 host usually has a whole /64, so that counts as one address.
fn source(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        v4 => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admit(table: &mut LoginTable, now_ms: u64, address: &str) -> Result<Admitted, u64> {
        table.admit(now_ms, address.parse().unwrap(), 0)
    }

    #[test]
    fn the_oldest_of_the_largest_source_gives_way_after_its_grace() {
        let mut table = LoginTable::new(3);
        let lone = admit(&mut table, 0, "192.0.2.1").unwrap().ticket;
        let flood = [(500, "2001:db8::1"), (600, "2001:db8::2")]
            .map(|(now_ms, address)| admit(&mut table, now_ms, address).unwrap().ticket);
        assert_eq!(admit(&mut table, 1_499, "192.0.2.2"), Err(1_500));
        assert_eq!(admit(&mut table, 1_500, "192.0.2.2").unwrap().evicted, Some(flood[0]));
        table.release(flood[0]);
        assert_eq!(admit(&mut table, 1_500, "192.0.2.3").unwrap().evicted, Some(lone), "ties go by age");
        table.release(flood[1]);
        assert_eq!(admit(&mut table, 1_500, "192.0.2.4").unwrap().evicted, None);
        assert_eq!((table.count, table.by_source.len()), (3, 3));
    }

    #[test]
    fn mapped_ipv4_addresses_stay_apart() {
        assert_eq!(source("::ffff:192.0.2.1".parse().unwrap()), IpAddr::from([192, 0, 2, 1]));
    }
}

//! Limits the connections that have not authenticated.
//!
//! A login is a series of steps: the flights of the TLS handshake, then the SASL requests. When the table is full, only a
//! *stalled* login is evicted: one whose client takes too long for a step. If none is stalled, the new connection waits,
//! and those behind it stay in the listen backlog. Evicting logins that advance would let a storm of reconnects keep every
//! login from finishing.
//!
//! Only the time in which the broker waits for the client counts. Bytes that complete no step do not restart that time.

use core::net::{IpAddr, Ipv6Addr};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// How long a client may take for its first step, which it sends right after connecting.
const FIRST_STEP_MS: u64 = 1_000;
/// How long a client may take for a later step. That needs a round trip, and perhaps a ticket or a key derivation.
const STEP_MS: u64 = 3_000;
/// How often the clock stops within one step. A TLS flight is processed piece by piece, so without a limit a client that
/// trickles bytes could keep its clock stopped.
const PAUSES_MAX: u32 = 16;

const _: () = assert!(FIRST_STEP_MS <= STEP_MS);

/// A place in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// Ascending in the order of admission.
    pub id: u64,
    /// The shard that serves the connection.
    pub shard: usize,
}

/// An admitted connection, and the one that must be closed for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Admitted {
    pub ticket: Ticket,
    pub evicted: Option<Ticket>,
}

/// What happens to a login. It starts as [`Progress::Working`], because its shard has not read from it yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The broker processes what the client has sent, or has queued that work.
    Working,
    /// The broker waits for the client within the same step.
    Waiting,
    /// A step is complete, and the broker waits for the next one.
    Advanced,
}

/// The time for which the broker has waited for one client.
#[derive(Clone, Copy, Debug, Default)]
struct Clock {
    /// `None` while the broker works.
    running_since_ms: Option<u64>,
    /// The wait before that, in the current step and in the whole login.
    step_ms: u64,
    total_ms: u64,
    pauses: u32,
    has_advanced: bool,
}

impl Clock {
    fn record(&mut self, now_ms: u64, progress: Progress) {
        let running_ms = self.running_ms(now_ms);
        (self.step_ms, self.total_ms) = (self.step_ms + running_ms, self.total_ms + running_ms);
        self.running_since_ms = Some(now_ms);
        match progress {
            Progress::Working if self.pauses < PAUSES_MAX => {
                (self.running_since_ms, self.pauses) = (None, self.pauses + 1);
            }
            Progress::Working | Progress::Waiting => {}
            Progress::Advanced => (self.step_ms, self.pauses, self.has_advanced) = (0, 0, true),
        }
    }

    fn running_ms(&self, now_ms: u64) -> u64 {
        self.running_since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms))
    }

    /// From when on the login is stalled, unless the clock is stopped.
    fn stalled_at_ms(&self) -> Option<u64> {
        let allowed_ms = if self.has_advanced { STEP_MS } else { FIRST_STEP_MS };
        Some(self.running_since_ms? + allowed_ms.saturating_sub(self.step_ms))
    }
}

#[derive(Debug)]
struct Login {
    ticket: Ticket,
    source: IpAddr,
    clock: Clock,
}

/// The logins of one address whose clock runs.
#[derive(Debug, Default)]
struct Waiting {
    /// When each is stalled, and the id of its ticket.
    deadlines: BTreeSet<(u64, u64)>,
    /// How many of them have completed no step.
    silent: usize,
}

/// The unauthenticated connections of a broker.
#[derive(Debug)]
pub struct LoginTable {
    count_max: usize,
    last_id: u64,
    logins: BTreeMap<u64, Login>,
    /// No entry is empty.
    by_source: BTreeMap<IpAddr, Waiting>,
}

impl LoginTable {
    pub fn new(count_max: usize) -> LoginTable {
        assert!(count_max > 0, "some connection must be able to log in");
        LoginTable { count_max, last_id: 0, logins: BTreeMap::new(), by_source: BTreeMap::new() }
    }

    /// Admits a connection, or returns the time at which to try again if no ticket is released before.
    pub fn admit(&mut self, now_ms: u64, address: IpAddr, shard: usize) -> Result<Admitted, u64> {
        let is_full = self.logins.len() >= self.count_max;
        let evicted = is_full.then(|| self.next_to_evict(now_ms)).transpose()?;
        evicted.into_iter().for_each(|ticket| self.release(ticket));
        self.last_id += 1;
        let ticket = Ticket { id: self.last_id, shard };
        self.logins.insert(ticket.id, Login { ticket, source: source(address), clock: Clock::default() });
        Ok(Admitted { ticket, evicted })
    }

    /// Records the progress of a login. It does nothing for a ticket that was evicted or released.
    pub fn record(&mut self, now_ms: u64, ticket: Ticket, progress: Progress) {
        let Some(mut login) = self.remove(ticket) else { return };
        login.clock.record(now_ms, progress);
        if let Some(stalled_at_ms) = login.clock.stalled_at_ms() {
            let waiting = self.by_source.entry(login.source).or_default();
            waiting.deadlines.insert((stalled_at_ms, ticket.id));
            waiting.silent += usize::from(!login.clock.has_advanced);
        }
        self.logins.insert(ticket.id, login);
    }

    /// For how long the broker has waited for this client in total; 0 for a ticket that was evicted or released.
    pub fn waited_ms(&self, now_ms: u64, ticket: Ticket) -> u64 {
        self.logins.get(&ticket.id).map_or(0, |login| login.clock.total_ms + login.clock.running_ms(now_ms))
    }

    /// Frees a place. It does nothing for a ticket that was evicted.
    pub fn release(&mut self, ticket: Ticket) {
        self.remove(ticket);
    }

    fn remove(&mut self, ticket: Ticket) -> Option<Login> {
        let login = self.logins.remove(&ticket.id)?;
        if let Some(stalled_at_ms) = login.clock.stalled_at_ms() {
            let waiting = self.by_source.get_mut(&login.source).expect("a running clock is listed");
            assert!(waiting.deadlines.remove(&(stalled_at_ms, ticket.id)), "it is listed by its deadline");
            waiting.silent -= usize::from(!login.clock.has_advanced);
            if waiting.deadlines.is_empty() {
                self.by_source.remove(&login.source);
            }
        }
        Some(login)
    }

    /// The longest stalled login of the address that has the most waiting, or else the time at which to look again.
    fn next_to_evict(&self, now_ms: u64) -> Result<Ticket, u64> {
        // An address that fills most of the table with silent connections must not displace slow clients of others.
        let flood = self.by_source.values().find(|waiting| waiting.silent > self.count_max / 2);
        let others = self.by_source.values().filter(|_| flood.is_none());
        let firsts = flood.into_iter().chain(others).filter_map(|waiting| {
            waiting.deadlines.first().map(|&(stalled_at_ms, id)| (waiting.deadlines.len(), stalled_at_ms, id))
        });
        let stalled = firsts.clone().filter(|(_, stalled_at_ms, _)| *stalled_at_ms <= now_ms);
        match stalled.max_by_key(|&(count, stalled_at_ms, id)| (count, Reverse((stalled_at_ms, id)))) {
            Some((_, _, id)) => Ok(self.logins[&id].ticket),
            // A clock that is stopped now may start at any moment.
            None => Err(firsts.map(|(_, at_ms, _)| at_ms).fold(now_ms + FIRST_STEP_MS, u64::min)),
        }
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
    use std::collections::VecDeque;

    /// Admits a connection, whose shard starts to read at once.
    fn admit(table: &mut LoginTable, now_ms: u64, address: &str) -> Result<Admitted, u64> {
        let admitted = table.admit(now_ms, address.parse().unwrap(), 0)?;
        table.record(now_ms, admitted.ticket, Progress::Waiting);
        Ok(admitted)
    }

    #[test]
    fn a_flood_of_silent_connections_is_evicted_first() {
        let mut table = LoginTable::new(3);
        let lone = admit(&mut table, 0, "192.0.2.1").unwrap().ticket;
        let flood = [(500, "2001:db8::1"), (600, "2001:db8::2")]
            .map(|(now_ms, address)| admit(&mut table, now_ms, address).unwrap().ticket);
        assert_eq!(admit(&mut table, 1_499, "192.0.2.2"), Err(1_500));
        assert_eq!(admit(&mut table, 1_500, "192.0.2.2").unwrap().evicted, Some(flood[0]));
        table.release(flood[0]);
        assert_eq!(admit(&mut table, 1_600, "192.0.2.3").unwrap().evicted, Some(lone), "ties go by age");
        table.release(flood[1]);
        assert_eq!(admit(&mut table, 1_600, "192.0.2.4").unwrap().evicted, None);
        assert_eq!((table.logins.len(), table.by_source.len()), (3, 3));
    }

    #[test]
    fn a_login_is_evicted_only_once_it_stops_advancing() {
        let mut table = LoginTable::new(1);
        let ticket = admit(&mut table, 0, "192.0.2.1").unwrap().ticket;
        for now_ms in [900, 3_800, 6_700] {
            assert!(admit(&mut table, now_ms, "192.0.2.2").is_err());
            table.record(now_ms, ticket, Progress::Advanced);
        }
        assert_eq!(admit(&mut table, 9_699, "192.0.2.2"), Err(9_700));
        assert_eq!(admit(&mut table, 9_700, "192.0.2.2").unwrap().evicted, Some(ticket));
        table.record(9_701, ticket, Progress::Advanced);
        assert_eq!((table.logins.len(), table.waited_ms(9_701, ticket)), (1, 0));
    }

    #[test]
    fn advancing_logins_do_not_shield_a_silent_one_of_another_address() {
        let mut table = LoginTable::new(3);
        for _ in 0..2 {
            let ticket = admit(&mut table, 0, "192.0.2.1").unwrap().ticket;
            table.record(0, ticket, Progress::Advanced);
        }
        let silent = admit(&mut table, 0, "192.0.2.2").unwrap().ticket;
        assert_eq!(admit(&mut table, 1_000, "192.0.2.1").unwrap().evicted, Some(silent));
    }

    #[test]
    fn the_time_that_the_broker_takes_does_not_count() {
        let mut table = LoginTable::new(1);
        let ticket = table.admit(0, [192, 0, 2, 1].into(), 0).unwrap().ticket;
        assert_eq!(admit(&mut table, 5_000, "192.0.2.2"), Err(6_000), "its shard has not started it");
        table.record(5_000, ticket, Progress::Waiting);
        table.record(5_400, ticket, Progress::Working);
        assert_eq!(admit(&mut table, 60_000, "192.0.2.2"), Err(61_000));
        table.record(60_000, ticket, Progress::Waiting);
        assert_eq!(admit(&mut table, 60_100, "192.0.2.2"), Err(60_600));
        assert_eq!(table.waited_ms(60_100, ticket), 500);
    }

    #[test]
    fn trickled_bytes_do_not_keep_the_clock_stopped() {
        let mut table = LoginTable::new(1);
        let ticket = admit(&mut table, 0, "192.0.2.1").unwrap().ticket;
        let evicted_at_ms = (0..100).map(|piece| piece * 100).find(|now_ms| {
            table.record(*now_ms, ticket, Progress::Waiting);
            table.record(*now_ms, ticket, Progress::Working);
            admit(&mut table, *now_ms, "192.0.2.2").is_ok()
        });
        assert_eq!(evicted_at_ms, Some(u64::from(PAUSES_MAX) * 100 + FIRST_STEP_MS));
    }

    /// Each login takes four steps of 300 ms. Returns when the last one ends.
    fn run_storm(places: usize, clients: usize) -> u64 {
        let (mut table, mut backlog, mut steps) = (LoginTable::new(places), clients, VecDeque::new());
        let mut now_ms = 0;
        loop {
            while backlog > 0
                && let Ok(Admitted { ticket, evicted }) = admit(&mut table, now_ms, "192.0.2.1")
            {
                assert_eq!(evicted, None);
                backlog -= 1;
                steps.push_back((now_ms + 300, ticket, 3));
            }
            let Some((due_ms, ticket, left)) = steps.pop_front() else { return now_ms };
            now_ms = due_ms;
            table.record(now_ms, ticket, Progress::Working);
            table.record(now_ms, ticket, Progress::Advanced);
            if left == 0 { table.release(ticket) } else { steps.push_back((now_ms + 300, ticket, left - 1)) }
        }
    }

    #[test]
    fn logins_complete_at_their_peak_rate_at_ten_times_the_limit() {
        assert_eq!([run_storm(1_024, 1_024), run_storm(1_024, 10_240)], [1_200, 12_000]);
    }

    #[test]
    fn mapped_ipv4_addresses_stay_apart() {
        assert_eq!(source("::ffff:192.0.2.1".parse().unwrap()), IpAddr::from([192, 0, 2, 1]));
    }
}

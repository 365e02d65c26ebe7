//! The quota buckets of a broker, which all its shards share.
//!
//! A connection looks its buckets up once, under the table's lock. A charge then locks only its own bucket.

use ringlog_machine::cluster::security::quota::{QuotaKey, Scope};
use ringlog_machine::cluster::security::throttle::{Bucket, Rate, Windows};
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The most buckets. Further clients share overflow buckets, since evicting a bucket would forgive its debt.
const BUCKETS_MAX: usize = 1 << 16;
/// The number of overflow buckets. The user selects one, so a flood of client ids rarely harms another user.
const OVERFLOW_BUCKETS: u64 = 1 << 10;
/// A table of this size is swept for buckets to evict, at most once in [`SWEEP_INTERVAL_NS`].
const SWEEP_BUCKETS_MIN: usize = 1 << 10;
const SWEEP_INTERVAL_NS: u64 = 1_000_000_000;

/// A client's handle to one bucket.
#[derive(Clone, Debug)]
pub(crate) struct Meter {
    pub rate: Rate,
    /// Whether the bucket is shared with other clients because the table was full.
    pub is_overflow: bool,
    bucket: Arc<Mutex<Bucket>>,
}

impl Meter {
    /// A copy of the bucket.
    pub fn bucket(&self) -> Bucket {
        lock(&self.bucket).clone()
    }

    /// Charges `units` to the bucket, and returns for how long it is in debt then.
    pub fn charge(&self, now_ns: u64, units: u64) -> u64 {
        let mut bucket = lock(&self.bucket);
        self.rate.charge(&mut bucket, now_ns, units);
        self.rate.debt_ns(&bucket, now_ns)
    }

    /// Charges `units` unless that would leave the bucket in debt. Returns whether it did.
    pub fn try_charge(&self, now_ns: u64, units: u64) -> bool {
        self.rate.try_charge(&mut lock(&self.bucket), now_ns, units)
    }

    pub fn fetch_bytes_max(&self, now_ns: u64) -> u64 {
        self.rate.fetch_bytes_max(&lock(&self.bucket), now_ns)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl PartialEq for Meter {
    fn eq(&self, other: &Meter) -> bool {
        Arc::ptr_eq(&self.bucket, &other.bucket) && self.rate == other.rate
    }
}

#[derive(Debug)]
pub(crate) struct SharedQuotas {
    windows: Windows,
    /// Buckets are stored under a keyed hash, because a client id may have 32 KiB.
    hasher: RandomState,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    buckets: HashMap<u64, Arc<Mutex<Bucket>>>,
    overflow: HashMap<u64, Arc<Mutex<Bucket>>>,
    next_sweep_ns: u64,
}

impl SharedQuotas {
    pub fn new(windows: Windows) -> SharedQuotas {
        SharedQuotas { windows, hasher: RandomState::new(), table: Mutex::default() }
    }

    /// The bucket of a client under a quota of this value and scope. The value is part of the bucket's identity, so a
    /// changed quota starts without debt.
    pub fn meter(
        &self,
        now_ns: u64,
        key: QuotaKey,
        (value, scope): (f64, Scope),
        (user, client_id): (&str, &str),
    ) -> Meter {
        let quota = (key as usize, value.to_bits());
        let entity = (scope.by_user.then_some(user), scope.by_client.then_some(client_id));
        let id = self.hasher.hash_one((quota, entity));
        let mut table = lock(&self.table);
        let is_overflow = !table.buckets.contains_key(&id) && !table.make_room(now_ns);
        let entry = match is_overflow {
            true => table.overflow.entry(self.hasher.hash_one((quota, user)) % OVERFLOW_BUCKETS),
            false => table.buckets.entry(id),
        };
        Meter {
            rate: Rate::new(key, value, self.windows),
            is_overflow,
            bucket: Arc::clone(entry.or_default()),
        }
    }
}

impl Table {
    /// Evicts buckets without a connection that are equal to new ones. Returns whether there is room for one more.
    fn make_room(&mut self, now_ns: u64) -> bool {
        if self.buckets.len() >= SWEEP_BUCKETS_MIN && now_ns >= self.next_sweep_ns {
            self.next_sweep_ns = now_ns + SWEEP_INTERVAL_NS;
            self.buckets.retain(|_, bucket| Arc::strong_count(bucket) > 1 || !lock(bucket).is_unused(now_ns));
        }
        self.buckets.len() < BUCKETS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_machine::cluster::config::security::SecurityConfig;

    const SECOND_NS: u64 = 1_000_000_000;
    const KEY: QuotaKey = QuotaKey::ProducerByteRate;
    const PER_CLIENT: (f64, Scope) = (1_000.0, Scope { by_user: false, by_client: true });

    #[test]
    fn the_scope_and_the_value_select_the_bucket() {
        let quotas = SharedQuotas::new(SecurityConfig::default().quota_windows);
        for (by_user, by_client) in [(true, false), (false, true), (true, true)] {
            let meter = |value, client| quotas.meter(0, KEY, (value, Scope { by_user, by_client }), client);
            meter(1.0, ("alice", "a")).charge(0, 10);
            let is_shared = |value, client| meter(value, client).bucket() != Bucket::default();
            assert!(is_shared(1.0, ("alice", "a")));
            assert_eq!(is_shared(1.0, ("alice", "b")), !by_client);
            assert_eq!(is_shared(1.0, ("bob", "a")), !by_user);
            assert!(!is_shared(2.0, ("alice", "a")));
        }
    }

    #[test]
    fn no_charge_is_lost_between_shards() {
        let quotas = SharedQuotas::new(SecurityConfig::default().quota_windows);
        let meter = || quotas.meter(0, KEY, PER_CLIENT, ("alice", "a"));
        std::thread::scope(|scope| {
            for meter in [(); 4].map(|()| meter()) {
                scope.spawn(move || (0..10_000).for_each(|_| _ = meter.charge(0, 1)));
            }
        });
        assert_eq!(meter().charge(0, 0), (40 - 10) * SECOND_NS);
    }

    #[test]
    fn random_client_ids_take_bounded_memory_and_erase_no_debt() {
        let quotas = SharedQuotas::new(SecurityConfig::default().quota_windows);
        let meter = |now_s, id: &str| quotas.meter(now_s * SECOND_NS, KEY, PER_CLIENT, ("alice", id));
        let size = || quotas.table.lock().unwrap().buckets.len();
        let connected = meter(0, "connected");
        meter(0, "debtor").charge(0, 1_000_000);
        (0..BUCKETS_MAX + 100).for_each(|id| _ = meter(0, &id.to_string()).charge(0, 2_000));
        assert_eq!(size(), BUCKETS_MAX);
        let late = meter(1, "late");
        assert!(late.is_overflow);
        assert!(late.charge(SECOND_NS, 0) > 190 * SECOND_NS, "clients beyond the limit share one quota");

        assert!(meter(3, "early").is_overflow, "usage counts until it leaves the window");
        assert!(!meter(11, "later").is_overflow);
        assert_eq!(size(), 3, "refilled buckets are evicted");
        assert_eq!(meter(11, "connected"), connected);
        assert_eq!(meter(11, "debtor").charge(11 * SECOND_NS, 0), (1_000 - 2 * 11) * SECOND_NS);
    }
}

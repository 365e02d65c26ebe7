//! The limits on the rate of new connections (KIP-612), which all acceptors share: the broker's, each listener's, and the
//! quota of each IP address.

use super::quotas::{Meter, SharedQuotas};
use ringlog_machine::cluster::security::quota::{QuotaKey, Quotas, Scope};
use ringlog_machine::cluster::security::throttle::Windows;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(crate) struct ConnectionRates {
    /// Apart from the buckets of users, so that a flood from many addresses does not displace those.
    buckets: SharedQuotas,
    limits: Mutex<Limits>,
}

#[derive(Default)]
struct Limits {
    /// `max.connection.creation.rate`, each with its listener, or `None` for the broker's.
    meters: Vec<(Option<Arc<str>>, Meter)>,
    quotas: Arc<Quotas>,
}

impl ConnectionRates {
    pub fn new(windows: Windows) -> ConnectionRates {
        ConnectionRates { buckets: SharedQuotas::new(windows), limits: Mutex::default() }
    }

    fn limits(&self) -> MutexGuard<'_, Limits> {
        self.limits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn meter(&self, now_ns: u64, rate: f64, name: &str, is_address: bool) -> Meter {
        let scope = Scope { by_user: is_address, by_client: !is_address };
        self.buckets.meter(now_ns, QuotaKey::ConnectionCreationRate, (rate, scope), (name, name))
    }

    /// Sets the rates of the broker and of its listeners. One that does not change keeps its usage.
    pub fn set_rates(&self, now_ns: u64, rates: impl Iterator<Item = (Option<Arc<str>>, u32)>) {
        let meters = rates.filter(|(_, rate)| *rate < i32::MAX.unsigned_abs()).map(|(listener, rate)| {
            let meter = self.meter(now_ns, rate.into(), listener.as_deref().unwrap_or(""), false);
            (listener, meter)
        });
        let meters = meters.collect();
        self.limits().meters = meters;
    }

    pub fn set_quotas(&self, quotas: &Arc<Quotas>) {
        self.limits().quotas = Arc::clone(quotas);
    }

    /// Charges a connection to the quota of its address. Returns false, and charges nothing, if it exceeds that quota.
    pub fn admit(&self, now_ns: u64, address: IpAddr) -> bool {
        let Some(rate) = self.limits().quotas.connection_rate(address) else { return true };
        self.meter(now_ns, rate, &address.to_canonical().to_string(), true).try_charge(now_ns, 1)
    }

    /// Charges a connection to the broker and to its listener. Returns for how long the acceptor must pause.
    pub fn charge(&self, now_ns: u64, listener: &str) -> u64 {
        let limits = self.limits();
        let meters = limits.meters.iter().filter(|(of, _)| of.as_deref().is_none_or(|of| of == listener));
        meters.map(|(_, meter)| meter.charge(now_ns, 1)).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_machine::cluster::security::quota::{Entity, Selector};
    use ringlog_machine::cluster::security::throttle::Window;

    const SECOND_NS: u64 = 1_000_000_000;

    fn rates() -> ConnectionRates {
        ConnectionRates::new(Windows { clients: Window::new(1, 1), mutations: Window::new(1, 1) })
    }

    #[test]
    fn a_listener_has_its_own_rate_and_shares_the_brokers() {
        let rates = rates();
        let set = || rates.set_rates(0, [(None, 4), (Some("A".into()), 1)].into_iter());
        set();
        assert_eq!(["A", "A", "B", "B"].map(|listener| rates.charge(0, listener)), [0, SECOND_NS, 0, 0]);
        set();
        assert_eq!(rates.charge(0, "B"), SECOND_NS / 4);
    }

    #[test]
    fn the_default_quota_gives_each_address_its_own_bucket() {
        let (rates, mut quotas) = (rates(), Quotas::default());
        let default = Entity { ip: Selector::Default, ..Entity::default() };
        quotas.set(&default, QuotaKey::ConnectionCreationRate, Some(1.0));
        rates.set_quotas(&Arc::new(quotas));
        let admit = |address: &str| rates.admit(0, address.parse().unwrap());
        assert_eq!(["192.0.2.1", "::ffff:192.0.2.1", "192.0.2.2"].map(admit), [true, false, true]);
    }
}

//! `max.connections.per.ip.overrides`: connection limits for single hosts, which replace `max.connections.per.ip`.

use core::net::IpAddr;
use std::collections::BTreeMap;

/// A host name or an IP address, and its limit.
pub type Override = (String, u32);

/// Parses one `host:count`. As in Kafka, a count below 1 blocks the host, and an IPv6 address may be in brackets.
pub(crate) fn parse(entry: &str) -> Option<Override> {
    let (host, count) = entry.rsplit_once(':')?;
    let (host, count) = (host.trim(), count.trim().parse::<i32>().ok()?);
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Some((host.to_owned(), count.max(0).unsigned_abs()))
}

/// The overrides of a broker. The caller resolves host names; until then they match no address.
#[derive(Debug, Default)]
pub struct Overrides {
    entries: Vec<Override>,
    resolved: BTreeMap<String, Vec<IpAddr>>,
    by_address: BTreeMap<IpAddr, u32>,
}

impl Overrides {
    /// Replaces the entries. A name that stays keeps its addresses.
    pub fn set(&mut self, entries: &[Override]) {
        self.entries = entries.to_vec();
        self.resolved.retain(|name, _| entries.iter().any(|(host, _)| host == name));
        self.index();
    }

    /// The host names among the entries.
    pub fn names(&self) -> Vec<String> {
        let hosts = self.entries.iter().map(|(host, _)| host);
        hosts.filter(|host| host.parse::<IpAddr>().is_err()).cloned().collect()
    }

    /// Records the addresses of a name, unless it has left the entries meanwhile.
    pub fn on_resolved(&mut self, name: &str, addresses: Vec<IpAddr>) {
        if self.entries.iter().any(|(host, _)| host == name) {
            self.resolved.insert(name.to_owned(), addresses);
            self.index();
        }
    }

    /// The limit of an address. The last entry that matches it wins.
    pub fn limit(&self, address: IpAddr) -> Option<u32> {
        self.by_address.get(&address.to_canonical()).copied()
    }

    fn index(&mut self) {
        self.by_address.clear();
        for (host, limit) in &self.entries {
            let named = self.resolved.get(host).into_iter().flatten().copied();
            for address in named.chain(host.parse().ok()) {
                self.by_address.insert(address.to_canonical(), *limit);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(overrides: &mut Overrides, text: &str) {
        overrides.set(&text.split(',').map(|entry| parse(entry).unwrap()).collect::<Vec<_>>());
    }

    fn limit(overrides: &Overrides, address: &str) -> Option<u32> {
        overrides.limit(address.parse().unwrap())
    }

    #[test]
    fn an_address_matches_in_any_spelling() {
        let mut overrides = Overrides::default();
        set(&mut overrides, "192.0.2.1:500,2001:db8:0::1:7,[::1] : -1");
        let limits = ["::ffff:192.0.2.1", "2001:db8::1", "::1", "192.0.2.2"].map(|it| limit(&overrides, it));
        assert_eq!(limits, [Some(500), Some(7), Some(0), None]);
        assert!(overrides.names().is_empty());
        assert_eq!(["host", "host:many"].map(parse), [None, None]);
    }

    #[test]
    fn a_name_keeps_its_addresses_while_it_has_an_entry() {
        let (mut overrides, address) = (Overrides::default(), "192.0.2.1");
        set(&mut overrides, "proxy:5");
        assert_eq!((overrides.names(), limit(&overrides, address)), (vec!["proxy".to_owned()], None));
        overrides.on_resolved("proxy", vec![address.parse().unwrap()]);
        set(&mut overrides, "other:1,proxy:6");
        assert_eq!(limit(&overrides, address), Some(6));
        set(&mut overrides, "other:1");
        overrides.on_resolved("proxy", vec![address.parse().unwrap()]);
        set(&mut overrides, "proxy:7");
        assert_eq!(limit(&overrides, address), None);
    }
}

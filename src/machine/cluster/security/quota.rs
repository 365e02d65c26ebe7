//! Client quotas as the metadata stores them (KIP-546), and which of them applies to a client.

use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The entity type of users in the quota APIs.
pub const USER: &str = "user";
/// The entity type of client ids.
pub const CLIENT_ID: &str = "client-id";
/// The entity type of IP addresses.
pub const IP: &str = "ip";

/// What a quota limits. Each rate applies to one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaKey {
    /// Bytes of Produce requests per second.
    ProducerByteRate,
    /// Bytes of Fetch responses per second.
    ConsumerByteRate,
    /// The percentage of one thread's time.
    RequestPercentage,
    /// Partitions created or deleted per second.
    ControllerMutationRate,
    /// New connections per second. It is the only quota of an IP address.
    ConnectionCreationRate,
}

impl QuotaKey {
    /// Every key. The discriminant of a key is its index.
    pub const ALL: [QuotaKey; 5] = [
        QuotaKey::ProducerByteRate,
        QuotaKey::ConsumerByteRate,
        QuotaKey::RequestPercentage,
        QuotaKey::ControllerMutationRate,
        QuotaKey::ConnectionCreationRate,
    ];
    /// The keys of users and client ids, with the same indexes.
    pub const OF_CLIENTS: [QuotaKey; 4] = [
        QuotaKey::ProducerByteRate,
        QuotaKey::ConsumerByteRate,
        QuotaKey::RequestPercentage,
        QuotaKey::ControllerMutationRate,
    ];

    /// The keys that an IP address, or else a user or a client id, can have.
    #[must_use]
    pub fn of_entity(is_ip: bool) -> &'static [QuotaKey] {
        if is_ip { &[QuotaKey::ConnectionCreationRate] } else { &QuotaKey::OF_CLIENTS }
    }

    /// Kafka's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        [
            "producer_byte_rate",
            "consumer_byte_rate",
            "request_percentage",
            "controller_mutation_rate",
            "connection_creation_rate",
        ][self as usize]
    }

    /// The key with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<QuotaKey> {
        QuotaKey::ALL.into_iter().find(|key| key.name() == name)
    }
}

/// How an entity selects users, client ids or IP addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Selector {
    /// The entity does not have this part.
    #[default]
    Absent,
    /// Each name that has no quota of its own.
    Default,
    /// This name.
    Named(String),
}

impl Selector {
    fn is_absent(&self) -> bool {
        *self == Selector::Absent
    }
}

/// The one spelling under which an IP address is stored. `None` if the text is not an address.
#[must_use]
pub fn canonical_ip(text: &str) -> Option<String> {
    Some(text.parse::<IpAddr>().ok()?.to_canonical().to_string())
}

/// The clients that a quota is set for: by IP address, or else by user, client id or both.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Entity {
    /// The user name, without the `User:` prefix.
    pub user: Selector,
    /// The client id.
    pub client_id: Selector,
    /// The address, as [`canonical_ip`] spells it. It is left out if absent, which keeps the stored names of the other quotas.
    #[serde(default, skip_serializing_if = "Selector::is_absent")]
    pub ip: Selector,
}

impl Entity {
    /// The entity with these [`parts`](Self::parts). `None` for an unknown type, or a host name in place of an address.
    pub fn from_parts<'a>(parts: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> Option<Entity> {
        let mut entity = Entity::default();
        for (kind, name) in parts {
            let (part, name) = match (kind, name) {
                (USER, _) => (&mut entity.user, name.map(str::to_owned)),
                (CLIENT_ID, _) => (&mut entity.client_id, name.map(str::to_owned)),
                (IP, None) => (&mut entity.ip, None),
                (IP, Some(name)) => (&mut entity.ip, Some(canonical_ip(name)?)),
                _ => return None,
            };
            *part = name.map_or(Selector::Default, Selector::Named);
        }
        Some(entity)
    }

    /// Whether it selects IP addresses.
    #[must_use]
    pub fn is_ip(&self) -> bool {
        !self.ip.is_absent()
    }

    /// The parts that are present, as in the quota APIs: the entity type, and the name unless it is the default.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, Option<&str>)> {
        [(USER, &self.user), (CLIENT_ID, &self.client_id), (IP, &self.ip)].into_iter().filter_map(
            |(kind, part)| match part {
                Selector::Absent => None,
                Selector::Default => Some((kind, None)),
                Selector::Named(name) => Some((kind, Some(name.as_str()))),
            },
        )
    }
}

/// Which clients share a quota: those with the same user, the same client id, or both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Scope {
    /// Each user has a quota of its own.
    pub by_user: bool,
    /// Each client id has a quota of its own.
    pub by_client: bool,
}

/// A value for each [`Selector`], which can be looked up without allocating.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct BySelector<T> {
    absent: T,
    default: T,
    named: BTreeMap<String, T>,
}

impl<T: Default + PartialEq> BySelector<T> {
    /// The values that apply to a name, most specific first, each with whether its selector is present.
    fn applying<'a>(&'a self, name: &str) -> impl Iterator<Item = (&'a T, bool)> + use<'a, T> {
        let named = self.named.get(name).map(|value| (value, true));
        named.into_iter().chain([(&self.default, true), (&self.absent, false)])
    }

    fn get(&self, selector: &Selector) -> Option<&T> {
        match selector {
            Selector::Absent => Some(&self.absent),
            Selector::Default => Some(&self.default),
            Selector::Named(name) => self.named.get(name),
        }
    }

    fn update(&mut self, selector: &Selector, change: impl FnOnce(&mut T)) {
        match selector {
            Selector::Absent => change(&mut self.absent),
            Selector::Default => change(&mut self.default),
            Selector::Named(name) => {
                let value = self.named.entry(name.clone()).or_default();
                change(value);
                if *value == T::default() {
                    self.named.remove(name);
                }
            }
        }
    }

    fn iter(&self) -> impl Iterator<Item = (Selector, &T)> {
        let named = self.named.iter().map(|(name, value)| (Selector::Named(name.clone()), value));
        [(Selector::Absent, &self.absent), (Selector::Default, &self.default)].into_iter().chain(named)
    }
}

/// The quotas of one entity by [`QuotaKey`]. They are the bits of each `f64`, so that images are `Eq`.
type Values = [Option<u64>; QuotaKey::ALL.len()];

/// The quotas of all entities.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quotas {
    by_user: BySelector<BySelector<Values>>,
    by_ip: BySelector<Values>,
    len: usize,
}

impl Quotas {
    /// The number of values that are set.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether no quota is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether a quota is set for a user or a client id.
    #[must_use]
    pub fn limits_clients(&self) -> bool {
        self.by_user != BySelector::default()
    }

    /// The `connection_creation_rate` of an address: its own, or else the default.
    #[must_use]
    pub fn connection_rate(&self, address: IpAddr) -> Option<f64> {
        let mut applying = self.by_ip.applying(&address.to_canonical().to_string());
        applying.find_map(|(values, _)| values[QuotaKey::ConnectionCreationRate as usize]).map(f64::from_bits)
    }

    /// The quota that applies to a client. As in Kafka, a named user precedes the default user, which precedes entities
    /// without a user; among those with the same user part, client ids rank likewise.
    #[must_use]
    pub fn resolve(&self, key: QuotaKey, user: &str, client_id: &str) -> Option<(f64, Scope)> {
        self.by_user.applying(user).find_map(|(clients, by_user)| {
            clients.applying(client_id).find_map(|(values, by_client)| {
                Some((f64::from_bits(values[key as usize]?), Scope { by_user, by_client }))
            })
        })
    }

    /// The value that is set for exactly this entity.
    #[must_use]
    pub fn get(&self, entity: &Entity, key: QuotaKey) -> Option<f64> {
        let values = match entity.is_ip() {
            true => self.by_ip.get(&entity.ip)?,
            false => self.by_user.get(&entity.user)?.get(&entity.client_id)?,
        };
        values[key as usize].map(f64::from_bits)
    }

    /// Sets a value. `None` removes it.
    pub fn set(&mut self, entity: &Entity, key: QuotaKey, value: Option<f64>) {
        self.len = self.len + usize::from(value.is_some()) - usize::from(self.get(entity, key).is_some());
        let set = |values: &mut Values| values[key as usize] = value.map(f64::to_bits);
        match entity.is_ip() {
            true => self.by_ip.update(&entity.ip, set),
            false => self.by_user.update(&entity.user, |clients| clients.update(&entity.client_id, set)),
        }
    }

    /// Every entity that has a quota, in order, with its values.
    pub fn iter(&self) -> impl Iterator<Item = (Entity, Vec<(QuotaKey, f64)>)> {
        let clients = self.by_user.iter().flat_map(|(user, clients)| {
            let entity = move |client_id| Entity { user: user.clone(), client_id, ip: Selector::Absent };
            clients.iter().map(move |(client_id, values)| (entity(client_id), values))
        });
        let addresses = self.by_ip.iter().map(|(ip, values)| (Entity { ip, ..Entity::default() }, values));
        let entities = clients.chain(addresses).map(|(entity, values)| {
            let value = |key: QuotaKey| Some((key, f64::from_bits(values[key as usize]?)));
            (entity, QuotaKey::ALL.into_iter().filter_map(value).collect::<Vec<_>>())
        });
        entities.filter(|(_, values)| !values.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_its_own_connection_rate_or_the_default() {
        let (key, mut quotas) = (QuotaKey::ConnectionCreationRate, Quotas::default());
        let entity = |name| Entity::from_parts([(IP, name)].into_iter());
        let rates = |quotas: &Quotas| {
            ["::ffff:192.0.2.1", "192.0.2.2"].map(|address| quotas.connection_rate(address.parse().unwrap()))
        };
        quotas.set(&entity(Some("::FFFF:c000:201")).unwrap(), key, Some(5.0));
        assert_eq!(rates(&quotas), [Some(5.0), None]);
        quotas.set(&entity(None).unwrap(), key, Some(2.0));
        assert_eq!(rates(&quotas), [Some(5.0), Some(2.0)]);
        assert_eq!((quotas.len(), quotas.iter().count(), quotas.limits_clients()), (2, 2, false));
        assert_eq!(entity(Some("proxy")), None);
    }

    #[test]
    fn the_eight_entities_apply_in_kafkas_order() {
        let key = QuotaKey::ProducerByteRate;
        let parts = |name: &str| [Selector::Named(name.to_owned()), Selector::Default, Selector::Absent];
        let with_user = |user: Selector| {
            parts("app").map(|client_id| Entity { user: user.clone(), client_id, ip: Selector::Absent })
        };
        let ranked: Vec<Entity> = parts("alice").into_iter().flat_map(with_user).take(8).collect();
        let mut quotas = Quotas::default();
        for (rank, entity) in ranked.iter().enumerate() {
            quotas.set(entity, key, Some(rank as f64));
        }
        assert_eq!((quotas.len(), quotas.iter().count()), (8, 8));
        assert_eq!(quotas.resolve(key, "bob", "other").unwrap().0, 4.0);
        assert_eq!(quotas.resolve(QuotaKey::ConsumerByteRate, "alice", "app"), None);
        for (rank, entity) in ranked.iter().enumerate() {
            let scope = Scope {
                by_user: entity.user != Selector::Absent,
                by_client: entity.client_id != Selector::Absent,
            };
            assert_eq!(quotas.resolve(key, "alice", "app"), Some((rank as f64, scope)));
            quotas.set(entity, key, None);
        }
        assert_eq!(quotas, Quotas::default());
    }
}

//! What follows from a broker's parsed settings.

use super::BrokerConfig;

/// Replicas of the groups' state where nothing else is set.
const OFFSETS_REPLICAS_MAX: usize = 3;

impl BrokerConfig {
    /// How many replicas `__consumer_offsets` is created with: where it is not set, as many as there are voters, at most 3.
    #[must_use]
    pub fn offsets_replicas(&self, voters: usize) -> i16 {
        let by_voters = || i16::try_from(voters.clamp(1, OFFSETS_REPLICAS_MAX)).expect("it is small");
        self.offsets_topic_replication_factor.unwrap_or_else(by_voters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::config::{
        Check, CleanerConfig, CoordinatorMemory, Kind, Layers, Settings, TransactionConfig, broker_options,
    };

    #[test]
    fn defaults_and_settings() {
        let none = Settings::new();
        let layers = Layers { broker: &none, cluster: &none, file: &none };
        let config = BrokerConfig::resolve(layers);
        assert_eq!((config.node_id, config.num_partitions, config.default_replication_factor), (1, 1, 1));
        assert_eq!(
            (config.group_min_session_timeout_ms, config.group_max_session_timeout_ms),
            (6000, 1_800_000)
        );
        assert_eq!(config.offsets_retention_ms, 7 * 24 * 3600 * 1000);
        assert_eq!((config.wal_commits_in_flight, config.fetch_session_slots), (4, 1000));
        assert!(config.auto_create_topics && config.delete_topics);
        let file: Settings = [("connections.max.idle.ms", "-1"), ("broker.rack", "a")]
            .map(|(k, v)| (k.into(), v.into()))
            .into();
        let config = BrokerConfig::resolve(Layers { file: &file, ..layers });
        assert_eq!((config.connections_max_idle_ms, config.rack.as_deref()), (None, Some("a")));
    }

    /// Whatever passes the checks resolves without a panic, at both ends of every bound.
    #[test]
    fn the_ends_of_every_bound_resolve() {
        let none = Settings::new();
        for def in broker_options().filter(|def| matches!(def.kind, Kind::Int | Kind::Long)) {
            let (type_min, type_max) =
                if def.kind == Kind::Int { (i32::MIN.into(), i32::MAX.into()) } else { (i64::MIN, i64::MAX) };
            let (min, max) = match def.check {
                Check::AtLeast(min) => (min, type_max),
                Check::Between(min, max) => (min, max),
                Check::GzipLevel => (-1, 9),
                _ => (type_min, type_max),
            };
            for value in [min, max] {
                let cluster = Settings::from([(def.name.to_owned(), value.to_string())]);
                let layers = Layers { broker: &none, cluster: &cluster, file: &none };
                assert_eq!(layers.set(def.name), Some(value.to_string().as_str()));
                let _ = (BrokerConfig::resolve(layers), CleanerConfig::resolve(layers, 2));
                let _ = (TransactionConfig::resolve(layers), CoordinatorMemory::resolve(layers));
                let _ = crate::cluster::config::TopicConfig::resolve(&none, layers);
            }
        }
    }
}

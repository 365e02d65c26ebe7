//! The resolved replication throttles of a broker and of a topic.

use crate::cluster::config::{BrokerConfig, Settings};
use std::collections::BTreeSet;

/// A broker's rates in bytes a second; none for no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThrottleRates {
    /// `leader.replication.throttled.rate`
    pub leader: Option<u64>,
    /// `follower.replication.throttled.rate`
    pub follower: Option<u64>,
}

impl ThrottleRates {
    pub(crate) fn of(config: &BrokerConfig) -> ThrottleRates {
        ThrottleRates { leader: config.leader_throttled_rate, follower: config.follower_throttled_rate }
    }
}

/// The partitions that one of a topic's `*.replication.throttled.replicas` lists for one broker.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ThrottledPartitions {
    All,
    Listed(BTreeSet<i32>),
}

impl ThrottledPartitions {
    /// Returns the leader's list and the follower's.
    pub fn resolve(topic: &Settings, id: i32) -> [ThrottledPartitions; 2] {
        ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"]
            .map(|name| ThrottledPartitions::parse(topic.get(name).map_or("", String::as_str), id))
    }

    fn parse(list: &str, id: i32) -> ThrottledPartitions {
        if list.trim() == "*" {
            return ThrottledPartitions::All;
        }
        // A number that is too large names no partition or broker.
        let pair = |pair: &str| {
            let (partition, broker) = pair.trim().split_once(':')?;
            partition.parse().ok().filter(|_| broker.parse() == Ok(id))
        };
        ThrottledPartitions::Listed(list.split(',').filter_map(pair).collect())
    }

    pub fn contains(&self, partition: i32) -> bool {
        match self {
            ThrottledPartitions::All => true,
            ThrottledPartitions::Listed(partitions) => partitions.contains(&partition),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::config::Layers;

    #[test]
    fn a_list_selects_the_partitions_that_are_paired_with_this_broker() {
        let cases: [(&str, &[i32]); 5] = [
            ("", &[]),
            ("*", &[0, 1, 2]),
            ("0:7, 1:8,2:7", &[0, 2]),
            ("7:1", &[]),
            ("99999999999:7,1:99999999999,01:07", &[1]),
        ];
        for (list, expected) in cases {
            let throttled = ThrottledPartitions::parse(list, 7);
            let found: Vec<i32> = (0..3).filter(|partition| throttled.contains(*partition)).collect();
            assert_eq!(found, expected, "{list}");
        }
    }

    #[test]
    fn each_side_has_its_own_rate() {
        let none = Settings::new();
        let broker = Settings::from([("leader.replication.throttled.rate".to_owned(), "5".to_owned())]);
        let rates = ThrottleRates::of(&BrokerConfig::resolve(Layers {
            broker: &broker,
            cluster: &none,
            file: &none,
        }));
        assert_eq!(rates, ThrottleRates { leader: Some(5), follower: None });
    }
}

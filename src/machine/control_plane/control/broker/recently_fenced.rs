//! The fenced brokers that Metadata still lists. Ringlog fences a failed broker much sooner than Kafka, and librdkafka can
//! hang when a coordinator disappears from the list. So only the leaderships move early.

use crate::cluster::metadata::Image;
use std::collections::BTreeMap;

/// Kafka's default `broker.session.timeout.ms`: how long it lists a broker after the last heartbeat.
const KAFKA_SESSION_MS: u64 = 9_000;

/// Each shard derives this from the images that it applies.
pub struct RecentlyFenced {
    /// How long a broker stays listed after it was fenced.
    listed_ms: u64,
    until_ms: BTreeMap<i32, u64>,
}

impl RecentlyFenced {
    /// Starts with the failures in a process's first image. `session_ms` is `broker.session.timeout.ms`.
    pub fn new(now_ms: u64, wall_ms: i64, session_ms: u64, image: &Image) -> RecentlyFenced {
        let listed_ms = KAFKA_SESSION_MS.saturating_sub(session_ms);
        let until_ms = image.brokers().filter_map(|broker| {
            // The controller's clock may be ahead.
            let age_ms = u64::try_from(wall_ms.saturating_sub(image.failed_at_ms(broker.id)?)).unwrap_or(0);
            Some((broker.id, now_ms + listed_ms.saturating_sub(age_ms)))
        });
        RecentlyFenced { listed_ms, until_ms: until_ms.collect() }
    }

    /// Later failures are timed by this broker's own clock. As in Kafka, a broker is not listed after a controlled shutdown.
    pub fn on_image(&mut self, now_ms: u64, before: &Image, image: &Image) {
        self.until_ms.retain(|id, _| image.broker(*id).is_some() && !image.is_active(*id));
        for broker in image.brokers().filter(|it| !image.is_active(it.id) && before.is_unfenced(it.id)) {
            self.until_ms.insert(broker.id, now_ms + self.listed_ms);
        }
    }

    pub fn at(&self, now_ms: u64) -> Vec<i32> {
        self.until_ms.iter().filter(|(_, until_ms)| now_ms < **until_ms).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::levels::{LEVEL_14, METADATA_LEVEL};
    use crate::cluster::metadata::Record;
    use crate::cluster::metadata::fixture::Cluster;

    /// Broker 2 has failed, and broker 3 has shut down.
    fn after_failure() -> Cluster {
        let mut cluster = Cluster::of(3);
        cluster.image.apply_record(&Record::Feature { name: METADATA_LEVEL.into(), level: LEVEL_14 });
        cluster.fence(2);
        cluster.stop(3);
        cluster.fence(3);
        cluster
    }

    #[test]
    fn a_restarted_broker_lists_a_failed_one_for_the_rest_of_the_time() {
        let mut cluster = after_failure();
        let failed_ms = cluster.image.failed_at_ms(2).unwrap();
        assert_eq!(failed_ms, cluster.log[cluster.log.len() - 3].timestamp_ms);
        let restored = Image::from_snapshot(&cluster.image.to_snapshot().unwrap());
        assert_eq!(restored, cluster.image);
        for (age_ms, left_ms) in [(3_000, 5_000), (-60_000, 8_000)] {
            let fenced = RecentlyFenced::new(100, failed_ms + age_ms, 1_000, &restored);
            assert_eq!((fenced.at(99 + left_ms), fenced.at(100 + left_ms)), (vec![2], vec![]));
        }
        assert!(RecentlyFenced::new(100, failed_ms + 8_000, 1_000, &restored).at(100).is_empty());
        cluster.unfence(2);
        assert_eq!(cluster.image.failed_at_ms(2), None);
    }

    #[test]
    fn only_a_failed_broker_is_listed_and_only_until_kafka_would_fence_it() {
        let mut cluster = Cluster::of(3);
        let mut fenced = RecentlyFenced::new(0, 0, 1_000, &cluster.image);
        let mut after = |now_ms: u64, change: fn(&mut Cluster)| {
            let before = cluster.image.clone();
            change(&mut cluster);
            fenced.on_image(now_ms, &before, &cluster.image);
            fenced.at(now_ms)
        };
        assert_eq!(after(1_000, |cluster| cluster.fence(2)), [2]);
        assert_eq!(after(8_999, |_| {}), [2]);
        assert!(after(9_000, |_| {}).is_empty());

        assert_eq!(after(10_000, |cluster| cluster.fence(3)), [3]);
        assert!(after(10_001, |cluster| cluster.unfence(3)).is_empty());
        assert!(after(10_002, |cluster| _ = cluster.stop(3)).is_empty());
        assert!(after(10_003, |cluster| cluster.fence(3)).is_empty());
    }
}

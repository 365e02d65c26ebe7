//! The fenced brokers that Metadata still lists. Ringlog fences a failed broker much sooner than Kafka, and librdkafka can
//! hang when a coordinator disappears from the list. So only the leaderships move early.

use crate::metadata::Image;
use std::collections::BTreeMap;

/// Kafka's default `broker.session.timeout.ms`: how long it lists a broker after the last heartbeat.
const KAFKA_SESSION_MS: u64 = 9_000;

/// Each shard derives this from the images that it applies.
#[derive(Default)]
#[doc(hidden)]
pub struct RecentlyFenced {
    until_ms: BTreeMap<i32, u64>,
}

impl RecentlyFenced {
    /// `session_ms` is `broker.session.timeout.ms`. As in Kafka, a broker is not listed after a controlled shutdown.
    pub fn on_image(&mut self, now_ms: u64, session_ms: u64, before: &Image, image: &Image) {
        self.until_ms.retain(|id, _| image.broker(*id).is_some() && !image.is_active(*id));
        for broker in image.brokers().filter(|it| !image.is_active(it.id) && before.is_unfenced(it.id)) {
            self.until_ms.insert(broker.id, now_ms + KAFKA_SESSION_MS.saturating_sub(session_ms));
        }
    }

    pub fn at(&self, now_ms: u64) -> Vec<i32> {
        self.until_ms.iter().filter(|(_, until_ms)| now_ms < **until_ms).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::fixture::Cluster;

    #[test]
    fn only_a_failed_broker_is_listed_and_only_until_kafka_would_fence_it() {
        let (mut cluster, mut fenced) = (Cluster::of(3), RecentlyFenced::default());
        let mut after = |now_ms: u64, change: fn(&mut Cluster)| {
            let before = cluster.image.clone();
            change(&mut cluster);
            fenced.on_image(now_ms, 1_000, &before, &cluster.image);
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

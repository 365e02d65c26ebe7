//! Fetches read only the partitions that have changed, and miss no record.

use super::lab::{Lab, wait};
use crate::runtime::perturb::Perturbation;
use kafka_protocol::messages::fetch_request::ForgottenTopic;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use ringlog_storage::random::SplitMix;
use ringlog_tests::requests::{FETCH, LONG_MS, batches, fetch, fetched, record, topic};
use std::collections::BTreeMap;

const PARTITIONS: i32 = 32;

/// A consumer's positions in the topic `t`.
struct Positions {
    next: BTreeMap<i32, i64>,
    sent: BTreeMap<i32, i64>,
    /// Its id and epoch.
    session: (i32, i32),
}

impl Positions {
    fn new(has_session: bool) -> Positions {
        let next = (0..PARTITIONS).map(|partition| (partition, 0)).collect();
        Positions { next, sent: BTreeMap::new(), session: (0, if has_session { 0 } else { -1 }) }
    }

    fn request(&mut self) -> FetchRequest {
        let (id, epoch) = self.session;
        let named = self.next.iter().filter(|(partition, offset)| self.sent.get(partition) != Some(offset));
        let parts: Vec<_> = named.map(|(partition, offset)| ("t", *partition, *offset)).collect();
        let forgotten = self.sent.keys().filter(|it| !self.next.contains_key(it)).copied().collect();
        if epoch >= 0 {
            (self.sent, self.session.1) = (self.next.clone(), epoch + 1);
        }
        fetch(LONG_MS, 1, &parts).with_session_id(id).with_session_epoch(epoch).with_forgotten_topics_data(
            vec![ForgottenTopic::default().with_topic(topic("t")).with_partitions(forgotten)],
        )
    }

    fn advance(&mut self, response: &FetchResponse) {
        assert_eq!(response.error_code, 0);
        self.session.0 = response.session_id;
        for (_, data) in fetched(response) {
            let next = self.next.get_mut(&data.partition_index).expect("the partition is fetched");
            for batch in batches(data.records.clone().unwrap_or_default()) {
                assert_eq!(std::mem::replace(next, batch.end), batch.base);
            }
            assert!(data.high_watermark >= *next);
        }
    }
}

#[test]
fn a_tailed_record_costs_one_read() {
    for has_session in [false, true] {
        let lab = Lab::start(4, &[], Perturbation::default());
        let (mut producer, mut consumer, mut positions) =
            (lab.client(), lab.client(), Positions::new(has_session));
        producer.create_topic("t", PARTITIONS, &[]);
        let reads = || lab.node().counters.iter().map(|it| it.fetch_partition_reads.get()).sum::<u64>();
        let mut costs = Vec::new();
        for partition in 0..PARTITIONS {
            let (before, id) = (reads(), consumer.send(&positions.request(), FETCH));
            wait("the fetch waits", || {
                lab.on_all(|shard| shard.requests.fetches.polls.borrow().len()).contains(&1)
            });
            producer.produce("t", partition, record(b"x"));
            positions.advance(&consumer.receive::<FetchRequest>(FETCH, id));
            assert_eq!(positions.next[&partition], 1);
            costs.push(reads() - before);
        }
        // A new subscription reads every partition.
        costs.sort_unstable();
        assert_eq!(costs[costs.len() / 2], 1, "{costs:?}");
    }
}

#[test]
fn no_record_is_missed_after_seeks_pauses_and_full_responses() {
    for has_session in [false, true] {
        let lab = Lab::start(3, &[], Perturbation::default());
        let (mut producer, mut consumer, mut positions) =
            (lab.client(), lab.client(), Positions::new(has_session));
        producer.create_topic("t", PARTITIONS, &[]);
        let (mut ends, mut random) = ([0; PARTITIONS as usize], SplitMix::new(1));
        let mut draw = |below: u64| (random.draw() % below) as i32;
        for _ in 0..150 {
            // Partition 0 is never paused, so every fetch ends.
            match (draw(4), 1 + draw(5)) {
                (0, partition) => _ = positions.next.remove(&partition),
                (1, partition) => _ = positions.next.insert(partition, (ends[partition as usize] - 2).max(0)),
                _ => {}
            }
            let max_bytes = [1, 1 << 20][draw(2) as usize];
            let early =
                (draw(2) == 0).then(|| consumer.send(&positions.request().with_max_bytes(max_bytes), FETCH));
            for partition in [draw(6), draw(6), 0] {
                ends[partition as usize] = producer.produce("t", partition, record(b"x")).1 + 1;
            }
            if let Some(id) = early {
                positions.advance(&consumer.receive::<FetchRequest>(FETCH, id));
            }
            let mut fetches = 0;
            while positions.next.iter().any(|(partition, next)| *next < ends[*partition as usize]) {
                assert!(fetches == 0 || max_bytes == 1, "a fetch returns all acknowledged records");
                let request = positions.request().with_max_bytes(max_bytes);
                positions.advance(&consumer.call(&request, FETCH));
                fetches += 1;
            }
        }
    }
}

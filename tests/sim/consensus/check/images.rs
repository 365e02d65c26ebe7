//! Images that hold the log up to the same entry are equal, however they came about: from entries, from snapshots, on
//! whichever node. And every new topic is spread evenly over the brokers in service.

use crate::seeds::is_repeated;
use bytes::Bytes;
use ringlog_machine::cluster::metadata::{Batch, Image, Record, Topic};
use std::collections::BTreeMap;

/// The reference: one image that applies each entry once and is never restored from a snapshot.
#[derive(Default)]
pub struct Images {
    latest: Image,
    /// Its earlier states, by offset. They share what does not change.
    by_offset: BTreeMap<Option<i64>, Image>,
}

impl Images {
    /// An entry is applied for the first time on any node. Returns its batch.
    pub fn applies(&mut self, index: u64, data: &Bytes) -> Batch {
        let batch =
            Batch { offset: index as i64, ..Batch::decode(data).expect("the controller proposes batches") };
        self.latest.replay(&batch);
        self.remember();
        batch
    }

    /// A node has installed a snapshot. The first one is the cluster's founding snapshot.
    pub fn installs(&mut self, image: &Image) {
        if self.latest.offset().is_none() {
            self.latest = image.clone();
            self.remember();
        }
        self.holds(image);
        image.check();
    }

    fn remember(&mut self) {
        if !is_repeated() {
            self.latest.check();
            self.by_offset.insert(self.latest.offset(), self.latest.clone());
        }
    }

    pub fn latest(&self) -> &Image {
        &self.latest
    }

    /// A node holds this image.
    pub fn holds(&self, image: &Image) {
        let offset = image.offset();
        assert!(
            is_repeated() || self.by_offset.get(&offset) == Some(image),
            "two images at {offset:?} differ"
        );
    }

    /// A batch is applied for the first time; `after` holds it. Batches of several commands are passed over: what
    /// each found in service is not told.
    pub fn places(batch: &Batch, after: &Image) {
        let is =
            |wanted: fn(&Record) -> bool| batch.records.iter().filter(move |record| wanted(record)).count();
        // What takes a broker into service or out of it leaves no outcome.
        let is_mixed = is(|record| matches!(record, Record::Broker(_))) > 0;
        if is_mixed || is(|record| matches!(record, Record::Outcome { .. })) > 1 {
            return;
        }
        for record in &batch.records {
            if let Record::Topic { id, .. } = record {
                is_even(after.topic(*id).expect("it was just made"), after);
            }
        }
    }
}

fn is_even(topic: &Topic, image: &Image) {
    let in_service = image.brokers().map(|broker| broker.id).filter(|id| image.is_unfenced(*id));
    let mut leaders: BTreeMap<i32, u64> = in_service.map(|id| (id, 0)).collect();
    let mut replicas = leaders.clone();
    let has_enough = topic.replication_factor() <= leaders.len();
    let count = |counts: &mut BTreeMap<i32, u64>, id: &i32| match counts.get_mut(id) {
        Some(count) => *count += 1,
        None => assert!(!has_enough, "broker {id} is away and gets a replica of {}", topic.name),
    };
    for partition in &topic.partitions {
        partition.leader.iter().for_each(|id| count(&mut leaders, id));
        partition.replicas.iter().for_each(|id| count(&mut replicas, id));
    }
    for counts in [leaders, replicas] {
        let (least, most) = (counts.values().min(), counts.values().max());
        let spread = most.zip(least).map_or(0, |(most, least)| most - least);
        assert!(spread <= 1, "the new topic {} is placed unevenly: {counts:?}", topic.name);
    }
}
